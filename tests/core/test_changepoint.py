"""Change point detection: true changes, and noise that must not count as one."""

import json
import math
import random
from collections.abc import Iterable, Sequence
from dataclasses import asdict, replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core.changepoint import (
    Change,
    Judgement,
    Night,
    Rules,
    Settled,
    Standing,
    Worse,
    judge,
)
from stressor.model import Verdict
from tests.core.series import NILE

DAY_S = 86400.0
RULES = Rules(0.1, Worse.HIGHER)
SUSPECT, CONFIRMED, RESOLVED = Standing.SUSPECT, Standing.CONFIRMED, Standing.RESOLVED


def nights(values: Iterable[float | None]) -> list[Night]:
    return [Night(at * DAY_S, value) for at, value in enumerate(values)]


def judged(values: Iterable[float | None], precision: float = 0.0, worse: Worse = Worse.HIGHER) -> Judgement:
    return judge(nights(values), Rules(precision, worse))


def told(found: Judgement) -> list[tuple[int, Standing, bool]]:
    """Return each change's first position, status, and whether it is a regression."""
    return [(one.first_after, one.standing, one.regression) for one in found.changes]


def noisy(level: float, count: int, seed: int) -> list[float]:
    """Return values with 4 % noise around `level`."""
    chance = random.Random(seed)
    return [level * (1 + 0.04 * chance.gauss(0, 1)) for _ in range(count)]


class Report001:
    """From run 28, kubelet CPU goes from 25 to 32 % and pod startup from 2000 to 3000 ms (whole-second timestamps).

    Run 12 is an outlier, runs 9 and 21 are missing, and run 34 has the fix.
    """

    FIXED = 34
    NIGHTS = 44

    def __init__(self, seed: int = 1) -> None:
        slow = range(28, self.FIXED)
        cpu = noisy(1.0, self.NIGHTS, seed)
        self.cpu = self._missing([(32 if at in slow else 25) * one for at, one in enumerate(cpu)])
        self.cpu[12] = 41.0
        self.ready = self._missing([3000 if at in slow else 2000 for at in range(self.NIGHTS)])
        self.ready[12] = 6000
        self.calm = self._missing(noisy(4.0, self.NIGHTS, seed + 100))

    @staticmethod
    def _missing(values: Sequence[float]) -> list[float | None]:
        return [None if at in (9, 21) else value for at, value in enumerate(values)]


@pytest.mark.parametrize("metric", ["cpu", "ready"])
def test_report_001_is_found_in_its_night_and_confirmed_by_the_next(metric: str) -> None:
    values = getattr(Report001(), metric)
    precision = {"cpu": 0.1, "ready": 1000}[metric]
    # In the 13th run, an outlier looks like a change.
    assert told(judged(values[:13], precision)) == [(12, SUSPECT, True)]
    for count in (*range(10, 13), *range(14, 29)):
        assert told(judged(values[:count], precision)) == []
    assert told(judged(values[:29], precision)) == [(28, SUSPECT, True)]
    for count in range(30, Report001.FIXED + 1):
        assert told(judged(values[:count], precision)) == [(28, CONFIRMED, True)]
    (change,) = judged(values[:30], precision).changes
    assert change.last_before == 27
    assert change.ratio == pytest.approx({"cpu": 1.28, "ready": 1.5}[metric], rel=0.05)


@pytest.mark.parametrize("metric", ["cpu", "ready"])
def test_report_001_is_resolved_once_by_the_fix(metric: str) -> None:
    values = getattr(Report001(), metric)
    precision = {"cpu": 0.1, "ready": 1000}[metric]
    fixed = Report001.FIXED
    # The first good run may be an outlier, so the regression is still open.
    assert told(judged(values[: fixed + 1], precision))[0] == (28, CONFIRMED, True)
    for count in range(fixed + 2, Report001.NIGHTS + 1):
        found = judged(values[:count], precision)
        assert told(found) == [(28, RESOLVED, True), (fixed, CONFIRMED, False)]
        assert found.changes[0].resolved_by == fixed
        assert found.verdict() is Verdict.PASS


def test_report_001_leaves_the_other_metrics_alone() -> None:
    """Six metrics, evaluated after every run. bench/changepoint measures the false positive rate."""
    metrics = [Report001(seed).calm for seed in range(6)]
    counts = range(10, Report001.NIGHTS + 1)
    verdicts = {judged(one[:count], 0.1).verdict() for one in metrics for count in counts}
    # Run 21 has no value.
    assert verdicts == {Verdict.PASS, Verdict.UNKNOWN}
    assert all(judged(one, 0.1).changes == () for one in metrics)


# Cases in which Otava's defaults give false positives.


def test_fewer_than_ten_runs_are_not_judged_and_do_not_pass() -> None:
    """Otava finds a change in 100, 101, 200, 201."""
    few = [100.0, 101.0, 102.0, 100.0, 200.0, 201.0, 202.0, 200.0, 201.0]
    found = judged(few)
    assert found.changes == ()
    assert found.unknown == "measured by 9 runs; 10 are needed"
    assert found.verdict() is Verdict.UNKNOWN
    assert told(judged([*few, 203.0])) == [(4, CONFIRMED, True)]


def test_two_first_runs_are_not_a_baseline() -> None:
    result = judged([7.9, 9.1, *noisy(30, 34, 1)])
    assert (result.changes, result.short_baseline) == ((), (0, 1))
    assert told(judged([7.9, 9.1, 8.4, *noisy(30, 34, 1)])) == [(3, CONFIRMED, True)]


def test_short_baseline_does_not_hide_a_later_regression() -> None:
    (change,) = judged([7.9, None, 9.1, *noisy(30, 20, 1), *noisy(40, 3, 2)]).changes
    assert (change.first_after, change.standing) == (23, CONFIRMED)
    assert change.before == pytest.approx(30, rel=0.03)


def test_two_good_runs_in_between_are_not_a_baseline() -> None:
    start = [*noisy(30, 20, 1), 7.9, 9.1]
    result = judged([*start, *noisy(30, 20, 2)])
    assert (result.changes, result.short_baseline) == ((), (20, 21))
    (change,) = judged([*start, *noisy(45, 20, 2)]).changes
    assert (change.last_before, change.first_after, change.regression) == (19, 22, True)


def test_regression_after_a_fix_of_two_runs_is_a_new_regression() -> None:
    values = [*noisy(25, 20, 1), *noisy(40, 10, 2), 25.1, 24.9, *noisy(40, 10, 3)]
    expected = [(20, RESOLVED, True), (30, CONFIRMED, False), (32, CONFIRMED, True)]
    assert told(judged(values)) == expected


def test_one_odd_night_is_a_suspect_and_then_forgotten() -> None:
    calm = noisy(100, 28, 3)
    assert told(judged([*calm, 150.0])) == [(28, SUSPECT, True)]
    assert judged([*calm, 150.0]).verdict() is Verdict.PASS
    found = judged([*calm, 150.0, 101.0])
    assert found.changes == ()
    assert found.outliers == (28,)


@pytest.mark.parametrize("odd", [0, 1, 12, 26])
def test_an_odd_night_hides_no_change_that_comes_later(odd: int) -> None:
    values = [*noisy(25, 28, 5), *noisy(32, 2, 6)]
    values[odd] = 60.0
    assert told(judged(values[:29])) == [(28, SUSPECT, True)]
    assert told(judged(values)) == [(28, CONFIRMED, True)]


def test_a_metric_that_is_often_odd_has_no_outliers_and_no_changes() -> None:
    """orion PR #249: a latency toggled between 2000 and 3000."""
    values = [3000.0 if at % 7 == 3 else 2000.0 for at in range(60)]
    for count in range(20, 61):
        found = judged(values[:count], 1000)
        assert found.outliers == ()
        assert all(one.standing is SUSPECT for one in found.changes)


def test_a_difference_below_the_precision_is_none() -> None:
    """Without any scatter its p is 0."""
    step = [2000.0] * 20 + [2900.0] * 10
    assert told(judged(step, 1000)) == []
    assert told(judged(step, 900)) == [(20, CONFIRMED, True)]
    assert told(judged([0.2] * 20 + [0.3] * 10, 0.1)) == [(20, CONFIRMED, True)]


def test_one_night_that_was_rounded_up_does_not_hide_a_step_of_the_precision() -> None:
    values = [2000.0] * 28 + [3000.0] * 2
    values[15] = 3000.0
    assert told(judged(values, 1000)) == [(28, CONFIRMED, True)]


def test_a_constant_metric_has_no_changes() -> None:
    """The floating-point mean of 0.1 values is not exactly 0.1."""
    assert judged([0.1] * 97).changes == ()
    assert judged([0.0] * 30).changes == ()


def test_rounding_in_the_last_digit_is_no_change() -> None:
    assert judged([0.3] * 20 + [0.1 + 0.2] * 5).changes == ()


def test_nights_without_a_value_are_left_out_and_not_filled() -> None:
    """Otava repeats the previous value, and reports nothing for a window with NaN."""
    values: list[float | None] = [*noisy(25, 20, 1), *noisy(32, 10, 2)]
    gaps = {4: None, 17: math.nan, 18: math.inf, 19: None, 20: None, 25: -math.inf}
    holes = [gaps.get(at, value) for at, value in enumerate(values)]
    (change,) = judged(holes).changes
    assert (change.last_before, change.first_after) == (16, 21)
    assert told(judged([*values[:20], 32.0, None, None])) == [(20, SUSPECT, True)]


def test_a_night_that_was_not_measured_does_not_pass() -> None:
    found = judged([*noisy(25, 20, 1), None])
    assert found.unknown == "not measured in the latest run"
    assert found.verdict() is Verdict.UNKNOWN


def test_a_change_in_a_gap_lies_between_the_runs_on_either_side() -> None:
    values = [*noisy(25, 20, 1), *noisy(32, 5, 2)]
    history = [Night((at if at < 20 else at + 21) * DAY_S, value) for at, value in enumerate(values)]
    (change,) = judge(history, RULES).changes
    between_s = history[change.first_after].at_s - history[change.last_before].at_s
    assert between_s == 22 * DAY_S


def test_nights_out_of_order_are_a_mistake_of_the_caller() -> None:
    history = nights(noisy(25, 20, 1))
    with pytest.raises(ValueError, match="time order"):
        judge(history[::-1], RULES)
    for rules in (Rules(math.nan), Rules(-1.0), Rules(max_p=0.0), Rules(max_p=math.nan)):
        with pytest.raises(ValueError, match="precision"):
            judge(history, rules)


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
def test_a_night_or_two_between_levels_are_no_level(before: str, between: str, after: str, first: int) -> None:
    values = [float(value) for value in f"{before} {between} {after}".split()]
    (change,) = judged(values).changes
    assert (change.first_after, change.standing) == (first, CONFIRMED)


def test_three_nights_that_are_alike_by_chance_are_one_level() -> None:
    """Two of them have no variance, so the third would be infinitely far from them."""
    calm = [22.0, 22, 21, 23, 22, 21, 21, 22, 22, 22, 22, 20, 21, 23, 22, 21, 23, 23, 20, 22, 23]
    assert told(judged([*calm, 26, 25, 25])) == [(21, CONFIRMED, True)]


# Direction and resolution.


@pytest.mark.parametrize(
    ("worse", "rise", "fall"),
    [(Worse.HIGHER, True, False), (Worse.LOWER, False, True), (Worse.EITHER, True, True)],
)
def test_each_metric_has_its_own_way_to_get_worse(worse: Worse, rise: bool, fall: bool) -> None:
    up = [*noisy(25, 20, 1), *noisy(32, 10, 2)]
    assert told(judged(up, worse=worse)) == [(20, CONFIRMED, rise)]
    assert told(judged(up[::-1], worse=worse)) == [(10, CONFIRMED, fall)]


def test_the_nile_is_worse_when_it_is_lower() -> None:
    assert told(judged(NILE, worse=Worse.LOWER)) == [(28, CONFIRMED, True)]


def test_back_where_it_was_is_no_regression_of_what_is_to_stay_as_it_is() -> None:
    there_and_back = [*noisy(25, 20, 1), *noisy(32, 10, 2), *noisy(25, 10, 3)]
    found = judged(there_and_back, worse=Worse.EITHER)
    assert told(found) == [(20, RESOLVED, True), (30, CONFIRMED, False)]


def test_half_a_fix_resolves_nothing_and_a_whole_one_all_that_came_before() -> None:
    steps = [*noisy(25, 20, 1), *noisy(32, 15, 2), *noisy(45, 15, 3)]
    half, whole = [*steps, *noisy(32, 15, 4)], [*steps, *noisy(25, 15, 4)]
    last = (50, CONFIRMED, False)
    assert told(judged(half)) == [(20, CONFIRMED, True), (35, RESOLVED, True), last]
    assert told(judged(whole)) == [(20, RESOLVED, True), (35, RESOLVED, True), last]
    assert judged(half).verdict() is Verdict.FAIL
    assert judged(half).verdict(since=21) is Verdict.PASS


def test_what_gets_worse_still_resolves_nothing() -> None:
    """Though 140 is within the scatter of the first weeks."""
    values = [80.0, 120.0] * 10 + [150.0, 151.0] * 10 + [160.0, 161.0]
    assert told(judged(values)) == [(20, CONFIRMED, True), (40, CONFIRMED, True)]


def test_two_nights_after_half_a_fix_resolve_nothing_yet() -> None:
    values = [95.0, 105.0] * 20 + [129.0, 131.0] * 8
    half, whole = judged([*values, 115.0, 115.0]), judged([*values, 101.0, 101.0])
    assert told(half) == [(40, CONFIRMED, True), (56, CONFIRMED, False)]
    assert told(whole) == [(40, RESOLVED, True), (56, CONFIRMED, False)]


def test_a_difference_that_does_not_count_keeps_no_regression_open() -> None:
    nearly_back = [2000.0] * 20 + [3000.0] * 5 + [2100.0] * 10
    assert told(judged(nearly_back, 500)) == [(20, RESOLVED, True), (25, CONFIRMED, False)]
    assert told(judged(nearly_back, 50)) == [(20, CONFIRMED, True), (25, CONFIRMED, False)]


def test_a_ratio_to_nothing_is_unknown() -> None:
    (from_nothing,) = judged([0.0] * 12 + [5.0] * 4).changes
    (through_nothing,) = judged([-5.0] * 12 + [5.0] * 4).changes
    (from_dust,) = judged([5e-324] * 12 + [5.0] * 4).changes
    (from_below,) = judged([-20.0] * 12 + [-10.0] * 4).changes
    changes = (from_nothing, through_nothing, from_dust, from_below)
    assert [one.ratio for one in changes] == [None] * 4


# Resuming from a checkpoint gives the same result.


def lively(seed: int) -> list[float | None]:
    """Six levels of a few weeks each, with noise, outliers and gaps."""
    chance = random.Random(seed)
    values: list[float | None] = []
    for _ in range(6):
        level = chance.choice((20, 25, 32))
        for _ in range(chance.randrange(10, 40)):
            odd = 1.6 if chance.random() < 0.05 else 1
            values.append(odd * (level + chance.gauss(0, 1)))
            if len(values) % 17 == 0:
                values.append(None)
    return values


@pytest.mark.parametrize(("seed", "count"), [(2, 110), (3, 160), (53, 185), (65, 165)])
def test_judging_on_is_the_same_as_judging_anew(seed: int, count: int) -> None:
    """With these seeds, points after the checkpoint are classified differently later."""
    history = nights(lively(seed))
    # The checkpoint is stored as JSON in between.
    kept = json.loads(json.dumps(asdict(judge(history[:count], RULES).settled)))
    outliers, borders = tuple(kept["outliers"]), tuple(kept["boundaries"])
    settled = Settled(kept["point_count"], outliers, kept["start"], borders, kept["digest"])
    anew = judge(history, RULES)
    assert judge(history, RULES, settled) == anew
    assert borders == tuple(one for one in anew.settled.borders if one <= settled.start)


@settings(max_examples=8)
@given(st.integers(), st.lists(st.integers(0, 200), min_size=1, max_size=5))
def test_it_is_the_same_whenever_it_was_judged_before(seed: int, counts: list[int]) -> None:
    history = nights(lively(seed))
    settled = Settled()
    for count in sorted(counts):
        settled = judge(history[:count], RULES, settled).settled
    assert judge(history, RULES, settled) == judge(history, RULES)


def test_a_window_is_settled_when_all_that_it_judges_is() -> None:
    """Outlier 5 takes no slot, so the first window ends at point 50. Of 70 points, 0 to 49 are final."""
    values = noisy(25, 71, 3)
    values[5] = values[60] = 60.0
    assert [judged(values[:count]).settled.start for count in (70, 71)] == [0, 25]


def test_most_of_a_long_history_is_settled() -> None:
    settled = judged(noisy(25, 500, 1)).settled
    assert settled.nights == 480
    assert settled.start >= 425


def test_what_was_settled_of_another_history_is_not_used() -> None:
    values = [*noisy(25, 60, 1), *noisy(32, 60, 2)]
    known = judged(values).settled
    lie = replace(known, borders=(10, 20, 30))
    other = nights([25.0, *values[1:]])
    plain = judge(other, RULES)
    assert judge(other, RULES, lie) == plain
    shorter = nights(values[:30])
    plain = judge(shorter, RULES)
    assert judge(shorter, RULES, lie) == plain


@given(st.lists(st.none() | st.floats(), max_size=40), st.floats(0, 1e300))
def test_no_values_break_it(values: list[float | None], precision: float) -> None:
    for change in judged(values, precision).changes:
        assert isinstance(change, Change)
        assert change.last_before < change.first_after
        assert 0 <= change.p < 0.001
        assert change.ratio is None or math.isfinite(change.ratio)
