"""What joins a baseline, and what must not: a loss may never become the level that passes it."""

from dataclasses import replace

import pytest

from stressor.base.common.results import Measurement
from stressor.track.history.model import StoredMeasurement
from stressor.track.nightly.render import render_nightly_junit
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.stored import judge_history
from tests.support.simulated_nights import (
    ALLOCATION,
    API_LATENCY,
    START_TIME,
    build_night,
    replay_nights,
    scale_values,
    simulate_values,
)
from tests.track.regression.nights import (
    HEALTHY,
    KUBELET_CPU,
    MEMORY,
    RUNTIME_CPU,
    change_phase,
    get_exit_code,
    list_exit_codes,
    render_last_night,
    save_runs,
    scale_night,
)

API_CPU = "api/apiserver_cpu_per_request_s"
QUIET = 0.13


def list_noisy_codes(noise_scale, nights, first, factors):
    values = list(simulate_values(7000, nights, noise_scale))
    values[first:] = [scale_values(night, factors) for night in values[first:]]
    return [
        replace(result, pass_while_learning=not result.history.is_too_early).exit_code
        for result in replay_nights(values)
    ]


@pytest.mark.parametrize("factor", [1.4, 1.8])
def test_i11_a_loss_in_the_first_nights_never_passes(factor):
    codes = list_noisy_codes(QUIET, 16, 3, {API_CPU: factor})
    assert (set(codes[:3]), set(codes[3:]), codes[-1]) == ({0}, {6, 8}, 8)


def test_a_gain_in_another_metric_does_not_make_that_loss_the_level():
    nights = [HEALTHY] * 3 + [scale_night({API_CPU: 1.4, "api/apiserver_allocated_per_request_bytes": 0.5})] * 7
    assert 0 not in list_exit_codes(nights)[3:]


@pytest.mark.slow
def test_fast_nights_of_a_noisy_machine_resolve_nothing():
    assert set(list_noisy_codes(1.0, 80, 30, {START_TIME: 1.5})[32:]) == {8}


def test_a_gain_below_the_smallest_step_does_not_widen_the_bound():
    nights = [HEALTHY] * 10 + [scale_night({ALLOCATION: 0.85})] * 10 + [scale_night({ALLOCATION: 0.85 * 1.4})] * 2
    assert list_exit_codes(nights)[-3:] == [0, 6, 8]


@pytest.mark.parametrize(("better_nights", "exit_code"), [(2, 0), (4, 0), (5, 8)])
def test_only_a_lasting_improvement_can_be_lost(better_nights, exit_code):
    nights = [HEALTHY] * 10 + [scale_night({API_CPU: 0.8})] * better_nights + [HEALTHY] * 2
    assert list_exit_codes(nights)[-1] == exit_code


@pytest.mark.parametrize(
    ("factors", "exit_code"),
    [({RUNTIME_CPU: 0.65}, 0), ({RUNTIME_CPU: 0.95, START_TIME: 1.5, KUBELET_CPU: 1.3}, 8)],
)
def test_a_faster_runtime_on_a_noisy_machine_is_no_finding_by_itself(factors, exit_code):
    assert max(list_noisy_codes(1.0, 36, 30, factors)[30:]) == exit_code


@pytest.mark.parametrize("metric", ["pod-fill", MEMORY])
def test_the_ack_of_a_suspect_that_cleared_hides_no_later_regression(metric):
    nights = [HEALTHY] * 10 + [scale_night({MEMORY: 2}), HEALTHY, HEALTHY] + [scale_night({START_TIME: 3})] * 2
    assert list_exit_codes(nights, [Ack(metric, "r10", "a restart", 1e12)])[10:] == [0, 0, 0, 6, 8]


def test_a_query_that_was_always_zero_needs_a_precision():
    nights = [build_night(0, {"api/prom_highest_errors": value}) for value in [0.0] * 12 + [1e-6] * 2]
    assert list_exit_codes(nights)[-3:] == [0, 6, 6]


@pytest.mark.slow
def test_a_regression_that_imported_nights_confirmed_is_reported_once(store):
    runs = save_runs(store, [HEALTHY] * 3 + [scale_night({ALLOCATION: 2})] * 6)
    updates = [judge_history(store, runs[day], DEFAULT_RULES, is_reported=True).updates for day in (6, 8)]
    assert [[regression.status for regression in night] for night in updates] == [["confirmed"], []]


@pytest.mark.parametrize(
    ("before", "after", "exit_code"),
    [
        pytest.param((4.68, 47), (5.89, 54), 6, id="a healthy upgrade after a slow night"),
        pytest.param((4.68, 47), (7.70, 54), 8, id="a regression after a slow night"),
        pytest.param((5.12, 54), (4.68, 47), 0, id="a slow night"),
        pytest.param((5.12, 54), (6.00, 27), 6, id="a regression that a very slow night hides"),
        pytest.param((4.00, 27), (5.20, 27), 8, id="a node that is always slow"),
    ],
)
def test_another_number_of_pods_decides_no_count(before, after, exit_code):
    def build_counted_night(megabytes, pods):
        measurement = Measurement(ALLOCATION.partition("/")[2], megabytes * 1e6, "model", pods)
        return change_phase(HEALTHY, "pod-work", measurements=(StoredMeasurement(measurement, "model"),))

    assert get_exit_code(build_counted_night(*before), build_counted_night(*after)) == exit_code


def test_a_machine_that_slows_in_the_first_nights_is_shown_against_the_first():
    text = render_last_night([scale_night({API_CPU: factor}) for factor in (1.0, 1.3, 1.5, 1.6)])
    assert f"{API_CPU} 0.009 -> 0.0144 (+60%), and its bound is 25 %" in text


@pytest.mark.parametrize("noise_scale", [QUIET, 1.0])
@pytest.mark.parametrize("name", [START_TIME, API_CPU, ALLOCATION])
def test_a_creep_is_confirmed_before_it_has_doubled(name, noise_scale):
    values = list(simulate_values(7001, 36, noise_scale))
    assert 8 not in [result.exit_code for result in replay_nights(values)]
    creeping = [scale_values(night, {name: 1.03 ** max(0, day - 12)}) for day, night in enumerate(values)]
    assert replay_nights(creeping)[-1].exit_code == 8


def test_the_median_must_stay_within_a_fixed_step_however_noisy_the_nights_are():
    noisy = [build_night(0, {START_TIME: value}) for value in (1.0, 3.0, 1.7) * 10]
    assert list_exit_codes(noisy + [build_night(0, {START_TIME: 3.5})] * 9)[-9:] == [0] * 9
    assert list_exit_codes(noisy + [build_night(0, {START_TIME: 4.5})] * 5)[-5:] == [0, 0, 6, 8, 8]


@pytest.mark.parametrize("slow_night", range(10))
def test_one_slow_early_night_widens_no_bound(slow_night):
    values = list(simulate_values(7002, 16, QUIET))
    values[slow_night] = scale_values(values[slow_night], {API_LATENCY: 1.6})
    assert [result.exit_code for result in replay_nights(values)][11:] == [0] * 5
    values[14:] = [scale_values(night, {API_LATENCY: 1.3}) for night in values[14:]]
    assert [result.exit_code for result in replay_nights(values)][14:] == [6, 8]


def test_outliers_of_two_metrics_confirm_nothing():
    nights = [HEALTHY] * 12 + [scale_night({MEMORY: 2}), scale_night({START_TIME: 2}), HEALTHY]
    assert list_exit_codes(nights)[12:] == [6, 6, 0]


@pytest.mark.parametrize("metric", ["pod-fill", MEMORY])
def test_an_ack_covers_only_what_was_worse_on_its_run(metric):
    nights = [HEALTHY] * 12 + [scale_night({MEMORY: 2})] + [scale_night({MEMORY: 2, START_TIME: 1.2})] * 2
    acks = [Ack(metric, "r12", "a larger cache", 1e12)]
    assert list_exit_codes(nights, acks)[12:] == [0, 6, 8]
    assert list_exit_codes(nights, [*acks, Ack(START_TIME, "r12", "it fills at the start", 1e12)])[-1] == 0


def test_a_rollback_of_a_regression_with_a_gain_is_no_further_regression():
    nights = [HEALTHY] * 12 + [scale_night({ALLOCATION: 2, "pod-work/kubelet_api_requests_per_start_count": 0.5})] * 8
    assert list_exit_codes(nights + [HEALTHY] * 4)[-4:] == [8, 0, 0, 0]


@pytest.mark.parametrize(
    ("factors", "exit_code"), [({API_LATENCY: 1.5}, 0), ({ALLOCATION: 1.5}, 6), ({MEMORY: 1.6}, 6)]
)
def test_pass_while_learning_covers_only_times_that_cannot_be_told(factors, exit_code):
    first, second = simulate_values(0, 2, 0.0)
    result = replay_nights([first, scale_values(second, factors)])[-1]
    assert (result.exit_code, replace(result, pass_while_learning=False).exit_code) == (exit_code, 6)
    assert ("<error" in render_nightly_junit(result)) is bool(exit_code)


def test_a_regression_that_only_the_median_shows_stays_open():
    noisy = [build_night(0, {START_TIME: value}) for value in (1.0, 3.0, 1.7) * 10]
    lasting = [build_night(0, {START_TIME: value}) for value in (4.5,) * 8 + (3.5,) * 8]
    assert list_exit_codes(noisy + lasting + noisy[:1] * 2)[33:] == [8] * 14 + [0]


@pytest.mark.parametrize("missing_nights", [2, 15])
def test_the_ack_of_a_missing_phase_hides_no_later_regression(missing_nights):
    without = replace(HEALTHY, phases=HEALTHY.phases[:2])
    nights = [HEALTHY] * 12 + [without] * missing_nights + [scale_night({ALLOCATION: 3})] * 2
    assert list_exit_codes(nights, [Ack("pod-work", "r12", "paused", 1e12)])[-3:] == [0, 6, 8]
