"""Windows and quantiles of cumulative histograms."""

import math
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.stats.histogram import (
    P99_MIN_COUNT,
    HistogramWindow,
    LatencyEstimate,
    count_slower_than,
    estimate_maximum,
    estimate_quantile,
    merge_windows,
    subtract_histograms,
    summarize_window,
)
from tests.support.histograms import build_histogram, build_window

DURATIONS = st.lists(st.floats(1e-6, 20.0), min_size=1, max_size=60)


def test_window_has_only_observations_between_scrapes() -> None:
    result = subtract_histograms(build_histogram(5.0, 5.0), build_histogram(5.0, 5.0, 0.003))
    assert isinstance(result, HistogramWindow)
    assert (result.count, result.mean_s) == pytest.approx((1, 0.003))
    assert estimate_maximum(result) == LatencyEstimate(0.004, 0.002, 0.004)


@pytest.mark.parametrize(
    ("after", "reason"),
    [
        (build_histogram(0.01, 0.02, start_s=8.0), "kube-apiserver was restarted: window discarded"),
        (build_histogram(0.01, 0.02, start_s=None), "a restart could not be detected"),
        (build_histogram(0.01), "no request finished in the window: unknown"),
        (build_histogram(), "a counter went backwards: window discarded"),
        (replace(build_histogram(0.01, 0.02), sum_s=None), "x_seconds is missing"),
        (replace(build_histogram(0.01, 0.02), count=3), "x_seconds is incomplete"),
    ],
)
def test_unusable_window_returns_a_reason(after: object, reason: str) -> None:
    result = subtract_histograms(build_histogram(0.01), after, process="kube-apiserver", event="request")  # type: ignore[arg-type]
    assert isinstance(result, str)
    assert reason in result


@given(DURATIONS, st.floats(0.01, 1.0))
def test_a_quantile_lies_in_the_bucket_of_the_true_one(durations: list[float], share: float) -> None:
    result = estimate_quantile(build_window(*durations), share)
    true = sorted(durations)[math.ceil(share * len(durations)) - 1]
    assert result.above_s < true <= result.at_most_s
    assert result.above_s <= result.value_s <= result.at_most_s


@given(DURATIONS)
def test_quantiles_ascend_up_to_the_largest(durations: list[float]) -> None:
    window = build_window(*durations)
    result = summarize_window(window)
    values = [result.p50.value_s, estimate_quantile(window, 0.95).value_s, result.largest.value_s]
    assert values == sorted(values)
    assert result.largest.above_s < max(durations) <= result.largest.at_most_s


def test_beyond_the_last_bucket_is_at_least_its_edge() -> None:
    result = summarize_window(build_window(9.0, 10.0))
    assert result.p50 == result.largest == LatencyEstimate(8.192, 8.192, math.inf)
    assert (str(result.largest), str(LatencyEstimate(0.1234, 0.064, 0.128))) == (">=8.19 s", "0.123 s")


def test_p99_requires_minimum_observation_count() -> None:
    few = summarize_window(build_window(*[0.003] * (P99_MIN_COUNT - 1)))
    enough = summarize_window(build_window(*[0.003] * P99_MIN_COUNT))
    assert (few.count, few.p99) == (499, None)
    assert few.largest.value_s == 0.004
    assert enough.p99 is not None
    assert enough.p99.value_s == pytest.approx(0.00398)


@given(DURATIONS, DURATIONS)
def test_windows_add_up(first: list[float], other: list[float]) -> None:
    both = merge_windows([build_window(*first), build_window(*other)])
    assert both is not None
    whole = build_window(*first, *other)
    assert (both.buckets, both.count) == (whole.buckets, whole.count)
    assert both.sum_s == pytest.approx(whole.sum_s)


def test_windows_with_other_buckets_do_not_add_up() -> None:
    other = HistogramWindow(((0.005, 1), (math.inf, 1)), 1, 0.003)
    assert merge_windows([build_window(0.003), other]) is None
    assert merge_windows([]) is None


@pytest.mark.parametrize(("limit_s", "expected"), [(0.5, (2, 0.512)), (0.512, (2, 0.512)), (25.0, (1, 8.192))])
def test_only_certainly_slower_observations_are_counted(limit_s: float, expected: object) -> None:
    assert count_slower_than(build_window(0.01, 0.511, 0.6, 9.0), limit_s) == expected


def test_histogram_with_only_inf_bucket_has_lower_bound_zero() -> None:
    only = HistogramWindow(((math.inf, 3),), 3, 1.0)
    assert count_slower_than(only, 0.5) == (3, 0.0)
    assert estimate_maximum(only) == estimate_quantile(only, 0.5) == LatencyEstimate(0.0, 0.0, math.inf)
