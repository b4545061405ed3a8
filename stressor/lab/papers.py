"""The expired-certificate fault."""

from __future__ import annotations

import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from stressor.lab.components import LabNode
from stressor.lab.errors import LabError

_DAY = datetime.timedelta(days=1)
_SERVER_CERTIFICATE = "server.crt"
"""etcd reloads this file for every new client."""


def make_expired_certificate(certificate_pem: bytes, ca_key_pem: bytes, now: datetime.datetime) -> bytes:
    """Reissue a certificate so that it expired yesterday. Raises LabError for an unsupported CA key."""
    old = x509.load_pem_x509_certificate(certificate_pem)
    key = serialization.load_pem_private_key(ca_key_pem, None)
    if not isinstance(key, (rsa.RSAPrivateKey, ec.EllipticCurvePrivateKey)):
        raise LabError("etcd's CA key is neither RSA nor ECDSA")
    builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key())
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(now - 30 * _DAY).not_valid_after(now - _DAY)
    for extension in old.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _get_etcd_pki_dir(node: LabNode) -> Path:
    return node.paths.get_root(node.host) / node.state.layout.pki.lstrip("/") / "etcd"


def expire_certificate(node: LabNode) -> None:
    folder = _get_etcd_pki_dir(node)
    backup, served = folder / f"{_SERVER_CERTIFICATE}.good", folder / _SERVER_CERTIFICATE
    if not backup.exists():
        backup.write_bytes(served.read_bytes())
    now = datetime.datetime.now(tz=datetime.UTC)
    served.write_bytes(make_expired_certificate(backup.read_bytes(), (folder / "ca.key").read_bytes(), now))


def restore_certificate(node: LabNode) -> None:
    """Restore the valid certificate, if it was replaced."""
    folder = _get_etcd_pki_dir(node)
    if (folder / f"{_SERVER_CERTIFICATE}.good").exists():
        (folder / f"{_SERVER_CERTIFICATE}.good").replace(folder / _SERVER_CERTIFICATE)
