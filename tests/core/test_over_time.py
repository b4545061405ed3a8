"""Statistics of a query over a span, and what makes its result invalid."""

import pytest

from stressor.core.over_time import NO_SERIES, Answer, Grid, Measured, Sampled, Span, grid, measured

SPAN = Span("cpu", 1000.0, 1300.0)


def answered(*values: float | None, expected: int = 0) -> Measured:
    series = Sampled({"node": "a"}, tuple(enumerate(values)))
    return measured("x", "cpu", "x", Answer((series,)), expected or len(values))


def test_a_range_does_not_reach_into_what_was_before() -> None:
    assert grid(SPAN, 30.0, 0.0) == Grid(1000.0, 1300.0, 30.0, 11)
    assert grid(SPAN, 30.0, 120.0) == Grid(1120.0, 1300.0, 30.0, 7)
    assert grid(SPAN, 0.0, 300.0) == Grid(1300.0, 1300.0, 0.0, 1)


def test_a_span_of_whole_steps_has_its_last_one_wherever_it_begins() -> None:
    for tenth in range(1, 10):
        from_s = 1_790_000_000 + tenth / 10
        assert grid(Span("x", from_s, from_s + 12.1), 1.1, 0.0).count == 12


@pytest.mark.parametrize("step_s", [0.0, 30.0])
def test_a_span_that_is_too_short_for_its_range_is_refused(step_s: float) -> None:
    with pytest.raises(ValueError, match="looks back 301 s, but the span is only 300 s"):
        grid(SPAN, step_s, 301.0)


def test_figures_of_known_values() -> None:
    """1 to 200, with nearest-rank percentiles as in Kubernetes' load tests."""
    (figures,) = answered(*map(float, range(200, 0, -1))).figures
    assert (figures.n, figures.min, figures.p50, figures.p99, figures.max) == (
        200,
        1,
        100,
        198,
        200,
    )
    assert figures.mean == pytest.approx(100.5)


def test_the_mean_of_huge_values_is_one() -> None:
    (figures,) = answered(1.7e308, 1.7e308).figures
    assert figures.mean == pytest.approx(1.7e308)


def test_i4_a_gap_is_counted_and_is_no_zero() -> None:
    found = answered(4.0, None, 4.0)
    assert (found.n, found.expected, found.problems) == (2, 3, ())
    assert found.figures[0].min == 4.0


@pytest.mark.parametrize(
    ("response", "problem"),
    [
        (Answer(()), NO_SERIES),
        (Answer((Sampled({}, ((0.0, None),)),)), "all values are NaN or infinite"),
        (Answer((Sampled({}, ()),)), "all values are NaN or infinite"),
        (Answer((Sampled({}, ((0.0, 1.0),)),)), "values at only 1 of 3 evaluation times"),
        (
            Answer((Sampled({}, ((0.0, 1.0), (1.0, 1.0))),), ("one store is down",)),
            "Prometheus warns: one store is down",
        ),
    ],
)
def test_i4_what_is_empty_or_partial_is_not_valid(answer: Answer, why: str) -> None:
    assert measured("x", "cpu", "x", answer, 3).problems == (why,)


def test_series_that_follow_each_other_are_no_gap() -> None:
    """A recreated pod has a new series. Together they cover the span."""
    one, other = (Sampled({"pod": str(at)}, ((at, 1.0), (at + 1, 1.0))) for at in (0.0, 2.0))
    found = measured("x", "cpu", "x", Answer((one, other)), 4)
    assert (found.n, found.problems) == (4, ())
