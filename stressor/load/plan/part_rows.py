"""Describe the stages and parts of a plan's soaks, and warn of those that cannot run."""

from collections.abc import Iterator

from stressor.base.common.need import holds_need
from stressor.base.common.soak_results import can_rule_out_leak
from stressor.base.common.text import format_name_list, format_row
from stressor.base.common.units import format_number
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan, Step
from stressor.load.plan.need import render_needs
from stressor.measure.registry import get_workload
from stressor.measure.soak.parts import describe_part
from stressor.measure.soak.resource_trends import LEAK_CHECK_TEXT
from stressor.measure.soak.stages import NO_CPU, NO_MEMORY
from stressor.measure.soak.step_levels import read_step_levels
from stressor.measure.workloads.base.soak_part import HELD_PODS, STAGE

_FREE_RESOURCES = (
    "without --levels-from, shares are of the nodes' free resources: cores, 80% of the pod slots, and the memory"
    " that the pods leave"
)


def render_stages(plan: Plan) -> Iterator[str]:
    """Render each stage's load, and once for each soak what is left out."""
    yield from render_needs(plan)
    notes = {}
    for step in plan.steps:
        if STAGE not in step.params:
            continue
        yield from format_row("STAGE", f"{step.phase} at {step.params[STAGE]}: {_describe_stage(step)}")
        if step.phase not in plan.levels:
            notes[f"{step.phase}: {_FREE_RESOURCES}"] = "LEVEL"
        for title, reason in read_step_levels(step.params, step.parts).left_out.items():
            notes[f"{step.phase}: {title}: left out, because {reason}"] = "CAUTION"
    for text, label in notes.items():
        yield from format_row(label, text)


def _describe_stage(step: Step) -> str:
    levels, params, amounts = read_step_levels(step.params, step.parts), step.params, []
    if levels.cores is not None:
        amounts.append(f"{format_number(levels.cores, 3)} cores")
    elif "cpu" in params and NO_CPU not in params:
        amounts.append(f"{params['cpu']} of the cores")
    if NO_MEMORY not in params:
        size_bytes = levels.memory_bytes
        amounts.append(f"{params['bytes']} of the memory" if size_bytes is None else f"{size_bytes >> 20} MiB")
    if HELD_PODS in params:
        amounts.append(f"{params[HELD_PODS]} of the pod slots" if levels.pods is None else f"{levels.pods} pods")
    clauses = [f"{', '.join(amounts)} on each node"] if amounts else []
    if levels.requests_per_s is not None:
        clauses.append(f"{levels.requests_per_s:g} API requests/s")
    return "; ".join(clauses) or "no load"


def render_parts(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Render a row for each load that runs beside a soak's CPU and memory load."""
    yield from render_stages(plan)
    rows = (
        (label, f"{step.phase}: {text}")
        for step in plan.steps
        if step.parts and not holds_need(step.params)
        for label, text in _list_rows(step, inventory)
    )
    for label, text in dict.fromkeys(rows):
        yield from format_row(label, text)
    soaks = [step for step in plan.steps if get_workload(step.kind).traits.is_soak]
    for phase in dict.fromkeys(step.phase for step in soaks if not can_rule_out_leak(step.hold_s)):
        yield from format_row("SCOPE", f"{phase}: {LEAK_CHECK_TEXT}")


def _list_rows(step: Step, inventory: Inventory) -> Iterator[tuple[str, str]]:
    for part in step.parts:
        # `render_stages` has the parts whose size depends on the stage, and all that are left out.
        is_staged = part.fill_s > 0 or get_workload(part.kind).has_generator_pods or not part.nodes
        if STAGE not in step.params or not is_staged:
            yield "PART" if part.nodes else "CAUTION", describe_part(part)
    workload = get_workload(step.kind)
    if not workload.touches_storage:
        return
    needs = workload.get_requirements(step.params)
    condition = "the run is refused unless storage isolation is settled (`kind: soak` has no disk load)"
    yield "PART", f"disk load: {needs.ios_per_s} synced writes/s on each node; {condition}"
    missing = [node for node in step.nodes if needs.host_path and inventory.get_host(node).scratch_dir is None]
    if missing:
        yield (
            "CAUTION",
            f"the inventory has no `scratch_dir` for {format_name_list(missing)}: the soak cannot start unless "
            f"{needs.host_path} exists there and user 65534 can write to it",
        )
