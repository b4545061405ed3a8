"""Resolve a phase's relative levels and its ramp from what pods can use on its nodes.

With nodes of different sizes the smallest counts. A level stays a percentage if any node's size is unknown: such a plan
can be shown and saved, but not run.
"""

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.access.kube.job import MIB
from stressor.base.model.plans import DEFAULT_OBJECTIVE, ParamValue, Phase, Ramp, RampLevel, RampRange, SearchRules
from stressor.engine.controller.capacity.duration import compute_time_budget_s
from stressor.load.plan.search_ranges import (
    LEVELS_PER_RISE,
    choose_first_level,
    count_search_steps,
    get_ceiling,
    list_search_amounts,
)
from stressor.load.plan.turns import build_turns
from stressor.measure.registry import WORKLOADS, get_workload
from stressor.measure.soak.parts import estimate_rise_s
from stressor.measure.soak.stages import has_stages, has_unscaled_pods, limit_full_pods, scale_stage
from stressor.measure.workloads.base import cpu_stress, memory_stress, need_params
from stressor.measure.workloads.base.paced_pods import IDLE_POD
from stressor.measure.workloads.base.scaling import LoadScale, UsableResources, is_relative
from stressor.measure.workloads.base.soak_part import HELD_PODS
from stressor.measure.workloads.base.spec import ParamError, Params, parse_int_param, parse_ratio_param

UsableByHost = Mapping[str, UsableResources]
NO_NODES: UsableByHost = frozendict()
PERCENT_UNIT = "%"
"""The unit of a ramp whose levels are not resolved."""
_ALL_SCALES = [scale for item in WORKLOADS for scale in (item.scale, item.pacing.fill_scale if item.pacing else None)]
_SCALES = tuple(scale for scale in _ALL_SCALES if scale and scale.get_usable)
"""A parameter means the same in every kind that accepts it, such as a soak."""
_CPU, _MEMORY = cpu_stress.SCALE, memory_stress.SCALE
_PODS = next(scale for scale in _SCALES if scale.param == HELD_PODS)
_TOLERANCE = 1e-9


def validate_level_params(params: Params, step: Params) -> tuple[ParamError, ...]:
    """Return an error for each amount that is set in two ways. A step's `cpu` may replace its phase's `workers`."""
    errors = []
    for scale in _SCALES:
        for other in scale.other_params:
            is_step_conflict = scale.param in step and other in step
            is_phase_conflict = scale.param in params and (other in params or other in step)
            if is_step_conflict or is_phase_conflict:
                message = f"`{other}` cannot be used with `{scale.param}`, which sets it: remove one of them"
                errors.append(ParamError(message, (other, scale.param)))
    return tuple(errors)


def has_planned_levels(phase: Phase) -> bool:
    """Return whether planning rewrites a written level: a percentage of the node, or `cpu`."""
    return any(_CPU.param in params or has_relative_level(params) for params in _list_step_params(phase))


def has_relative_level(params: Params) -> bool:
    return any(is_relative(params.get(scale.param)) for scale in _SCALES)


def list_sized_scales(phase: Phase) -> tuple[LoadScale, ...]:
    """Return the scales for which the phase needs the size of its nodes."""
    if need_params.NEEDED_CPU in phase.params:
        return _CPU, _MEMORY
    limited = get_workload(phase.kind).scale if phase.ramp_range else None
    if has_unscaled_pods(phase):
        limited = _PODS
    return tuple(
        scale
        for scale in _SCALES
        if scale is limited or any(is_relative(params.get(scale.param)) for params in _list_step_params(phase))
    )


def map_usable_amounts(
    phase: Phase, scale: LoadScale, usable: UsableByHost, params: Params | None = None
) -> Mapping[str, float | None]:
    """Return what 100% stands for on each of the phase's nodes, for a step with `params` (default: the first)."""
    params = next(_list_step_params(phase)) if params is None else params
    get_usable = scale.get_usable
    return {node: get_usable(usable[node], params) if get_usable and node in usable else None for node in phase.nodes}


def find_smallest_amount(amounts: Mapping[str, float | None]) -> float | None:
    """Return the lowest amount, or None if any is unknown."""
    known = [amount for amount in amounts.values() if amount is not None]
    return min(known) if known and len(known) == len(amounts) else None


def resolve_levels(phase: Phase, usable: UsableByHost) -> Phase:
    """Return the phase with absolute parameters and its ramp's levels, as far as `usable` allows."""
    if phase.ramp_range is not None:
        return _resolve_search(phase, phase.ramp_range, usable)
    if need_params.NEEDED_CPU in phase.params:
        return _resolve_need(phase, usable)
    if has_stages(phase):
        return _resolve_stages(phase, usable)
    if not has_planned_levels(phase):
        return _ensure_paced_warm_up(phase)
    steps = tuple(_resolve_params(phase, params, usable) for params in _list_step_params(phase))
    for scale in list_sized_scales(phase):
        resolved = [params for params in steps if _has_amount(params, scale)]
        if resolved:
            phase = _allow_time_for(phase, scale, max(map(scale.measure_params, resolved)))
    if phase.turns is None:
        return replace(phase, params={}, steps=steps)
    turns = phase.turns
    divided = build_turns(phase.kind, steps[0], len(phase.nodes), turns.blocks, turns.seed, spread=turns.spread)
    return replace(phase, params=steps[0], turns=replace(turns, share=divided.share))


def _list_step_params(phase: Phase) -> Iterator[Params]:
    return (scale_stage({**phase.params, **step}) for step in phase.steps)


def _resolve_stages(phase: Phase, usable: UsableByHost) -> Phase:
    """The time for a stage's pods is added to its step, because it depends on the share."""
    if has_unscaled_pods(phase):
        free_slots = find_smallest_amount(map_usable_amounts(phase, _PODS, usable))
        phase = replace(phase, params={**phase.params, **limit_full_pods(phase, free_slots)})
    steps = []
    for params in _list_step_params(phase):
        resolved = _resolve_params(phase, params, usable)
        if is_relative(params.get("bytes")) and not has_relative_level(resolved):
            # The idle pods need memory too, so the share is of what they leave.
            pods_bytes = int(resolved.get(HELD_PODS, 0)) * IDLE_POD.memory_request_bytes
            size_bytes = _MEMORY.measure_params(resolved) - parse_ratio_param(params["bytes"]) * pods_bytes
            resolved = {**resolved, **_MEMORY.build_params(size_bytes)}
        steps.append(resolved)
    phase = _allow_time_for(phase, _MEMORY, _MEMORY.measure_params(steps[-1]))
    return replace(phase, params={}, steps=tuple(steps))


def _resolve_need(phase: Phase, usable: UsableByHost) -> Phase:
    """A share is of what is free on each node. An amount that the smallest node lacks is lowered to what it has."""
    params, largest_bytes = dict(phase.params), 0.0
    free_by_node = {node: free for node in phase.nodes if (free := _find_free_amounts(params, node, usable))}
    if len(free_by_node) == len(phase.nodes):
        cpu, memory = params.pop("cpu"), params["bytes"]
        most_cores = find_smallest_amount(map_usable_amounts(phase, _CPU, usable)) or 0.0
        least_cores, least_bytes = (min(amounts) for amounts in zip(*free_by_node.values(), strict=True))

        def build_levels(free_cores: float, free_bytes: float) -> Params:
            cores, size_bytes = _resolve_amount(_CPU, cpu, free_cores), _resolve_amount(_MEMORY, memory, free_bytes)
            return {
                **_CPU.build_params(cores if is_relative(cpu) else min(cores, most_cores)),
                **_MEMORY.build_params(size_bytes if is_relative(memory) else min(size_bytes, least_bytes)),
            }

        smallest = build_levels(least_cores, least_bytes)
        levels = {node: build_levels(*free) for node, free in free_by_node.items()}
        if larger := {node: level for node, level in levels.items() if level != smallest}:
            params[need_params.NODE_LEVELS] = json.dumps(larger, separators=(",", ":"))
        largest_bytes = max(map(_MEMORY.measure_params, levels.values()))
        params |= smallest
        params[need_params.NEEDED_CORES] = round(_resolve_amount(_CPU, cpu, least_cores), 2)
        params[need_params.NEEDED_BYTES] = int(_resolve_amount(_MEMORY, memory, least_bytes)) // MIB * MIB
    phase = _allow_time_for(phase, _MEMORY, largest_bytes)
    added_s = max(0.0, estimate_rise_s(params) - phase.warm_up_s)
    phase = replace(phase, warm_up_s=phase.warm_up_s + added_s, deadline_s=phase.deadline_s + added_s)
    return replace(phase, params={}, steps=(params,))


def _find_free_amounts(params: Params, node: str, usable: UsableByHost) -> tuple[float, float] | None:
    """Return the cores and bytes that are free on a node beside the need's pods, or None if either is unknown."""
    resources = usable.get(node, UsableResources())
    if resources.cpu_cores is None or resources.memory_bytes is None:
        return None
    # What other pods request is not free, even while they leave it unused.
    unrequested = resources.free.cpu_cores if resources.free else None
    cores = resources.cpu_cores if unrequested is None else min(resources.cpu_cores, unrequested)
    # The idle pods need memory too, whatever they request.
    pods = need_params.count_pods(need_params.read_layout(params).get(node, ()))
    return cores, max(_MEMORY.minimum, resources.memory_bytes - pods * IDLE_POD.memory_request_bytes)


def _resolve_amount(scale: LoadScale, value: ParamValue, free: float) -> float:
    return max(scale.minimum, parse_ratio_param(value) * free if is_relative(value) else scale.parse_amount(value))


def _has_amount(params: Params, scale: LoadScale) -> bool:
    if scale.resolve_share is not None:
        return any(name in params for name in scale.other_params)
    return scale.param in params and not is_relative(params[scale.param])


def _resolve_params(phase: Phase, params: Params, usable: UsableByHost) -> Params:
    resolved = dict(params)
    for scale in _SCALES:
        value = params.get(scale.param)
        if value is not None and any(name in level.params for level in phase.levels for name in scale.other_params):
            del resolved[scale.param]  # A soak's level from an earlier run replaces the written one.
        elif value is not None and (is_relative(value) or scale is _CPU):
            available = find_smallest_amount(map_usable_amounts(phase, scale, usable, params))
            if is_relative(value) and available is None:
                continue
            del resolved[scale.param]
            if scale.resolve_share is not None:
                resolved |= scale.resolve_share(usable[phase.nodes[0]], params)
                continue
            amount = parse_ratio_param(value) * (available or 0.0) if is_relative(value) else scale.parse_amount(value)
            is_full = is_relative(value) and parse_ratio_param(value) >= 1.0
            resolved |= _build_level_params(phase, scale, amount, usable, is_full=is_full)
    return resolved


def _build_level_params(
    phase: Phase, scale: LoadScale, amount: float, usable: UsableByHost, *, is_full: bool
) -> Params:
    """`is_full` means that the amount is all that the smallest node has."""
    amount = min(max(amount, scale.minimum), scale.maximum)
    if scale is not _CPU:
        return scale.build_params(amount)
    if phase.turns is not None and phase.turns.spread and phase.nodes:
        # The workers must divide equally among the nodes.
        total = _find_host_cores(phase, usable, amount) if is_full else amount
        share = scale.build_params(total / len(phase.nodes))
        return {**share, "workers": parse_int_param(share["workers"]) * len(phase.nodes)}
    if is_full:
        return cpu_stress.build_saturating_params(_find_host_cores(phase, usable, amount))
    return scale.build_params(amount)


def _find_host_cores(phase: Phase, usable: UsableByHost, cores: float) -> float:
    """Return the cores that saturate the smallest node, of which pods are allotted `cores`."""
    return min(usable[node].host_cpu_cores or cores for node in phase.nodes)


def _allow_time_for(phase: Phase, scale: LoadScale, amount: float) -> Phase:
    """Lengthen the warm-up and the deadline if a large node takes longer to fill, or to empty."""
    added_s = max(0.0, scale.estimate_warm_up_s(amount) - phase.warm_up_s)
    deadline_s = phase.deadline_s + added_s + scale.estimate_wind_down_s(amount)
    return replace(phase, warm_up_s=phase.warm_up_s + added_s, deadline_s=deadline_s)


def _ensure_paced_warm_up(phase: Phase) -> Phase:
    """Paced pods need their time to be added, even if their number is not relative."""
    workload = get_workload(phase.kind)
    if workload.pacing is None or workload.scale is None:
        return phase
    scale, fill_scale = workload.scale, workload.pacing.fill_scale
    if fill_scale and any(_has_amount(params, fill_scale) for params in _list_step_params(phase)):
        scale = fill_scale
    return _allow_time_for(phase, scale, max(map(scale.measure_params, _list_step_params(phase))))


def _resolve_search(phase: Phase, written: RampRange, usable: UsableByHost) -> Phase:
    workload = get_workload(phase.kind)
    scale, spec = workload.scale, workload.search
    assert scale is not None
    assert spec is not None
    scale = spec.scale or scale
    fitted = spec.fit_params(phase.params, [usable.get(node, UsableResources()) for node in phase.nodes])
    phase = replace(phase, params={**phase.params, **fitted})
    available = find_smallest_amount(map_usable_amounts(phase, scale, usable))
    amounts, start = list_search_amounts(written, spec, scale, available)
    floor = min(scale.compute_search_floor(phase), amounts[-1])
    amounts = [max(floor, amount) for amount in amounts]
    if available is None and is_relative(get_ceiling(written, spec)):
        percentages = dict.fromkeys(max(1, round(amount)) for amount in amounts)
        unit, levels = PERCENT_UNIT, tuple(RampLevel(percent, {scale.param: f"{percent}%"}) for percent in percentages)
    else:
        phase, levels = _add_warm_ups(phase, scale, _list_ramp_levels(phase, scale, amounts, available, usable))
        unit = scale.unit
    rules = SearchRules(
        growth=parse_ratio_param(written.growth),
        first_level=min(range(len(levels)), key=lambda index: abs(levels[index].value - start)),
        limits=spec.build_limits(phase.params, phase.objective or DEFAULT_OBJECTIVE),
        achieved_metric=spec.achieved_metric,
        margins=(*spec.margins, *written.margins),
        load_budget=spec.compute_default_budget(phase.params) if written.load_budget is None else written.load_budget,
        backlog_metric=spec.backlog_metric,
        is_rate=spec.is_rate,
        is_self_paced=spec.is_self_paced,
        # Slow storage may be another cluster's too, and load that is blocked on it cannot be killed.
        has_final_margins=workload.touches_storage,
    )
    stride = 1 if spec.start is None else LEVELS_PER_RISE
    ramp = Ramp(unit, levels, stride, 1, available, fills_memory=scale.fills_memory, rules=rules)
    first_level = choose_first_level(ramp, written, spec)
    rules = replace(rules, first_level=first_level, time_budget_s=compute_time_budget_s(ramp, phase))
    return replace(phase, ramp=replace(ramp, max_steps=count_search_steps(ramp, spec), rules=rules))


def _add_warm_ups(phase: Phase, scale: LoadScale, levels: tuple[RampLevel, ...]) -> tuple[Phase, tuple[RampLevel, ...]]:
    """Plan the phase for the ceiling's warm-up, and give each lower level its own."""
    planned = _allow_time_for(phase, scale, levels[-1].value)
    return planned, tuple(_shorten_warm_up(level, scale, phase.warm_up_s, planned.warm_up_s) for level in levels)


def _shorten_warm_up(level: RampLevel, scale: LoadScale, written_s: float, planned_s: float) -> RampLevel:
    """Let a level wait only for its own fill, not for that of the ceiling."""
    needed_s = max(written_s, scale.estimate_warm_up_s(level.value))
    return replace(level, warm_up_s=needed_s) if needed_s < planned_s else level


def _list_ramp_levels(
    phase: Phase, scale: LoadScale, amounts: Sequence[float], available: float | None, usable: UsableByHost
) -> tuple[RampLevel, ...]:
    """Return the distinct levels, none of them above what the smallest node has."""
    limit = math.inf if available is None else available
    levels: dict[float, RampLevel] = {}
    for wanted in amounts:
        amount = min(wanted, limit)
        is_full = scale is _CPU and amount >= limit - _TOLERANCE
        params = _build_level_params(phase, scale, amount, usable, is_full=is_full)
        size = float(limit if is_full else scale.measure_params(params))
        if is_full or scale is not _CPU or size < limit:
            wind_down_s, usual_fill_s = scale.estimate_wind_down_s(size), scale.estimate_usual_fill_s(size)
            levels[size] = RampLevel(size, params, wind_down_s=wind_down_s, usual_fill_s=usual_fill_s)
    return tuple(levels.values()) or (RampLevel(size, params),)
