"""The storage check that every run with storage load must pass, just before it starts."""

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.process import print_stderr
from stressor.base.common.text import format_row
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Suite
from stressor.load.plan.advised_options import FixableRefusal
from stressor.load.plan.obstacles import find_missing_ceiling
from stressor.load.plan.service import list_storage_kinds
from stressor.load.preflight import cluster_collector
from stressor.safety.storage import isolation


def check_storage_isolation(
    suite: Suite, inventory: Inventory, unknown_reason: str | None
) -> cluster_collector.IsolationResult:
    """Raise Refused if the suite has storage load that may share a device with etcd."""
    if not isolation.touches_storage(suite, list_storage_kinds()):
        return cluster_collector.IsolationResult((), isolation.StorageLoadDecision((), ()))
    result = cluster_collector.query_storage_isolation(
        cluster_collector.list_load_locations(suite), inventory, unknown_reason
    )
    for note in result.decision.notes:
        print_stderr("\n".join(format_row("STORAGE", note)))
    if result.decision.refusals:
        lines = "\n".join(f"  {refusal}" for refusal in result.decision.refusals)
        raise FixableRefusal(
            f"REFUSED: storage load may share a device with etcd. Nothing was started.\n{lines}",
            (),
            code="storage-not-isolated",
            phases=(phase.name for phase in suite.phases if phase.kind in list_storage_kinds()),
        )
    # The proof that kept a search in the suite must hold in this answer too, which is the one that is journaled.
    for phase in suite.phases:
        pairs = [pair for pair in result.pairs if pair.load_host in phase.nodes]
        if obstacle := find_missing_ceiling(phase, pairs):
            settings = tuple(setting.removeprefix(f"{phase.name}.") for setting in obstacle.settings)
            message = f"REFUSED: phase {phase.name}: {obstacle.reason}. Nothing was started."
            changes = (PhaseChange(phase.name, settings),)
            raise FixableRefusal(message, changes, code=obstacle.refusal_code, phases=(phase.name,))
    return result
