"""Set a soak's parameters from the load that earlier phases sustained."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.base.common.need import holds_need
from stressor.base.common.units import try_parse_percent
from stressor.base.model.plans import ParamValue, Phase, SoakLevel
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.measure.soak import stages
from stressor.measure.workloads.base.soak_part import NO_API, NO_PODS, Resource

CPU, MEMORY, API, PODS = Resource.CPU, Resource.MEMORY, Resource.API, Resource.PODS
NETWORK, DISK = Resource.NETWORK, Resource.DISK
CPU_SHARE = 0.7
"""Fraction of the knee, or of the highest step of a ramp without one. This is a chosen margin: a step lasts seconds, a
soak lasts hours, and its memory workers use CPU too."""
_PARAMS: Mapping[str, tuple[str, ...]] = {CPU: ("workers", "load", "cpu"), MEMORY: ("bytes",)}
_PART_PARAMS: Mapping[str, str] = {PODS: "idle_pods", NETWORK: "network_mbps", API: "requests_per_s", DISK: "rate_iops"}
_STAGE_PARAMS: Mapping[str, tuple[str, str, str]] = {
    CPU: ("CPU", stages.FULL_CPU, stages.NO_CPU),
    MEMORY: ("memory", stages.FULL_BYTES, stages.NO_MEMORY),
    PODS: ("pods", stages.FULL_PODS, NO_PODS),
    API: ("API rate", stages.FULL_API, NO_API),
}
_UNITS: Mapping[str, str] = {CPU: " cores", PODS: " pods", API: " requests/s"}


def apply_sustained_levels(phase: Phase, loads: Iterable[SustainedLoad]) -> Phase:
    """Set the soak's levels from `loads`. Where they give none, keep its earlier levels or those in the phase file."""
    if holds_need(phase.params):
        return phase
    relevant = select_level_sources(phase, loads)
    kinds = _list_level_kinds(phase)
    levels = [_derive_level(phase, kind, [source for source in relevant if source.kind == kind]) for kind in kinds]
    pairs = zip(levels, phase.levels or levels, strict=True)
    return override_levels(
        phase, tuple(old if _has_amount(old) and not _has_amount(new) else new for new, old in pairs)
    )


def _has_amount(level: SoakLevel) -> bool:
    return bool(level.params.keys() - {omission for _, _, omission in _STAGE_PARAMS.values()})


def select_level_sources(phase: Phase, loads: Iterable[SustainedLoad]) -> tuple[SustainedLoad, ...]:
    """Return the loads of the phases that the soak names, or all loads of its kinds if it names none."""
    named = (source for source in loads if not phase.depends_on or source.phase in phase.depends_on)
    return tuple(source for source in named if source.kind in _list_level_kinds(phase))


def _list_level_kinds(phase: Phase) -> tuple[str, ...]:
    """A level never adds a part. A soak of only CPU, memory and disk keeps its written disk rate."""
    parts = tuple(kind for kind, name in _PART_PARAMS.items() if name in phase.params)
    if stages.has_stages(phase):
        return (*_STAGE_PARAMS, *parts)
    return (*_PARAMS, *(() if parts == (DISK,) else parts))


def override_levels(phase: Phase, levels: tuple[SoakLevel, ...]) -> Phase:
    """Return the phase with its parameters overridden by `levels`."""
    overrides = {name: value for level in levels for name, value in level.params.items()}
    # `cpu` and `workers` are two ways to set one amount.
    replaced = _PARAMS[CPU] if overrides.keys() & _PARAMS[CPU] else ()
    replaced += tuple(name for level in phase.levels for name in level.params)
    kept = {name: value for name, value in phase.params.items() if name not in replaced}
    defaults = stages.FREE_RESOURCES if stages.has_stages(phase) else {}
    return replace(phase, params={**defaults, **kept, **overrides}, levels=levels)


def _derive_level(phase: Phase, kind: str, loads: Sequence[SustainedLoad]) -> SoakLevel:
    """Use the lowest sustained load. If any source gives no level, keep the configured one, unless it is a CPU load
    above what another source sustained. A level that was given with --set always stays."""
    if stages.has_stages(phase) and kind in _STAGE_PARAMS:
        return _derive_full_level(phase, kind, loads)
    if any(name in phase.pinned_params for name in _list_level_params(kind)):
        return SoakLevel({}, f"{kind} level from --set, not from earlier results")
    problems = "; ".join(_list_level_problems(phase, kind, loads))
    lowest = min((source for source in loads if source.amount), key=lambda load: load.amount or 0.0, default=None)
    if lowest is None or (problems and not _exceeds_sustained_cpu(phase, lowest)):
        return SoakLevel({}, f"{kind} level from the phase file: {problems}")
    params, caveat = _build_level_params(phase, lowest)
    summary = ", ".join(f"{name} {value}" for name, value in params.items())
    return SoakLevel(params, f"{kind} level ({summary}) from {_describe_source(lowest)}{caveat}: {lowest.reason}")


def _derive_full_level(phase: Phase, kind: str, loads: Sequence[SustainedLoad]) -> SoakLevel:
    """The lowest answer stands for 100%. Without one, the load is left out: any amount would be a guess."""
    title, full_name, omission = _STAGE_PARAMS[kind]
    answered = [source for source in loads if source.measured]
    if not answered:
        reason = "no earlier capacity search measured it"
        if loads and loads[-1].amount is None:
            reason = f"{_describe_source(loads[-1])} has no answer: {loads[-1].reason}"
        return SoakLevel({omission: reason}, f"{title} is left out, because {reason}")
    lowest = min(answered, key=lambda source: source.measured or 0.0)
    params = stages.build_full_params(full_name, lowest, phase.nodes)
    unit = _UNITS.get(kind, "")
    if try_parse_percent(params[full_name]) is not None:
        unit = " of a node's cores"
    return SoakLevel(params, f"{title}: a stage of 100% is {params[full_name]}{unit}, from {_describe_source(lowest)}")


def _build_level_params(phase: Phase, source: SustainedLoad) -> tuple[Mapping[str, ParamValue], str]:
    """Return the parameters, and a clause on how they were adapted to the soak's nodes."""
    amount, has_same_nodes = source.amount or 0.0, set(phase.nodes) <= set(source.nodes)
    if source.fraction and not has_same_nodes:
        percent = f"{max(1, math.floor(round(100 * source.fraction, 6)))}%"
        return {"cpu" if source.kind == CPU else "bytes": percent}, ", scaled to the size of the soak's nodes"
    if source.kind == DISK and len(phase.nodes) > len(source.nodes):
        rate = int(amount * len(source.nodes) / len(phase.nodes))
        return {_PART_PARAMS[DISK]: max(1, rate)}, f", divided among {len(phase.nodes)} nodes"
    caveat = "" if has_same_nodes or source.kind in (API, NETWORK) else ", which ran on other nodes"
    if source.kind in _PART_PARAMS:
        return {_PART_PARAMS[source.kind]: max(1, int(amount))}, caveat
    return (_build_cpu_params if source.kind == CPU else _build_memory_params)(amount), caveat


def _exceeds_sustained_cpu(phase: Phase, sustained: SustainedLoad) -> bool:
    """Return whether the configured CPU load is higher. The default is one fully busy worker."""
    workers, load = phase.params.get("workers", 1), try_parse_percent(phase.params.get("load")) or 1.0
    is_comparable = not _has_step_levels(phase, CPU) and "cpu" not in phase.params
    return sustained.kind == CPU and is_comparable and int(workers) * load > (sustained.amount or 0.0)


def _list_level_params(kind: str) -> tuple[str, ...]:
    return _PARAMS.get(kind) or (_PART_PARAMS[kind],)


def _has_step_levels(phase: Phase, kind: str) -> bool:
    names = _list_level_params(kind)
    return any(name in step for step in phase.steps for name in names)


def _list_level_problems(phase: Phase, kind: str, loads: Sequence[SustainedLoad]) -> Iterator[str]:
    if _has_step_levels(phase, kind):
        yield "its steps set their own levels"
    if not loads and kind in _PART_PARAMS:
        yield f"no earlier {kind} phase gave it a level"
    elif not loads:
        yield f"no {'CPU ramp' if kind == CPU else f'{kind} phase'} result is available"
    for source in loads:
        untested = [node for node in phase.nodes if node not in source.nodes]
        if source.amount is None:
            yield f"{_describe_source(source)} gives no level: {source.reason}"
        elif kind == MEMORY and untested and not source.fraction:
            # Excess CPU load is only throttled, but excess memory causes OOM kills.
            yield f"{_describe_source(source)} did not test memory on {', '.join(untested)}"


def _describe_source(source: SustainedLoad) -> str:
    return f"{source.phase} of run {source.run}"


def _build_cpu_params(cores: float) -> Mapping[str, ParamValue]:
    """Use the fewest workers that reach `cores`, rounding down to a whole percent for the pacer."""
    percent = math.floor(round(100 * cores, 6))
    workers = max(1, math.ceil(percent / 100))
    return {"workers": workers, "load": f"{max(1, percent // workers)}%"}


def _build_memory_params(size_bytes: float) -> Mapping[str, ParamValue]:
    return {"bytes": f"{max(1, int(size_bytes) >> 20)}MiB"}
