"""Had etcd a quorum when the run ended? By what the run's own probes said last; nothing is asked.

Only a word that is fresh counts. What is missing, or too old, is unknown, and never a quorum (I4).
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.core.thresholds import STALE_PERIODS
from stressor.model import Host, Inventory, Role, Sample

LEADER = "etcd_has_leader"
WRITES = "etcd_wal_fsync_mean_s"
"""Has a value only where a write was finished: a leader whose disk hangs goes on calling itself
leader, and its followers believe it (etcd #13527)."""

Newest = Mapping[tuple[str, str], Sample]
"""The newest sample with a value of each signal and source."""


class Quorum(StrEnum):
    """What the run can say of the quorum at its end."""

    HOLDS = "holds"
    LOST = "lost"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Sight:
    """The answer, and the members that speak against a quorum, in words."""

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
    """What `newest` says at `at_s` of the quorum of `members`. A majority has to know a leader and
    to write; where too few are left for that by their own word, it is lost."""

    def fresh(signal: str, member: str) -> Sample | None:
        sample = newest.get((signal, member))
        limit_s = STALE_PERIODS * periods_s.get(signal, 0.0)
        return None if sample is None or at_s - sample.at_s > limit_s else sample

    leaders = {member: fresh(LEADER, member) for member in members}
    lost = [name for name, one in leaders.items() if one is not None and not one.value]
    silent = [name for name, one in leaders.items() if one is None]
    idle = [name for name in members if name not in (*lost, *silent) and fresh(WRITES, name) is None]
    needed = len(members) // 2 + 1
    told = ((lost, "without a leader"), (silent, "silent"), (idle, "not seen to write"))
    why = "; ".join(f"{', '.join(names)} {what}" for names, what in told if names)
    if not members:
        return Sight(Quorum.UNKNOWN, "no member is known")
    if len(members) - len(lost) < needed:
        return Sight(Quorum.LOST, why)
    holds = len(members) - len(lost) - len(silent) - len(idle) >= needed
    return Sight(Quorum.HOLDS if holds else Quorum.UNKNOWN, why)


def may_recover(inventory: Inventory) -> bool:
    """Whether a run may recover the etcd of this cluster while nobody looks."""
    return inventory.disposable or inventory.recover_unattended
