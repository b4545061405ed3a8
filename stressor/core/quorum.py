"""Assess etcd quorum at the end of a run from the run's latest samples, without further queries.

Missing or stale samples make the result unknown, never a quorum (I4).
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.core.thresholds import STALE_PERIODS
from stressor.model import Host, Inventory, Role, Sample

LEADER = "etcd_has_leader"
WRITES = "etcd_wal_fsync_mean_s"
"""Has a value only if a write completed. A leader with a hung disk still claims leadership (etcd #13527)."""

Newest = Mapping[tuple[str, str], Sample]
"""The latest sample with a value, by signal and source."""


class Quorum(StrEnum):
    HOLDS = "holds"
    LOST = "lost"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Sight:
    """The quorum status. `reason` lists the unhealthy members."""

    quorum: Quorum
    why: str


def etcd_hosts(hosts: Iterable[Host]) -> tuple[Host, ...]:
    """Return the hosts that run a member of this cluster's etcd.

    With external etcd, these are the hosts with the etcd role and the control-plane hosts with a
    metrics URL; a data directory does not count, because kubespray sets it for all hosts. With
    stacked etcd, they are the control-plane hosts that have either variable, or else all of them.
    """
    plane = [host for host in hosts if host.roles & {Role.CONTROL_PLANE, Role.ETCD}]
    if any(Role.ETCD in host.roles for host in plane):
        return tuple(host for host in plane if Role.ETCD in host.roles or host.etcd_metrics_url)
    named = [host for host in plane if host.etcd_metrics_url or (host.etcd_data_dir and not host.no_etcd_reason)]
    return tuple(named or plane)


def sight(members: Sequence[str], newest: Newest, periods_s: Mapping[str, float], at_s: float) -> Sight:
    """Assess quorum at `at_s`. It holds if a majority has a leader and completes writes. It is lost if the members that
    report no leader rule out a majority."""

    def fresh(signal: str, member: str) -> Sample | None:
        sample = newest.get((signal, member))
        limit_s = STALE_PERIODS * periods_s.get(signal, 0.0)
        return None if sample is None or at_s - sample.at_s > limit_s else sample

    leaders = {member: fresh(LEADER, member) for member in members}
    lost = [name for name, one in leaders.items() if one is not None and not one.value]
    silent = [name for name, one in leaders.items() if one is None]
    idle = [name for name in members if name not in (*lost, *silent) and fresh(WRITES, name) is None]
    needed = len(members) // 2 + 1
    told = ((lost, "without a leader"), (silent, "not responding"), (idle, "not completing writes"))
    why = "; ".join(f"{', '.join(names)} {what}" for names, what in told if names)
    if not members:
        return Sight(Quorum.UNKNOWN, "no etcd members are known")
    if len(members) - len(lost) < needed:
        return Sight(Quorum.LOST, why)
    holds = len(members) - len(lost) - len(silent) - len(idle) >= needed
    return Sight(Quorum.HOLDS if holds else Quorum.UNKNOWN, why)


def may_recover(inventory: Inventory) -> bool:
    return inventory.disposable or inventory.recover_unattended
