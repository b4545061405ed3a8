"""Update the lifeline file and the abort script from an inventory.

A route in either file is replaced only after the new one has given root access (I11). The rules are in
`host_merge`. Neither file is written for another cluster of the same name; see `name_conflict`.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.inventory.route_settings import list_unresolved_names
from stressor.access.state.lifeline import (
    CLOCK_SLACK_S,
    Lifeline,
    lock_lifeline,
    read_or_create_lifeline,
    write_lifeline,
)
from stressor.base.common.checks import CheckFinding, CheckLevel, render_finding
from stressor.base.common.discovered import strip_discovered
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Host, Inventory
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.abort.shell_script import list_hosts_with_changed_keys, write_script
from stressor.safety.cluster.host_merge import (
    KeepReason,
    RunHosts,
    SshLogin,
    list_logins,
    list_logins_to_verify,
    merge_hosts,
)
from stressor.safety.cluster.identity import ClusterIdentity, identify_cluster
from stressor.safety.cluster.stored_routes import check_stored_routes

MAX_PARALLEL_LOGINS = 32

VerifyLogin = Callable[[Host], str | None]
"""Logs in to a host as an abort would. Returns None if that gives root access, else the reason."""


@dataclass(frozen=True, slots=True)
class LifelineUpdate:
    """The lifeline file as written.

    `keep_reasons`: the hosts whose stored routes differ from the inventory. `script_blockers`: the hosts whose
    unverified host keys prevented rewriting the script.
    """

    path: Path
    lifeline: Lifeline
    keep_reasons: Mapping[str, KeepReason]
    script_blockers: tuple[str, ...] = ()


def publish_inventory(state: Path, inventory: Inventory) -> LifelineUpdate:
    """Publish all hosts of the inventory, because a plain abort covers them all. Raises WrongCluster or ConfigError."""
    identity = identify_cluster(state, inventory)
    return publish_lifeline(state, inventory.cluster, inventory.hosts, time.time(), identity=identity)


def publish_lifeline(
    state: Path,
    cluster: str,
    hosts: Sequence[Host],
    now_unix_s: float,
    working: Collection[SshLogin] = (),
    *,
    identity: ClusterIdentity | None = None,
) -> LifelineUpdate:
    """Write both files without any login. New hosts are added; a stored route is replaced only by
    one in `working`. Raises ConfigError if the lifeline file is damaged or cannot be written, and WrongCluster if it
    belongs to another cluster than `identity`."""
    with lock_lifeline(state, cluster):
        # Compare under the lock, so that two commands cannot both claim an unused name.
        stored = _read_stored_lifeline(state, cluster, identity)
        runs = _list_run_hosts(stored, now_unix_s)
        # Emergency commands discover etcd themselves, because stored values may be out of date by then.
        merged = merge_hosts(stored.hosts, tuple(map(strip_discovered, hosts)), runs, working)
        _require_resolved_routes(merged.hosts)
        lifeline = replace(stored, written_unix_s=now_unix_s, hosts=merged.hosts)
        path = write_lifeline(state, lifeline)
        routes = {host.name: host.routes for host in merged.hosts}
        # A removed host of an expired run has no load left, and may never answer a login again.
        retired = runs.expired - {host.name for host in hosts}
        blockers = tuple(
            host.name
            for host in list_hosts_with_changed_keys(state, stored)
            if routes.get(host.name) == host.routes
            and host.name not in retired
            and not any(login in working for login in list_logins(host))
        )
        if not blockers:
            write_script(state, lifeline)
    return LifelineUpdate(path, lifeline, merged.keep_reasons, blockers)


def _read_stored_lifeline(state: Path, cluster: str, identity: ClusterIdentity | None) -> Lifeline:
    return read_or_create_lifeline(state, cluster) if identity is None else identity.claim_lifeline(state)


def _require_resolved_routes(hosts: Sequence[Host]) -> None:
    remedy = "check DNS, add a HostName to ssh_config, or set ansible_host to an IP address"
    unresolved = {name: host.name for host in reversed(hosts) for name in list_unresolved_names(host.routes)}
    if unresolved:
        problems = (f"host `{host}`: `{name}` has no known address: {remedy}" for name, host in unresolved.items())
        raise ConfigError(tuple(sorted(problems)))


def verify_and_publish(
    state: Path,
    cluster: str,
    hosts: Sequence[Host],
    now_unix_s: float,
    verify: VerifyLogin,
    *,
    failed: Collection[SshLogin] = (),
    identity: ClusterIdentity | None = None,
) -> LifelineUpdate:
    """Try the routes that would change, then `publish_lifeline`. The file is not locked during logins.

    The logins in `failed` are not tried again: OpenSSH 9.8 and later block an address after a few
    refused logins (PerSourcePenalties), and that would block an abort too.
    """
    stored = _read_stored_lifeline(state, cluster, identity)
    changed = list_logins_to_verify(stored.hosts, hosts, _list_run_hosts(stored, now_unix_s))
    rekeyed_hosts = list_hosts_with_changed_keys(state, stored)
    rekeyed = (login for host in rekeyed_hosts for login in list_logins(host))
    logins = [login for login in dict.fromkeys((*changed, *rekeyed)) if login not in failed]
    with ThreadPoolExecutor(MAX_PARALLEL_LOGINS, thread_name_prefix="verify-route") as pool:
        errors = list(pool.map(verify, map(_build_single_route_host, logins)))
    working = {login for login, error in zip(logins, errors, strict=True) if error is None}
    return publish_lifeline(state, cluster, hosts, now_unix_s, working, identity=identity)


def _build_single_route_host(login: SshLogin) -> Host:
    return Host(login.route.address, (login.route,), become=login.become, transport=login.transport)


def _list_run_hosts(lifeline: Lifeline, now_unix_s: float) -> RunHosts:
    runs = lifeline.open_runs
    active = (run for run in runs if now_unix_s < run.deadline_unix_s + CLOCK_SLACK_S)
    active_hosts = frozenset(name for run in active for name in run.hosts)
    return RunHosts(active_hosts, frozenset(n for run in runs for n in run.hosts) - active_hosts)


def update_lifeline(state: Path, inventory: Inventory, failed: Collection[SshLogin] = ()) -> LifelineUpdate:
    """Store the inventory's routes as far as they work. `failed`: logins that have just failed."""
    verify = create_ssh_killer().verify_abort_route
    identity = identify_cluster(state, inventory)
    return verify_and_publish(
        state, inventory.cluster, inventory.hosts, time.time(), verify, failed=failed, identity=identity
    )


def list_findings(update: LifelineUpdate) -> tuple[CheckFinding, ...]:
    """Report the hosts whose stored routes were not updated, as preflight findings."""
    return check_stored_routes(update.keep_reasons, update.script_blockers)


def refuse_outdated_routes(findings: Collection[CheckFinding]) -> None:
    """Raise Refused if an abort would use other routes than the inventory's (I1)."""
    lines = [line for f in findings if f.level is CheckLevel.FAIL for line in render_finding(f)]
    if lines:
        head = "REFUSED: the lifeline file lacks the inventory's routes. Nothing was started."
        raise Refused("\n".join((head, *lines)), code="lifeline-routes-differ")
