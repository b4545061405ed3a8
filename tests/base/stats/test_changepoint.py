"""Change point detection: true changes, and noise that must not count as one."""

import math
import random
from collections.abc import Iterable, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.model.outcomes import Verdict
from stressor.base.stats.changepoint import (
    ChangePoint,
    ChangeStatus,
    DataPoint,
    DetectionRules,
    MetricEvaluation,
    WorseDirection,
    detect_changes,
)
from tests.support.reference_series import NILE

DAY_S = 86400.0
RULES = DetectionRules(0.1, WorseDirection.HIGHER)
SUSPECT, CONFIRMED, RESOLVED = ChangeStatus.SUSPECT, ChangeStatus.CONFIRMED, ChangeStatus.RESOLVED


def build_points(values: Iterable[float | None]) -> list[DataPoint]:
    return [DataPoint(index * DAY_S, value) for index, value in enumerate(values)]


def evaluate_values(
    values: Iterable[float | None], precision: float = 0.0, worse: WorseDirection = WorseDirection.HIGHER
) -> MetricEvaluation:
    return detect_changes(build_points(values), DetectionRules(precision, worse))


def summarize_changes(evaluation: MetricEvaluation) -> list[tuple[int, ChangeStatus, bool]]:
    """Return each change's first position, status, and whether it is a regression."""
    return [(change.first_after, change.status, change.regression) for change in evaluation.changes]


def add_noise(level: float, count: int, seed: int) -> list[float]:
    """Return values with 4 % noise around `level`."""
    rng = random.Random(seed)
    return [level * (1 + 0.04 * rng.gauss(0, 1)) for _ in range(count)]


class KubeletUpgrade:
    """From run 28, kubelet CPU goes from 25 to 32 % and pod startup from 2000 to 3000 ms (whole-second timestamps).

    Run 12 is an outlier, runs 9 and 21 are missing, and run 34 has the fix.
    """

    FIXED = 34
    RUNS = 44

    def __init__(self, seed: int = 1) -> None:
        slow = range(28, self.FIXED)
        cpu = add_noise(1.0, self.RUNS, seed)
        self.cpu = self._drop_missing([(32 if index in slow else 25) * item for index, item in enumerate(cpu)])
        self.cpu[12] = 41.0
        self.ready = self._drop_missing([3000 if index in slow else 2000 for index in range(self.RUNS)])
        self.ready[12] = 6000
        self.stable = self._drop_missing(add_noise(4.0, self.RUNS, seed + 100))

    @staticmethod
    def _drop_missing(values: Sequence[float]) -> list[float | None]:
        return [None if index in (9, 21) else value for index, value in enumerate(values)]


@pytest.mark.parametrize("metric", ["cpu", "ready"])
def test_kubelet_regression_is_suspected_then_confirmed(metric: str) -> None:
    values = getattr(KubeletUpgrade(), metric)
    precision = {"cpu": 0.1, "ready": 1000}[metric]
    # In the 13th run, an outlier looks like a change.
    assert summarize_changes(evaluate_values(values[:13], precision)) == [(12, SUSPECT, True)]
    for count in (*range(10, 13), *range(14, 29)):
        assert summarize_changes(evaluate_values(values[:count], precision)) == []
    assert summarize_changes(evaluate_values(values[:29], precision)) == [(28, SUSPECT, True)]
    for count in range(30, KubeletUpgrade.FIXED + 1):
        assert summarize_changes(evaluate_values(values[:count], precision)) == [(28, CONFIRMED, True)]
    (change,) = evaluate_values(values[:30], precision).changes
    assert change.last_before == 27
    assert change.ratio == pytest.approx({"cpu": 1.28, "ready": 1.5}[metric], rel=0.05)


@pytest.mark.parametrize("metric", ["cpu", "ready"])
def test_kubelet_regression_is_resolved_by_the_fix(metric: str) -> None:
    values = getattr(KubeletUpgrade(), metric)
    precision = {"cpu": 0.1, "ready": 1000}[metric]
    fixed = KubeletUpgrade.FIXED
    # The first good run may be an outlier, so the regression is still open.
    assert summarize_changes(evaluate_values(values[: fixed + 1], precision))[0] == (28, CONFIRMED, True)
    for count in range(fixed + 2, KubeletUpgrade.RUNS + 1):
        evaluation = evaluate_values(values[:count], precision)
        assert summarize_changes(evaluation) == [(28, RESOLVED, True), (fixed, CONFIRMED, False)]
        assert evaluation.changes[0].resolved_by == fixed
        assert evaluation.get_verdict() is Verdict.PASS


def test_stable_metrics_have_no_changes() -> None:
    """Six metrics, evaluated after every run. bench/changepoint measures the false positive rate."""
    metrics = [KubeletUpgrade(seed).stable for seed in range(6)]
    counts = range(10, KubeletUpgrade.RUNS + 1)
    verdicts = {evaluate_values(values[:count], 0.1).get_verdict() for values in metrics for count in counts}
    # Run 21 has no value.
    assert verdicts == {Verdict.PASS, Verdict.UNKNOWN}
    assert all(evaluate_values(values, 0.1).changes == () for values in metrics)


# Cases in which Otava's defaults give false positives.


def test_fewer_than_ten_runs_are_unknown() -> None:
    """Otava finds a change in 100, 101, 200, 201."""
    few = [100.0, 101.0, 102.0, 100.0, 200.0, 201.0, 202.0, 200.0, 201.0]
    evaluation = evaluate_values(few)
    assert evaluation.changes == ()
    assert evaluation.unknown == "measured by 9 runs; 10 are needed"
    assert evaluation.get_verdict() is Verdict.UNKNOWN
    assert summarize_changes(evaluate_values([*few, 203.0])) == [(4, CONFIRMED, True)]


def test_two_first_runs_are_not_a_baseline() -> None:
    result = evaluate_values([7.9, 9.1, *add_noise(30, 34, 1)])
    assert (result.changes, result.short_baseline) == ((), (0, 1))
    assert summarize_changes(evaluate_values([7.9, 9.1, 8.4, *add_noise(30, 34, 1)])) == [(3, CONFIRMED, True)]


def test_short_baseline_does_not_hide_a_later_regression() -> None:
    (change,) = evaluate_values([7.9, None, 9.1, *add_noise(30, 20, 1), *add_noise(40, 3, 2)]).changes
    assert (change.first_after, change.status) == (23, CONFIRMED)
    assert change.before == pytest.approx(30, rel=0.03)


def test_two_good_runs_in_between_are_not_a_baseline() -> None:
    start = [*add_noise(30, 20, 1), 7.9, 9.1]
    result = evaluate_values([*start, *add_noise(30, 20, 2)])
    assert (result.changes, result.short_baseline) == ((), (20, 21))
    (change,) = evaluate_values([*start, *add_noise(45, 20, 2)]).changes
    assert (change.last_before, change.first_after, change.regression) == (19, 22, True)


def test_regression_after_a_fix_of_two_runs_is_a_new_regression() -> None:
    values = [*add_noise(25, 20, 1), *add_noise(40, 10, 2), 25.1, 24.9, *add_noise(40, 10, 3)]
    expected = [(20, RESOLVED, True), (30, CONFIRMED, False), (32, CONFIRMED, True)]
    assert summarize_changes(evaluate_values(values)) == expected


def test_outlier_is_suspected_then_excluded() -> None:
    stable = add_noise(100, 28, 3)
    assert summarize_changes(evaluate_values([*stable, 150.0])) == [(28, SUSPECT, True)]
    assert evaluate_values([*stable, 150.0]).get_verdict() is Verdict.PASS
    evaluation = evaluate_values([*stable, 150.0, 101.0])
    assert evaluation.changes == ()
    assert evaluation.outliers == (28,)


@pytest.mark.parametrize("odd", [0, 1, 12, 26])
def test_outlier_does_not_hide_a_later_change(odd: int) -> None:
    values = [*add_noise(25, 28, 5), *add_noise(32, 2, 6)]
    values[odd] = 60.0
    assert summarize_changes(evaluate_values(values[:29])) == [(28, SUSPECT, True)]
    assert summarize_changes(evaluate_values(values)) == [(28, CONFIRMED, True)]


def test_frequent_spikes_are_neither_outliers_nor_changes() -> None:
    """orion PR #249: a latency toggled between 2000 and 3000."""
    values = [3000.0 if index % 7 == 3 else 2000.0 for index in range(60)]
    for count in range(20, 61):
        evaluation = evaluate_values(values[:count], 1000)
        assert evaluation.outliers == ()
        assert all(item.status is SUSPECT for item in evaluation.changes)


def test_difference_below_precision_is_ignored() -> None:
    """Without any scatter its p is 0."""
    step = [2000.0] * 20 + [2900.0] * 10
    assert summarize_changes(evaluate_values(step, 1000)) == []
    assert summarize_changes(evaluate_values(step, 900)) == [(20, CONFIRMED, True)]
    assert summarize_changes(evaluate_values([0.2] * 20 + [0.3] * 10, 0.1)) == [(20, CONFIRMED, True)]


def test_one_rounded_value_does_not_hide_a_step_of_the_precision() -> None:
    values = [2000.0] * 28 + [3000.0] * 2
    values[15] = 3000.0
    assert summarize_changes(evaluate_values(values, 1000)) == [(28, CONFIRMED, True)]


def test_a_constant_metric_has_no_changes() -> None:
    """The floating-point mean of 0.1 values is not exactly 0.1."""
    assert evaluate_values([0.1] * 97).changes == ()
    assert evaluate_values([0.0] * 30).changes == ()


def test_rounding_in_the_last_digit_is_no_change() -> None:
    assert evaluate_values([0.3] * 20 + [0.1 + 0.2] * 5).changes == ()


def test_missing_values_are_skipped_not_filled() -> None:
    """Otava repeats the previous value, and reports nothing for a window with NaN."""
    values: list[float | None] = [*add_noise(25, 20, 1), *add_noise(32, 10, 2)]
    gaps = {4: None, 17: math.nan, 18: math.inf, 19: None, 20: None, 25: -math.inf}
    holes = [gaps.get(index, value) for index, value in enumerate(values)]
    (change,) = evaluate_values(holes).changes
    assert (change.last_before, change.first_after) == (16, 21)
    assert summarize_changes(evaluate_values([*values[:20], 32.0, None, None])) == [(20, SUSPECT, True)]


def test_missing_latest_value_is_unknown() -> None:
    evaluation = evaluate_values([*add_noise(25, 20, 1), None])
    assert evaluation.unknown == "not measured in the latest run"
    assert evaluation.get_verdict() is Verdict.UNKNOWN


def test_a_change_in_a_gap_lies_between_the_runs_on_either_side() -> None:
    values = [*add_noise(25, 20, 1), *add_noise(32, 5, 2)]
    history = [DataPoint((index if index < 20 else index + 21) * DAY_S, value) for index, value in enumerate(values)]
    (change,) = detect_changes(history, RULES).changes
    between_s = history[change.first_after].at_s - history[change.last_before].at_s
    assert between_s == 22 * DAY_S


def test_unordered_points_or_invalid_rules_raise_value_error() -> None:
    history = build_points(add_noise(25, 20, 1))
    with pytest.raises(ValueError, match="time order"):
        detect_changes(history[::-1], RULES)
    for rules in (
        DetectionRules(math.nan),
        DetectionRules(-1.0),
        DetectionRules(max_p=0.0),
        DetectionRules(max_p=math.nan),
    ):
        with pytest.raises(ValueError, match="precision"):
            detect_changes(history, rules)


@pytest.mark.parametrize(
    ("before", "between", "after", "first"),
    [
        # A single point between two levels joins the nearer one.
        ("30 30 29 31 30 29 30 31 30 30 30 31 30 30 31 31", "33", "23 21 22", 17),
        ("17 19 19 18 18 19 18 18 19 17 18 17", "28", "34 35 35 35 35 34", 12),
        ("22 22 22 23 23 22 22 22 22 23 22 23 21 23 23", "25", "17 19 18 19 18 19", 16),
        ("22 21 22 21 22 22 22 22 22 22 22 22", "18", "31 31 30", 13),
        # With two points, the more extreme one would form a level alone.
        ("25 24 25 24 24 25 26 25 24 24 25 25 24 25 26 25", "22 20", "29 31 30 30 31 31", 18),
        ("36 36 36 35 35 36 35 36 34 35 36 34 35 34 35 36", "29 28", "25 26 25 25 25 26", 16),
        ("25 25 26 25 26 24 25 26 25 25 25 24 25 25 24 24", "20 24", "18 17 19 18 17 18", 16),
    ],
)
def test_one_or_two_transition_points_are_not_a_level(before: str, between: str, after: str, first: int) -> None:
    values = [float(value) for value in f"{before} {between} {after}".split()]
    (change,) = evaluate_values(values).changes
    assert (change.first_after, change.status) == (first, CONFIRMED)


def test_three_similar_points_are_one_level() -> None:
    """Two of them have no variance, so the third would be infinitely far from them."""
    stable = [22.0, 22, 21, 23, 22, 21, 21, 22, 22, 22, 22, 20, 21, 23, 22, 21, 23, 23, 20, 22, 23]
    assert summarize_changes(evaluate_values([*stable, 26, 25, 25])) == [(21, CONFIRMED, True)]


# Direction and resolution.


@pytest.mark.parametrize(
    ("worse", "rise", "fall"),
    [(WorseDirection.HIGHER, True, False), (WorseDirection.LOWER, False, True), (WorseDirection.EITHER, True, True)],
)
def test_worse_direction_decides_what_is_a_regression(worse: WorseDirection, rise: bool, fall: bool) -> None:
    up = [*add_noise(25, 20, 1), *add_noise(32, 10, 2)]
    assert summarize_changes(evaluate_values(up, worse=worse)) == [(20, CONFIRMED, rise)]
    assert summarize_changes(evaluate_values(up[::-1], worse=worse)) == [(10, CONFIRMED, fall)]


def test_nile_flow_drop_is_a_regression() -> None:
    assert summarize_changes(evaluate_values(NILE, worse=WorseDirection.LOWER)) == [(28, CONFIRMED, True)]


def test_return_to_old_level_is_no_regression_for_either() -> None:
    there_and_back = [*add_noise(25, 20, 1), *add_noise(32, 10, 2), *add_noise(25, 10, 3)]
    evaluation = evaluate_values(there_and_back, worse=WorseDirection.EITHER)
    assert summarize_changes(evaluation) == [(20, RESOLVED, True), (30, CONFIRMED, False)]


def test_fix_resolves_only_the_regressions_that_it_undoes() -> None:
    steps = [*add_noise(25, 20, 1), *add_noise(32, 15, 2), *add_noise(45, 15, 3)]
    half, whole = [*steps, *add_noise(32, 15, 4)], [*steps, *add_noise(25, 15, 4)]
    last = (50, CONFIRMED, False)
    assert summarize_changes(evaluate_values(half)) == [(20, CONFIRMED, True), (35, RESOLVED, True), last]
    assert summarize_changes(evaluate_values(whole)) == [(20, RESOLVED, True), (35, RESOLVED, True), last]
    assert evaluate_values(half).get_verdict() is Verdict.FAIL
    assert evaluate_values(half).get_verdict(since=21) is Verdict.PASS


def test_further_regression_resolves_nothing() -> None:
    """Though 140 is within the scatter of the first weeks."""
    values = [80.0, 120.0] * 10 + [150.0, 151.0] * 10 + [160.0, 161.0]
    assert summarize_changes(evaluate_values(values)) == [(20, CONFIRMED, True), (40, CONFIRMED, True)]


def test_two_runs_after_partial_fix_do_not_resolve() -> None:
    values = [95.0, 105.0] * 20 + [129.0, 131.0] * 8
    half, whole = evaluate_values([*values, 115.0, 115.0]), evaluate_values([*values, 101.0, 101.0])
    assert summarize_changes(half) == [(40, CONFIRMED, True), (56, CONFIRMED, False)]
    assert summarize_changes(whole) == [(40, RESOLVED, True), (56, CONFIRMED, False)]


def test_remainder_below_precision_resolves_regression() -> None:
    nearly_back = [2000.0] * 20 + [3000.0] * 5 + [2100.0] * 10
    assert summarize_changes(evaluate_values(nearly_back, 500)) == [(20, RESOLVED, True), (25, CONFIRMED, False)]
    assert summarize_changes(evaluate_values(nearly_back, 50)) == [(20, CONFIRMED, True), (25, CONFIRMED, False)]


def test_ratio_is_none_for_non_positive_baseline() -> None:
    (from_zero,) = evaluate_values([0.0] * 12 + [5.0] * 4).changes
    (through_zero,) = evaluate_values([-5.0] * 12 + [5.0] * 4).changes
    (from_denormal,) = evaluate_values([5e-324] * 12 + [5.0] * 4).changes
    (from_below,) = evaluate_values([-20.0] * 12 + [-10.0] * 4).changes
    changes = (from_zero, through_zero, from_denormal, from_below)
    assert [item.ratio for item in changes] == [None] * 4


@given(st.lists(st.none() | st.floats(), max_size=40), st.floats(0, 1e300))
def test_arbitrary_floats_give_valid_changes(values: list[float | None], precision: float) -> None:
    for change in evaluate_values(values, precision).changes:
        assert isinstance(change, ChangePoint)
        assert change.last_before < change.first_after
        assert 0 <= change.p < 0.001
        assert change.ratio is None or math.isfinite(change.ratio)
