"""The choice of a ramp's next level, and the validation of ramps from plan files."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from stressor.controller.latency_log import LatencyLog, Slowdown
from stressor.controller.ramps.ramp import Choice, Trial, choose_next_level
from stressor.controller.schedule import compute_run_deadline_s, validate_plan
from stressor.model import Extension, Plan, Ramp, RampLevel, RampStopReason
from stressor.stats.sequential import LatencyDecision
from stressor.workloads.registry import TRAITS_BY_KIND
from tests.support.ramp_plans import make_cpu_phase, make_cpu_ramp, make_search_plan

RAMP = make_cpu_ramp(levels=20, stride=5)
WITHIN, ABOVE, UNDECIDED = LatencyDecision.WITHIN, LatencyDecision.ABOVE, LatencyDecision.UNDECIDED


def make_trial(level: int, ratio: float = 1.0, decision: LatencyDecision = WITHIN, **changes) -> Trial:
    slowdown = Slowdown("cp", ratio, decision, is_from_probe=True, baseline_s=0.01, is_write=True)
    return replace(Trial(level, LatencyLog(), slowdown, slowdown), **changes)


def run_ramp(measure: Callable[[int], Trial], ramp: Ramp = RAMP, per_level: int = 1) -> tuple[list[int], Choice]:
    trials: list[Trial] = []
    while (choice := choose_next_level(ramp, trials, ramp.max_steps - len(trials), per_level)).level is not None:
        trials.append(measure(choice.level))
    return [trial.level for trial in trials], choice


def get_stop_reason(choice: Choice) -> RampStopReason | None:
    return choice.stop and choice.stop.reason


@pytest.mark.parametrize("stride", [1, 4, 5, 25])
def test_every_first_bad_level_is_found_and_confirmed(stride: int) -> None:
    ramp = make_cpu_ramp(stride=stride, max_steps=21)
    for first_bad in range(20):
        levels, choice = run_ramp(
            lambda n, bad=first_bad: make_trial(n, 3.0, ABOVE) if n >= bad else make_trial(n), ramp
        )
        assert get_stop_reason(choice) is RampStopReason.BRACKETED
        assert {max(0, first_bad - 1), first_bad} <= set(levels)
        assert levels.count(first_bad) + levels.count(first_bad + 1) == 2


def test_ramp_without_a_bad_level_rises_by_strides_to_the_ceiling() -> None:
    levels, choice = run_ramp(make_trial, make_cpu_ramp(stride=6))
    assert (levels, get_stop_reason(choice)) == ([5, 11, 17, 19], RampStopReason.CEILING)


def test_undecided_level_is_repeated_until_its_hold_is_used_up_then_judged_by_its_estimate() -> None:
    def measure(level: int) -> Trial:
        return make_trial(level, 1.2, UNDECIDED) if level == 19 else make_trial(level)

    assert run_ramp(measure, per_level=3)[0] == [4, 9, 14, 19, 19, 19]
    assert run_ramp(measure, per_level=1)[0] == [4, 9, 14, 19]


@pytest.mark.parametrize(("ratio", "expected"), [(1.2, 9), (1.9, 4)])
def test_undecided_level_below_the_ceiling_is_repeated_only_if_it_looks_bad(ratio: float, expected: int) -> None:
    assert choose_next_level(RAMP, [make_trial(4, ratio, UNDECIDED)], 12, 3).level == expected


def test_no_repeat_is_spent_where_it_cannot_change_the_result_much() -> None:
    assert choose_next_level(RAMP, [make_trial(4, 1.55, UNDECIDED)], 12, 3).level == 9
    between_neighbours = [make_trial(4), make_trial(6, 3.0, ABOVE), make_trial(5, 1.8, UNDECIDED)]
    assert get_stop_reason(choose_next_level(RAMP, between_neighbours, 12, 3)) is RampStopReason.BRACKETED


def test_ramp_rises_until_a_level_is_proven_bad_and_then_bisects() -> None:
    trials = [make_trial(4), make_trial(9, 1.55, UNDECIDED)]
    assert choose_next_level(RAMP, trials, 12).level == 14
    assert choose_next_level(RAMP, [*trials, make_trial(14, 3.0, ABOVE)], 11).level == 6
    assert choose_next_level(RAMP, [*trials, make_trial(14)], 11).text == "rising to 4 cores"


def test_unproven_level_near_a_gate_is_not_exceeded() -> None:
    assert choose_next_level(RAMP, [make_trial(4), make_trial(9, 1.55, UNDECIDED, near_gate="fsync")], 12).level == 6


def test_repeats_leave_enough_steps_to_finish_the_search() -> None:
    levels, choice = run_ramp(lambda level: make_trial(level, 1.2, UNDECIDED), replace(RAMP, max_steps=8), per_level=5)
    assert (levels, get_stop_reason(choice)) == ([4, 9, 14, 19, 19, 19, 19, 19], RampStopReason.CEILING)
    trials = [make_trial(4), make_trial(9, 3.0, ABOVE), make_trial(6, 1.2, UNDECIDED)]
    assert [choose_next_level(RAMP, trials, steps_left, 5).level for steps_left in (3, 2)] == [6, 7]


def test_spare_steps_go_to_the_fastest_level_until_one_is_proven_good() -> None:
    flat = [make_trial(level, 1.1 if level == 9 else 1.2, UNDECIDED) for level in (4, 9, 14, 19, 19)]
    assert choose_next_level(RAMP, flat, 5, 2).level == 9
    assert get_stop_reason(choose_next_level(RAMP, [*flat, make_trial(9, 1.1)], 4, 2)) is RampStopReason.CEILING
    assert get_stop_reason(choose_next_level(RAMP, flat, 5, 1)) is RampStopReason.CEILING


@pytest.mark.parametrize(
    ("lower_ratio", "ceiling_ratio", "expected"), [(1.1, 1.9, 4), (1.2, 2.4, 19), (1.32, 2.4, 19), (1.32, 1.7, 16)]
)
def test_clearest_level_is_decided_before_bisecting(lower_ratio: float, ceiling_ratio: float, expected: int) -> None:
    ratios = {4: lower_ratio, 9: 1.4, 14: 1.4, 19: ceiling_ratio}
    rising = [make_trial(level, ratios[level], UNDECIDED) for level in (4, 9, 14, 19, 19)]
    assert choose_next_level(RAMP, rising, 5, 2).level == expected
    assert choose_next_level(RAMP, [*rising, make_trial(19, 1.9, ABOVE)], 4, 2).level == 16


def test_first_level_near_a_gate_is_followed_by_one_lower_level() -> None:
    first = make_trial(4, 1.2, UNDECIDED, near_gate="fsync")
    assert choose_next_level(RAMP, [first], 5, 2).level == 1
    endings = (
        [first, make_trial(1)],
        [first, make_trial(1, 1.2, UNDECIDED, near_gate="fsync")],
        [make_trial(4, near_gate="fsync")],
        [make_trial(4, invalid="etcd's leader changed", near_gate="fsync")],
        [make_trial(0, 1.2, UNDECIDED, near_gate="fsync")],
    )
    assert {get_stop_reason(choose_next_level(RAMP, trials, 5, 2)) for trials in endings} == {RampStopReason.NEAR_GATE}


def test_only_lower_levels_follow_a_level_that_came_near_a_gate() -> None:
    trials = [make_trial(4, 1.2, UNDECIDED), make_trial(9, 1.1, UNDECIDED, near_gate="fsync")]
    assert choose_next_level(RAMP, trials, 5, 2).level == 4
    assert get_stop_reason(choose_next_level(RAMP, [*trials, make_trial(4)], 4, 2)) is RampStopReason.NEAR_GATE
    slow = [make_trial(4), make_trial(9, 4.0, UNDECIDED, near_gate="fsync")]
    assert choose_next_level(RAMP, slow, 5, 2).level == 6


def test_i4_invalid_step_never_lets_the_ramp_rise() -> None:
    levels, choice = run_ramp(lambda level: make_trial(level, invalid="no result" if level == 9 else ""))
    assert (levels, get_stop_reason(choice)) == ([4, 9, 9], RampStopReason.INVALID_STEP)


def test_overloaded_level_is_not_run_again() -> None:
    levels, _ = run_ramp(lambda level: make_trial(level, overload="OOMKilled" if level >= 9 else ""))
    assert levels == [4, 9, 6, 7, 8]


def test_ramp_stops_rising_near_a_gate_but_still_bisects_below_a_bad_level() -> None:
    levels, choice = run_ramp(lambda level: make_trial(level, near_gate="slow fsync" if level >= 9 else ""))
    assert (levels, get_stop_reason(choice)) == ([4, 9], RampStopReason.NEAR_GATE)
    levels, _ = run_ramp(lambda n: make_trial(n, 3.0, ABOVE, near_gate="slow fsync") if n >= 9 else make_trial(n))
    assert levels == [4, 9, 6, 7, 8]


def test_ramp_ends_when_its_steps_are_used_up() -> None:
    levels, choice = run_ramp(make_trial, replace(RAMP, max_steps=2))
    assert (levels, get_stop_reason(choice)) == ([4, 9], RampStopReason.STEP_LIMIT)


def test_i2_plan_has_every_step_at_the_ceiling_and_time_for_every_extension() -> None:
    plan = make_search_plan(make_cpu_phase(ramp=RAMP, extension=Extension(100.0, 16.0, 200.0)))
    assert [step.params for step in plan.steps] == [RAMP.levels[-1].params] * RAMP.max_steps
    fixed_s = compute_run_deadline_s(plan.baseline_s, (replace(step, max_extension_s=0.0) for step in plan.steps))
    assert plan.deadline_s - fixed_s == 100.0 + 13 * 29.0 + 199.0
    assert validate_plan(plan, TRAITS_BY_KIND) == ()


def replace_lowest_level(plan: Plan, **params) -> Plan:
    return replace(plan, ramps={"cpu": replace(RAMP, levels=(RampLevel(0.1, params), *RAMP.levels[1:]))})


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda plan: replace(plan, ramps={"cpu": replace(RAMP, levels=())}), "at least one level"),
        (lambda plan: replace(plan, ramps={"cpu": replace(RAMP, stride=0)}), "stride of at least 1"),
        (lambda plan: replace(plan, ramps={"cpu": replace(RAMP, levels=RAMP.levels[::-1])}), "ascending"),
        (lambda plan: replace(plan, ramps={"cpu": make_cpu_ramp(cores=64)}), "parameters of its ceiling"),
        (lambda plan: replace(plan, ramps={"other": RAMP}), "has no step to repeat"),
        (lambda plan: replace_lowest_level(plan, workers=64, load="5%"), "exceed or differ"),
        (lambda plan: replace_lowest_level(plan, workers=4, load="5%", bytes="1GiB"), "exceed or differ"),
        (lambda plan: replace(plan, steps=plan.steps[:3]), "needs 14 planned steps"),
        (lambda plan: replace(plan, extensions={"cpu": Extension(cool_down_s=9000.0)}), "does not cover"),
        (lambda plan: replace(plan, extensions={"cpu": Extension(float("nan"))}), "must be finite"),
        (lambda plan: replace(plan, steps=tuple(replace(s, kind="soak") for s in plan.steps)), "cannot be repeated"),
    ],
)
def test_damaged_ramp_in_a_plan_is_refused(damage: Callable[[Plan], Plan], message: str) -> None:
    assert message in "; ".join(validate_plan(damage(make_search_plan(make_cpu_phase(ramp=RAMP))), TRAITS_BY_KIND))
