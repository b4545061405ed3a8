"""Describe a plan's objectives, and what the probe's writes cost etcd in a long run."""

from collections.abc import Iterator

from stressor.base.common.need import holds_need
from stressor.base.common.text import format_row
from stressor.base.common.units import format_duration
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan
from stressor.engine.controller.capacity.duration import estimate_search_s
from stressor.measure.probe.planning import list_probe_hosts
from stressor.measure.probe.spec import WRITE_SHARE
from stressor.measure.registry import SOAK_KINDS, get_workload

_REVISION_BYTES = 1024
"""An estimate for one revision of the probe's ConfigMap, with its managed fields and etcd's page overhead."""
_NOTABLE_BYTES = 200 * 2**20
"""About a tenth of etcd's default quota."""


def list_objective_phases(plan: Plan) -> tuple[str, ...]:
    """Return the soaks, and the other phases that set an objective."""
    names = (step.phase for step in plan.steps if step.kind in SOAK_KINDS or step.phase in plan.objectives)
    return tuple(dict.fromkeys(names))


def render_objectives(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Render nothing without the probe; `list_verdict_warnings` covers that."""
    if not plan.probe_rate_per_s:
        return
    phases_by_text: dict[str, list[str]] = {}
    for phase in list_objective_phases(plan):
        phases_by_text.setdefault(_describe_objective(plan, phase), []).append(phase)
    for text, phases in phases_by_text.items():
        yield from format_row("OBJECTIVE", f"{', '.join(phases)}: {text}")
    history_bytes = _estimate_history_bytes(plan, inventory)
    if history_bytes >= _NOTABLE_BYTES:
        yield from format_row(
            "CAUTION",
            f"if etcd is never compacted, the probe's writes use about {history_bytes / 2**30:.1f} GiB of its quota; "
            "API servers compact it every 5 min by default",
        )


def _describe_objective(plan: Plan, phase: str) -> str:
    objective = plan.get_objective(phase)
    requests = "writes" if phase in plan.probe_write_phases else "reads"
    within = format_duration(objective.within_s)
    first = next(step for step in plan.steps if step.phase == phase)
    workload = get_workload(first.kind)
    if not (workload.is_soak or workload.analysis.judges_written_objective(first.params) or phase in plan.ramps):
        return f"{requests} count as slow after {within}; only a soak is judged by their share"
    servers = "the API endpoint" if plan.workers_only else "each API server"
    if plan.has_probe_budget(phase) and not plan.workers_only and (holds_need(first.params) or not workload.is_soak):
        servers = "all API servers together"
    return f"{objective.share * 100:g}% of {requests} succeed within {within}, on {servers}"


def _estimate_history_bytes(plan: Plan, inventory: Inventory) -> float:
    requests_per_server = 0.0
    for step in plan.steps:
        if step.phase not in plan.probe_write_phases:
            continue
        rate_per_s = plan.get_probe_rate_per_s(step.phase)
        if step.phase not in plan.ramps:
            requests_per_server += rate_per_s * (step.warm_up_s + step.hold_s)
        elif not step.is_spare:
            requests_per_server += rate_per_s * estimate_search_s(plan.ramps[step.phase], step)
    servers = max(1, len(list_probe_hosts(inventory)))
    return requests_per_server * WRITE_SHARE * servers * _REVISION_BYTES
