"""Describe the parts of a plan's soaks, and warn of those that cannot run."""

from collections.abc import Iterator

from stressor.common.text import format_name_list, format_row
from stressor.model import Inventory, Plan, Step
from stressor.workloads.registry import get_workload
from stressor.workloads.soak.parts import describe_part


def render_parts(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Render a row for each load that runs beside a soak's CPU and memory load."""
    rows = (
        (label, f"{step.phase}: {text}")
        for step in plan.steps
        if step.parts
        for label, text in _list_rows(step, inventory)
    )
    for label, text in dict.fromkeys(rows):
        yield from format_row(label, text)


def _list_rows(step: Step, inventory: Inventory) -> Iterator[tuple[str, str]]:
    yield from (("PART" if part.nodes else "CAUTION", describe_part(part)) for part in step.parts)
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
