"""Assess etcd quorum at the end of a run from the run's latest samples, without further queries.

Missing or stale samples make the result unknown, never a quorum (I4).
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.base.common.discovered import strip_discovered
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.signals import Sample
from stressor.engine.controller.thresholds import STALE_PERIODS

HAS_LEADER_SIGNAL = "etcd_has_leader"
LEADER_CHANGES_SIGNAL = "etcd_leader_changes_count"
WAL_FSYNC_SIGNAL = "etcd_wal_fsync_mean_s"
"""Has a value only if a write completed. A leader with a hung disk still claims leadership (etcd #13527)."""

LatestSamples = Mapping[tuple[str, str], Sample]
"""The latest sample with a value, by signal and source."""


class QuorumStatus(StrEnum):
    HOLDS = "holds"
    LOST = "lost"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class QuorumAssessment:
    """The quorum status. `reason` lists the unhealthy members."""

    quorum: QuorumStatus
    reason: str


def list_etcd_hosts(hosts: Iterable[Host]) -> tuple[Host, ...]:
    """Return the hosts that run a member of this cluster's etcd.

    With external etcd, these are the hosts with the etcd role and the control-plane hosts with a
    metrics URL; a data directory does not count, because kubespray sets it for all hosts. With
    stacked etcd, they are the control-plane hosts that have either variable, or else those without
    `stressor_etcd_none`, or else all of them.
    Discovered values only add members: a host on which discovery failed must not drop out (I11).
    """
    candidates = [host for host in hosts if host.roles & {Role.CONTROL_PLANE, Role.ETCD}]
    if any(Role.ETCD in host.roles for host in candidates):
        return tuple(host for host in candidates if Role.ETCD in host.roles or host.etcd_metrics_url)
    if any(_has_etcd_settings(strip_discovered(host)) for host in candidates):
        return tuple(filter(_has_etcd_settings, candidates))
    return tuple(host for host in candidates if not host.no_etcd_reason) or tuple(candidates)


def _has_etcd_settings(host: Host) -> bool:
    return bool(host.etcd_metrics_url or (host.etcd_data_dir and not host.no_etcd_reason))


def assess_quorum(
    members: Sequence[str], latest: LatestSamples, periods_s: Mapping[str, float], at_s: float
) -> QuorumAssessment:
    """Assess quorum at `at_s`. It holds if a majority has a leader and completes writes. It is lost if the members that
    report no leader rule out a majority."""

    def get_fresh_sample(signal: str, member: str) -> Sample | None:
        sample = latest.get((signal, member))
        limit_s = STALE_PERIODS * periods_s.get(signal, 0.0)
        return None if sample is None or at_s - sample.at_s > limit_s else sample

    leaders = {member: get_fresh_sample(HAS_LEADER_SIGNAL, member) for member in members}
    lost = [name for name, sample in leaders.items() if sample is not None and not sample.value]
    silent = [name for name, sample in leaders.items() if sample is None]
    idle = [
        name for name in members if name not in (*lost, *silent) and get_fresh_sample(WAL_FSYNC_SIGNAL, name) is None
    ]
    needed = len(members) // 2 + 1
    # A healthy member also writes nothing while its API servers are down.
    groups = (
        (lost, "without a leader"),
        (silent, "not responding"),
        (idle, "with a leader, but no recent write was seen"),
    )
    reason = "; ".join(f"{', '.join(names)} {condition}" for names, condition in groups if names)
    if not members:
        return QuorumAssessment(QuorumStatus.UNKNOWN, "no etcd members are known")
    if len(members) - len(lost) < needed:
        return QuorumAssessment(QuorumStatus.LOST, reason)
    holds = len(members) - len(lost) - len(silent) - len(idle) >= needed
    return QuorumAssessment(QuorumStatus.HOLDS if holds else QuorumStatus.UNKNOWN, reason)


def can_recover_unattended(inventory: Inventory) -> bool:
    return inventory.disposable or inventory.recover_unattended
