"""Choose a host's etcd member, and the URLs and certificates that may serve its metrics."""

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.base.common.framing import ScriptFacts, format_host_port
from stressor.base.common.metrics_url import parse_port
from stressor.base.model.hosts import Host
from stressor.safety.etcd.probes.discovery import (
    DiscoveredMember,
    EtcdInstallation,
    get_process_flags,
    identify_member,
    list_client_certificates,
)
from stressor.safety.etcd.probes.flags import EtcdFlags
from stressor.safety.etcd.probes.host import ProcessScan

CertificatePaths = tuple[str, str, str]
"""The CA, the client certificate and its key. The last two are empty if no certificate is sent."""

_LOOPBACK_BY_ADDRESS = {
    "": ("127.0.0.1", "::1"),
    "0.0.0.0": ("127.0.0.1", "::1"),
    "::": ("127.0.0.1", "::1"),
    "localhost": ("127.0.0.1", "::1"),
}
_METRICS_FLAGS = ("listen-metrics-urls", "listen-client-http-urls", "listen-client-urls")
"""etcd serves /metrics on all of these. The client port is last, because it carries the API server's requests."""
MAX_ELECTION_TIMEOUT_S = 50.0
"""etcd does not start with a longer one (`maxElectionMs` in server/embed/config.go)."""


def select_member(
    host: Host, scan: ProcessScan, installation: EtcdInstallation | None, configs: Mapping[str, EtcdFlags]
) -> DiscoveredMember:
    """Return the etcd behind the inventory's metrics URL, or else the one that `diagnose` would examine."""
    port = parse_port(host.etcd_metrics_url)
    for process in scan.etcds:
        if port in scan.list_ports(process):
            flags = get_process_flags(process, configs, host.etcd_data_dir)
            return DiscoveredMember((process,), flags, flags.get("data-dir") or None)
    member = identify_member(scan, installation, configs, host.etcd_data_dir, metrics_port=port)
    # Of a member and its leftover predecessor, the one that holds the ports serves the metrics.
    listening = [process for process in member.etcds or () if scan.list_ports(process)]
    if not listening:
        return member
    return replace(member, etcds=(listening[0],), flags=get_process_flags(listening[0], configs, host.etcd_data_dir))


def parse_election_timeout_s(flags: EtcdFlags) -> float | None:
    """Return the member's election timeout, or None for a value that no running etcd can have."""
    try:
        timeout_s = flags.election_timeout_s
    except ValueError:
        return None
    return timeout_s if timeout_s is not None and 0 < timeout_s <= MAX_ELECTION_TIMEOUT_S else None


def list_metrics_urls(flags: EtcdFlags, listening_ports: frozenset[int]) -> tuple[str, ...]:
    """Return the URLs at which the member may serve metrics, best first.

    Only ports that its process holds count: on any other, the answer would come from another process.
    """
    candidates = []
    for flag_rank, name in enumerate(_METRICS_FLAGS):
        for url in flags.get_urls(name):
            if url.scheme not in ("http", "https") or url.port is None or url.port not in listening_ports:
                continue
            for address in _list_addresses(url.hostname or ""):
                rank = (flag_rank, url.scheme == "https", not address.is_loopback, address.version)
                candidates.append((rank, f"{url.scheme}://{format_host_port(str(address), url.port)}/metrics"))
    if not flags.get("listen-client-urls") and 2379 in listening_ports:
        candidates.append(((len(_METRICS_FLAGS), False, False, 4), "http://127.0.0.1:2379/metrics"))  # etcd's default
    return tuple(dict.fromkeys(url for _, url in sorted(candidates)))


def _list_addresses(hostname: str) -> Iterator[ipaddress.IPv4Address | ipaddress.IPv6Address]:
    for text in _LOOPBACK_BY_ADDRESS.get(hostname, (hostname,)):
        try:
            yield ipaddress.ip_address(text)
        except ValueError:
            continue  # etcd binds only to IP addresses and localhost.


def list_certificate_paths(flags: EtcdFlags) -> tuple[CertificatePaths, ...]:
    """Return the certificates to try, best first, with the paths that etcd sees.

    OpenShift's own clients use the peer certificate. If another CA issued the server's certificate than the one that
    etcd trusts for clients, that certificate is trusted itself.
    """
    clients = [(files.cert, files.key) for files in list_client_certificates(flags)]
    clients.append((flags.get("peer-cert-file"), flags.get("peer-key-file")))
    if not flags.get("trusted-ca-file") and flags.get("client-cert-auth") != "true":
        clients = [("", "")]
    authorities = filter(None, (flags.get("trusted-ca-file"), flags.get("cert-file")))
    return tuple(dict.fromkeys((ca, cert, key) for ca in authorities for cert, key in clients))


def parse_host_paths(facts: ScriptFacts, paths: Sequence[str]) -> dict[str, str]:
    """Map each of etcd's `paths` to its path on the host, from host_paths.sh. Missing files are left out."""
    located = {path: facts.get_last(str(position)) for position, path in enumerate(paths, 1)}
    return {path: host_path for path, host_path in located.items() if host_path}


def translate_certificate_paths(
    candidates: Sequence[CertificatePaths], host_paths: Mapping[str, str]
) -> tuple[CertificatePaths, ...]:
    """Return the candidates whose files all exist, with their paths on the host."""
    known = {"": "", **host_paths}
    return tuple((known[ca], known[cert], known[key]) for ca, cert, key in candidates if {ca, cert, key} <= set(known))
