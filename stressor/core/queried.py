"""Measurements queried from Prometheus."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from types import MappingProxyType

from stressor import wire
from stressor.core.changepoint import Worse
from stressor.core.findings import Measurement
from stressor.core.over_time import Measured
from stressor.core.past import PastFigure, PastPhase, PastRun

SOURCE = "Prometheus"
BEGINNINGS: Mapping[Worse, str] = MappingProxyType(
    {Worse.HIGHER: "prom_highest_", Worse.LOWER: "prom_lowest_", Worse.EITHER: "prom_mean_"}
)
"""The prefix says which series counts, and so which direction is worse. The unit cannot: fewer cores are better for a
kubelet and worse for the load."""


@wire.names("phase figure asked problem")
@dataclass(frozen=True, slots=True)
class Queried:
    """The result of one query over one phase. `problem` says why it has no value."""

    phase: str
    figure: Measurement
    asked: str = ""
    problem: str = ""


def queried(one: Measured, worse: Worse) -> Queried:
    """Return the time average of the worst series, or of all series if neither direction is worse.

    Labels are dropped, because node and pod names change between runs.
    """
    means = [series.mean for series in one.figures]
    value = None if one.problems or not means else _of_all(means, worse)
    figure = Measurement(BEGINNINGS[worse] + one.name, value, SOURCE, one.n, one.expected)
    return Queried(one.span, figure, one.asked, "; ".join(one.problems))


def _of_all(means: Sequence[float], worse: Worse) -> float:
    if worse is Worse.EITHER:
        return math.fsum(one / len(means) for one in means)
    return max(means) if worse is Worse.HIGHER else min(means)


def joined(run: PastRun, found: Sequence[Queried]) -> PastRun:
    """Add the measurements to the run. They are valid if their phase is."""
    return replace(run, phases=tuple(_joined(phase, found) for phase in run.phases))


def _joined(phase: PastPhase, found: Sequence[Queried]) -> PastPhase:
    its = {one.figure.name: one.figure for one in found if one.phase == phase.phase}
    more = (PastFigure(figure, SOURCE) for figure in its.values())
    return replace(phase, figures=(*phase.figures, *more))


def unmeasured(found: Sequence[Queried]) -> dict[str, str]:
    """Map each metric without a value to the reason."""
    lacking = (one for one in found if one.figure.value is None)
    return {f"{one.phase}/{one.figure.name}": one.problem for one in lacking}
