"""What CPU profiles say of the last good night and the first bad one, in a few lines."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.profiles.names import percent, short
from stressor.report.collected import Compared

NAMED = 3
"""Functions of a component: those after the first are mostly what it calls, or its callers."""


@wire.names("function before after")
@dataclass(frozen=True, slots=True)
class Grown:
    """A function, and its share of the program's CPU time with all that it calls."""

    function: str
    before: float
    after: float


@wire.names("phase component functions flame_graph why")
@dataclass(frozen=True, slots=True)
class Slower:
    """A `component` under the load of `phase`; empty: all of them. `functions` grew, the one to
    look at first comes first. `why` nobody knows whether any did; empty: it is known. `flame_graph`
    is a whole path; empty: none was drawn."""

    phase: str
    component: str = ""
    functions: tuple[Grown, ...] = ()
    flame_graph: str = ""
    why: str = ""


def slower(phase: str, one: Compared, flame_graph: str) -> Slower:
    """What a comparison comes to."""
    found = one.difference
    if found is None or one.verdict == "unknown":
        cause = "stacks are truncated" if found and found.unverifiable else "too few samples"
        few = f"none of {', '.join(one.missing)}" if one.missing else cause
        return Slower(phase, one.component, why=one.why or few)
    was, now = found.scale.before.busy, found.scale.after.busy
    grown = (
        Grown(each.name, each.cumulative_before / was, each.cumulative_after / now) for each in found.grown[:NAMED]
    )
    return Slower(phase, one.component, tuple(grown), flame_graph)


def lines(found: Sequence[Slower]) -> Iterator[str]:
    """A path has a line of its own."""
    for one in found:
        about = f"profiles of {one.component or 'the cluster'} in phase {one.phase}"
        if one.why:
            yield f"{about}: unknown: {one.why}"
        elif one.functions:
            yield f"{about}: grown, of its CPU time: {'; '.join(map(_grown, one.functions))}"
        else:
            yield f"{about}: no function grew"
        if one.flame_graph:
            yield one.flame_graph


def _grown(one: Grown) -> str:
    return f"{short(one.function)} {percent(one.before)} -> {percent(one.after)} %"
