"""Any step is invalid if its load was missing, the etcd leader changed, or signals have gaps."""

from collections.abc import Iterator

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence, Window
from stressor.model import Verdict

LEAST_SHARE = 0.5
"""Of the expected readings. With fewer, the missing ones could change any median."""


def flaws(phase: PhaseEvidence, step: StepEvidence, *, seen: bool = True) -> tuple[str, ...]:
    """Return the reasons why a step is invalid. `guard_visible`: guards can see this kind of load."""
    return tuple(_flaws(phase, step, seen))


def leaders(phase: PhaseEvidence, window: Window) -> frozenset[str]:
    """Return the hosts whose etcd was leader in the window, including leaders of bystander clusters."""
    return frozenset(
        one.source for one in phase.of("etcd_is_leader") if any(value == 1.0 for _, value in one.within(window))
    )


def moved(phase: PhaseEvidence, window: Window) -> str:
    """Describe a leader change in the window, or return an empty string."""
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
    """Describe a shortage of readings in the window, or return an empty string."""
    expected = int(window.length_s / series.period_s)
    known = sum(value is not None for _, value in series.within(window))
    if known >= max(1.0, LEAST_SHARE * expected):
        return ""
    return f"{series.signal} of {series.source}: {known} of {expected} readings"


def _flaws(phase: PhaseEvidence, step: StepEvidence, seen: bool) -> Iterator[str]:
    if step.stopped:
        # A short or missing result is expected after a stop.
        yield "the run was stopped during this step"
    else:
        yield from _load(step, seen)
    if step.held is None:
        yield "no load was held"
    elif why := moved(phase, step.held):
        yield why


def _load(step: StepEvidence, seen: bool) -> Iterator[str]:
    """Report each node that has no result, whose tool failed, or whose guard never saw the load."""
    found = {result.node: result for result in step.results}
    for node in step.nodes:
        result = found.get(node)
        if result is None:
            yield f"no result from {node}"
        elif result.verdict is not Verdict.PASS:
            yield f"{node}: {'; '.join(result.problems) or result.verdict}"
        elif seen and not step.seen.get(node):
            yield f"{node}: no guard saw the load"
