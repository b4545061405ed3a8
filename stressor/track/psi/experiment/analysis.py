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

from stressor.access.prometheus.query import QueryResult, SeriesStats, TimeSpan
from stressor.base import wire
from stressor.base.stats import inference
from stressor.base.stats.inference import ALPHA, CONFIDENCE

BATCHES = 6
"""Chosen so that a two-hour span has batches of 20 minutes, or ten rate windows."""
COUNT_TOLERANCE = 0.05
"""Counts that differ by at most this fraction are treated as equal (a project choice)."""
_START_SLACK_S = 2.0
"""A process's start time is derived from the boot time, which moves when the clock is set."""

CONTAINERS, MEASURING = "containers_count", "measuring_series_count"
PROMETHEUS_START, KUBELET_START = "prometheus_start_s", "kubelet_start_s"
TRUNCATIONS, CREATED = "prometheus_truncations_total", "prometheus_created_series_total"
CONTEXT_QUERIES = (PROMETHEUS_START, KUBELET_START, TRUNCATIONS, CREATED)
"""Queries that detect confounders and are not compared."""
MEMORY = "prometheus_rss_bytes"
REQUIRED_QUERIES = (CONTAINERS, MEASURING, MEMORY, PROMETHEUS_START, TRUNCATIONS)
"""Prometheus's memory cannot be evaluated without these."""


class Confounder(StrEnum):
    """Something other than PSI that may explain a difference."""

    RESTART = "restart"
    HEAD = "head"
    DRIFT = "drift"


Batches = Sequence[SeriesStats]
SpanStats = Mapping[str, Batches | str]
"""By query: its statistics in each batch, or the reason why some are missing."""


@wire.names(renamed={"confounders": "marks"})
@dataclass(frozen=True, slots=True)
class MeanDifference:
    """A query's means, and the 95 % interval (`low` to `high`) of after minus before."""

    before: float
    after: float
    low: float
    high: float
    confounders: tuple[Confounder, ...] = ()

    @property
    def value(self) -> float:
        return self.after - self.before

    @property
    def is_significant(self) -> bool:
        """Whether the interval excludes zero."""
        return self.low > 0 or self.high < 0


@wire.names(renamed={"problems": "flaws"})
@dataclass(frozen=True, slots=True)
class BeforeAfterComparison:
    """The comparison of two spans. None means unknown.

    `rows` has each query's difference, or the reason why it is unknown. `truncations` counts head truncations in each
    span, and `churned` the series created between the ends of the two spans. `problems` says why the result does not
    show what PSI costs.
    """

    spans: tuple[TimeSpan, TimeSpan]
    rows: Mapping[str, MeanDifference | str]
    prometheus_restarted: bool | None
    kubelets_restarted: bool | None
    truncations: tuple[int | None, int | None]
    churned: int | None
    problems: tuple[str, ...]


def split_into_batches(span: TimeSpan) -> tuple[TimeSpan, ...]:
    """Split a span into equal parts that keep its name."""
    batch_s = span.length_s / BATCHES
    starts = (span.from_unix_s + index * batch_s for index in range(BATCHES))
    return tuple(TimeSpan(span.name, start_s, start_s + batch_s, span.problem) for start_s in starts)


def compare_spans(before: TimeSpan, after: TimeSpan, results: Sequence[QueryResult]) -> BeforeAfterComparison:
    """`results` has the batches of both spans, in order. The span names distinguish them."""
    sides = _group_by_query(before, results), _group_by_query(after, results)
    prometheus, kubelets = (_has_restarted(sides, name) for name in (PROMETHEUS_START, KUBELET_START))
    truncations = _compute_increase(sides[0].get(TRUNCATIONS, "")), _compute_increase(sides[1].get(TRUNCATIONS, ""))

    def find_confounders(name: str) -> Iterator[Confounder]:
        is_prometheus = name.startswith("prometheus_")
        is_kubelet = name.startswith("kubelet_") and name.endswith("_bytes")
        if (is_prometheus and prometheus is not False) or (is_kubelet and kubelets is not False):
            yield Confounder.RESTART
        if is_prometheus and not all(truncations):
            yield Confounder.HEAD

    names = (name for name in sides[0] if name not in CONTEXT_QUERIES)
    rows = {n: _compute_difference((before, after), sides[0][n], sides[1][n], (*find_confounders(n),)) for n in names}
    churned = _count_churned_series(sides) if prometheus is False else None
    events = (prometheus, kubelets, truncations, churned)
    return BeforeAfterComparison((before, after), rows, *events, (*_find_problems(rows),))


def find_data_gaps(span: TimeSpan, results: Sequence[QueryResult]) -> dict[str, str]:
    """Return, by query, why it has no data for the whole span."""
    side = {**dict.fromkeys(REQUIRED_QUERIES, "the profile has no such query"), **_group_by_query(span, results)}
    return {name: reason for name, reason in side.items() if isinstance(reason, str)}


def describe_fatal_gaps(gaps: Mapping[str, str]) -> list[str]:
    """Describe the gaps that affect REQUIRED_QUERIES."""
    return [f"{name}: {reason}" for name, reason in gaps.items() if name in REQUIRED_QUERIES]


def explain_unusable_span(span: TimeSpan, results: Sequence[QueryResult]) -> list[str]:
    """Return the reasons why this span cannot be compared with any other."""
    reasons = describe_fatal_gaps(find_data_gaps(span, results))
    if not reasons and not _compute_increase(_group_by_query(span, results)[TRUNCATIONS]):
        return [f"{span.name}: Prometheus did not truncate its head block; observe for more than 2 h"]
    return reasons


def _group_by_query(span: TimeSpan, results: Sequence[QueryResult]) -> SpanStats:
    by_name: dict[str, list[QueryResult]] = {}
    for result in (result for result in results if result.span == span.name):
        by_name.setdefault(result.name, []).append(result)
    return {name: _require_all_batches(span, query_results) for name, query_results in by_name.items()}


def _require_all_batches(span: TimeSpan, results: Sequence[QueryResult]) -> Batches | str:
    for result in results:
        if result.problems or len(result.stats) != 1:
            return f"{span.name}: {'; '.join(result.problems) or 'several series, but one is expected'}"
    return [result.stats[0] for result in results]


def _has_restarted(sides: Sequence[SpanStats], name: str) -> bool | None:
    """Return whether the process restarted within or between the spans, or None if unknown."""
    first, last = (side.get(name, "") for side in sides)
    if isinstance(first, str) or isinstance(last, str):
        return None
    both = (*first, *last)
    return max(batch.max for batch in both) - min(batch.min for batch in both) > _START_SLACK_S


def _compute_increase(stats: Batches | str) -> int | None:
    """Return a counter's increase, or None if it is unknown or was reset."""
    if isinstance(stats, str) or stats[-1].max < stats[0].min:
        return None
    return round(stats[-1].max - stats[0].min)


def _count_churned_series(sides: Sequence[SpanStats]) -> int | None:
    first, last = (side.get(CREATED, "") for side in sides)
    if isinstance(first, str) or isinstance(last, str):
        return None
    return round(last[-1].max - first[-1].max)


def _compute_difference(
    spans: tuple[TimeSpan, TimeSpan], before: Batches | str, after: Batches | str, confounders: tuple[Confounder, ...]
) -> MeanDifference | str:
    if isinstance(before, str):
        return before
    if isinstance(after, str):
        return after
    first, last = [batch.mean for batch in before], [batch.mean for batch in after]
    value = fmean(last) - fmean(first)
    # Never narrower than rounding: means of a constant differ in their last digits.
    margin = max(_compute_random_walk_margin(spans, first, last), 1e-9 * abs(fmean(first)))
    drift = (Confounder.DRIFT,) * (abs(value) > margin and _has_prior_trend(spans, first, value))
    return MeanDifference(fmean(first), fmean(last), value - margin, value + margin, confounders + drift)


def _compute_random_walk_margin(spans: tuple[TimeSpan, TimeSpan], *sides: Sequence[float]) -> float:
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
    return inference.find_critical_t(CONFIDENCE, 2 * (BATCHES - 1)) * math.sqrt(q * apart_s)


def _has_prior_trend(spans: tuple[TimeSpan, TimeSpan], means: Sequence[float], value: float) -> bool:
    """Return whether the first span has a significant slope that explains at least half of the difference."""
    indexes = range(BATCHES)
    slope, level = linear_regression(indexes, means)
    residual = math.fsum((mean - level - slope * index) ** 2 for index, mean in enumerate(means))
    error = math.sqrt(residual / (BATCHES - 2) / (variance(indexes) * (BATCHES - 1)))
    first_s, last_s = (span.from_unix_s + span.length_s / 2 for span in spans)
    explained = slope * BATCHES * (last_s - first_s) / spans[0].length_s / value
    return explained >= 0.5 and (not error or inference.compute_t_p_value(slope / error, BATCHES - 2) <= ALPHA)


def _find_problems(rows: Mapping[str, MeanDifference | str]) -> Iterator[str]:
    needed = (CONTAINERS, MEASURING, MEMORY)
    if unknown := [name for name in needed if not isinstance(rows.get(name), MeanDifference)]:
        yield f"not measured: {', '.join(unknown)}"
    containers, measuring, memory = (rows.get(name) for name in needed)
    if isinstance(containers, MeanDifference) and abs(containers.value) > COUNT_TOLERANCE * containers.before:
        yield "the number of containers also changed"
    if isinstance(measuring, MeanDifference) and measuring.value <= COUNT_TOLERANCE * measuring.before:
        yield "the number of active PSI series did not increase: run `stressor psi status`"
    if isinstance(memory, MeanDifference) and memory.confounders:
        yield f"Prometheus's memory may differ for another reason: {', '.join(memory.confounders)}"
