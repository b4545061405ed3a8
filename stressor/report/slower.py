"""A short summary for nightly results: the last good run's profiles compared with the first bad run's."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.profiles.names import percent, short
from stressor.report.collected import Compared

NAMED = 3
"""Functions listed per component. Those after the first are mostly its callers or callees."""


@wire.names("function before after")
@dataclass(frozen=True, slots=True)
class Grown:
    """A function and its cumulative share of the program's CPU time, before and after."""

    function: str
    before: float
    after: float


@wire.names("phase component functions flame_graph why")
@dataclass(frozen=True, slots=True)
class Slower:
    """The functions of `component` (empty: all) that grew under the load of `phase`, most likely cause first.

    `reason` is set if the result is unknown. `flame_graph` is an absolute path, or empty.
    """

    phase: str
    component: str = ""
    functions: tuple[Grown, ...] = ()
    flame_graph: str = ""
    why: str = ""


def slower(phase: str, one: Compared, flame_graph: str) -> Slower:
    found = one.difference
    if found is None or one.verdict == "unknown":
        cause = "stacks are truncated" if found and found.unverifiable else "too few samples"
        few = f"no profile from {', '.join(one.missing)}" if one.missing else cause
        return Slower(phase, one.component, why=one.why or few)
    was, now = found.scale.before.busy, found.scale.after.busy
    grown = (
        Grown(each.name, each.cumulative_before / was, each.cumulative_after / now) for each in found.grown[:NAMED]
    )
    return Slower(phase, one.component, tuple(grown), flame_graph)


def lines(found: Sequence[Slower]) -> Iterator[str]:
    """A flame graph's path gets a separate line."""
    for one in found:
        about = f"profiles of {one.component or 'the cluster'} in phase {one.phase}"
        if one.why:
            yield f"{about}: unknown: {one.why}"
        elif one.functions:
            yield f"{about}: share of CPU time grew: {'; '.join(map(_grown, one.functions))}"
        else:
            yield f"{about}: no function grew"
        if one.flame_graph:
            yield one.flame_graph


def _grown(one: Grown) -> str:
    return f"{short(one.function)} {percent(one.before)} -> {percent(one.after)} %"
