"""Windows and quantiles of cumulative histograms."""

import math
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.core.histogram import (
    P99_MIN_COUNT,
    Latency,
    Window,
    beyond,
    largest,
    quantile,
    summary,
    together,
    window,
)
from tests.core.windows import histogram, window_of

DURATIONS = st.lists(st.floats(1e-6, 20.0), min_size=1, max_size=60)


def test_only_what_came_between_two_scrapes_counts() -> None:
    found = window(histogram(5.0, 5.0), histogram(5.0, 5.0, 0.003))
    assert isinstance(found, Window)
    assert (found.count, found.mean_s) == pytest.approx((1, 0.003))
    assert largest(found) == Latency(0.004, 0.002, 0.004)


@pytest.mark.parametrize(
    ("after", "why"),
    [
        (histogram(0.01, 0.02, start_s=8.0), "kube-apiserver was restarted: window discarded"),
        (histogram(0.01, 0.02, start_s=None), "a restart could not be detected"),
        (histogram(0.01), "no request finished in the window: unknown"),
        (histogram(), "a counter went backwards: window discarded"),
        (replace(histogram(0.01, 0.02), sum_s=None), "x_seconds is missing"),
        (replace(histogram(0.01, 0.02), count=3), "x_seconds is incomplete"),
    ],
)
def test_a_window_that_proves_nothing_says_why(after: object, why: str) -> None:
    found = window(histogram(0.01), after, process="kube-apiserver", event="request")  # type: ignore[arg-type]
    assert isinstance(found, str)
    assert why in found


@given(DURATIONS, st.floats(0.01, 1.0))
def test_a_quantile_lies_in_the_bucket_of_the_true_one(durations: list[float], share: float) -> None:
    found = quantile(window_of(*durations), share)
    true = sorted(durations)[math.ceil(share * len(durations)) - 1]
    assert found.above_s < true <= found.most_s
    assert found.above_s <= found.value_s <= found.most_s


@given(DURATIONS)
def test_quantiles_ascend_up_to_the_largest(durations: list[float]) -> None:
    found = summary(window_of(*durations))
    values = [found.p50.value_s, found.p95.value_s, found.largest.value_s]
    assert values == sorted(values)
    assert found.largest.above_s < max(durations) <= found.largest.most_s


def test_beyond_the_last_bucket_is_at_least_its_edge() -> None:
    found = summary(window_of(9.0, 10.0))
    assert found.p50 == found.largest == Latency(8.192, 8.192, math.inf)
    assert (str(found.largest), str(Latency(0.1234, 0.064, 0.128))) == (">=8.19 s", "0.123 s")


def test_a_p99_needs_as_many_observations_as_its_rule_says() -> None:
    few = summary(window_of(*[0.003] * (P99_MIN_COUNT - 1)))
    enough = summary(window_of(*[0.003] * P99_MIN_COUNT))
    assert (few.count, few.p99) == (499, None)
    assert (few.p95.most_s, few.largest.value_s) == (0.004, 0.004)
    assert enough.p99 is not None
    assert enough.p99.value_s == pytest.approx(0.00398)


@given(DURATIONS, DURATIONS)
def test_windows_add_up(one: list[float], other: list[float]) -> None:
    both = together([window_of(*one), window_of(*other)])
    assert both is not None
    whole = window_of(*one, *other)
    assert (both.buckets, both.count) == (whole.buckets, whole.count)
    assert both.sum_s == pytest.approx(whole.sum_s)


def test_windows_with_other_buckets_do_not_add_up() -> None:
    other = Window(((0.005, 1), (math.inf, 1)), 1, 0.003)
    assert together([window_of(0.003), other]) is None
    assert together([]) is None


@pytest.mark.parametrize(("limit_s", "expected"), [(0.5, (2, 0.512)), (0.512, (2, 0.512)), (25.0, (1, 8.192))])
def test_only_what_was_certainly_slower_is_beyond(limit_s: float, expected: object) -> None:
    assert beyond(window_of(0.01, 0.511, 0.6, 9.0), limit_s) == expected


def test_a_histogram_without_any_finite_bucket_says_at_least_nothing() -> None:
    only = Window(((math.inf, 3),), 3, 1.0)
    assert beyond(only, 0.5) == (3, 0.0)
    assert largest(only) == quantile(only, 0.5) == Latency(0.0, 0.0, math.inf)
