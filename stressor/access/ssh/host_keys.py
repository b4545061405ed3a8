"""Host key verification against a pinned key or a known_hosts file.

A pin is a public key (`ssh-ed25519 AAAA…`) or one or more fingerprints (`SHA256:…`, as printed by `ssh-keygen -l`).

known_hosts is parsed as in sshd(8): plain and `[host]:port` names, lists, `*` and `?`, negation, hashed names,
`@revoked` and `@cert-authority`. Only the OpenSSH backend verifies host certificates.
"""

import base64
import binascii
import errno
import fnmatch
import hashlib
import hmac
import os
import re
import stat
import time
from collections import defaultdict
from collections.abc import Hashable
from dataclasses import dataclass, replace
from functools import lru_cache

from stressor.access.ssh.base import SshError, UnreachableReason
from stressor.base.common import userfile
from stressor.base.model.hosts import Route

_MAX_BYTES = 64 * 2**20
"""Above the usual limit: a fleet's known_hosts file is large, and an abort depends on it."""
_PIPE_TIMEOUT_S = 1.0
_TIMESTAMP_STEP_S = 2.0
"""FAT's resolution, the coarsest in use: two changes within this time can leave the same timestamp."""
_FINGERPRINT = re.compile(r"SHA256:[A-Za-z0-9+/]{43}")
"""A SHA-256 digest in base64 without padding, as ssh-keygen(1) shows it."""


@dataclass(frozen=True, slots=True)
class HostKey:
    """A public key: its type ("ssh-ed25519") and its blob in base64."""

    kind: str
    blob: str

    def compute_fingerprint(self) -> str:
        """Return the fingerprint in the format of `ssh-keygen -l`."""
        digest = hashlib.sha256(base64.b64decode(self.blob)).digest()
        return "SHA256:" + base64.b64encode(digest).decode().rstrip("=")


@dataclass(frozen=True, slots=True)
class TrustedKeys:
    """The accepted and revoked keys of a host, and accepted fingerprints for which the key is not known."""

    keys: tuple[HostKey, ...]
    revoked: tuple[HostKey, ...] = ()
    pinned_fingerprints: tuple[str, ...] = ()
    authorities: tuple[HostKey, ...] = ()
    """The certificate authorities that may sign the host's key."""

    @property
    def has_authority(self) -> bool:
        return bool(self.authorities)

    @property
    def fingerprints(self) -> tuple[str, ...]:
        """The fingerprints of all trusted keys."""
        return (*(key.compute_fingerprint() for key in self.keys), *self.pinned_fingerprints)

    def verify_key(self, presented: HostKey, address: str) -> None:
        """Raise SshError (KEY_CHANGED) unless `presented` is trusted. A key of another type counts as changed."""
        description = f"{presented.kind} {presented.compute_fingerprint()}"
        if presented in self.revoked:
            raise SshError(UnreachableReason.KEY_CHANGED, f"{address} presented revoked key {description}")
        if presented not in self.keys and presented.compute_fingerprint() not in self.pinned_fingerprints:
            raise SshError(UnreachableReason.KEY_CHANGED, f"{address} presented untrusted key {description}")


def build_unknown_key_error(address: str) -> SshError:
    """Build the error for a host without a known key."""
    detail = f"unknown host key for {address}: set stressor_host_key or stressor_known_hosts"
    return SshError(UnreachableReason.KEY_UNKNOWN, detail)


def list_known_hosts_paths(route: Route) -> tuple[str, ...]:
    return tuple(dict.fromkeys(filter(None, (route.known_hosts_path, *route.extra_known_hosts_paths))))


def load_trusted_keys(route: Route) -> TrustedKeys:
    """Return a hop's trusted keys: the pin if there is one, else the entries of all its known_hosts files.

    The first of the hop's names that has entries counts. A key that is revoked under any of them is revoked. Raises
    SshError: PROTOCOL for an invalid pin, KEY_UNKNOWN for an unreadable file.
    """
    if route.host_key is not None:
        return parse_pin(route.host_key)
    paths = list_known_hosts_paths(route)
    text = _read_known_hosts(paths, tuple(map(_identify_version, paths)))
    matches = [_parse_entries(text, name) for name in _list_lookup_names(route)]
    trust = next((match for match in matches if match.keys or match.authorities), matches[0])
    return replace(trust, revoked=tuple(dict.fromkeys(key for match in matches for key in match.revoked)))


def _identify_version(path: str) -> Hashable:
    """Return a value that changes with the file. In doubt it equals no other, so that a revocation counts at once."""
    try:
        status = os.stat(path)
    except FileNotFoundError:
        return None
    except OSError:
        return object()
    if not stat.S_ISREG(status.st_mode) or time.time() - status.st_ctime < _TIMESTAMP_STEP_S:
        return object()
    return status.st_dev, status.st_ino, status.st_size, status.st_ctime_ns


@lru_cache(maxsize=8)  # Reading a fleet's file again for each of its hosts would take quadratic time.
def _read_known_hosts(paths: tuple[str, ...], _versions: Hashable) -> str:
    """Join the files. Some may be missing, as ssh's defaults are. An unreadable one may hide a revocation."""
    texts: list[str] = []
    errors: list[tuple[str, OSError]] = []
    for path in paths:
        try:
            content = userfile.read_bytes(path, _MAX_BYTES, timeout_s=_PIPE_TIMEOUT_S)
            # A crash can leave zero bytes before the entries. They would hide a revocation in the first line.
            texts.append(userfile.decode_text(content.lstrip(b"\0"), "replace"))
        except OSError as error:
            errors.append((path, error))
    for path, cause in errors:
        if not texts or cause.errno != errno.ENOENT:
            raise SshError(UnreachableReason.KEY_UNKNOWN, f"cannot read {path}: {cause.strerror}") from cause
    return "\n".join(texts)


def _list_lookup_names(route: Route) -> tuple[str, ...]:
    """Return the names under which known_hosts may list the hop. As in ssh, an alias is used without the port."""
    if route.host_key_alias is not None:
        return (route.host_key_alias.lower(),)
    by_address = _format_lookup_name(route.address, route.port)
    if route.name is None:
        return (by_address,)
    return tuple(dict.fromkeys((_format_lookup_name(route.name.lower(), route.port), by_address, route.name.lower())))


def _format_lookup_name(host: str, port: int) -> str:
    return host if port == 22 else f"[{host}]:{port}"


def require_trusted_keys(route: Route) -> TrustedKeys:
    """Like `load_trusted_keys`, but raise SshError (KEY_UNKNOWN) if there is neither a key nor an authority."""
    trust = load_trusted_keys(route)
    if not (trust.fingerprints or trust.authorities):
        raise build_unknown_key_error(route.host_key_alias or route.name or route.address)
    return trust


def parse_known_hosts(text: str, address: str, port: int) -> TrustedKeys:
    """Return the known_hosts entries for this address and port."""
    return _parse_entries(text, _format_lookup_name(address, port))


def _parse_entries(text: str, name: str) -> TrustedKeys:
    return _index_known_hosts(text).find_keys(name)


class _KnownHostsIndex:
    """Finds a name's entries without trying every line. Only wildcards and hashed names are tried for each name."""

    def __init__(self, text: str) -> None:
        self._lines: list[list[str]] = []
        self._positions_by_name: dict[str, list[int]] = {}
        self._other_positions: list[int] = []
        self._results: dict[str, TrustedKeys] = {}
        for line in text.splitlines():
            fields = line.split()
            if fields and not fields[0].startswith("#"):
                self._add_line(fields if fields[0].startswith("@") else ["", *fields])

    def _add_line(self, fields: list[str]) -> None:
        """The fields are a marker or "", the hosts, and the key's type and blob."""
        if len(fields) < 4:
            return
        if re.search(r"[*?|]", fields[1]):
            self._other_positions.append(len(self._lines))
        else:
            for name in set(fields[1].lower().split(",")):
                self._positions_by_name.setdefault(name, []).append(len(self._lines))
        self._lines.append(fields)

    def find_keys(self, name: str) -> TrustedKeys:
        if name not in self._results:
            keys = defaultdict[str, tuple[HostKey, ...]](tuple)
            for position in sorted((*self._positions_by_name.get(name.lower(), ()), *self._other_positions)):
                fields = self._lines[position]
                if _matches_host_field(fields[1], name) and (key := _parse_key(fields[2:])):
                    keys[fields[0]] += (key,)
            self._results[name] = TrustedKeys(keys[""], keys["@revoked"], (), keys["@cert-authority"])
        return self._results[name]


_index_known_hosts = lru_cache(maxsize=8)(_KnownHostsIndex)
"""By a file's content, so that a changed file counts at once."""


@lru_cache(maxsize=1)  # With --host, all hosts share one pin that lists every fingerprint.
def parse_pin(text: str) -> TrustedKeys:
    """Parse a pinned key or fingerprints. Raises SshError (PROTOCOL) if `text` is neither."""
    fields = text.split()
    if fields and all(_FINGERPRINT.fullmatch(token) for token in fields):
        return TrustedKeys((), pinned_fingerprints=tuple(fields))
    key = _parse_key(fields)
    if key is None or fields[0].startswith("SHA256:"):
        detail = "the pinned host key is neither `type base64` nor SHA256:…"
        raise SshError(UnreachableReason.PROTOCOL, detail)
    return TrustedKeys((key,))


def list_fingerprints(route: Route) -> tuple[str, ...]:
    """Return the trusted, unrevoked fingerprints of the route's last hop, if any."""
    try:
        trust = load_trusted_keys(route)
    except SshError:
        return ()
    revoked = {key.compute_fingerprint() for key in trust.revoked}
    return tuple(fingerprint for fingerprint in trust.fingerprints if fingerprint not in revoked)


def has_trusted_key(route: Route) -> bool:
    """Return whether an unrevoked key or certificate authority is known for the route's last hop."""
    try:
        trust = load_trusted_keys(route)
    except SshError:
        return False
    return bool(trust.pinned_fingerprints or {*trust.keys, *trust.authorities} - set(trust.revoked))


def _parse_key(fields: list[str]) -> HostKey | None:
    if len(fields) < 2:
        return None
    try:
        base64.b64decode(fields[1], validate=True)
    except ValueError:
        return None
    return HostKey(fields[0], fields[1])


def _matches_host_field(field: str, name: str) -> bool:
    if field.startswith("|1|"):
        return _matches_hashed_name(field, name)
    patterns = field.split(",")
    if any(_matches_pattern(pattern[1:], name) for pattern in patterns if pattern.startswith("!")):
        return False
    return any(_matches_pattern(pattern, name) for pattern in patterns)


def _matches_pattern(pattern: str, name: str) -> bool:
    if "*" not in pattern and "?" not in pattern:
        return pattern.lower() == name.lower()
    translated = re.sub(r"([\[\]])", lambda match: f"[{match[1]}]", pattern)
    return fnmatch.fnmatchcase(name.lower(), translated.lower())


def _matches_hashed_name(field: str, name: str) -> bool:
    try:
        salt, digest = (base64.b64decode(part) for part in field.split("|")[2:4])
    except ValueError, binascii.Error:
        return False
    return hmac.compare_digest(hmac.new(salt, name.encode(), "sha1").digest(), digest)
