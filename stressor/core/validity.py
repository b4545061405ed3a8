"""What makes a step void, whatever its load was: load that was not there, a leader that moved,
signals that fell silent."""

from collections.abc import Iterator

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence, Window
from stressor.model import Verdict

LEAST_SHARE = 0.5
"""Of the readings that a signal promises. With fewer, what is missing could turn any median."""


def flaws(phase: PhaseEvidence, step: StepEvidence, *, seen: bool = True) -> tuple[str, ...]:
    """Why a step does not count; empty: it does. `seen`: its load is one that guards can see."""
    return tuple(_flaws(phase, step, seen))


def leaders(phase: PhaseEvidence, window: Window) -> frozenset[str]:
    """The hosts whose etcd said in that time that it leads: a bystander's, too, which has a leader
    of its own."""
    return frozenset(
        one.source for one in phase.of("etcd_is_leader") if any(value == 1.0 for _, value in one.within(window))
    )


def moved(phase: PhaseEvidence, window: Window) -> str:
    """How the leader moved, in words; empty: nobody saw it move."""
    members = phase.of("etcd_is_leader")
    told = {one.source: {value for _, value in one.within(window)} for one in members}
    found = sorted(host for host, said in told.items() if said >= {0.0, 1.0})
    if found:
        between = f" between {' and '.join(found)}" if len(found) > 1 else ""
        return f"etcd's leader moved{between}"
    changes = (one.within(window) for one in phase.of("etcd_leader_changes_count"))
    if any(value for readings in changes for _, value in readings):
        return "etcd's leader changed"
    return ""


def silence(series: Series, window: Window) -> str:
    """Why a signal says too little of a window; empty: it says enough."""
    expected = int(window.length_s / series.period_s)
    known = sum(value is not None for _, value in series.within(window))
    if known >= max(1.0, LEAST_SHARE * expected):
        return ""
    return f"{series.signal} of {series.source}: {known} of {expected} readings"


def _flaws(phase: PhaseEvidence, step: StepEvidence, seen: bool) -> Iterator[str]:
    if step.stopped:
        # That its load ended early, or told nothing, is no news then.
        yield "the run was stopped in it"
    else:
        yield from _load(step, seen)
    if step.held is None:
        yield "no load was held"
    elif why := moved(phase, step.held):
        yield why


def _load(step: StepEvidence, seen: bool) -> Iterator[str]:
    """A node without a result, one whose tool did not do what it was asked for, and one on which no
    guard ever saw the load."""
    found = {result.node: result for result in step.results}
    for node in step.nodes:
        result = found.get(node)
        if result is None:
            yield f"no result from {node}"
        elif result.verdict is not Verdict.PASS:
            yield f"{node}: {'; '.join(result.problems) or result.verdict}"
        elif seen and not step.seen.get(node):
            yield f"{node}: no guard saw the load"
