"""Describe a plan's capacity searches and relative levels in a few rows."""

from collections.abc import Iterator, Sequence

from stressor.base.common.text import format_name_list, format_row
from stressor.base.common.units import format_number
from stressor.base.model.plans import Phase, Ramp, SearchRules
from stressor.load.plan.levels import (
    PERCENT_UNIT,
    UsableByHost,
    find_smallest_amount,
    list_sized_scales,
    map_usable_amounts,
    resolve_levels,
)
from stressor.load.plan.need import has_need
from stressor.load.plan.search_ranges import is_capacity_search
from stressor.measure.registry import get_workload
from stressor.measure.soak.stages import has_stages
from stressor.measure.workloads.base.paced_pods import TOTAL_PARAM, limit_total_pods
from stressor.measure.workloads.base.scaling import LoadScale

_RESOURCE_NAMES = {
    "cpu": "usable CPU",
    "bytes": "spare memory",
    "pods": "free pod slots",
    "held_pods": "free pod slots",
}


def render_level_rows(phases: Sequence[Phase], usable: UsableByHost, *, verbose: bool = False) -> Iterator[str]:
    """Render the rows for `phases` as written, with their levels resolved from `usable`."""
    resolved = [resolve_levels(phase, usable) for phase in phases]
    for phase in resolved:
        if phase.ramp is not None and phase.ramp.rules is not None:
            yield from format_row("SEARCH", f"{phase.name}: {_describe_search(phase, phase.ramp, phase.ramp.rules)}")
    unresolved = []
    for phase, planned in zip(phases, resolved, strict=True):
        sizes = [_describe_size(phase, scale, usable) for scale in list_sized_scales(phase)]
        if None in sizes:
            unresolved.append(phase.name)
        # A search's own row already has its levels as amounts, and so have the rows of stages.
        elif sizes and not has_stages(phase) and not has_need(phase) and (verbose or not is_capacity_search(phase)):
            if TOTAL_PARAM in phase.params:
                pods = get_workload(phase.kind).get_requirements(planned.steps[-1]).pods * len(phase.nodes)
                sizes.append(f"it holds {limit_total_pods(phase.params, pods)} pods in total")
            if planned.warm_up_s > phase.warm_up_s:
                sizes.append(f"the warm-up is raised to {format_number(planned.warm_up_s)} s to fill it")
            yield from format_row("SIZE", f"{phase.name}: {'; '.join(map(str, sizes))}")
    if unresolved:
        text = f"not resolved for {format_name_list(unresolved)}: a run reads the size of the nodes first"
        yield from format_row("SIZE", f"{text}, and so does --dry-run=server")


def _describe_search(phase: Phase, ramp: Ramp, rules: SearchRules) -> str:
    workload = get_workload(phase.kind)
    scale, search = workload.scale, workload.search
    assert scale is not None
    assert search is not None
    start, ceiling = ramp.levels[rules.first_level].value, ramp.levels[-1].value
    if ramp.unit == PERCENT_UNIT:
        start_text, ceiling_text = f"{start:g}%", f"{ceiling:g}% of {_RESOURCE_NAMES[scale.param]}"
    else:
        start_text, ceiling_text = scale.format_amount(start), scale.format_amount(ceiling)
    if rules.is_self_paced:
        text = f"one fill, as fast as the node starts its pods, up to {ceiling_text}"
    elif search.start is None:
        text = f"one fill to a ceiling of {ceiling_text}"
    else:
        text = f"from {start_text} to a ceiling of {ceiling_text}"
    if search.fit_to_etcd_space is None:
        return text
    if phase.ramp_range is None or not phase.ramp_range.margins:
        return f"{text}, or less if etcd's free quota requires it"
    return f"{text}, within etcd's free quota"


def _describe_size(phase: Phase, scale: LoadScale, usable: UsableByHost) -> str | None:
    """Say what 100% stands for. Return None if it is unknown."""
    amounts = map_usable_amounts(phase, scale, usable)
    smallest = find_smallest_amount(amounts)
    if smallest is None:
        return None
    if scale.resolve_share is not None:
        return f"{scale.format_amount(smallest)} are added to {format_name_list(phase.nodes)}"
    text = f"100% is {scale.format_amount(smallest)}, the {_RESOURCE_NAMES[scale.param]}"
    if len(set(amounts.values())) == 1:
        return f"{text} of {format_name_list(phase.nodes)}"
    node = next(node for node, amount in amounts.items() if amount == smallest)
    return f"{text} of {node}, the smallest of {len(amounts)} nodes"
