"""Release the cluster lock of a run that is proven to be over.

The lock stays while the run's guard is alive on a host or its load is not proven dead. The Lease also expires on its
own; this command avoids the wait.
"""

import os
import shlex
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from stressor.access.inventory.loader import open_inventory
from stressor.access.kube.model import Kube, Lease
from stressor.access.ssh.connect import connect_with_fallback as connect
from stressor.access.state.lifeline import get_lifeline_path, get_state_dir, read_lifeline
from stressor.access.state.lookup import find_run_entry
from stressor.base.common.checks import HostReading
from stressor.base.common.text import format_name_list, format_timestamp
from stressor.base.errors import ConfigError, ExitCode, KubeError
from stressor.base.model.hosts import Host
from stressor.load.run.same_cluster import verify_same_cluster
from stressor.safety.cluster.connect import open_cluster, open_run_cluster
from stressor.safety.cluster.lock import API_DEADLINE_S, EXPIRES_S, read_host_states
from stressor.safety.guard.leftovers import (
    HostHold,
    format_abort_command,
    get_host_hold,
    is_state_readable,
    list_host_owners,
    list_unproven_runs,
)

CLOCK_SKEW_S = 60.0
"""A Lease expires by the API server's clock, and the local clock may be ahead by this much."""

HostLocks = Mapping[str, HostHold | None]
"""The state of the run's lock on each host, or None if the host did not answer."""


@dataclass(frozen=True, slots=True)
class UnlockResult:
    """`lease` is None if the Lease is absent or was not read. `refusal_code` says why the lock stays."""

    code: ExitCode
    text: str
    next_command: str
    lease: Lease | None = None
    refusal_code: str | None = None
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class UnlockTarget:
    """The cluster's hosts, the names of those that the run may have used, and the API client."""

    hosts: tuple[Host, ...]
    run_hosts: tuple[str, ...]
    connect_api: Callable[[], Kube | KubeError]


def unlock_run(run: str, inventory: str | None) -> tuple[HostLocks, UnlockResult]:
    """Query the cluster's hosts, and release the run's Lease if all of the run's hosts are free."""
    target = _resolve_target(run, inventory)
    readings = read_host_states(target.hosts, connect)
    host_locks = {}
    for name in target.run_hosts:
        reading = readings.get(name)
        host_locks[name] = None if reading is None else get_host_hold(reading, run)
    result = check_hosts(run, host_locks) or release_lease(run, target.connect_api(), time.time())
    if result.code is ExitCode.PASS:
        result = _check_other_runs(result, readings)
    return host_locks, result


def _resolve_target(run: str, inventory: str | None) -> UnlockTarget:
    if inventory is not None:
        loaded = open_inventory(Path(inventory))
        names = tuple(host.name for host in loaded.hosts)
        connect_api = partial(_try_connect, lambda: open_cluster(loaded), loaded.cluster, loaded.cluster_uid)
        return UnlockTarget(loaded.hosts, names, connect_api)
    cluster, entry = find_run_entry(run)
    hosts = read_lifeline(get_lifeline_path(get_state_dir(os.environ), cluster)).hosts
    return UnlockTarget(hosts, entry.hosts, partial(_try_connect, lambda: open_run_cluster(entry), cluster, None))


def _try_connect(open_: Callable[[], Kube], cluster: str, pinned_uid: str | None) -> Kube | KubeError:
    """Return an API error as a value, because the hosts' answers are still reported."""
    try:
        kube = open_()
        verify_same_cluster(cluster, kube, pinned_uid)
    except KubeError as error:
        return error
    except ConfigError as error:
        return KubeError(str(error))
    return kube


def _check_other_runs(result: UnlockResult, readings: Mapping[str, HostReading | None]) -> UnlockResult:
    """Correct a passing result by what the hosts say about other runs (I12).

    A guard locks its host without a Lease, which expires while the API is down.
    """
    unknown_hosts = []
    guarded_hosts: dict[str, list[str]] = {}
    unproven_hosts: dict[str, list[str]] = {}
    for name, reading in readings.items():
        if reading is None or not is_state_readable(reading):
            unknown_hosts.append(name)
            continue
        for owner in list_host_owners(reading):
            guarded_hosts.setdefault(owner.run, []).append(name)
        for run in list_unproven_runs(reading):
            unproven_hosts.setdefault(run, []).append(name)
    warnings = []
    for run, names in unproven_hosts.items():
        warnings.append(f"run {run} is not proven dead on {format_name_list(names)}: {format_abort_command(run)}")
    if unknown_hosts:
        warnings.append(f"no answer from {format_name_list(unknown_hosts)}; another run may have a guard there")
    if not guarded_hosts:
        return replace(result, warnings=tuple(warnings))
    holders = "; ".join(f"run {run} has a guard on {format_name_list(names)}" for run, names in guarded_hosts.items())
    text = f"the Lease is free, but {holders}. Wait for it to end, or abort it"
    abort = format_abort_command(next(iter(guarded_hosts)))
    return UnlockResult(ExitCode.LOCK_HELD, text, abort, result.lease, "host-locked", tuple(warnings))


def check_hosts(run: str, host_locks: HostLocks) -> UnlockResult | None:
    """Return why the lock must stay, or None if the hosts allow its release."""
    abort = f"stressor abort --run {run}"
    for hold, code, refusal_code, text in (
        (HostHold.HELD, ExitCode.LOCK_HELD, "run-active", "the run is active: its guard is running on"),
        (HostHold.UNPROVEN, ExitCode.UNVERIFIED_HOSTS, "load-not-proven-dead", "its load is not proven dead on"),
        (None, ExitCode.UNVERIFIED_HOSTS, "host-unreachable", "unknown: no answer from"),
    ):
        names = [name for name, status in host_locks.items() if status is hold]
        if names:
            return UnlockResult(code, f"{text} {', '.join(names)}", abort, refusal_code=refusal_code)
    if not host_locks:
        return UnlockResult(
            ExitCode.UNVERIFIED_HOSTS, "no hosts are known, so nothing can be proven", abort, refusal_code="no-hosts"
        )
    return None


def release_lease(run: str, kube: Kube | KubeError, now_unix_s: float) -> UnlockResult:
    try:
        if isinstance(kube, KubeError):
            raise kube
        lease = kube.read_lease(deadline_s=API_DEADLINE_S)
        if lease is None:
            return UnlockResult(ExitCode.PASS, "free: the cluster is not locked", "stressor preflight")
        if lease.run != run:
            return _describe_other_lease(lease, now_unix_s)
        kube.release_lease(lease, deadline_s=API_DEADLINE_S)
        # A Lease that was renewed since it was read is not deleted, so confirm that it is gone.
        remaining = kube.read_lease(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        expiry = f"it expires at {format_timestamp(now_unix_s + EXPIRES_S)} if its holder is gone"
        text = f"the hosts are free, but the Lease could not be checked; {expiry}: {error}"
        return UnlockResult(ExitCode.UNVERIFIED_HOSTS, text, f"stressor unlock {run}", refusal_code="lease-unreadable")
    if remaining is not None and remaining.run == run:
        text = f"{_format_holder(remaining)} is still active and has renewed the Lease"
        return UnlockResult(ExitCode.LOCK_HELD, text, f"stressor unlock {run}", remaining, "lease-renewed")
    if remaining is not None:
        return _describe_other_lease(remaining, now_unix_s)
    return UnlockResult(ExitCode.PASS, f"unlocked: was held by {lease.holder}", "stressor preflight", lease)


def _describe_other_lease(lease: Lease, now_unix_s: float) -> UnlockResult:
    expiry = format_timestamp(lease.expires_unix_s)
    if lease.expires_unix_s + CLOCK_SKEW_S < now_unix_s:
        text = f"free: the Lease of run {lease.run} expired at {expiry}; a new run takes it over"
        return UnlockResult(ExitCode.PASS, text, "stressor preflight", lease)
    since = format_timestamp(lease.acquired_unix_s)
    text = f"{_format_holder(lease)} has held the lock since {since}; it expires at {expiry} unless renewed"
    abort = lease.abort_command or shlex.join(("stressor", "unlock", lease.run))
    return UnlockResult(ExitCode.LOCK_HELD, text, abort, lease, "cluster-locked")


def _format_holder(lease: Lease) -> str:
    return f"run {lease.run or '(unnamed)'} of {lease.holder or 'an unknown user'}"
