"""Release the cluster lock of a run that is proven to be over.

The lock stays while the run's guard is alive on a host or its load is not proven dead. The Lease also expires on its
own; this command avoids the wait.
"""

import os
import shlex
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from stressor.cluster.connect import open_cluster, open_run_cluster
from stressor.cluster.lock import API_DEADLINE_S, EXPIRES_S, query_host_locks
from stressor.common.text import format_timestamp
from stressor.errors import ConfigError, ExitCode, KubeError
from stressor.guard.leftovers import HostHold
from stressor.inventory.loader import open_inventory
from stressor.kube.model import Kube, Lease
from stressor.model import Host
from stressor.ssh.connect import connect_with_fallback as connect
from stressor.state.lifeline import get_lifeline_path, get_state_dir, read_lifeline
from stressor.state.lookup import find_run_entry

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


@dataclass(frozen=True, slots=True)
class UnlockTarget:
    """A run's hosts, the names of those without a known route, and its API client."""

    hosts: tuple[Host, ...]
    unrouted: tuple[str, ...]
    kube: Kube | KubeError


def unlock_run(run: str, inventory: str | None) -> tuple[HostLocks, UnlockResult]:
    """Query the run's hosts, and release its Lease if all of them are free."""
    target = _resolve_target(run, inventory)
    host_locks = query_host_locks(target.hosts, run, connect) | dict.fromkeys(target.unrouted)
    return host_locks, check_hosts(run, host_locks) or release_lease(run, target.kube, time.time())


def _resolve_target(run: str, inventory: str | None) -> UnlockTarget:
    """Find the run's hosts and API. An API error is returned as a value, because the hosts can be checked
    without it."""
    if inventory is not None:
        loaded = open_inventory(Path(inventory))
        return UnlockTarget(loaded.hosts, (), _try_connect(lambda: open_cluster(loaded)))
    cluster, entry = find_run_entry(run)
    stored_hosts = read_lifeline(get_lifeline_path(get_state_dir(os.environ), cluster)).hosts
    hosts = tuple(host for host in stored_hosts if host.name in entry.hosts)
    unrouted = tuple(sorted(set(entry.hosts) - {host.name for host in hosts}))
    return UnlockTarget(hosts, unrouted, _try_connect(lambda: open_run_cluster(entry)))


def _try_connect(open_: Callable[[], Kube]) -> Kube | KubeError:
    try:
        return open_()
    except KubeError as error:
        return error
    except ConfigError as error:
        return KubeError(str(error))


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
