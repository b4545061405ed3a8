"""Compare Prometheus data from before and after enabling PSI, and flag confounders.

This is not a randomized experiment: a restart, an untruncated head block, other pods or an earlier trend all look like
an effect. A difference that one of them may explain is flagged and stays inconclusive. Memory also drifts, so each span
is split into batches, whose means bound the drift between the spans.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise
from statistics import fmean, linear_regression, variance

from stressor import wire
from stressor.core import student
from stressor.core.over_time import Figures, Measured, Span
from stressor.core.signflip import ALPHA, CONFIDENCE

BATCHES = 6
"""Chosen so that a two-hour span has batches of 20 minutes, or ten rate windows."""
SAME_RATIO = 0.05
"""Counts that differ by at most this fraction are treated as equal (a project choice)."""
_START_SLACK_S = 2.0
"""A process's start time is derived from the boot time, which moves when the clock is set."""

CONTAINERS, MEASURING = "containers_count", "measuring_series_count"
PROMETHEUS_START, KUBELET_START = "prometheus_start_s", "kubelet_start_s"
TRUNCATIONS, CREATED = "prometheus_truncations_total", "prometheus_created_series_total"
WITNESSES = (PROMETHEUS_START, KUBELET_START, TRUNCATIONS, CREATED)
"""Queries that detect confounders and are not compared."""
MEMORY = "prometheus_rss_bytes"
NEEDED = (CONTAINERS, MEASURING, MEMORY, PROMETHEUS_START, TRUNCATIONS)
"""Prometheus's memory cannot be evaluated without these."""


class Mark(StrEnum):
    """Something other than PSI that may explain a difference."""

    RESTART = "restart"
    HEAD = "head"
    DRIFT = "drift"


Batches = Sequence[Figures]
Side = Mapping[str, Batches | str]
"""By query: its statistics in each batch, or the reason why some are missing."""


@wire.names("before after low high marks")
@dataclass(frozen=True, slots=True)
class Difference:
    """A query's means, and the 95 % interval (`low` to `high`) of after minus before."""

    before: float
    after: float
    low: float
    high: float
    marks: tuple[Mark, ...] = ()

    @property
    def value(self) -> float:
        return self.after - self.before

    @property
    def shown(self) -> bool:
        """Whether the interval excludes zero."""
        return self.low > 0 or self.high < 0


@wire.names("spans rows prometheus_restarted kubelets_restarted truncations churned flaws")
@dataclass(frozen=True, slots=True)
class Compared:
    """The comparison of two spans. None means unknown.

    `rows` has each query's difference, or the reason why it is unknown. `truncations` counts head truncations in each
    span, and `churned` the series created between the ends of the two spans. `problems` says why the result does not
    show what PSI costs.
    """

    spans: tuple[Span, Span]
    rows: Mapping[str, Difference | str]
    prometheus_restarted: bool | None
    kubelets_restarted: bool | None
    truncations: tuple[int | None, int | None]
    churned: int | None
    flaws: tuple[str, ...]


def batches(span: Span) -> tuple[Span, ...]:
    """Split a span into equal parts that keep its name."""
    each_s = span.length_s / BATCHES
    starts = (span.from_unix_s + at * each_s for at in range(BATCHES))
    return tuple(Span(span.name, at_s, at_s + each_s, span.problem) for at_s in starts)


def compare(before: Span, after: Span, measured: Sequence[Measured]) -> Compared:
    """`results` has the batches of both spans, in order. The span names distinguish them."""
    sides = _side(before, measured), _side(after, measured)
    prometheus, kubelets = (_restarted(sides, name) for name in (PROMETHEUS_START, KUBELET_START))
    truncations = _rise(sides[0].get(TRUNCATIONS, "")), _rise(sides[1].get(TRUNCATIONS, ""))

    def marks(name: str) -> Iterator[Mark]:
        of_head = name.startswith("prometheus_")
        of_kubelet = name.startswith("kubelet_") and name.endswith("_bytes")
        if (of_head and prometheus is not False) or (of_kubelet and kubelets is not False):
            yield Mark.RESTART
        if of_head and not all(truncations):
            yield Mark.HEAD

    names = (name for name in sides[0] if name not in WITNESSES)
    rows = {n: _row((before, after), sides[0][n], sides[1][n], (*marks(n),)) for n in names}
    churned = _churned(sides) if prometheus is False else None
    found = (prometheus, kubelets, truncations, churned)
    return Compared((before, after), rows, *found, (*_flaws(rows),))


def lacking(span: Span, measured: Sequence[Measured]) -> dict[str, str]:
    """Return, by query, why it has no data for the whole span."""
    side = {**dict.fromkeys(NEEDED, "the profile has no such query"), **_side(span, measured)}
    return {name: why for name, why in side.items() if isinstance(why, str)}


def fatal(lacks: Mapping[str, str]) -> list[str]:
    """Describe the gaps that affect REQUIRED_QUERIES."""
    return [f"{name}: {why}" for name, why in lacks.items() if name in NEEDED]


def useless(span: Span, measured: Sequence[Measured]) -> list[str]:
    """Return the reasons why this span cannot be compared with any other."""
    whys = fatal(lacking(span, measured))
    if not whys and not _rise(_side(span, measured)[TRUNCATIONS]):
        return [f"{span.name}: Prometheus did not truncate its head block; observe for more than 2 h"]
    return whys


def _side(span: Span, measured: Sequence[Measured]) -> Side:
    by_name: dict[str, list[Measured]] = {}
    for one in (one for one in measured if one.span == span.name):
        by_name.setdefault(one.name, []).append(one)
    return {name: _whole(span, own) for name, own in by_name.items()}


def _whole(span: Span, own: Sequence[Measured]) -> Batches | str:
    for one in own:
        if one.problems or len(one.figures) != 1:
            return f"{span.name}: {'; '.join(one.problems) or 'several series, but one is expected'}"
    return [one.figures[0] for one in own]


def _restarted(sides: Sequence[Side], name: str) -> bool | None:
    """Return whether the process restarted within or between the spans, or None if unknown."""
    first, last = (side.get(name, "") for side in sides)
    if isinstance(first, str) or isinstance(last, str):
        return None
    both = (*first, *last)
    return max(one.max for one in both) - min(one.min for one in both) > _START_SLACK_S


def _rise(own: Batches | str) -> int | None:
    """Return a counter's increase, or None if it is unknown or was reset."""
    if isinstance(own, str) or own[-1].max < own[0].min:
        return None
    return round(own[-1].max - own[0].min)


def _churned(sides: Sequence[Side]) -> int | None:
    first, last = (side.get(CREATED, "") for side in sides)
    if isinstance(first, str) or isinstance(last, str):
        return None
    return round(last[-1].max - first[-1].max)


def _row(
    spans: tuple[Span, Span], before: Batches | str, after: Batches | str, marks: tuple[Mark, ...]
) -> Difference | str:
    if isinstance(before, str):
        return before
    if isinstance(after, str):
        return after
    first, last = [one.mean for one in before], [one.mean for one in after]
    value = fmean(last) - fmean(first)
    # Never narrower than rounding: means of a constant differ in their last digits.
    reach = max(_wandering(spans, first, last), 1e-9 * abs(fmean(first)))
    drift = (Mark.DRIFT,) * (abs(value) > reach and _drifts(spans, first, value))
    return Difference(fmean(first), fmean(last), value - reach, value + reach, marks + drift)


def _wandering(spans: tuple[Span, Span], *sides: Sequence[float]) -> float:
    """Return the 95 % bound on the difference of the span means if the series is a random walk.

    With variance q per second, the difference has variance q times (the gap plus a third of each length). Neighbouring
    batches give q. A t-test that treats batches as independent reports a change in 4 of 10 such walks. For a
    mean-reverting series this bound is too wide, never too narrow.
    """
    q = fmean(
        (later - earlier) ** 2 / (2 / 3 * span.length_s / BATCHES)
        for span, means in zip(spans, sides, strict=True)
        for earlier, later in pairwise(means)
    )
    gap_s = max(0.0, spans[1].from_unix_s - spans[0].to_unix_s)
    apart_s = gap_s + sum(span.length_s for span in spans) / 3
    return student.find_critical_t(CONFIDENCE, 2 * (BATCHES - 1)) * math.sqrt(q * apart_s)


def _drifts(spans: tuple[Span, Span], means: Sequence[float], value: float) -> bool:
    """Return whether the first span has a significant slope that explains at least half of the difference."""
    turns = range(BATCHES)
    slope, level = linear_regression(turns, means)
    rest = math.fsum((mean - level - slope * at) ** 2 for at, mean in enumerate(means))
    error = math.sqrt(rest / (BATCHES - 2) / (variance(turns) * (BATCHES - 1)))
    first_s, last_s = (span.from_unix_s + span.length_s / 2 for span in spans)
    explained = slope * BATCHES * (last_s - first_s) / spans[0].length_s / value
    return explained >= 0.5 and (not error or student.compute_t_p_value(slope / error, BATCHES - 2) <= ALPHA)


def _flaws(rows: Mapping[str, Difference | str]) -> Iterator[str]:
    needed = (CONTAINERS, MEASURING, MEMORY)
    if unknown := [name for name in needed if not isinstance(rows.get(name), Difference)]:
        yield f"not measured: {', '.join(unknown)}"
    containers, measuring, memory = (rows.get(name) for name in needed)
    if isinstance(containers, Difference) and abs(containers.value) > SAME_RATIO * containers.before:
        yield "the number of containers also changed"
    if isinstance(measuring, Difference) and measuring.value <= SAME_RATIO * measuring.before:
        yield "the number of active PSI series did not increase: run stressor psi status"
    if isinstance(memory, Difference) and memory.marks:
        yield f"Prometheus's memory may differ for another reason: {', '.join(memory.marks)}"
