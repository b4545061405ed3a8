"""The levels of a soak, from what earlier phases were seen to bear."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor import wire
from stressor.literals import share
from stressor.model import Level, ParamValue, Phase

CPU, MEMORY = "cpu", "memory"
"""The kinds of phase that give a level."""
CPU_SHARE = 0.7
"""Of the knee, or of the highest step of a ramp without one. A choice, not a measurement: a step
lasts seconds and a soak hours, and whoever writes its memory takes CPU, too."""
_PARAMS = {CPU: ("workers", "load"), MEMORY: ("bytes",)}


@wire.names("run phase kind nodes amount why")
@dataclass(frozen=True, slots=True)
class Borne:
    """What a phase of `run` lets a soak put on each of its `nodes`: busy cores for kind CPU, bytes
    for MEMORY. `amount` None: it tells nothing. `why` is how the amount came about, or why there is
    none."""

    run: str
    phase: str
    kind: str
    nodes: tuple[str, ...]
    amount: float | None
    why: str


def levelled(phase: Phase, known: Iterable[Borne]) -> Phase:
    """The soak at the levels that `known` give; where they give none, at those that it was given
    before, or as it is written."""
    own = sources(phase, known)
    levels = [_level(phase, kind, [one for one in own if one.kind == kind]) for kind in _PARAMS]
    pairs = zip(levels, phase.levels or levels, strict=True)
    return with_levels(phase, tuple(old if old.params and not new.params else new for new, old in pairs))


def sources(phase: Phase, known: Iterable[Borne]) -> tuple[Borne, ...]:
    """Those that the soak stands on; all where it names none."""
    return tuple(one for one in known if not phase.stands_on or one.phase in phase.stands_on)


def with_levels(phase: Phase, levels: tuple[Level, ...]) -> Phase:
    """The phase with the parameters of `levels` in place of its own."""
    taken = {name: value for level in levels for name, value in level.params.items()}
    return replace(phase, params={**phase.params, **taken}, levels=levels)


def _level(phase: Phase, kind: str, found: Sequence[Borne]) -> Level:
    """Of several phases the lowest counts. Where one of them tells nothing, the level is as
    written, but for CPU load above what another is known to bear."""
    doubts = "; ".join(_doubts(phase, kind, found))
    least = min((one for one in found if one.amount), key=lambda o: o.amount or 0.0, default=None)
    if least is None or (doubts and not _above(phase, least)):
        return Level({}, f"{kind} level as written: {doubts}")
    params = (_cpu if kind == CPU else _memory)(least.amount or 0.0)
    words = ", ".join(f"{name} {value}" for name, value in params.items())
    others = "" if set(phase.nodes) <= set(least.nodes) else ", which was on other nodes"
    return Level(params, f"{kind} level ({words}) from {_named(least)}{others}: {least.why}")


def _above(phase: Phase, borne: Borne) -> bool:
    """Whether more CPU load is written than that. Unless it is written, one worker is all busy."""
    workers, load = phase.params.get("workers", 1), share(phase.params.get("load")) or 1.0
    own = _in_steps(phase, CPU)
    return borne.kind == CPU and not own and int(workers) * load > (borne.amount or 0.0)


def _in_steps(phase: Phase, kind: str) -> bool:
    """Whether its steps set their own level of that kind."""
    return any(name in step for step in phase.steps for name in _PARAMS[kind])


def _doubts(phase: Phase, kind: str, found: Sequence[Borne]) -> Iterator[str]:
    if _in_steps(phase, kind):
        yield "its steps have their own"
    if not found:
        yield f"no {'ramp' if kind == CPU else 'memory phase'} is known"
    for one in found:
        untried = [node for node in phase.nodes if node not in one.nodes]
        if one.amount is None:
            yield f"{_named(one)} gives none: {one.why}"
        elif kind == MEMORY and untried:
            # Too much CPU load is throttled; too much memory has victims.
            yield f"{_named(one)} held nothing on {', '.join(untried)}"


def _named(one: Borne) -> str:
    return f"{one.phase} of run {one.run}"


def _cpu(cores: float) -> Mapping[str, ParamValue]:
    """As few workers as can be that busy, rounded down to a whole percent for stress-ng."""
    percent = math.floor(round(100 * cores, 6))
    workers = max(1, math.ceil(percent / 100))
    return {"workers": workers, "load": f"{max(1, percent // workers)}%"}


def _memory(size_bytes: float) -> Mapping[str, ParamValue]:
    return {"bytes": f"{max(1, int(size_bytes) >> 20)}MiB"}
