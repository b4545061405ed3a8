"""Reads the type and validity period of SSH private keys and certificates.

The formats are OpenSSH's PROTOCOL.key and PROTOCOL.certkeys; a private key's public part is never encrypted. An
unreadable key has unknown validity, not unlimited validity.
"""

import base64
import binascii
import re
import struct
from dataclasses import dataclass

FOREVER = 2**64 - 1
"""The `valid before` value of a certificate that never expires."""
_MAGIC = b"openssh-key-v1\0"
# Number of length-prefixed public key fields between the nonce and the serial number.
_KEY_FIELDS = {
    "ssh-ed25519": 1,
    "ssh-rsa": 2,
    "ecdsa-sha2-nistp256": 2,
    "ecdsa-sha2-nistp384": 2,
    "ecdsa-sha2-nistp521": 2,
    "ssh-dss": 4,
    "sk-ssh-ed25519": 2,
    "sk-ecdsa-sha2-nistp256": 3,
}
_USER_CERTIFICATE = 1
_PRESENCE, _PIN = 0x01, 0x04
"""Hardware key flags (PROTOCOL.u2f): each signature needs a touch or a PIN. Touch is the default."""
_CERT = re.compile(r"(.+)-cert-v0\d@openssh\.com")
_PEM = re.compile(r"-----BEGIN ([A-Z ]*)PRIVATE KEY-----\s+(.*?)-----END", re.DOTALL)


@dataclass(frozen=True, slots=True)
class KeyValidity:
    """A key's validity period; None means unbounded. `locked` means that it has a passphrase.

    If `known` is false, a file could not be parsed and the other fields are meaningless.
    """

    ends_unix_s: float | None = None
    needs_touch: bool = False
    known: bool = True
    begins_unix_s: float | None = None
    locked: bool = False


UNKNOWN_VALIDITY = KeyValidity(known=False)


@dataclass(frozen=True, slots=True)
class PrivateKeyType:
    """A private key's type ("ssh-ed25519", or "pem" for older formats) and whether it needs interaction."""

    name: str
    needs_touch: bool = False
    locked: bool = False


def parse_key_validity(private: str | None, certificate: str | None) -> KeyValidity:
    """Derive validity from the text of a private key and its `-cert.pub`; None for a missing file."""
    kind = None if private is None else parse_private_key_type(private)
    if kind is None:
        return UNKNOWN_VALIDITY
    if certificate is None:
        return KeyValidity(needs_touch=kind.needs_touch, locked=kind.locked)
    try:
        begins, ends = parse_certificate_validity(certificate)
    except ValueError:
        return UNKNOWN_VALIDITY
    return KeyValidity(
        None if ends == FOREVER else float(ends),
        kind.needs_touch,
        begins_unix_s=float(begins) if begins else None,
        locked=kind.locked,
    )


def parse_private_key_type(private: str) -> PrivateKeyType | None:
    """Return the type of a private key, or None if the text is not a key."""
    match = _PEM.search(private)
    if match is None:
        return None
    if match[1] != "OPENSSH ":
        # PKCS #8 marks encryption in its first line; older OpenSSL formats use a header (RFC 1421).
        return PrivateKeyType("pem", locked="ENCRYPTED" in match[1] or "4,ENCRYPTED" in match[2])
    try:
        blob = base64.b64decode("".join(match[2].split()), validate=True)
        return _parse_openssh_key(blob) if blob.startswith(_MAGIC) else None
    except ValueError, binascii.Error, UnicodeDecodeError:
        return None


def _parse_openssh_key(blob: bytes) -> PrivateKeyType:
    """Parse a decoded OpenSSH private key. Raises ValueError if it is truncated."""
    cipher, rest = read_string(blob[len(_MAGIC) :])
    for _ in range(2):  # kdf, its options
        _, rest = read_string(rest)
    public, rest = read_string(rest[4:])
    name = read_string(public)[0].decode("ascii")
    if not name.startswith("sk-"):
        return PrivateKeyType(name, locked=cipher != b"none")
    # The flags are in the encrypted part, so assume the default.
    flags = _read_hardware_flags(rest, name) if cipher == b"none" else _PRESENCE
    touch = bool(flags & (_PRESENCE | _PIN))
    return PrivateKeyType(name, needs_touch=touch, locked=cipher != b"none")


def _read_hardware_flags(rest: bytes, name: str) -> int:
    secret, _ = read_string(rest)
    secret = secret[8:]  # Skip the two check integers, which detect a wrong passphrase.
    fields = 1 + _KEY_FIELDS[name.removesuffix("@openssh.com")]  # type, public key, application
    for _ in range(fields):
        _, secret = read_string(secret)
    if not secret:
        raise ValueError("truncated")
    return secret[0]


def parse_certificate_validity(text: str) -> tuple[int, int]:
    """Return a user certificate's validity period in Unix seconds. Raises ValueError for other input."""
    parts = text.split()
    match = _CERT.fullmatch(parts[0]) if len(parts) > 1 else None
    fields = None if match is None else _KEY_FIELDS.get(match[1].removesuffix("@openssh.com"))
    if fields is None:
        raise ValueError("not a certificate of a known type")
    try:
        rest = base64.b64decode(parts[1], validate=True)
    except binascii.Error as error:
        raise ValueError("not base64") from error
    for _ in range(2 + fields):  # Skip the type, nonce and public key fields.
        _, rest = read_string(rest)
    rest, kind = rest[8 + 4 :], rest[8 : 8 + 4]  # after the serial number
    for _ in range(2):  # key id, principals
        _, rest = read_string(rest)
    if len(rest) < 16:
        raise ValueError("truncated")
    if int.from_bytes(kind, "big") != _USER_CERTIFICATE:
        raise ValueError("a host certificate cannot be used to log in")
    after, before = struct.unpack(">QQ", rest[:16])
    return int(after), int(before)


def read_string(data: bytes) -> tuple[bytes, bytes]:
    """Split a length-prefixed field (RFC 4251, section 5) from the remaining data."""
    if len(data) < 4:
        raise ValueError("truncated")
    (length,) = struct.unpack(">I", data[:4])
    if len(data) < 4 + length:
        raise ValueError("truncated")
    return data[4 : 4 + length], data[4 + length :]
