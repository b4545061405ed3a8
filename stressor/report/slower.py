"""A short summary for nightly results: the last good run's profiles compared with the first bad run's."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.profiles.names import format_share, shorten_function_name
from stressor.report.collected import ComponentComparison

MAX_LISTED_FUNCTIONS = 3
"""Functions listed per component. Those after the first are mostly its callers or callees."""


@wire.names("function before after")
@dataclass(frozen=True, slots=True)
class GrownFunction:
    """A function and its cumulative share of the program's CPU time, before and after."""

    function: str
    before: float
    after: float


@wire.names("phase component functions flame_graph why")
@dataclass(frozen=True, slots=True)
class ProfileRegression:
    """The functions of `component` (empty: all) that grew under the load of `phase`, most likely cause first.

    `reason` is set if the result is unknown. `flame_graph` is an absolute path, or empty.
    """

    phase: str
    component: str = ""
    functions: tuple[GrownFunction, ...] = ()
    flame_graph: str = ""
    reason: str = ""


def summarize_comparison(phase: str, comparison: ComponentComparison, flame_graph: str) -> ProfileRegression:
    diff = comparison.difference
    if diff is None or comparison.verdict == "unknown":
        cause = "stacks are truncated" if diff and diff.unverifiable else "too few samples"
        reason = f"no profile from {', '.join(comparison.missing)}" if comparison.missing else cause
        return ProfileRegression(phase, comparison.component, reason=comparison.reason or reason)
    was, now = diff.scale.before.utilization, diff.scale.after.utilization
    grown = (
        GrownFunction(change.name, change.cumulative_before / was, change.cumulative_after / now)
        for change in diff.grown[:MAX_LISTED_FUNCTIONS]
    )
    return ProfileRegression(phase, comparison.component, tuple(grown), flame_graph)


def format_profile_regressions(regressions: Sequence[ProfileRegression]) -> Iterator[str]:
    """A flame graph's path gets a separate line."""
    for regression in regressions:
        subject = f"profiles of {regression.component or 'the cluster'} in phase {regression.phase}"
        if regression.reason:
            yield f"{subject}: unknown: {regression.reason}"
        elif regression.functions:
            yield f"{subject}: share of CPU time grew: {'; '.join(map(_format_growth, regression.functions))}"
        else:
            yield f"{subject}: no function grew"
        if regression.flame_graph:
            yield regression.flame_graph


def _format_growth(grown: GrownFunction) -> str:
    return f"{shorten_function_name(grown.function)} {format_share(grown.before)} -> {format_share(grown.after)} %"
