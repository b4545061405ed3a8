"""The expired-certificate fault."""

from __future__ import annotations

import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from stressor.lab.components import Site
from stressor.lab.errors import LabError

_DAY = datetime.timedelta(days=1)
_SERVED = "server.crt"
"""etcd reloads this file for every new client."""


def expired(served: bytes, authority: bytes, now: datetime.datetime) -> bytes:
    """Reissue a certificate so that it expired yesterday. Raises LabError for an unsupported CA key."""
    old = x509.load_pem_x509_certificate(served)
    key = serialization.load_pem_private_key(authority, None)
    if not isinstance(key, (rsa.RSAPrivateKey, ec.EllipticCurvePrivateKey)):
        raise LabError("etcd's CA key is neither RSA nor ECDSA")
    builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key())
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(now - 30 * _DAY).not_valid_after(now - _DAY)
    for extension in old.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _folder(site: Site) -> Path:
    return site.places.root(site.host) / site.ledger.layout.pki.lstrip("/") / "etcd"


def expire(site: Site) -> None:
    folder = _folder(site)
    aside, served = folder / f"{_SERVED}.good", folder / _SERVED
    if not aside.exists():
        aside.write_bytes(served.read_bytes())
    now = datetime.datetime.now(tz=datetime.UTC)
    served.write_bytes(expired(aside.read_bytes(), (folder / "ca.key").read_bytes(), now))


def restore(site: Site) -> None:
    """Restore the valid certificate, if it was replaced."""
    folder = _folder(site)
    if (folder / f"{_SERVED}.good").exists():
        (folder / f"{_SERVED}.good").replace(folder / _SERVED)
