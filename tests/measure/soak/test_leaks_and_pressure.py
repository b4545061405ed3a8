"""Leaks and rising pressure in a soak, from evidence with a known answer."""

import math
from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest

from stressor.base.common.soak_results import MemoryFloors
from stressor.base.model.outcomes import Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.soak import trends
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepFact, TimeWindow
from tests.measure.soak.test_analysis import NODES, build_soak, list_failure_texts
from tests.support.phase_evidence import build_phase, build_series
from tests.support.soak_nights import NIGHT_S, RECORDED_MIB, RECORDED_NODE_MIB

MIB = 2**20
Curve = Callable[[float], float | None]
"""A value as a function of the elapsed share of the soak."""


def build_long_soak(mib: Curve = lambda _: 500.0, io: Curve = lambda _: 0.0, hold_s: int = 1800) -> PhaseEvidence:
    """Build a healthy long soak, with the given API server memory and I/O pressure on n2."""

    def sample_curve(signal: str, source: str, value: Curve) -> SignalSeries:
        signals = {float(at): value((at - 30) / hold_s) for at in range(0, hold_s + 70, 2)}
        return replace(build_series(signal, source, signals), period_s=2.0)

    def build_memory_fact(part: float) -> StepFact:
        sizes = {(trends.ETCD_PROGRAM, "n1"): 90.0 * MIB, (trends.APISERVER_PROGRAM, "n2"): (mib(part) or 0.0) * MIB}
        return StepFact(30 + part * hold_s, trends.RESIDENT_BYTES_TOPIC, trends.build_resident_bytes_fact(sizes))

    steady = ("apiserver_readyz_s", "etcd_wal_fsync_mean_s", *trends.PRESSURE_RESOURCES)
    signals = [sample_curve(signal, node, lambda _: 0.01) for signal in steady for node in NODES]
    signals += (sample_curve("apiserver_ready", node, lambda _: 1.0) for node in NODES)
    (soak_step,) = build_soak(held=TimeWindow(30.0, 30.0 + hold_s)).steps
    soak_step = replace(soak_step, facts=(*soak_step.facts, *(build_memory_fact(at / 120) for at in range(120))))
    evidence = build_phase("soak", [soak_step], [*signals, sample_curve("psi_io_some_ratio", "n2", io)])
    return replace(evidence, after=TimeWindow(hold_s + 34.0, hold_s + 68.0))


def test_long_soak_without_growth_passes_leak_check() -> None:
    result = evaluate_phase(build_long_soak(hold_s=6 * 3600))
    assert (result.verdict, [item.code for item in result.findings]) == (Verdict.PASS, ["eviction-events-expired"])
    assert result.limit.endswith("no leak of over 24 MiB an hour in etcd or API server, no rising pressure")
    values = {entry.name: [entry.value, entry.n] for entry in result.measurements}
    assert values["etcd_resident_bytes"] == [90 * MIB, 120]
    assert values["apiserver_resident_growth_ratio"] == [1.0, 120]


def test_rising_memory_floor_is_a_leak() -> None:
    result = evaluate_phase(build_long_soak(lambda part: 500 + 900 * part + 400 * (round(part * 120) % 4)))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, "memory of the API server on n2")
    assert "grew steadily from 500 MiB to 1250 MiB" in list_failure_texts(result)[0]


@pytest.mark.parametrize(
    ("mib", "notes"),
    [
        pytest.param(lambda part: 900 - 400 * 0.01**part, "memory-growth-minor", id="a cache fills up"),
        pytest.param(lambda part: 500 if part < 0.8 else 900, "memory-growth-minor", id="one jump"),
        pytest.param(lambda part: 500 + 120 * part, "memory-growth-minor", id="below both bounds"),
        pytest.param(lambda part: 10 + 20 * part, "soak-too-short", id="few bytes"),
    ],
)
def test_other_growth_is_no_leak(mib: Curve, notes: str) -> None:
    result = evaluate_phase(build_long_soak(mib))
    assert (result.verdict, {item.code for item in result.findings}) == (Verdict.PASS, {notes, "soak-too-short"})


@pytest.mark.parametrize("hold_s", [60, 300, 1800, 7200])
@pytest.mark.parametrize(
    "mib",
    [
        pytest.param(lambda part: 330 if part < 0.8 else 700, id="one jump"),
        pytest.param(lambda part: 330 + 1670 * part - 900 * (0.5 < part < 0.7), id="one dip"),
        pytest.param(lambda part: 1000 + 1200 * part, id="barely"),
        pytest.param(lambda part: min(2000, 330 + 6680 * part), id="early"),
        pytest.param(lambda part: 100 + 1600 * (part % 0.83), id="a restart"),
        pytest.param(lambda part: None if 0.3 < part < 0.7 else 330 + 900 * part, id="a gap"),
    ],
)
def test_i12_a_process_that_doubled_never_passes(mib: Curve, hold_s: int) -> None:
    result = evaluate_phase(build_long_soak(mib, hold_s=hold_s))
    assert result.verdict is not Verdict.PASS
    assert {"memory-leak", "memory-growth-undecided"} & {finding.code for finding in result.findings}


@pytest.mark.parametrize(
    "mib",
    [
        pytest.param(lambda part: 4096 + 160 * part, id="only the bytes"),
        pytest.param(lambda part: 80 + 55 * part, id="only the share"),
        pytest.param(lambda part: 1000 - 800 * 1e-30**part + 200 * part, id="after a larger warm-up"),
    ],
)
def test_steady_growth_above_either_bound_is_a_leak(mib: Curve) -> None:
    result = evaluate_phase(build_long_soak(mib, hold_s=7200))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, "memory of the API server on n2")


def test_i12_a_dip_that_cancels_a_leak_rules_out_none() -> None:
    result = evaluate_phase(build_long_soak(lambda part: 330 + 330 * part - 80 * (part > 0.8), hold_s=NIGHT_S))
    assert result.verdict is not Verdict.PASS or result.has_finding("memory-not-steady")


def test_steady_growth_that_varies_too_much_is_unknown() -> None:
    result = evaluate_phase(build_long_soak(lambda part: 4000 + 1200 * part + 20 * (int(part * 24) % 2), hold_s=7200))
    assert (result.verdict, result.bottleneck) == (Verdict.UNKNOWN, "")
    assert "that may be a leak, but its readings vary too much" in result.reasons[0]


def judge_floors(floors_mib: list[float], hold_s: float = NIGHT_S) -> Verdict:
    floors = tuple(mib * MIB for mib in floors_mib)
    return trends.MemoryTrend(trends.APISERVER_PROGRAM, "n2", floors, floors[:6], len(floors), hold_s).verdict


@pytest.mark.parametrize("count", [6, 24])
def test_one_jump_at_any_time_hides_no_leak(count: int) -> None:
    for jump in range(1, count):
        assert judge_floors([500 + 300 * at / count + 150 * (at >= jump) for at in range(count)]) is Verdict.FAIL


def test_cache_that_is_still_filling_at_the_end_of_a_stage_is_no_leak() -> None:
    floors = [2000 - 1000 * math.exp(-at / 17) + 12 * (at % 2) for at in range(24)]
    assert judge_floors(floors, NIGHT_S / 3) is Verdict.PASS


def test_cache_that_fills_for_half_of_a_night_hides_no_leak() -> None:
    first_half = [305, 437, 515, 544, 652, 711, 756, 801, 817, 900, 929, 957]
    second_half = [991, 992, 1084, 1116, 1147, 1171, 1178, 1240, 1274, 1296, 1325, 1345]
    assert judge_floors([*first_half, *second_half]) is Verdict.FAIL


def test_kubelet_that_triples_in_a_night_fails_in_stages() -> None:
    assert judge_holds(lambda hold, hours: 55 + 40 * hold + 15 * hours) is Verdict.FAIL


def test_healthy_kubelet_whose_noise_adds_to_its_growth_is_no_leak() -> None:
    floors = [39, 55, 57, 58, 59, 61, 66, 68, 69, 70, 71, 74, 73, 75, 80, 81, 83, 84, 83, 86, 90, 89]
    assert judge_floors(floors) is Verdict.PASS


def judge_holds(get_mib: Callable[[int, float], float], hold_s: float = NIGHT_S / 3) -> Verdict:
    """Judge the third hold. `get_mib` takes a hold's index and the hours since its start."""
    *earlier, last = [tuple(MIB * get_mib(hold, at / 24 * hold_s / 3600) for at in range(24)) for hold in range(3)]
    trend = trends.MemoryTrend("etcd", "n1", last, last[::4], 24, hold_s)
    return trends.add_earlier_growth(trend, [MemoryFloors("etcd", "n1", hold_s, floors) for floors in earlier]).verdict


def get_settled_mib(hold: int, hours: float) -> float:
    """Each stage costs 500 MiB, of which 95% come in its first hour."""
    return 1000 + 500 * (hold + 1 - math.exp(-3 * hours))


@pytest.mark.parametrize(
    ("mib", "verdict"),
    [
        pytest.param(lambda hold, hours: 1000 + 500 * hold, Verdict.PASS, id="steps"),
        pytest.param(get_settled_mib, Verdict.PASS, id="slow steps"),
        pytest.param(lambda hold, hours: 1000 + 500 * hold + 300 * min(hours, 1), Verdict.PASS, id="ramps"),
        pytest.param(lambda hold, hours: 1000 + 500 * hold + 30 * hours, Verdict.FAIL, id="steps and a leak"),
        pytest.param(lambda hold, hours: get_settled_mib(hold, hours) + 150 * hours, Verdict.FAIL, id="both slow"),
        pytest.param(lambda hold, hours: 1000 + 30 * hours, Verdict.FAIL, id="a leak and restarts"),
        pytest.param(lambda hold, hours: 1000 + 100 * hours * (hold == 2), Verdict.FAIL, id="only at the last load"),
        pytest.param(lambda hold, hours: 36 + 11 * hold + 4 * hours, Verdict.PASS, id="a healthy kubelet"),
    ],
)
def test_growth_within_holds_is_added_up_without_the_cost_of_each_load(mib, verdict: Verdict) -> None:
    assert judge_holds(mib) is verdict


def test_stages_that_end_while_memory_settles_are_no_leak() -> None:
    assert judge_holds(get_settled_mib, 3600) is Verdict.PASS


@pytest.mark.parametrize(("host", "floors"), [("n1", ()), ("n2", tuple(range(0, 120 * MIB, 5 * MIB)))])
def test_unread_hold_or_another_host_adds_nothing(host: str, floors: tuple[float, ...]) -> None:
    trend = trends.MemoryTrend("etcd", "n1", (MIB,) * 24, (MIB,) * 6, 24, 9600)
    assert trends.add_earlier_growth(trend, [MemoryFloors("etcd", host, 9600, floors)]) == trend


def test_growth_in_many_small_jumps_is_a_leak() -> None:
    assert judge_floors([500 + 40 * (at // 3) for at in range(24)]) is Verdict.FAIL


def test_two_jumps_are_no_leak() -> None:
    assert judge_floors([55 + 20 * (at >= 11) + 20 * (at >= 20) for at in range(24)]) is Verdict.PASS


def test_steady_growth_of_a_large_noisy_process_does_not_pass() -> None:
    passed = 0
    for rng in map(Random, range(500, 600)):
        passed += judge_floors([1024 + 400 * at / 24 + rng.gauss(0, 10) for at in range(24)]) is Verdict.PASS
    assert passed <= 1


def test_end_of_a_warm_up_and_a_high_last_floor_are_no_leak() -> None:
    floors = [37, 80, 91, 94, 91, 93, 93, 97, 96, 97, 102, 99, 100, 101, 111, 107, 109, 113, 110, 108, 112, 112, 112]
    assert judge_floors([*floors, 121]) is Verdict.PASS


@pytest.mark.parametrize("minutes", [15, 30, 60])
def test_recorded_warm_up_of_a_healthy_process_passes_without_a_note(minutes: int) -> None:
    curves = [*RECORDED_MIB["etcd"], *RECORDED_MIB["apiserver"]]
    for by_host in RECORDED_NODE_MIB.values():
        curves += by_host.values()
    for curve in curves:
        result = evaluate_phase(build_long_soak(lambda part, mib=curve: mib[int(part * minutes)], hold_s=60 * minutes))
        assert result.verdict is Verdict.PASS
        assert {finding.code for finding in result.findings} <= {"soak-too-short"}


@pytest.mark.parametrize(
    ("pressure", "code", "verdict"),
    [
        pytest.param(lambda part: 0.58 if part > 0.55 else 0.01, "cpu-pressure-jump", Verdict.PASS, id="one jump"),
        pytest.param(lambda part: 0.58 * part, "pressure-rising", Verdict.FAIL, id="steady"),
        pytest.param(lambda part: 0.2 * int(part * 3), "pressure-rising", Verdict.FAIL, id="two jumps"),
        pytest.param(lambda part: 0.4 * part + 0.3 * (0.42 < part < 0.48), "pressure-rising", Verdict.FAIL, id="burst"),
        pytest.param(lambda part: 0.2 * part + 0.7 * (part > 0.55), "pressure-rising", Verdict.FAIL, id="both"),
    ],
)
def test_one_jump_in_cpu_pressure_is_a_note_on_cpu_limits(pressure: Curve, code: str, verdict: Verdict) -> None:
    evidence = build_long_soak(io=pressure)
    cpu = replace(evidence.series["psi_io_some_ratio", "n2"], signal="psi_cpu_some_ratio")
    evidence = build_long_soak()
    result = evaluate_phase(replace(evidence, series={**evidence.series, (cpu.signal, "n2"): cpu}))
    (finding,) = (finding for finding in result.findings if finding.code != "soak-too-short")
    assert (result.verdict, finding.code, "CPU limits" in finding.advice) == (verdict, code, verdict is Verdict.PASS)


def test_one_jump_in_io_pressure_fails() -> None:
    assert evaluate_phase(build_long_soak(io=lambda part: 0.58 * (part > 0.55))).verdict is Verdict.FAIL


def test_pressure_that_rises_from_none_is_not_stable() -> None:
    result = evaluate_phase(build_long_soak(io=lambda part: max(0.0, part - 0.5)))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, "waiting for I/O on n2")
    assert "33% of the time in the last third, and 0% in the first" in list_failure_texts(result)[0]


@pytest.mark.parametrize(
    "io",
    [
        pytest.param(lambda part: 0.001 + 0.05 * part, id="large ratio of tiny values"),
        pytest.param(lambda part: 0.6 + 0.3 * part, id="high from the start"),
        pytest.param(lambda part: 0.9 if 0.9 < part < 0.95 else 0.0, id="a peak"),
        pytest.param(lambda part: 0.4 * (0 < part < 0.14 or 0.81 < part < 1), id="by chance"),
    ],
)
def test_other_pressure_passes(io: Curve) -> None:
    assert evaluate_phase(build_long_soak(io=io)).verdict is Verdict.PASS


def test_short_soak_skips_leak_check_with_finding() -> None:
    result = evaluate_phase(build_long_soak(lambda part: 500 + 500 * part, lambda part: part, hold_s=300))
    assert (result.verdict, result.bottleneck) == (Verdict.PASS, "")
    assert result.limit.endswith("leaks not checked: that needs 6h at one level")
    risen, short = result.findings
    assert risen.text.startswith("tasks on n2 waited for I/O")
    assert short.code == "soak-too-short"


@pytest.mark.parametrize(
    ("mib", "hold_s", "codes"),
    [
        pytest.param(lambda part: 300 + 400 * part, 120, ["memory-leak"], id="more than doubled"),
        pytest.param(lambda part: 1000 + 1000 * part, 120, [], id="within the collector's headroom"),
        pytest.param(lambda part: 100 + 250 * part, 120, [], id="few bytes"),
        pytest.param(lambda part: 1500 - 1200 * 0.01**part, 120, [], id="a cache fills up"),
        pytest.param(lambda part: 300 + 400 * part, 80, [], id="too few readings"),
    ],
)
def test_short_soak_fails_only_on_a_fast_leak(mib: Curve, hold_s: int, codes: list[str]) -> None:
    result = evaluate_phase(build_long_soak(mib, hold_s=hold_s))
    assert [finding.code for finding in result.findings if finding.severity is Verdict.FAIL] == codes


def test_i4_missing_memory_and_pressure_data_are_reported() -> None:
    result = evaluate_phase(build_long_soak(lambda part: 500 if part < 0.6 else None, lambda _: None, 6 * 3600))
    assert [(entry.severity, entry.code, "n2" in entry.text) for entry in result.findings[1:]] == [
        (Verdict.UNKNOWN, "memory-trend-unknown", True),
        (Verdict.UNKNOWN, "pressure-trend-unknown", True),
    ]
    assert result.limit.endswith("one leader, no leak of over 9 MiB an hour in etcd")
    assert "the API server on any host" in evaluate_phase(build_long_soak(lambda _: None)).findings[0].text
