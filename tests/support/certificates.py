"""Certificates and tokens with a chosen expiry time."""

import base64
import json
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives import serialization as pem
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from stressor.base.common.addresses import is_ip_address


def write_certificate(
    path: Path, subject: str, life_s: float, address: str = "127.0.0.1", pki: Path | None = None
) -> Path:
    """Write a certificate and its key to one file. It is signed by the CA in `pki`, or self-signed."""
    key, name = rsa.generate_private_key(65537, 2048), x509.Name.from_rfc4514_string(subject)
    issuer = x509.load_pem_x509_certificate((pki / "ca.crt").read_bytes()).subject if pki else name
    life = (datetime.now(UTC) + timedelta(seconds=span_s) for span_s in (-300, life_s))
    alternative_name = x509.IPAddress(ip_address(address)) if is_ip_address(address) else x509.DNSName(address)
    signed = (
        x509.CertificateBuilder(issuer, name, key.public_key(), 7, next(life), next(life))
        .add_extension(x509.SubjectAlternativeName([alternative_name]), False)
        .sign(_load_rsa_key(pki / "ca.key") if pki else key, hashes.SHA256())
    )
    private = key.private_bytes(pem.Encoding.PEM, pem.PrivateFormat.PKCS8, pem.NoEncryption())
    path.write_bytes(signed.public_bytes(pem.Encoding.PEM) + private)
    return path


def resign_token_with_expiry(token: str, end_unix_s: float, pki: Path) -> str:
    """Re-sign a service account token with a new expiry, because the API's minimum lifetime is 10 minutes."""
    head, body, _ = token.encode().split(b".")
    claims = json.loads(base64.urlsafe_b64decode(body + b"==")) | {"exp": int(end_unix_s)}
    payload = b".".join((head, _encode_base64url(json.dumps(claims).encode())))
    signature = _load_rsa_key(pki / "sa.key").sign(payload, padding.PKCS1v15(), hashes.SHA256())
    return b".".join((payload, _encode_base64url(signature))).decode()


def _encode_base64url(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def _load_rsa_key(path: Path) -> rsa.RSAPrivateKey:
    key = pem.load_pem_private_key(path.read_bytes(), None)
    assert isinstance(key, rsa.RSAPrivateKey)
    return key
