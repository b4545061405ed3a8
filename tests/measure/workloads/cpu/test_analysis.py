"""A CPU ramp without the probe: it is not judged, and a stored run keeps its figures from /readyz."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence
from stressor.measure.workloads.cpu.analysis import measure_busy_cores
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
    """Build a ramp of 1, 2, 3 … workers per node, with equal latency at every API server, as a stored run."""
    steps = [build_cpu_step(index, index + 1, cpu_share) for index in range(len(during_s))]
    signals = [build_latency_series("apiserver_readyz_s", node, during_s, after_s) for node in NODES]
    return replace(build_phase("cpu", steps, signals), has_readyz_figures=True)


def get_value(evidence: PhaseEvidence, name: str) -> float | None:
    (value,) = [measurement.value for measurement in evaluate_phase(evidence).measurements if measurement.name == name]
    return value


def get_bounds(evidence: PhaseEvidence) -> tuple[float | None, float | None] | None:
    capacity = evaluate_phase(evidence).capacity
    return None if capacity is None else (capacity.carried, capacity.exceeded)


@pytest.mark.parametrize("during_s", [(0.1, 0.1, 0.1, 0.1), (0.1, 0.1, 0.26, 0.4)], ids=["flat", "knee"])
def test_i12_new_ramp_is_inconclusive_whatever_readyz_shows(during_s: tuple[float, ...]) -> None:
    result = evaluate_phase(replace(build_ramp(*during_s), has_readyz_figures=False))
    assert (result.verdict, result.measured, result.capacity) == (Verdict.UNKNOWN, "API latency not judged", None)
    assert [finding.code for finding in result.findings] == ["latency-not-judged"]
    assert not any("knee" in measurement.name for measurement in result.measurements)


def test_stored_ramp_keeps_its_knee_and_its_verdict() -> None:
    result = evaluate_phase(build_ramp(0.1, 0.1, 0.26, 0.4))
    assert (result.verdict, result.bottleneck) == (Verdict.PASS, "CPU")
    (knee,) = [measurement for measurement in result.measurements if measurement.name == "knee_cores"]
    assert (knee.value, knee.low, knee.high) == (1.5, 1.0, 1.5)
    assert result.capacity.limited_by == "only reads measured: median from 100 ms to 260 ms (2.6 times) on n1"
    assert get_value(build_ramp(0.1, 0.1, 0.3, 0.3), "back_to_quiet_within_s") == pytest.approx(4.0)


@pytest.mark.parametrize(
    ("evidence", "bounds"),
    [
        pytest.param(build_ramp(0.1, 0.11, 0.1, 0.105), (2.0, None), id="flat"),
        pytest.param(build_ramp(0.1, 0.1, 0.3), None, id="unconfirmed rise"),
        pytest.param(build_ramp(0.1, 0.1, 0.1, cpu_share=0.4), (pytest.approx(0.6), None), id="starved"),
        pytest.param(replace(build_ramp(0.2, 0.2, 0.6, 0.6), before=None), (1.0, 1.5), id="no baseline"),
        pytest.param(replace(build_ramp(0.1, 0.1), series={}), None, id="no readings"),
    ],
)
def test_stored_ramp_keeps_its_bounds(evidence: PhaseEvidence, bounds: object) -> None:
    assert get_bounds(evidence) == bounds
    assert evaluate_phase(evidence).verdict is (Verdict.PASS if bounds else Verdict.UNKNOWN)


def test_stored_ramp_after_which_the_api_stayed_slow_stays_inconclusive() -> None:
    assert evaluate_phase(build_ramp(0.1, 0.1, 0.1, after_s=0.4)).verdict is Verdict.UNKNOWN


def test_the_lowest_knee_of_a_single_server_counts() -> None:
    """The median over all servers would show no knee."""
    evidence = build_ramp(0.1, 0.1, 0.1, 0.1)
    slow = build_latency_series("apiserver_readyz_s", "n2", (0.1, 0.3, 0.3, 0.3))
    later = build_latency_series("apiserver_readyz_s", "n3", (0.1, 0.1, 0.5, 0.5))
    replaced = {(each.signal, each.source): each for each in (slow, later)}
    capacity = evaluate_phase(replace(evidence, series={**evidence.series, **replaced})).capacity
    assert (capacity.carried, capacity.exceeded, capacity.latency.server) == (0.5, 1.0, "n2")


def test_invalid_step_is_reported_and_excluded() -> None:
    evidence = build_ramp(0.1, 0.5, 0.1, 0.1)
    steps = list(evidence.steps)
    steps[1] = replace(steps[1], seen={"n1": 3, "n2": 3})
    assert get_bounds(replace(evidence, steps=tuple(steps))) == (2.0, None)
    assert "step 1: n3: no guard saw the load" in evaluate_phase(replace(evidence, steps=tuple(steps))).reasons
    steps[3] = replace(steps[3], results=())
    assert get_bounds(replace(evidence, steps=tuple(steps))) is None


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
    assert result.reasons[1:] == ("step 3: the etcd leader is now n3",)


@pytest.mark.parametrize(
    ("pressure", "cause"),
    [
        (0.8, "80% of the time: other work used the rest"),
        (0.02, "it was not other work: stress-ng itself fell short"),
        (None, "the cause is unknown"),
    ],
)
def test_starved_load_is_reported_with_its_cause(pressure: float | None, cause: str) -> None:
    evidence = build_ramp(0.1, 0.1, 0.1, cpu_share=0.4)
    if pressure is not None:
        series = build_latency_series("psi_cpu_some_ratio", "n1", (pressure,) * 3)
        evidence = replace(evidence, series={**evidence.series, ("psi_cpu_some_ratio", "n1"): series})
    finding = evaluate_phase(evidence).findings[-1]
    assert (finding.severity, finding.code) == (Verdict.PASS, "cpu-load-starved")
    assert finding.text.startswith("step 2: the load got 0.6 of the 1.5 requested cores")
    assert finding.text.endswith(cause)


def test_unrecovered_api_is_reported() -> None:
    result = evaluate_phase(build_ramp(0.1, 0.1, 0.3, 0.3, after_s=0.3))
    assert result.findings[1].text.startswith("n1 still took 3.0 times its baseline latency after the load")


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
