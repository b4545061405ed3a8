"""Metrics in which only a large step counts, and outliers that recur."""

import pytest

from stressor.model import Verdict
from stressor.stats.changepoint import DataPoint, DetectionRules, WorseDirection, detect_changes

HEALTHY = [2.0, 2.1, 1.9, 2.05, 1.85, 2.0, 2.15, 1.95, 2.0, 2.1, 1.9, 2.0]
LARGE_STEPS = DetectionRules(0.2, WorseDirection.HIGHER, min_ratio=0.3)
ANY_STEP = DetectionRules(0.2, WorseDirection.HIGHER)


def evaluate(values, rules=LARGE_STEPS):
    return detect_changes([DataPoint(day, value) for day, value in enumerate(values)], rules)


@pytest.mark.parametrize(
    ("later", "changes"),
    [
        ([3.0], [(12, "suspect")]),
        ([3.0, 2.7], [(12, "confirmed")]),
        ([3.0, None, 2.7], [(12, "confirmed")]),
        pytest.param([3.0] * 60, [(12, "confirmed")], id="it never becomes the baseline"),
        ([3.0, 3.0, 2.0], [(12, "confirmed")]),
        ([3.0, 3.0, 2.0, 2.1], [(12, "resolved")]),
        pytest.param([3.0, 3.0, 2.4, 2.4, 2.4], [(12, "confirmed")], id="partial fix"),
        ([3.0] * 4 + [4.5] * 2, [(12, "confirmed"), (16, "confirmed")]),
        ([3.0] * 4 + [4.5] * 2 + [3.0] * 2, [(12, "confirmed"), (16, "resolved")]),
        pytest.param([2.4] * 30, [], id="drift"),
        pytest.param([20.0, 2.4], [], id="an outlier beside a slightly slow run"),
        pytest.param([20.0, 2.0, 2.0, 3.0, 3.0], [(15, "confirmed")], id="an outlier hides nothing"),
        pytest.param([1.2] * 7 + [2.0] * 2, [(19, "confirmed")], id="a lost improvement"),
    ],
)
def test_two_runs_confirm_a_large_step_and_two_resolve_it(later, changes):
    assert [(change.first_after, change.status) for change in evaluate(HEALTHY + later).changes] == changes


def test_a_slow_rise_becomes_a_regression():
    assert evaluate(HEALTHY + [2.0 * 1.01**day for day in range(60)]).get_verdict() is Verdict.FAIL


def test_a_step_within_the_variation_of_a_noisy_cluster_is_no_regression():
    assert not evaluate([1.5, 2.6, 2.0, 1.4, 2.7, 1.6, 2.5, 2.0, 1.5, 2.6, 1.6, 2.0, 2.8, 2.8]).changes


def test_a_drifting_cluster_needs_a_larger_step():
    waves = [1.7, 1.8, 2.0, 2.2, 2.4, 2.4, 2.2, 2.0, 1.8, 1.7] * 3
    assert not evaluate([*waves, 2.8, 2.8]).changes
    assert evaluate([*waves, 4.0, 4.0]).get_verdict() is Verdict.FAIL


def test_values_that_a_metric_always_had_are_no_outliers():
    assert evaluate([0.0, 1.0, 0.0] * 10, ANY_STEP).get_verdict() is Verdict.PASS
    assert evaluate([0.0] * 12 + [0.0, 1.0, 0.0] * 30, ANY_STEP).get_verdict() is not Verdict.PASS


def test_a_lower_rate_is_worse():
    rules = DetectionRules(0.2, WorseDirection.LOWER, min_ratio=0.3)
    assert evaluate([*HEALTHY, 1.3, 1.3], rules).get_verdict() is Verdict.FAIL
    assert evaluate([*HEALTHY, 0.0, 0.0], rules).get_verdict() is Verdict.FAIL
    assert evaluate([*HEALTHY, 3.0, 3.0], rules).get_verdict() is Verdict.PASS


@pytest.mark.parametrize("rules", [LARGE_STEPS, ANY_STEP])
@pytest.mark.parametrize(
    ("later", "outliers", "verdict"),
    [
        ([4.8, 2.0, 2.0, 2.0, 20.3, 2.0, 2.0, 2.0, 7.3, 2.0], (24, 28, 32), Verdict.UNKNOWN),
        ([4.8, 2.0, 2.0, 2.0, 20.3, 2.0, 2.0, 2.0, 7.3, 2.0, 2.0], (28, 32), Verdict.PASS),
        ([0.5, 2.0, 2.0, 2.0, 0.5, 2.0, 2.0, 2.0, 0.5, 2.0], (), Verdict.PASS),
    ],
)
def test_three_worse_outliers_in_ten_runs_do_not_pass(rules, later, outliers, verdict):
    evaluation = evaluate(HEALTHY * 2 + later, rules)
    assert (evaluation.worse_outliers, evaluation.get_verdict()) == (outliers, verdict)


@pytest.mark.parametrize("rules", [LARGE_STEPS, ANY_STEP])
def test_the_third_outlier_counts_on_its_own_night(rules):
    assert evaluate(HEALTHY * 2 + [5.0, 2.0, 2.0, 5.0, 2.0, 2.0, 5.0], rules).get_verdict() is Verdict.UNKNOWN
