"""Discover all hosts of an inventory and store the results."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.inventory.discovered import apply_discovered, find_stored_member, list_endpoints
from stressor.access.net.tunnel import describe_fetch_result
from stressor.access.ssh.base import Completed, Connect, TimedOut, Unreachable, UnreachableReason
from stressor.access.state.discovered_members import StoredMember, read_members, write_members
from stressor.base.common.concurrency import ConcurrencyLimiter
from stressor.base.common.discovered import strip_discovered
from stressor.base.common.metrics_url import parse_port
from stressor.base.model.hosts import Host, Inventory, Route
from stressor.safety.abort.kill import KILL_DEADLINE_S
from stressor.safety.discovery.collector import discover_host
from stressor.safety.discovery.model import EtcdStatus, HostDiscovery

MAX_HOST_THREADS = 256
MAX_CONCURRENT_LOGINS = 6
LOGIN_SLOT_TIMEOUT_S = 2.0
"""After this time a login is waiting for its host and not for local CPU, so another one is admitted."""


@dataclass(frozen=True, slots=True)
class DiscoveryResult:
    """The inventory with all known values, and what this discovery read from each host.

    `failed_logins` holds the routes that were tried and gave no session.
    """

    inventory: Inventory
    hosts: Mapping[str, HostDiscovery]
    failed_logins: Mapping[Route, Unreachable | TimedOut]


def refresh_discovery(inventory: Inventory, state: Path, connect: Connect) -> DiscoveryResult:
    """Discover all hosts concurrently and update the stored values. Raises ConfigError for an unusable state file."""
    stored = read_members(state, inventory.cluster)
    hosts = tuple(map(strip_discovered, inventory.hosts))
    previous = [find_stored_member(host, stored) for host in hosts]
    logins = _Logins(connect)
    with ThreadPoolExecutor(MAX_HOST_THREADS, thread_name_prefix="discovery") as pool:
        results = list(pool.map(logins.discover_by_any_route, hosts, previous))
    # Entries of other hosts stay: another inventory of the same cluster may list them.
    members = dict(stored)
    for host, old, result in zip(hosts, previous, results, strict=True):
        if result.etcd is EtcdStatus.ABSENT:
            members.pop(host.name, None)
        elif result.etcd is not EtcdStatus.UNKNOWN:
            members[host.name] = merge_member(list_endpoints(host), old, result)
    if members != stored:
        write_members(state, inventory.cluster, members)
    by_name = {host.name: result for host, result in zip(hosts, results, strict=True)}
    return DiscoveryResult(apply_discovered(inventory, members), by_name, logins.failures)


def merge_member(endpoints: tuple[str, ...], old: StoredMember | None, new: HostDiscovery) -> StoredMember:
    """Return the stored member with each newly known value. An unknown value replaces nothing (I11)."""
    old = StoredMember(endpoints) if old is None else _drop_outdated_values(old, new)
    merged = replace(
        old,
        endpoints=endpoints,
        distro=old.distro if new.distro is None else new.distro.value,
        data_dir=new.data_dir or old.data_dir,
        election_timeout_s=new.election_timeout_s or old.election_timeout_s,
        has_tls_client=old.has_tls_client if new.has_tls_client is None else new.has_tls_client,
    )
    if new.metrics_url is None:
        return merged
    # A URL and its certificates were tested together.
    return replace(
        merged, metrics_url=new.metrics_url, ca_file=new.ca_file, cert_file=new.cert_file, key_file=new.key_file
    )


def _drop_outdated_values(old: StoredMember, new: HostDiscovery) -> StoredMember:
    """Drop the values that the running member contradicts.

    An old data directory would let disk load onto the member's new disk, and an old port may belong to another etcd.
    """
    if new.configured_data_dir and new.configured_data_dir != old.data_dir:
        old = replace(old, data_dir=None)
    if new.listening_ports and parse_port(old.metrics_url) not in new.listening_ports:
        old = replace(old, metrics_url=None, ca_file=None, cert_file=None, key_file=None)
    return old


class _Logins:
    """Limits concurrent logins, and records those that fail."""

    def __init__(self, connect: Connect) -> None:
        self.failures: dict[Route, Unreachable | TimedOut] = {}
        self._connect = connect
        self._slots = ConcurrencyLimiter(MAX_CONCURRENT_LOGINS, LOGIN_SLOT_TIMEOUT_S)

    def discover_by_any_route(self, host: Host, old: StoredMember | None) -> HostDiscovery:
        problem = "the host has no route"
        for index, route in enumerate(host.routes):
            with closing(self._connect(host, index)) as remote:
                with self._slots.acquire_slot():
                    login = remote.run(("true",), deadline_s=KILL_DEADLINE_S)
                if isinstance(login, Completed):
                    return discover_host(remote, previous_data_dir=None if old is None else old.data_dir)
            problem = describe_fetch_result(login)
            if isinstance(login, TimedOut) or login.reason is not UnreachableReason.SUDO:
                self.failures[route] = login
        return HostDiscovery(problem=problem)
