"""The election timeout that each etcd member's gates and guard limits are derived from.

A discovered timeout can only tighten them. They are loosened by the `election_timeout` setting, up to the member's real
timeout, or by the host's `stressor_election_timeout`, which applies as written.
"""

from collections.abc import Iterable
from dataclasses import replace

from stressor.base.model.hosts import Host
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Gate, Trip, TripLimit

DEFAULT_TIMEOUT_S = 1.0
"""etcd's default. A member whose timeout is unknown gets no more than this (I11)."""
LEADER_SIGNAL = "etcd_has_leader"
ELECTION_MARGIN_S = 2.0
"""How much longer than its election timeout a member may be without a leader."""


def compute_slow_fsync_s(election_timeout_s: float) -> float:
    """Return half the election timeout. A leader that waits longer for its disk is close to losing its followers."""
    return election_timeout_s / 2


def get_discovered_timeout_s(host: Host) -> float | None:
    """Return the timeout read from the host; None if it is unknown or the inventory overrides it."""
    return host.election_timeout_s if "election_timeout_s" in host.discovered_fields else None


def resolve_member_timeout_s(host: Host, setting_s: float) -> float:
    """Return the timeout to use for the host's etcd. `setting_s` is the `election_timeout` setting."""
    discovered_s = get_discovered_timeout_s(host)
    if discovered_s is None and host.election_timeout_s is not None:
        return host.election_timeout_s
    return min(setting_s, discovered_s or DEFAULT_TIMEOUT_S)


def resolve_slow_fsync_s(host: Host, setting_slow_fsync_s: float) -> float:
    """Return the fsync latency that stops a run at this host, given the one derived from the setting."""
    return compute_slow_fsync_s(resolve_member_timeout_s(host, 2 * setting_slow_fsync_s))


def map_member_timeouts_s(hosts: Iterable[Host], setting_s: float) -> dict[str, float]:
    """Return the timeouts of the watched members that differ from the setting."""
    timeouts_s = {host.name: resolve_member_timeout_s(host, setting_s) for host in hosts if host.etcd_metrics_url}
    return {name: timeout_s for name, timeout_s in timeouts_s.items() if timeout_s != setting_s}


def adjust_gate(plan: Plan, gate: Gate, source: str) -> Gate:
    """Return `gate` as it applies to `source`. A hold time that the phase file chose is kept."""
    timeout_s = plan.member_timeouts_s.get(source)
    if timeout_s is None or gate.signal != LEADER_SIGNAL or gate.hold_s != plan.election_timeout_s + ELECTION_MARGIN_S:
        return gate
    return replace(gate, hold_s=timeout_s + ELECTION_MARGIN_S)


def adjust_limits(limits: Iterable[TripLimit], host: Host, setting_s: float) -> tuple[TripLimit, ...]:
    """Return the guard limits as they apply to `host`. An fsync limit that the phase file chose is kept."""
    default = (Trip.ETCD_FSYNC, compute_slow_fsync_s(setting_s))
    member_s = compute_slow_fsync_s(resolve_member_timeout_s(host, setting_s))
    return tuple(replace(limit, above=member_s) if (limit.trip, limit.above) == default else limit for limit in limits)
