"""Evaluating density phases that were timed by a watch: written steps, searched ramps and the fallback."""

from dataclasses import replace

import pytest

from stressor.base.common.results import BurstStage, BurstStartup
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Ramp
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.results.capacity import build_capacity_line, find_first_bottleneck
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.base.startup_timeline import PodTiming
from tests.measure.workloads.density.test_analysis import build_ready_series, get_measurement
from tests.support.phase_evidence import build_phase
from tests.support.pod_events import build_timing, build_watched_step

RAMP = Ramp("pods", (), 1, 9, limits={"pod_startup_p99_s": 5.0, "pods_not_started_count": 0.0})
UNSCHEDULABLE = PodTiming(0.0, was_unschedulable=True)


def evaluate(*steps, ramp=None):
    return evaluate_phase(replace(build_phase("density", steps, [build_ready_series()]), ramp=ramp))


def build_level(index, pods, total_s, **options):
    return build_watched_step(index, [build_timing(total_s)] * pods, **options)


def get_range(result):
    return result.capacity.carried, result.capacity.exceeded


def find_note(result, code):
    return next(finding for finding in result.findings if (finding.code, finding.severity) == (code, Verdict.PASS))


@pytest.mark.parametrize(("total_s", "verdict"), [(3.2, "pass"), (4.9, "pass"), (5.05, "unknown"), (5.2, "fail")])
def test_four_pods_are_decided_against_the_default_limit(total_s, verdict):
    assert evaluate(build_level(0, 4, total_s)).verdict == verdict


def test_stages_are_measured_beside_the_timestamps():
    result = evaluate(build_level(0, 4, 3.25))
    stages = ("total", "scheduler", "kubelet", "sandbox", "container")
    assert [get_measurement(result, f"startup_{stage}_p50_s").value for stage in stages] == [3.25, 0.05, 3.2, 2.9, 0.3]
    mean = get_measurement(result, "startup_mean_s")
    assert (mean.low, mean.value, mean.high, mean.n) == (3.15, 3.25, 3.35, 8)
    assert get_measurement(result, "kubelet_p50_s").value == 3.0


def test_sandbox_is_left_out_if_kubelets_do_not_report_it():
    result = evaluate(build_watched_step(0, [replace(build_timing(2.0), sandbox_s=None)] * 4))
    assert not [item for item in result.measurements if item.name.startswith(("startup_sandbox", "startup_container"))]


def test_written_steps_have_a_capacity_and_fail_at_the_largest():
    result = evaluate(build_level(0, 4, 2.0), build_level(1, 8, 4.0), build_level(2, 16, 9.0))
    assert (result.verdict, get_range(result)) == (Verdict.FAIL, (8, 16))
    assert result.findings[0].code == "kubelet-startup-slow"
    curve = [(point.load, point.value_s) for point in result.curve if point.series.endswith("p99")]
    assert curve == [(4, 2.0), (8, 4.0), (16, 9.0)]


def build_slow_node(pods_per_s):
    """Of 20 pods, the first one after 60 s refuses to start, and its Job then deletes the others."""
    started = [build_timing(number / pods_per_s) for number in range(1, int(60 * pods_per_s) + 2)]
    return build_watched_step(0, [*started, *[PodTiming(0.0, 0.05)] * (20 - len(started))])


@pytest.mark.parametrize(("pods_per_s", "kubelet"), [(0.3, "33.3 s"), (0.125, "over 64 s")])
def test_late_pods_count_as_the_slowest_and_the_slow_stage_is_named(pods_per_s, kubelet):
    result = evaluate(build_slow_node(pods_per_s))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, "kubelet, runtime and network")
    assert build_capacity_line(result).amount == f"scheduler p50 50 ms, kubelet p50 {kubelet}"
    assert f"kubelet, runtime and network: p50 {kubelet} (limit 5 s); " in find_first_bottleneck([result])


@pytest.mark.parametrize("problem", ["", "this login may not watch pods"])
@pytest.mark.parametrize(
    ("late", "stage"), [(PodTiming(0.0, 0.05), "kubelet"), (PodTiming(0.0), "scheduler"), (UNSCHEDULABLE, "scheduler")]
)
def test_i12_pods_that_never_start_fail_a_burst_with_a_good_median(late, stage, problem):
    result = evaluate(build_watched_step(0, [*[build_timing(2.0)] * 11, *[late] * 9], problem=problem))
    (finding,) = (item for item in result.findings if item.severity is Verdict.FAIL)
    assert (result.verdict, finding.code) == (Verdict.FAIL, f"{stage}-startup-slow")
    assert finding.text.startswith(f"{result.bottleneck}: 18 of 40 pods")
    assert getattr(result.burst, stage).verdict is Verdict.FAIL
    assert result.measured.startswith("scheduler p50")
    assert "kubelet p50" in result.measured


@pytest.mark.parametrize("total_s", [2.0, 36.0])
def test_one_burst_says_how_many_pods_on_which_nodes(total_s):
    result = evaluate(build_level(0, 20, total_s))
    assert build_capacity_line(result).detail == "a burst of 20 pods per node, on n1, n2"


@pytest.mark.parametrize(
    ("total_s", "problem", "scheduler_s", "kubelet"),
    [
        (2.05, "", 0.05, BurstStage(Verdict.PASS, 2.0)),
        (9.05, "", 0.05, BurstStage(Verdict.FAIL, 9.0)),
        (9.05, "this login may not watch pods", 0.0, BurstStage(Verdict.FAIL, 9.0)),
    ],
)
def test_burst_has_the_time_and_verdict_of_each_stage(total_s, problem, scheduler_s, kubelet):
    result = evaluate(build_level(0, 20, total_s, problem=problem))
    assert result.burst == BurstStartup(20, 2, 5.0, BurstStage(Verdict.PASS, scheduler_s), kubelet)


def test_stopped_burst_has_no_times():
    assert evaluate(replace(build_level(0, 20, 2.0), stopped=True)).burst is None


def test_kubelet_is_not_blamed_for_pods_that_were_never_scheduled():
    result = evaluate(build_watched_step(0, [PodTiming(0.0, 30.0, None, 36.0), *[PodTiming(0.0)] * 3]))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, "the scheduler")


def test_fast_burst_prints_both_stages_and_names_no_bottleneck():
    result = evaluate(build_level(0, 20, 2.05))
    assert (result.verdict, result.bottleneck) == (Verdict.PASS, "")
    assert build_capacity_line(result).amount == "scheduler p50 50 ms, kubelet p50 2 s"


def test_written_step_with_mostly_unschedulable_pods_fails():
    result = evaluate(build_watched_step(0, [build_timing(2.0), *[UNSCHEDULABLE] * 3]))
    assert (result.verdict, get_range(result)) == (Verdict.FAIL, (None, 4))


def test_ramp_passes_with_a_range_and_is_measured_at_its_first_level():
    result = evaluate(build_level(0, 4, 2.0), build_level(1, 16, 9.0), build_level(2, 10, 4.5), ramp=RAMP)
    assert (result.verdict, get_range(result)) == (Verdict.PASS, (10, 16))
    assert result.measured.startswith("a burst of between 10 and 16 pods started at once per node")
    assert get_measurement(result, "startup_mean_s").value == 2.0


def test_ramp_that_fills_the_node_passes():
    full = build_watched_step(1, [*[build_timing(2.0)] * 6, UNSCHEDULABLE, UNSCHEDULABLE])
    result = evaluate(build_level(0, 4, 2.0), full, ramp=RAMP)
    assert (result.verdict, get_range(result)) == (Verdict.PASS, (4, 8))
    assert result.capacity.limited_by == "4 of 16 pods found their node full or never started"


def test_invalid_level_of_a_ramp_is_a_note_and_no_other_level_replaces_it():
    result = evaluate(replace(build_level(0, 4, 2.0), seen={}), build_level(1, 8, 3.0), ramp=RAMP)
    assert (result.verdict, get_range(result), result.reasons) == (Verdict.PASS, (8, None), ())
    assert "no guard saw the load" in find_note(result, "density-doubt").text
    assert get_measurement(result, "startup_mean_s").value is None


@pytest.mark.parametrize(("total_s", "verdict"), [(3.0, Verdict.PASS), (20.0, Verdict.UNKNOWN)])
def test_image_pull_is_never_a_capacity_limit_or_a_measurement(total_s, verdict):
    step = build_level(0, 4, total_s)
    step = replace(step, facts=(*step.facts, StepFact(0.0, "image", {"nodes": {"n1": "pulled"}})))
    result = evaluate(step, ramp=RAMP)
    assert (result.verdict, get_measurement(result, "startup_mean_s").value, result.curve) == (verdict, None, ())


def test_unpolled_readiness_is_a_note():
    result = evaluate_phase(build_phase("density", [build_level(0, 4, 2.0)]))
    assert result.verdict is Verdict.PASS
    assert "readiness was not polled" in find_note(result, "density-doubt").text


def test_login_that_may_not_watch_gets_the_timestamps_and_a_note():
    result = evaluate(build_level(0, 4, 1.5, problem="this login may not watch pods"))
    assert (result.verdict, result.confidence) == (Verdict.PASS, "8 of 8 pods, 1 s resolution")
    assert not [item for item in result.measurements if item.name.startswith("startup_")]
    assert "may not watch pods" in find_note(result, "pod-watch-incomplete").text


def test_i4_untimed_pods_leave_only_the_figures_that_they_cannot_change():
    untimed = replace(build_timing(0.5), is_reliable=False)
    result = evaluate(build_watched_step(0, [*[build_timing(3.0)] * 3, untimed]))
    values = [get_measurement(result, f"startup_{name}_s").value for name in ("total_p50", "total_p99", "mean")]
    assert (result.verdict, values) == (Verdict.PASS, [3.0, None, None])
    assert "2 of 8 pods" in find_note(result, "pod-watch-incomplete").text
