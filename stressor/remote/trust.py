"""Host key verification against a pinned key or a known_hosts file.

A pin is a public key (`ssh-ed25519 AAAA…`) or one or more fingerprints (`SHA256:…`, as printed by `ssh-keygen -l`).

known_hosts is parsed as in sshd(8): plain and `[host]:port` names, lists, `*` and `?`, negation, hashed names and
`@revoked`. `@cert-authority` lines are not trusted, because neither backend verifies host certificates.
"""

import base64
import binascii
import fnmatch
import hashlib
import hmac
import re
from dataclasses import dataclass

from stressor import userfile
from stressor.model import Route
from stressor.remote.base import UnreachableReason
from stressor.remote.fault import Fault

_MAX_BYTES = 64 * 2**20
"""Above the usual limit: a fleet's known_hosts file is large, and an abort depends on it."""
_PIPE_TIMEOUT_S = 1.0
_FINGERPRINT = re.compile(r"SHA256:[A-Za-z0-9+/]{43}")
"""A SHA-256 digest in base64 without padding, as ssh-keygen(1) shows it."""


@dataclass(frozen=True, slots=True)
class HostKey:
    """A public key: its type ("ssh-ed25519") and its blob in base64."""

    kind: str
    blob: str

    def fingerprint(self) -> str:
        """Return the fingerprint in the format of `ssh-keygen -l`."""
        digest = hashlib.sha256(base64.b64decode(self.blob)).digest()
        return "SHA256:" + base64.b64encode(digest).decode().rstrip("=")


@dataclass(frozen=True, slots=True)
class Trust:
    """The accepted and revoked keys of a host, and accepted fingerprints for which the key is not known."""

    keys: tuple[HostKey, ...]
    revoked: tuple[HostKey, ...] = ()
    prints: tuple[str, ...] = ()
    has_authority: bool = False
    """known_hosts has a `@cert-authority` line for the host. It is reported, but not trusted."""

    @property
    def fingerprints(self) -> tuple[str, ...]:
        """The fingerprints of all trusted keys."""
        return (*(key.fingerprint() for key in self.keys), *self.prints)

    def check(self, shown: HostKey, address: str) -> None:
        """Raise SshError (KEY_CHANGED) unless `presented` is trusted. A key of another type counts as changed."""
        print_ = f"{shown.kind} {shown.fingerprint()}"
        if shown in self.revoked:
            raise Fault(UnreachableReason.KEY_CHANGED, f"{address} presented revoked key {print_}")
        if shown not in self.keys and shown.fingerprint() not in self.prints:
            raise Fault(UnreachableReason.KEY_CHANGED, f"{address} presented untrusted key {print_}")


def unknown(address: str, *, only_authority: bool = False) -> Fault:
    """Build the error for a host without a known key. `only_authority`: known_hosts has only a CA for it."""
    if only_authority:
        reason = "host certificates (@cert-authority) are not supported"
        return Fault(UnreachableReason.KEY_UNKNOWN, f"{reason}: set stressor_host_key for {address}")
    detail = f"unknown host key for {address}: set stressor_host_key or stressor_known_hosts"
    return Fault(UnreachableReason.KEY_UNKNOWN, detail)


def trust_of(route: Route) -> Trust:
    """Return a hop's trusted keys: the pin if there is one, else the known_hosts entries.

    Raises SshError: PROTOCOL for an invalid pin, KEY_UNKNOWN for an unreadable file.
    """
    if route.host_key is not None:
        return pinned(route.host_key)
    if route.known_hosts_path is None:
        return Trust(())
    try:
        content = userfile.read_bytes(route.known_hosts_path, _MAX_BYTES, timeout_s=_PIPE_TIMEOUT_S)
        text = userfile.decode_text(content, "replace")
        return parse_known_hosts(text, route.address, route.port)
    except OSError as error:
        detail = f"cannot read {route.known_hosts_path}: {error.strerror}"
        raise Fault(UnreachableReason.KEY_UNKNOWN, detail) from error


def required_trust(route: Route) -> Trust:
    """Like `load_trusted_keys`, but raise SshError (KEY_UNKNOWN) if there are none."""
    trust = trust_of(route)
    if not trust.fingerprints:
        raise unknown(route.address, only_authority=trust.has_authority)
    return trust


def parse_known_hosts(text: str, address: str, port: int) -> Trust:
    """Return the known_hosts entries for this address and port."""
    name = address if port == 22 else f"[{address}]:{port}"
    lines = [line.split() for line in text.splitlines() if not line.lstrip().startswith("#")]
    revoked = [_key(words[2:]) for words in lines if words[:1] == ["@revoked"] and words[3:] and _names(words[1], name)]
    keys = [_key(words[1:]) for words in lines if words[2:] and not words[0].startswith("@") and _names(words[0], name)]
    has_authority = any(words[:1] == ["@cert-authority"] and words[3:] and _names(words[1], name) for words in lines)
    return Trust(tuple(filter(None, keys)), tuple(filter(None, revoked)), (), has_authority)


def pinned(text: str) -> Trust:
    """Parse a pinned key or fingerprints. Raises SshError (PROTOCOL) if `text` is neither."""
    words = text.split()
    if words and all(_FINGERPRINT.fullmatch(word) for word in words):
        return Trust((), prints=tuple(words))
    key = _key(words)
    if key is None or words[0].startswith("SHA256:"):
        detail = "the pinned host key is neither `type base64` nor SHA256:…"
        raise Fault(UnreachableReason.PROTOCOL, detail)
    return Trust((key,))


def fingerprints(route: Route) -> tuple[str, ...]:
    """Return the trusted, unrevoked fingerprints of the route's last hop, if any."""
    try:
        trust = trust_of(route)
    except Fault:
        return ()
    revoked = {key.fingerprint() for key in trust.revoked}
    return tuple(one for one in trust.fingerprints if one not in revoked)


def _key(words: list[str]) -> HostKey | None:
    if len(words) < 2:
        return None
    try:
        base64.b64decode(words[1], validate=True)
    except ValueError:
        return None
    return HostKey(words[0], words[1])


def _names(field: str, name: str) -> bool:
    if field.startswith("|1|"):
        return _hashed_name(field, name)
    patterns = field.split(",")
    if any(_matches(pattern[1:], name) for pattern in patterns if pattern.startswith("!")):
        return False
    return any(_matches(pattern, name) for pattern in patterns)


def _matches(pattern: str, name: str) -> bool:
    translated = re.sub(r"([\[\]])", lambda found: f"[{found[1]}]", pattern)
    return fnmatch.fnmatchcase(name, translated)


def _hashed_name(field: str, name: str) -> bool:
    try:
        salt, digest = (base64.b64decode(part) for part in field.split("|")[2:4])
    except (ValueError, binascii.Error):
        return False
    return hmac.compare_digest(hmac.new(salt, name.encode(), "sha1").digest(), digest)
