"""Certificates for the services of the access profiles. Keys and certificates are PEM text."""

import datetime
from dataclasses import dataclass
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from stressor.lab.errors import LabError

_DAY = datetime.timedelta(days=1)
_SIGNS_CERTIFICATES = x509.KeyUsage(False, False, False, False, False, True, False, False, False)
_Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


@dataclass(frozen=True, slots=True)
class KeyPair:
    certificate: str
    key: str


def create_authority(name: str) -> KeyPair:
    key, subject = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"CN={name}")
    return _sign(subject, key, subject, key, x509.BasicConstraints(ca=True, path_length=0), _SIGNS_CERTIFICATES)


def issue_certificate(authority: KeyPair, address: str) -> KeyPair:
    """Return a certificate for `address` that has no common name. Raises LabError for an unsupported CA key."""
    issuer_key = serialization.load_pem_private_key(authority.key.encode(), None)
    if not isinstance(issuer_key, _Key):
        raise LabError("the CA's key is neither RSA nor ECDSA")
    issuer = x509.load_pem_x509_certificate(authority.certificate.encode()).subject
    subject, key = x509.Name.from_rfc4514_string("O=stressor lab"), ec.generate_private_key(ec.SECP256R1())
    return _sign(subject, key, issuer, issuer_key, x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))]))


def _sign(
    subject: x509.Name, key: _Key, issuer: x509.Name, issuer_key: _Key, *extensions: x509.ExtensionType
) -> KeyPair:
    now = datetime.datetime.now(datetime.UTC)
    serial = x509.random_serial_number()
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), serial, now - _DAY, now + 365 * _DAY)
    key_ids = (
        x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()),
    )
    for extension in (*extensions, *key_ids):
        builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return KeyPair(builder.sign(issuer_key, hashes.SHA256()).public_bytes(pem).decode(), private.decode())
