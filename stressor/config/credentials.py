"""Preflight compares credential expiry with the plan's worst-case end. Signatures are not verified here."""

import base64
import json
from dataclasses import dataclass

from stressor import userfile
from stressor.config.kubeconfig import Kubeconfig

_LAST_S = 253402300800.0
"""Start of the year 10000. A later or infinite expiry is treated as unknown."""


@dataclass(frozen=True, slots=True)
class CredentialEnd:
    """`kind` is certificate, token, exec, auth-provider or password. `at_s` is Unix time, or None if unknown."""

    kind: str
    at_s: float | None


def credential_ends(kubeconfig: Kubeconfig) -> tuple[CredentialEnd, ...]:
    """Return the expiry of each credential that is sent; none for an anonymous user or without https.

    A token file overrides a token, as in kubectl, and may be renewed before it expires.
    """
    if not kubeconfig.sends_credentials:
        return ()
    user = kubeconfig.user
    ends: list[CredentialEnd] = []
    if user.certificate_path or user.certificate_data:
        pem = user.certificate_data or _content(user.certificate_path)
        ends.append(CredentialEnd("certificate", certificate_end(pem)))
    if user.token or user.token_path:
        text = _content(user.token_path).decode("ascii", "replace").strip() or user.token
        ends.append(CredentialEnd("token", token_end(text)))
    if user.exec:
        ends.append(CredentialEnd("exec", None))
    if user.auth_provider is not None:
        ends.append(CredentialEnd("auth-provider", None))
    if user.username or user.password:
        ends.append(CredentialEnd("password", None))
    return tuple(ends)


def credential_end(kubeconfig: Kubeconfig) -> float | None:
    """Return the earliest known expiry as Unix time, or None. A credential with unknown expiry may end sooner."""
    known = (end.at_s for end in credential_ends(kubeconfig) if end.at_s is not None)
    return min(known, default=None)


def certificate_end(pem: bytes) -> float | None:
    """Return `notAfter` of the first certificate in `pem`, which is the one that the client presents."""
    # Imported here to keep startup fast.
    from cryptography import x509

    try:
        return x509.load_pem_x509_certificate(pem).not_valid_after_utc.timestamp()
    except (ValueError, x509.InvalidVersion):
        return None


def token_end(token: str) -> float | None:
    """Return the `exp` claim of a JWT (RFC 7519, section 4.1.4), or None for any other token."""
    parts = token.split(".")
    if len(parts) != 3:
        return None
    try:
        claims = json.loads(base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4)))
    except (ValueError, RecursionError):
        return None
    end = claims.get("exp") if isinstance(claims, dict) else None
    if isinstance(end, bool) or not isinstance(end, int | float):
        return None
    return float(end) if abs(end) < _LAST_S else None


def _content(path: str) -> bytes:
    """Read a file, or return b"" if it is unreadable."""
    if not path:
        return b""
    try:
        return userfile.read_bytes(path)
    except OSError:
        return b""
