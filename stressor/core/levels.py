"""Soak levels, derived from the load that earlier phases sustained."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor import wire
from stressor.common.units import try_parse_percent
from stressor.model import ParamValue, Phase, SoakLevel

CPU, MEMORY = "cpu", "memory"
"""The phase kinds that provide a level."""
CPU_SHARE = 0.7
"""Fraction of the knee, or of the highest step of a ramp without one. This is a chosen margin: a step lasts seconds, a
soak lasts hours, and its memory workers use CPU too."""
_PARAMS = {CPU: ("workers", "load"), MEMORY: ("bytes",)}


@wire.names("run phase kind nodes amount why")
@dataclass(frozen=True, slots=True)
class SustainedLoad:
    """The load per node that a phase of `run` allows a soak: busy cores for CPU, bytes for MEMORY.

    `amount` is None if the phase gives no level. `reason` explains the amount or its absence.
    """

    run: str
    phase: str
    kind: str
    nodes: tuple[str, ...]
    amount: float | None
    reason: str


def apply_sustained_levels(phase: Phase, loads: Iterable[SustainedLoad]) -> Phase:
    """Set the soak's levels from `loads`. Where they give none, keep its earlier levels or those in the phase file."""
    relevant = select_level_sources(phase, loads)
    levels = [_derive_level(phase, kind, [source for source in relevant if source.kind == kind]) for kind in _PARAMS]
    pairs = zip(levels, phase.levels or levels, strict=True)
    return override_levels(phase, tuple(old if old.params and not new.params else new for new, old in pairs))


def select_level_sources(phase: Phase, loads: Iterable[SustainedLoad]) -> tuple[SustainedLoad, ...]:
    """Return the loads of the phases that the soak names, or all loads if it names none."""
    return tuple(source for source in loads if not phase.depends_on or source.phase in phase.depends_on)


def override_levels(phase: Phase, levels: tuple[SoakLevel, ...]) -> Phase:
    """Return the phase with its parameters overridden by `levels`."""
    overrides = {name: value for level in levels for name, value in level.params.items()}
    return replace(phase, params={**phase.params, **overrides}, levels=levels)


def _derive_level(phase: Phase, kind: str, loads: Sequence[SustainedLoad]) -> SoakLevel:
    """Use the lowest sustained load. If any source gives no level, keep the configured one, unless it is a CPU load
    above what another source sustained."""
    problems = "; ".join(_list_level_problems(phase, kind, loads))
    lowest = min((source for source in loads if source.amount), key=lambda o: o.amount or 0.0, default=None)
    if lowest is None or (problems and not _exceeds_sustained_cpu(phase, lowest)):
        return SoakLevel({}, f"{kind} level from the phase file: {problems}")
    params = (_build_cpu_params if kind == CPU else _build_memory_params)(lowest.amount or 0.0)
    summary = ", ".join(f"{name} {value}" for name, value in params.items())
    caveat = "" if set(phase.nodes) <= set(lowest.nodes) else ", which ran on other nodes"
    return SoakLevel(params, f"{kind} level ({summary}) from {_describe_source(lowest)}{caveat}: {lowest.reason}")


def _exceeds_sustained_cpu(phase: Phase, sustained: SustainedLoad) -> bool:
    """Whether the configured CPU load is higher. The default is one fully busy worker."""
    workers, load = phase.params.get("workers", 1), try_parse_percent(phase.params.get("load")) or 1.0
    is_set_by_steps = _has_step_levels(phase, CPU)
    return sustained.kind == CPU and not is_set_by_steps and int(workers) * load > (sustained.amount or 0.0)


def _has_step_levels(phase: Phase, kind: str) -> bool:
    return any(name in step for step in phase.steps for name in _PARAMS[kind])


def _list_level_problems(phase: Phase, kind: str, loads: Sequence[SustainedLoad]) -> Iterator[str]:
    if _has_step_levels(phase, kind):
        yield "its steps set their own levels"
    if not loads:
        yield f"no {'CPU ramp' if kind == CPU else 'memory phase'} result is available"
    for source in loads:
        untested = [node for node in phase.nodes if node not in source.nodes]
        if source.amount is None:
            yield f"{_describe_source(source)} gives no level: {source.reason}"
        elif kind == MEMORY and untested:
            # Excess CPU load is only throttled, but excess memory causes OOM kills.
            yield f"{_describe_source(source)} did not test memory on {', '.join(untested)}"


def _describe_source(source: SustainedLoad) -> str:
    return f"{source.phase} of run {source.run}"


def _build_cpu_params(cores: float) -> Mapping[str, ParamValue]:
    """Use the fewest workers that reach `cores`, rounding down to a whole percent for stress-ng."""
    percent = math.floor(round(100 * cores, 6))
    workers = max(1, math.ceil(percent / 100))
    return {"workers": workers, "load": f"{max(1, percent // workers)}%"}


def _build_memory_params(size_bytes: float) -> Mapping[str, ParamValue]:
    return {"bytes": f"{max(1, int(size_bytes) >> 20)}MiB"}
