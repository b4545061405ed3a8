"""Preflight compares credential expiry with the plan's worst-case end. Signatures are not verified here."""

import base64
import json
from dataclasses import dataclass

from stressor.common import userfile
from stressor.config.kubeconfig import Kubeconfig

_MAX_EXPIRY_S = 253402300800.0
"""Start of the year 10000. A later or infinite expiry is treated as unknown."""


@dataclass(frozen=True, slots=True)
class CredentialExpiry:
    """`kind` is certificate, token, exec, auth-provider or password. `at_s` is Unix time, or None if unknown."""

    kind: str
    at_s: float | None


def list_credential_expiries(kubeconfig: Kubeconfig) -> tuple[CredentialExpiry, ...]:
    """Return the expiry of each credential that is sent; none for an anonymous user or without https.

    A token file overrides a token, as in kubectl, and may be renewed before it expires.
    """
    if not kubeconfig.sends_credentials:
        return ()
    user = kubeconfig.user
    expiries: list[CredentialExpiry] = []
    if user.certificate_path or user.certificate_data:
        pem = user.certificate_data or _read_or_empty(user.certificate_path)
        expiries.append(CredentialExpiry("certificate", parse_certificate_expiry(pem)))
    if user.token or user.token_path:
        text = _read_or_empty(user.token_path).decode("ascii", "replace").strip() or user.token
        expiries.append(CredentialExpiry("token", parse_token_expiry(text)))
    if user.exec:
        expiries.append(CredentialExpiry("exec", None))
    if user.auth_provider is not None:
        expiries.append(CredentialExpiry("auth-provider", None))
    if user.username or user.password:
        expiries.append(CredentialExpiry("password", None))
    return tuple(expiries)


def find_earliest_expiry(kubeconfig: Kubeconfig) -> float | None:
    """Return the earliest known expiry as Unix time, or None. A credential with unknown expiry may end sooner."""
    expiries = (expiry.at_s for expiry in list_credential_expiries(kubeconfig) if expiry.at_s is not None)
    return min(expiries, default=None)


def parse_certificate_expiry(pem: bytes) -> float | None:
    """Return `notAfter` of the first certificate in `pem`, which is the one that the client presents."""
    # Imported here to keep startup fast.
    from cryptography import x509

    try:
        return x509.load_pem_x509_certificate(pem).not_valid_after_utc.timestamp()
    except (ValueError, x509.InvalidVersion):
        return None


def parse_token_expiry(token: str) -> float | None:
    """Return the `exp` claim of a JWT (RFC 7519, section 4.1.4), or None for any other token."""
    parts = token.split(".")
    if len(parts) != 3:
        return None
    try:
        claims = json.loads(base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4)))
    except (ValueError, RecursionError):
        return None
    expiry = claims.get("exp") if isinstance(claims, dict) else None
    if isinstance(expiry, bool) or not isinstance(expiry, int | float):
        return None
    return float(expiry) if abs(expiry) < _MAX_EXPIRY_S else None


def _read_or_empty(path: str) -> bytes:
    """Read a file, or return b"" if it is unreadable."""
    if not path:
        return b""
    try:
        return userfile.read_bytes(path)
    except OSError:
        return b""
