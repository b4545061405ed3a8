"""What reports say and advise about a slowdown, with planted latencies whose true values are known."""

import json
from collections.abc import Callable
from dataclasses import replace

import pytest

from stressor.base.common.codes import Trait
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.journal.writer import encode_value
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.junit import render_junit_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.screen import MAX_LINES, render_screen_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.replay.records import decode_fields
from stressor.measure.report.results.capacity import build_capacity_line, find_first_bottleneck, select_fixes
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.api_metrics import PriorityLevelStats
from tests.measure.workloads.api import test_analysis as api_tests
from tests.measure.workloads.cpu.test_knee import build_ramp
from tests.measure.workloads.density import test_levels as density_tests
from tests.measure.workloads.density.test_analysis import build_ready_series
from tests.measure.workloads.memory.test_analysis import build_search
from tests.support import journals
from tests.support.phase_evidence import build_phase, build_step
from tests.support.probe_windows import SERVERS


def build_cpu() -> PhaseEvidence:
    return build_ramp((25, 50))


def build_memory() -> PhaseEvidence:
    return build_search(4, 8)


def build_api() -> PhaseEvidence:
    steps = (api_tests.build_api_step(rate=20), api_tests.build_api_step(1, rate=40))
    return replace(build_phase("api", steps, api_tests.READY), ramp=api_tests.RAMP)


def build_density() -> PhaseEvidence:
    steps = (density_tests.build_level(0, 4, 2.0), density_tests.build_level(1, 8, 2.0))
    return replace(build_phase("density", steps, [build_ready_series()]), ramp=density_tests.RAMP)


RAMPS = (build_cpu, build_memory, build_api)
PhaseBuilder = Callable[[], PhaseEvidence]


def plant(phase: PhaseEvidence, idle_s: float, loaded_s: float, verb: ProbeVerb = ProbeVerb.WRITE) -> PhaseEvidence:
    """Give every request `idle_s`, except those to cp-b during the second step."""
    held = phase.steps[1].held
    assert held is not None
    assert phase.after is not None
    windows = []
    for second in range(int(phase.after.to_s)):
        for server in SERVERS:
            is_loaded = server == "cp-b" and held.from_s <= second < held.to_s
            counts = count_by_bucket([loaded_s if is_loaded else idle_s] * 6)
            windows.append(ProbeWindow(server, verb, second, second + 1, counts))
    return replace(phase, probe=windows)


def get_slowdown(result: PhaseResult) -> Finding:
    (finding,) = [finding for finding in result.findings if finding.has_trait(Trait.SLOWDOWN)]
    return finding


@pytest.mark.parametrize("build", RAMPS)
def test_rise_from_7_to_12_ms_is_no_bottleneck_and_gives_no_advice(build: PhaseBuilder) -> None:
    result = evaluate_phase(plant(build(), 0.007, 0.012))
    assert (result.verdict, get_slowdown(result).advice, select_fixes([result])) == (Verdict.PASS, "", ())
    assert get_slowdown(result).text.endswith("every step met the objective by a wide margin")
    assert find_first_bottleneck([result]).startswith("none found at the loads tested; writes met the objective")


@pytest.mark.parametrize("build", RAMPS)
def test_rise_from_300_to_900_ms_is_a_bottleneck_with_advice(build: PhaseBuilder) -> None:
    result = evaluate_phase(plant(build(), 0.3, 0.9))
    assert result.verdict is Verdict.PASS
    assert select_fixes([result])[0].action == get_slowdown(result).advice
    assert find_first_bottleneck([result]).endswith("median write from 298 ms to 904 ms (3.0 times) on cp-b")


@pytest.mark.parametrize("build", RAMPS)
def test_slow_reads_are_labelled_and_give_no_advice(build: PhaseBuilder) -> None:
    result = evaluate_phase(plant(build(), 0.3, 0.9, ProbeVerb.GET))
    assert get_slowdown(result).advice == ""
    for text in (result.measured, build_capacity_line(result).detail):
        assert "only reads measured: median from 298 ms to 904 ms (3.0 times) on cp-b" in text


def test_fast_reads_do_not_claim_that_writes_met_the_objective() -> None:
    result = evaluate_phase(plant(build_cpu(), 0.007, 0.012, ProbeVerb.GET))
    assert find_first_bottleneck([result]) == "none found at the loads tested, but only reads were measured"


@pytest.mark.parametrize(
    ("within_s", "loaded_s", "has_advice"),
    [(1.0, 0.48, False), (1.0, 0.52, True), (0.02, 0.012, True), (2.0, 0.9, False)],
)
def test_wide_margin_is_half_of_the_phases_objective(within_s: float, loaded_s: float, has_advice: bool) -> None:
    phase = replace(plant(build_cpu(), 0.007, loaded_s), objective=Objective(within_s))
    assert bool(get_slowdown(evaluate_phase(phase)).advice) is has_advice


@pytest.mark.parametrize("change", [{"skipped": 2}, {"errors": 2}, {"counts": count_by_bucket([0.6] * 2)}, None])
def test_i11_unknown_or_missed_writes_at_any_level_keep_the_advice(change: dict[str, object] | None) -> None:
    """Three seconds of the first level are affected, on a server that did not slow down. None: the probe was silent."""
    phase = plant(build_cpu(), 0.007, 0.012)
    windows = []
    for window in phase.probe:
        if window.server != "cp-c" or not 32 <= window.from_s < 35:
            windows.append(window)
        elif change is not None:
            windows.append(replace(window, **change))  # type: ignore[arg-type]
    assert get_slowdown(evaluate_phase(replace(phase, probe=windows))).advice


def test_outage_between_steps_keeps_the_advice() -> None:
    phase = plant(build_cpu(), 0.007, 0.012)
    windows = [replace(w, counts=(), errors=6) if 72 <= w.from_s < 85 else w for w in phase.probe]
    assert get_slowdown(evaluate_phase(replace(phase, probe=windows))).advice


def test_rejection_by_flow_control_keeps_its_advice() -> None:
    served = replace(api_tests.HEALTHY, levels=(PriorityLevelStats("tiny", None, 5),))
    steps = (api_tests.build_api_step(rate=20), api_tests.build_api_step(1, served, rate=40))
    (fix,) = select_fixes([evaluate_phase(plant(replace(build_api(), steps=steps), 0.007, 0.012))])
    assert "rejected 5 requests" in fix.problem


def test_written_memory_step_still_fails_without_advice() -> None:
    result = evaluate_phase(replace(plant(build_memory(), 0.007, 0.012), ramp=None))
    assert (result.verdict, get_slowdown(result).severity, get_slowdown(result).advice) == (
        Verdict.FAIL,
        Verdict.FAIL,
        "",
    )


def test_i12_rejected_load_above_a_small_rise_is_not_called_harmless() -> None:
    rejected = api_tests.build_api_step(2, metrics=api_tests.REJECTED, rate=80)
    phase = replace(build_phase("api", (*build_api().steps, rejected), api_tests.READY), ramp=api_tests.RAMP)
    assert find_first_bottleneck([evaluate_phase(plant(phase, 0.007, 0.012))]).startswith("API requests, at 40")


@pytest.mark.parametrize(
    ("build", "words"),
    [
        (build_cpu, "latency starts to rise between 0.25 and 0.5 "),
        (build_memory, "latency starts to rise between 4 and 8 GiB"),
        (build_api, "latency starts to rise between 20 and 40 requests/s"),
        (build_density, "latency starts to rise at a burst of between 4 and 8 pods"),
    ],
)
def test_every_format_gives_the_rise_in_milliseconds_and_no_capacity(build: PhaseBuilder, words: str) -> None:
    result = evaluate_phase(plant(build(), 0.007, 0.012))
    report = replace(build_report(journals.build_journal(journals.build_passed_run())), phases=(result,))
    for render in (render_screen_report, render_text_report, render_markdown_report, render_junit_report):
        output = " ".join(render(report).split())
        assert words in output
        assert "median write from 7.06 ms to 12.1 ms (1.7 times) on cp-b" in output
        assert not any(word in output.lower() for word in ("capacity is", "capacity:", "carries"))
    assert len(render_screen_report(report).splitlines()) <= MAX_LINES


def test_ramp_without_a_rise_says_how_far_latency_is_steady() -> None:
    line = build_capacity_line(evaluate_phase(plant(build_cpu(), 0.007, 0.008)))
    assert line.amount == "latency is steady up to 0.5 cores"
    assert line.detail.endswith("median write from 7.06 ms to 7.95 ms (1.1 times) on cp-b")


def test_density_answer_is_a_burst() -> None:
    line = build_capacity_line(evaluate_phase(plant(build_density(), 0.007, 0.007)))
    assert line.amount == "a burst of at least 8 pods"
    assert line.detail.startswith("started at once per node")


def build_disk(iops: float) -> PhaseEvidence:
    return build_phase("disk", [build_step(0, ["n1"], {"profile": "sync", "rate_iops": 20}, {"write_iops": iops})])


@pytest.mark.parametrize(("iops", "amount"), [(19.9, "paced at 20 IOPS"), (9.0, "at least 9 IOPS")])
def test_disk_is_called_paced_only_if_it_reached_its_pace(iops: float, amount: str) -> None:
    assert build_capacity_line(evaluate_phase(build_disk(iops))).amount == amount


def test_stored_results_keep_their_words() -> None:
    for phase in (plant(build_cpu(), 0.007, 0.012), plant(build_density(), 0.007, 0.012), build_disk(19.9)):
        result = evaluate_phase(phase)
        stored = decode_fields(PhaseResult, json.loads(json.dumps(encode_value(result))))
        assert build_capacity_line(stored) == build_capacity_line(result)
        assert find_first_bottleneck([stored]) == find_first_bottleneck([result])
