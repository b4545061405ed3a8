"""Statistics of a query over a span, and what makes its result invalid."""

import pytest

from stressor.access.prometheus.query import (
    NO_SERIES,
    EvaluationGrid,
    QueryResponse,
    QueryResult,
    SampledSeries,
    TimeSpan,
    build_evaluation_grid,
    summarize_response,
)

SPAN = TimeSpan("cpu", 1000.0, 1300.0)


def summarize_values(*values: float | None, expected: int = 0) -> QueryResult:
    series = SampledSeries({"node": "a"}, tuple(enumerate(values)))
    return summarize_response("x", "cpu", "x", QueryResponse((series,)), expected or len(values))


def test_range_selector_does_not_reach_before_the_span() -> None:
    assert build_evaluation_grid(SPAN, 30.0, 0.0) == EvaluationGrid(1000.0, 1300.0, 30.0, 11)
    assert build_evaluation_grid(SPAN, 30.0, 120.0) == EvaluationGrid(1120.0, 1300.0, 30.0, 7)
    assert build_evaluation_grid(SPAN, 0.0, 300.0) == EvaluationGrid(1300.0, 1300.0, 0.0, 1)


def test_last_step_is_not_lost_to_rounding() -> None:
    for tenth in range(1, 10):
        from_s = 1_790_000_000 + tenth / 10
        assert build_evaluation_grid(TimeSpan("x", from_s, from_s + 12.1), 1.1, 0.0).count == 12


@pytest.mark.parametrize("step_s", [0.0, 30.0])
def test_a_span_that_is_too_short_for_its_range_is_refused(step_s: float) -> None:
    with pytest.raises(ValueError, match="looks back 301 s, but the span is only 300 s"):
        build_evaluation_grid(SPAN, step_s, 301.0)


def test_stats_match_known_values() -> None:
    """1 to 200, with nearest-rank percentiles as in Kubernetes' load tests."""
    (stats,) = summarize_values(*map(float, range(200, 0, -1))).stats
    assert (stats.n, stats.min, stats.p50, stats.p99, stats.max) == (200, 1, 100, 198, 200)
    assert stats.mean == pytest.approx(100.5)


def test_mean_of_huge_values_does_not_overflow() -> None:
    (stats,) = summarize_values(1.7e308, 1.7e308).stats
    assert stats.mean == pytest.approx(1.7e308)


def test_i4_gap_is_counted_and_is_not_zero() -> None:
    result = summarize_values(4.0, None, 4.0)
    assert (result.n, result.expected, result.problems) == (2, 3, ())
    assert result.stats[0].min == 4.0


@pytest.mark.parametrize(
    ("response", "problem"),
    [
        (QueryResponse(()), NO_SERIES),
        (QueryResponse((SampledSeries({}, ((0.0, None),)),)), "all values are NaN or infinite"),
        (QueryResponse((SampledSeries({}, ()),)), "all values are NaN or infinite"),
        (QueryResponse((SampledSeries({}, ((0.0, 1.0),)),)), "values at only 1 of 3 evaluation times"),
        (
            QueryResponse((SampledSeries({}, ((0.0, 1.0), (1.0, 1.0))),), ("one store is down",)),
            "Prometheus warns: one store is down",
        ),
    ],
)
def test_i4_empty_or_partial_response_is_invalid(response: QueryResponse, problem: str) -> None:
    assert summarize_response("x", "cpu", "x", response, 3).problems == (problem,)


def test_consecutive_series_leave_no_gap() -> None:
    """A recreated pod has a new series. Together they cover the span."""
    first, second = (SampledSeries({"pod": str(start)}, ((start, 1.0), (start + 1, 1.0))) for start in (0.0, 2.0))
    result = summarize_response("x", "cpu", "x", QueryResponse((first, second)), 4)
    assert (result.n, result.problems) == (4, ())
