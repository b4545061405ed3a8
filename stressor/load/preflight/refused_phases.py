"""Find the phases that preflight's failures concern."""

from collections.abc import Iterable

from stressor.base.common.checks import CheckFinding
from stressor.base.model.plans import Suite
from stressor.load.plan.workers_only import UNWATCHED_ETCD_CHECK, list_phases_needing_reason
from stressor.load.preflight.checks import capacity, etcd, etcd_snapshot, selinux, storage
from stressor.measure.workloads.registry import get_workload

_STORAGE_LOAD_CHECKS = frozenset(
    {etcd_snapshot.NAME, etcd.PROBE_RATE_CHECK, selinux.NAME, storage.ISOLATION_CHECK, storage.STORAGE_CLASS_CHECK}
)


def list_refused_phases(failures: Iterable[CheckFinding], suite: Suite | None) -> tuple[str, ...]:
    """Return the phases without which every failure would be gone; empty if one failure concerns any run."""
    if suite is None:
        return ()
    refused: list[str] = []
    for failure in failures:
        phases = _list_affected_phases(failure, suite)
        if not phases:
            return ()
        refused += phases
    return tuple(dict.fromkeys(refused))


def _list_affected_phases(failure: CheckFinding, suite: Suite) -> list[str]:
    if failure.check in _STORAGE_LOAD_CHECKS:
        return [phase.name for phase in suite.phases if get_workload(phase.kind).touches_storage]
    if failure.check == capacity.MEMORY_CHECK:
        return [phase.name for phase in suite.phases if get_workload(phase.kind).planning.needs_node_memory]
    if failure.code == "bystanders-not-configured":
        return [phase.name for phase in suite.phases if get_workload(phase.kind).is_soak]
    if failure.check == UNWATCHED_ETCD_CHECK:
        return list(list_phases_needing_reason(suite.phases))
    # A setting that fixes the failure begins with its phase, as in PHASE.KEY=VALUE.
    named = {setting.partition(".")[0] for setting in (failure.setting, *failure.settings)}
    return [phase.name for phase in suite.phases if phase.name in named]
