"""Soak levels, derived from the load that earlier phases sustained."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor import wire
from stressor.literals import share
from stressor.model import ParamValue, Phase, SoakLevel

CPU, MEMORY = "cpu", "memory"
"""The phase kinds that provide a level."""
CPU_SHARE = 0.7
"""Fraction of the knee, or of the highest step of a ramp without one. This is a chosen margin: a step lasts seconds, a
soak lasts hours, and its memory workers use CPU too."""
_PARAMS = {CPU: ("workers", "load"), MEMORY: ("bytes",)}


@wire.names("run phase kind nodes amount why")
@dataclass(frozen=True, slots=True)
class Borne:
    """The load per node that a phase of `run` allows a soak: busy cores for CPU, bytes for MEMORY.

    `amount` is None if the phase gives no level. `reason` explains the amount or its absence.
    """

    run: str
    phase: str
    kind: str
    nodes: tuple[str, ...]
    amount: float | None
    why: str


def levelled(phase: Phase, known: Iterable[Borne]) -> Phase:
    """Set the soak's levels from `loads`. Where they give none, keep its earlier levels or those in the phase file."""
    own = sources(phase, known)
    levels = [_level(phase, kind, [one for one in own if one.kind == kind]) for kind in _PARAMS]
    pairs = zip(levels, phase.levels or levels, strict=True)
    return with_levels(phase, tuple(old if old.params and not new.params else new for new, old in pairs))


def sources(phase: Phase, known: Iterable[Borne]) -> tuple[Borne, ...]:
    """Return the loads of the phases that the soak names, or all loads if it names none."""
    return tuple(one for one in known if not phase.depends_on or one.phase in phase.depends_on)


def with_levels(phase: Phase, levels: tuple[SoakLevel, ...]) -> Phase:
    """Return the phase with its parameters overridden by `levels`."""
    taken = {name: value for level in levels for name, value in level.params.items()}
    return replace(phase, params={**phase.params, **taken}, levels=levels)


def _level(phase: Phase, kind: str, found: Sequence[Borne]) -> SoakLevel:
    """Use the lowest sustained load. If any source gives no level, keep the configured one, unless it is a CPU load
    above what another source sustained."""
    doubts = "; ".join(_doubts(phase, kind, found))
    least = min((one for one in found if one.amount), key=lambda o: o.amount or 0.0, default=None)
    if least is None or (doubts and not _above(phase, least)):
        return SoakLevel({}, f"{kind} level from the phase file: {doubts}")
    params = (_cpu if kind == CPU else _memory)(least.amount or 0.0)
    words = ", ".join(f"{name} {value}" for name, value in params.items())
    others = "" if set(phase.nodes) <= set(least.nodes) else ", which ran on other nodes"
    return SoakLevel(params, f"{kind} level ({words}) from {_named(least)}{others}: {least.why}")


def _above(phase: Phase, borne: Borne) -> bool:
    """Whether the configured CPU load is higher. The default is one fully busy worker."""
    workers, load = phase.params.get("workers", 1), share(phase.params.get("load")) or 1.0
    own = _in_steps(phase, CPU)
    return borne.kind == CPU and not own and int(workers) * load > (borne.amount or 0.0)


def _in_steps(phase: Phase, kind: str) -> bool:
    return any(name in step for step in phase.steps for name in _PARAMS[kind])


def _doubts(phase: Phase, kind: str, found: Sequence[Borne]) -> Iterator[str]:
    if _in_steps(phase, kind):
        yield "its steps set their own levels"
    if not found:
        yield f"no {'CPU ramp' if kind == CPU else 'memory phase'} result is available"
    for one in found:
        untried = [node for node in phase.nodes if node not in one.nodes]
        if one.amount is None:
            yield f"{_named(one)} gives no level: {one.why}"
        elif kind == MEMORY and untried:
            # Excess CPU load is only throttled, but excess memory causes OOM kills.
            yield f"{_named(one)} did not test memory on {', '.join(untried)}"


def _named(one: Borne) -> str:
    return f"{one.phase} of run {one.run}"


def _cpu(cores: float) -> Mapping[str, ParamValue]:
    """Use the fewest workers that reach `cores`, rounding down to a whole percent for stress-ng."""
    percent = math.floor(round(100 * cores, 6))
    workers = max(1, math.ceil(percent / 100))
    return {"workers": workers, "load": f"{max(1, percent // workers)}%"}


def _memory(size_bytes: float) -> Mapping[str, ParamValue]:
    return {"bytes": f"{max(1, int(size_bytes) >> 20)}MiB"}
