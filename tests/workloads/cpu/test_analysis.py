"""Evaluating a CPU ramp, from evidence with a known answer."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from stressor.model import Verdict
from stressor.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence
from stressor.workloads.cpu.analysis import measure_busy_cores
from stressor.workloads.registry import evaluate_phase
from tests.support.phase_evidence import BASELINE_S, GAP_S, HOLD_S, build_phase, build_series, build_step

NODES = ("n1", "n2", "n3")


def build_cpu_step(index: int, workers: int, cpu_share: float = 1.0) -> StepEvidence:
    """Build a step that requests half a core per worker, and gets the given share of it."""
    cpu_s = 0.5 * workers * HOLD_S * cpu_share
    params = {"workers": workers, "load": "50%"}
    return build_step(index, NODES, params, {"cpu_time_s": cpu_s, "wall_s": HOLD_S})


def build_latency_series(signal: str, source: str, during_s: Sequence[float], after_s: float = 0.1) -> SignalSeries:
    """Build readings with 5 % noise: 0.1 s at baseline, `during_s` in the steps and `after_s` afterwards."""
    period_s = HOLD_S + GAP_S
    end_s = BASELINE_S + len(during_s) * period_s
    readings: dict[float, float | None] = {}
    for at in range(int(end_s + BASELINE_S) + 1):
        index, into_s = divmod(at - BASELINE_S, period_s)
        idle_s = 0.1 if at < end_s else after_s
        loaded = 0 <= index < len(during_s) and into_s <= HOLD_S
        latency_s = during_s[int(index)] if loaded else idle_s
        readings[float(at)] = latency_s * (1 + 0.05 * (at * 7 % 3 - 1))
    return build_series(signal, source, readings)


def build_ramp(*during_s: float, after_s: float = 0.1, cpu_share: float = 1.0) -> PhaseEvidence:
    """Build a ramp of 1, 2, 3 … workers per node, with equal latency at every API server."""
    steps = [build_cpu_step(index, index + 1, cpu_share) for index in range(len(during_s))]
    signals = [build_latency_series("apiserver_readyz_s", node, during_s, after_s) for node in NODES]
    return build_phase("cpu", steps, signals)


def get_value(evidence: PhaseEvidence, name: str) -> float | None:
    (value,) = [measurement.value for measurement in evaluate_phase(evidence).measurements if measurement.name == name]
    return value


def test_knee_is_found_at_first_slow_load() -> None:
    result = evaluate_phase(build_ramp(0.1, 0.1, 0.26, 0.4))
    assert result.verdict is Verdict.PASS
    assert result.measured == (
        "latency starts to rise between 1 and 1.5 busy cores per node;"
        " only reads measured: median from 100 ms to 260 ms (2.6 times) on n1"
    )
    assert (result.bottleneck, result.reasons) == ("CPU", ())
    (knee,) = [measurement for measurement in result.measurements if measurement.name == "knee_cores"]
    assert (knee.value, knee.low, knee.high) == (1.5, 1.0, 1.5)
    (finding,) = result.findings
    assert finding.code == "cpu-knee-found"
    assert (finding.text, finding.advice) == (result.measured, "")


def test_a_flat_ramp_has_no_knee_up_to_its_highest_load() -> None:
    result = evaluate_phase(build_ramp(0.1, 0.11, 0.1, 0.105))
    assert result.verdict is Verdict.PASS
    assert result.measured.startswith("no knee up to 2 busy cores per node; only reads measured: median from ")
    assert result.findings == ()
    assert [measurement.name for measurement in result.measurements if "knee" in measurement.name] == []


def test_the_lowest_knee_of_a_single_server_counts() -> None:
    """The median over all servers would show no knee."""
    evidence = build_ramp(0.1, 0.1, 0.1, 0.1)
    slow = build_latency_series("apiserver_readyz_s", "n2", (0.1, 0.3, 0.3, 0.3))
    later = build_latency_series("apiserver_readyz_s", "n3", (0.1, 0.1, 0.5, 0.5))
    replaced = {(each.signal, each.source): each for each in (slow, later)}
    result = evaluate_phase(replace(evidence, series={**evidence.series, **replaced}))
    assert result.measured.startswith("latency starts to rise between 0.5 and 1 busy cores per node")
    assert "(3.0 times) on n2" in result.findings[0].text


def test_a_rise_that_nothing_confirms_is_inconclusive() -> None:
    result = evaluate_phase(build_ramp(0.1, 0.1, 0.3))
    assert result.verdict is Verdict.UNKNOWN
    assert result.measured == "knee: inconclusive above 1 busy cores per node"
    (reason,) = result.reasons
    assert reason.startswith("1.5 busy cores per node: 3 times the baseline latency")
    assert reason.endswith("nothing confirms it: repeat the step, or add a higher one")


def test_invalid_step_is_reported_and_excluded() -> None:
    evidence = build_ramp(0.1, 0.5, 0.1, 0.1)
    steps = list(evidence.steps)
    steps[1] = replace(steps[1], seen={"n1": 3, "n2": 3})
    result = evaluate_phase(replace(evidence, steps=tuple(steps)))
    assert result.measured.startswith("no knee up to 2 busy cores per node; only reads measured: median from ")
    assert result.reasons == ("step 1: n3: no guard saw the load",)
    assert result.confidence == "3 of 4 steps, 3 API servers"
    steps[3] = replace(steps[3], results=())
    result = evaluate_phase(replace(evidence, steps=tuple(steps)))
    assert result.verdict is Verdict.UNKNOWN
    assert "no result from n1" in result.reasons[0]


def test_leader_change_between_steps_invalidates_later_ones() -> None:
    evidence = build_ramp(0.1, 0.1, 0.1, 0.1)
    moved_s = BASELINE_S + 3 * (HOLD_S + GAP_S) - GAP_S / 2
    times = evidence.series["apiserver_readyz_s", "n1"].at_s
    led = [
        build_series("etcd_is_leader", "n1", {at: float(at < moved_s) for at in times}),
        build_series("etcd_is_leader", "n3", {at: float(at >= moved_s) for at in times}),
        build_series("etcd_is_leader", "bystander", dict.fromkeys(times, 1.0)),
    ]
    by_key = {(each.signal, each.source): each for each in led}
    result = evaluate_phase(replace(evidence, series={**evidence.series, **by_key}))
    assert result.measured == "knee: inconclusive above 1.5 busy cores per node"
    assert result.reasons == ("2 busy cores per node: the etcd leader is now n3",)


def test_starved_load_is_reported_in_achieved_cores() -> None:
    evidence = build_ramp(0.1, 0.1, 0.1, cpu_share=0.4)
    pressure = build_latency_series("psi_cpu_some_ratio", "n1", (0.8, 0.8, 0.8))
    busy = replace(evidence, series={**evidence.series, ("psi_cpu_some_ratio", "n1"): pressure})
    result = evaluate_phase(busy)
    assert result.measured.startswith("no knee up to 0.6 busy cores per node; only reads measured: median from ")
    assert [finding.severity for finding in result.findings] == [Verdict.PASS] * 3
    assert result.findings[2].code == "cpu-load-starved"
    assert result.findings[2].text.startswith("step 2: the load got 0.6 of the 1.5 requested cores")
    assert result.findings[2].text.endswith("80% of the time: other work used the rest")
    assert evaluate_phase(evidence).findings[0].text.endswith("the cause is unknown")
    idle = build_latency_series("psi_cpu_some_ratio", "n1", (0.02, 0.02, 0.02))
    idle_result = evaluate_phase(replace(evidence, series={**evidence.series, ("psi_cpu_some_ratio", "n1"): idle}))
    assert idle_result.findings[0].text.endswith("it was not other work: stress-ng itself fell short")


def test_unrecovered_api_makes_ramp_unknown() -> None:
    result = evaluate_phase(build_ramp(0.1, 0.1, 0.3, 0.3, after_s=0.3))
    assert result.verdict is Verdict.UNKNOWN
    assert len(result.reasons) == 3
    assert result.reasons[0].startswith("n1 still took 3.0 times its baseline latency after the load")
    assert get_value(build_ramp(0.1, 0.1, 0.3, 0.3), "back_to_quiet_within_s") == pytest.approx(4.0)


def test_missing_cool_down_adds_a_note() -> None:
    result = evaluate_phase(replace(build_ramp(0.1, 0.1, 0.1), after=None))
    assert result.verdict is Verdict.PASS
    (finding,) = result.findings
    assert finding.severity is Verdict.PASS
    assert finding.code == "api-recovery-unconfirmed"
    assert "no baseline or no cool-down" in finding.text


def test_zero_latencies_give_unknown() -> None:
    evidence = build_ramp(0.1, 0.1, 0.1)
    none = {key: replace(o, values=(0.0,) * len(o.values)) for key, o in evidence.series.items()}
    result = evaluate_phase(replace(evidence, series=none))
    assert result.verdict is Verdict.UNKNOWN
    assert "a latency is not a positive number" in result.reasons[0]


def test_lowest_load_is_baseline_without_idle_window() -> None:
    result = evaluate_phase(replace(build_ramp(0.2, 0.2, 0.6, 0.6), before=None))
    assert result.measured.endswith("median from 200 ms to 600 ms (3.0 times) on n1")


def test_missing_api_latency_gives_unknown() -> None:
    result = evaluate_phase(build_phase("cpu", [build_cpu_step(0, 1), build_cpu_step(1, 2)]))
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("API latency was not measured",))


def test_single_load_is_only_checked_for_completion() -> None:
    """API latency is ignored, because nothing confirms a single step."""
    evidence = build_ramp(0.5)
    assert (evaluate_phase(evidence).verdict, evaluate_phase(evidence).measured) == (
        Verdict.PASS,
        "1 of 1 steps completed",
    )
    repeated = replace(evidence, steps=(build_cpu_step(0, 1, cpu_share=0.2), build_cpu_step(1, 1)))
    assert evaluate_phase(repeated).measured == "2 of 2 steps completed"
    (finding,) = evaluate_phase(repeated).findings
    assert finding.text.startswith("step 0: the load got 0.1 of the 0.5 requested cores")


def test_server_and_client_latency_are_separate_measurements() -> None:
    evidence = build_ramp(0.1, 0.1, 0.1)
    server_side = [
        build_latency_series("apiserver_write_p99_s", node, (latency_s,) * 3)
        for node, latency_s in (("n1", 0.5), ("n2", 0.7), ("bystander", 9.0))
    ]
    result = evaluate_phase(
        replace(evidence, series={**evidence.series, **{(o.signal, o.source): o for o in server_side}})
    )
    by_name = {evidence.name: evidence for evidence in result.measurements}
    write = by_name["at 1.5 cores: apiserver_write_p99_s"]
    assert (write.value, write.source) == (0.7, "the API server of n2 itself")
    assert (write.n, write.expected) == (21, 20)
    assert by_name["at 1.5 cores: apiserver_readyz_p50_s"].source == "a client of n1"
    assert by_name["at 0 cores: apiserver_readyz_p50_s"].value == pytest.approx(0.1)


@pytest.mark.parametrize(
    ("change", "requested", "achieved"),
    [
        (lambda evidence: evidence, 1.0, 1.0),
        (lambda evidence: replace(evidence, params={}), 1.0, 1.0),
        (lambda evidence: replace(evidence, params={"workers": 4, "load": "25%"}), 1.0, 1.0),
        (lambda evidence: replace(evidence, results=evidence.results[:2]), 1.0, None),
        (lambda evidence: replace(evidence, results=()), 1.0, None),
    ],
)
def test_cores_are_workers_times_load(
    change: Callable[[StepEvidence], StepEvidence], requested: float, achieved: float | None
) -> None:
    busy = measure_busy_cores(change(build_cpu_step(0, 2)))
    assert (busy.requested, busy.achieved) == (requested, achieved)
