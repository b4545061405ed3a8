"""The one rule, night by night: each planted fault beside a healthy control."""

from dataclasses import replace

import pytest

from stressor.base.common.results import Measurement
from stressor.track.history.model import ALLOCATIONS_SUFFIX, StoredMeasurement, StoredProfile
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.stored import judge_history
from stressor.track.regression.verdict_render import SAME_WORK, render_text
from tests.support.pprof_fixtures import load_kubelet_shares
from tests.support.simulated_nights import ALLOCATION, START_RATE, START_TIME, build_night
from tests.support.stored_runs import build_measurement, build_phase, build_run
from tests.track.regression.nights import (
    HEALTHY,
    KUBELET_CPU,
    LEVELS,
    MEMORY,
    RUNTIME_CPU,
    change_phase,
    judge_nights,
    list_exit_codes,
    list_worse,
    render_last_night,
    save_runs,
    scale_night,
)

STEADY = [HEALTHY] * 10
CPU_RATIO = "pod-fill/kubelet_to_runtime_cpu_ratio"
REQUESTS = "pod-work/kubelet_api_requests_per_start_count"


def slow_machine(factor, **others):
    factors = {START_TIME: factor, START_RATE: 1 / factor, KUBELET_CPU: factor, RUNTIME_CPU: factor}
    return scale_night(factors | others)


@pytest.mark.parametrize(
    ("night", "exit_code", "text"),
    [
        (scale_night({START_TIME: 1.05}), 0, "start time, within 10 %"),
        (scale_night({START_TIME: 1.5}), 8, f"{START_TIME} 2 -> 3 (+50%); its bound is 10 %"),
        (build_night(0, LEVELS | {START_TIME: None}), 6, f"UNKNOWN {START_TIME}: not measured"),
    ],
)
def test_a_value_is_not_worse_or_worse_or_cannot_be_told(night, exit_code, text):
    assert list_exit_codes([*STEADY, night, night])[-1] == exit_code
    assert text in render_last_night([*STEADY, night, night])


@pytest.mark.parametrize(("name", "step"), [(START_TIME, 0.1), (REQUESTS, 0.1), (ALLOCATION, 0.25), (MEMORY, 0.5)])
def test_only_more_than_the_smallest_step_is_worse(name, step):
    assert list_exit_codes(STEADY + [scale_night({name: 0.99 + step})] * 2)[-2:] == [0, 0]
    assert list_exit_codes(STEADY + [scale_night({name: 1.01 + step})] * 2)[-2:] == [6, 8]


def test_a_clusters_own_variation_widens_the_bound():
    noisy = [slow_machine(0.9), slow_machine(1.1)] * 6
    assert list_exit_codes([*noisy, slow_machine(1.4)])[-1] == 0
    assert list_exit_codes(noisy + [slow_machine(2.5)] * 2)[-1] == 8


@pytest.mark.parametrize("first", range(1, 10))
def test_a_time_30_percent_worse_never_passes_while_the_variation_is_assumed(first):
    healthy = [HEALTHY] * first
    assert 0 not in list_exit_codes(healthy + [slow_machine(1.3)] * (10 - first))[first:]
    assert list_exit_codes([*healthy, slow_machine(1.2)])[-1] == 0
    assert "ASSUMED the variation" in render_last_night([*healthy, HEALTHY])


@pytest.mark.parametrize(("factor", "exit_codes"), [(1.15, [6, 0, 0]), (1.4, [6, 6, 8])])
def test_counts_decide_from_the_second_night(factor, exit_codes):
    assert list_exit_codes([HEALTHY] + [scale_night({ALLOCATION: factor})] * 2) == exit_codes


def add_profile(run, release, phase="pod-fill", component="kubelet"):
    return change_phase(run, phase, profiles=(StoredProfile(component, load_kubelet_shares(release)),))


@pytest.mark.slow
@pytest.mark.parametrize(("release", "exit_codes"), [("1.34.3", [6, 0, 0]), ("1.33.4", [6, 6, 8])])
def test_functions_decide_from_the_second_night(release, exit_codes):
    assert list_exit_codes([add_profile(HEALTHY, "1.32.3")] + [add_profile(HEALTHY, release)] * 2) == exit_codes


@pytest.mark.slow
@pytest.mark.parametrize(("release", "exit_code"), [("1.34.3", 0), ("1.33.4", 8)])
def test_a_slow_function_that_returns_is_a_regression_although_most_runs_had_it(release, exit_code):
    releases = ["1.33.4"] * 10 + ["1.34.3"] * 5 + [release] * 2
    assert list_exit_codes([add_profile(HEALTHY, item) for item in releases])[-1] == exit_code


@pytest.mark.slow
@pytest.mark.parametrize(("factor", "is_named"), [(1.8, True), (1.0, False)])
def test_allocation_profile_only_names_the_function_of_a_worse_count(factor, is_named):
    place = "pod-work", "kubelet" + ALLOCATIONS_SUFFIX
    nights = [add_profile(HEALTHY, "1.32.3", *place), add_profile(scale_night({ALLOCATION: factor}), "1.33.4", *place)]
    assert ("getAllocatedPods" in render_last_night(nights)) is is_named
    assert list_worse(judge_nights(nights)[-1]) == ([ALLOCATION] if is_named else [])


def test_a_ratio_finds_what_a_noisy_machine_hides():
    noisy = [slow_machine(0.85), slow_machine(1.15)] * 6
    assert list_worse(judge_nights([*noisy, scale_night({KUBELET_CPU: 1.27})])[-1]) == [CPU_RATIO]
    assert list_worse(judge_nights([*noisy, slow_machine(1.27)])[-1]) == []


def test_a_steady_ratio_removes_no_finding_however_long_the_machine_stays_slow():
    assert list_exit_codes(STEADY + [slow_machine(1.4)] * 10)[9:] == [0, 6] + [8] * 9


def test_a_faster_runtime_is_no_finding():
    assert list_exit_codes(STEADY + [scale_night({RUNTIME_CPU: 0.5})] * 4)[-4:] == [0] * 4


@pytest.mark.parametrize(
    ("others", "is_same_work"), [({}, True), ({KUBELET_CPU: 2.0}, False), ({ALLOCATION: 2.0}, False)]
)
def test_worse_times_with_the_same_work_are_called_so(others, is_same_work):
    assert (SAME_WORK in render_last_night([*STEADY, slow_machine(1.4, **others)])) is is_same_work


def change_count(**fields):
    count = StoredMeasurement(Measurement(ALLOCATION.partition("/")[2], None, "model", **fields), "model")
    return change_phase(HEALTHY, "pod-work", measurements=(count,))


UNPLANNED, LOST = change_count(expected=0), change_count()
OLDER_RELEASE = change_phase(HEALTHY, "pod-work", measurements=())


@pytest.mark.parametrize(
    ("before", "after", "exit_code", "text"),
    [
        (UNPLANNED, UNPLANNED, 0, "kubelet's allocation: the run could not plan it"),
        (HEALTHY, UNPLANNED, 6, f"{ALLOCATION}: the run could not plan it"),
        (HEALTHY, OLDER_RELEASE, 6, f"{REQUESTS}: not measured"),
        (UNPLANNED, HEALTHY, 0, "no earlier run has a value"),
        (OLDER_RELEASE, HEALTHY, 0, "no earlier run has a value"),
        (HEALTHY, LOST, 6, f"{ALLOCATION}, {REQUESTS}: not measured"),
        (LOST, LOST, 6, f"{ALLOCATION}: not measured"),
        (LOST, HEALTHY, 6, "the earlier run lost its value"),
    ],
)
def test_i4_unplanned_count_is_named_and_a_lost_one_cannot_be_told(before, after, exit_code, text):
    assert list_exit_codes([before, after])[-1] == exit_code
    assert text in render_last_night([before, after])


@pytest.mark.parametrize(("better_nights", "exit_code"), [(1, 0), (12, 8)])
def test_a_lost_improvement_is_a_regression(better_nights, exit_code):
    assert list_exit_codes(STEADY + [slow_machine(0.6)] * better_nights + [HEALTHY] * 2)[-1] == exit_code


@pytest.mark.parametrize(
    ("name", "before", "after", "exit_code"),
    [
        ("errors_count", 0.0, 0.0, 0),
        ("errors_count", 0.0, 3.0, 8),
        ("errors_count", 3.0, 0.0, 0),
        ("sync_iops", 800.0, 0.0, 8),
        ("udp_lost_ratio", 0.0, 0.005, 0),
        ("udp_lost_ratio", 0.0, 0.02, 8),
        ("drift_ratio", -0.2, -0.1, 8),
        ("drift_ratio", -0.2, -0.19, 0),
        ("drift_ratio", 0.1, -0.4, 0),
        ("wait_s", 1e-300, 1e300, 8),
    ],
)
def test_zero_negative_and_extreme_values(name, before, after, exit_code):
    phases = [replace(build_phase(build_measurement(name, value)), kind="other") for value in (before, after)]
    nights = [build_run(0, phases[0])] * 10 + [build_run(0, phases[1])] * 2
    assert f"exit code {exit_code}" in render_last_night(nights)


@pytest.mark.slow
@pytest.mark.parametrize("factor", [1.0, 1.3])
def test_a_lasting_smaller_change_is_shown_with_its_size(store, factor):
    noise = (0.99, 1.0, 1.01) * 4
    runs = save_runs(store, [scale_night({MEMORY: level * item}) for level in (1.0, factor) for item in noise])
    verdict = judge_history(store, runs[-1], DEFAULT_RULES)
    text = " ".join(render_text(verdict).split())
    assert verdict.verdict == "pass"
    assert (f"CHANGED {MEMORY}" in text, "(+30.0%) since run r12" in text) == (factor > 1, factor > 1)


LAB_CPU_MS = (
    *((33.2, 24.7), (35.3, 25.8), (35.0, 25.3), (37.8, 27.8), (38.1, 27.2), (36.0, 24.3), (35.7, 25.7), (34.7, 25.6)),
    *((38.4, 28.1), (35.5, 24.9), (34.0, 24.0), (33.0, 23.4), (34.4, 24.2), (36.8, 26.0), (44.9, 25.1), (45.0, 24.7)),
)
"""The kubelet's and the runtime's CPU time for each start on the lab: 14 nights with 1.32.3, and two with 1.33.4."""


def test_the_real_kubelet_regression_is_confirmed_without_counts_or_profiles():
    nights = [
        build_night(0, {KUBELET_CPU: kubelet / 1e3, RUNTIME_CPU: runtime / 1e3}) for kubelet, runtime in LAB_CPU_MS
    ]
    assert list_exit_codes(nights)[1:] == [0] * 13 + [6, 8]
