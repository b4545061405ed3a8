"""Host keys. Only keys in existing known_hosts files are trusted: a key fetched from the host proves nothing."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.config.draft_hosts import DraftHost
from stressor.model import Transport
from stressor.ssh.host_keys import TrustedKeys, parse_known_hosts

_HOST_KEY_VARIABLES = ("stressor_host_key", "stressor_known_hosts")


@dataclass(frozen=True, slots=True)
class KnownHostsFile:
    """A known_hosts file: its path as the inventory will name it, and its text."""

    path: str
    text: str


def add_known_host_key(host: DraftHost, files: Sequence[KnownHostsFile]) -> DraftHost:
    """Return the host with its key source set, if a known_hosts file has it.

    A file that lists the address is referenced. If it lists only the name, the fingerprints are copied, because
    stressor looks up hosts by address.
    """
    if is_trusted(host):
        return host
    port = host.variables.get("ansible_port", 22)
    assert isinstance(port, int)
    for file in files:
        if _list_valid_fingerprints(parse_known_hosts(file.text, host.address, port)):
            return _add_variables(host, {"stressor_known_hosts": file.path})
    for file in files:
        fingerprints = _list_valid_fingerprints(parse_known_hosts(file.text, host.name, port))
        if fingerprints:
            note = f"Host key copied from {file.path}, entry {host.name}."
            pinned = _add_variables(host, {"stressor_host_key": " ".join(fingerprints)})
            return replace(pinned, notes=(*host.notes, note))
    return host


def describe_authorities(hosts: Sequence[DraftHost], files: Sequence[KnownHostsFile]) -> Iterator[str]:
    """Yield a note for each file that has only a certificate authority for some of the hosts."""
    for file in files:
        names = [host.name for host in hosts if not is_trusted(host) and _has_authority(host, file)]
        if names:
            yield (
                f"{file.path} has a @cert-authority line for {', '.join(names)}, but host "
                "certificates are not supported: set stressor_host_key for each host"
            )


def _has_authority(host: DraftHost, file: KnownHostsFile) -> bool:
    port = host.variables.get("ansible_port", 22)
    assert isinstance(port, int)
    names = (host.address, host.name)
    return any(parse_known_hosts(file.text, name, port).has_authority for name in names)


def is_trusted(host: DraftHost) -> bool:
    """Return whether the host has a key source, or needs none."""
    local = host.variables.get("stressor_transport") == Transport.LOCAL
    return local or any(name in host.variables for name in _HOST_KEY_VARIABLES)


def _list_valid_fingerprints(trust: TrustedKeys) -> tuple[str, ...]:
    fingerprints = tuple(key.compute_fingerprint() for key in trust.keys if key not in trust.revoked)
    return tuple(dict.fromkeys(fingerprints))


def _add_variables(host: DraftHost, variables: Mapping[str, object]) -> DraftHost:
    return replace(host, variables={**host.variables, **variables})
