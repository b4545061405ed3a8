"""CPU capacity and knee from the latency probe, on synthetic ramps."""

import json
from collections.abc import Callable
from dataclasses import asdict, replace

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Ramp, RampLevel, RampStop, RampStopReason
from stressor.base.model.signals import ProbeVerb
from stressor.base.stats.knee import interpolate_crossing
from stressor.base.stats.latency import count_by_bucket
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.measure.workloads.cpu.cores import measure_busy_cores
from tests.support.phase_evidence import build_phase, build_step
from tests.support.probe_windows import SERVERS, add_probe, shorten_hold

RAMP = Ramp("cores", tuple(RampLevel(n / 100, {"workers": 1, "load": f"{n}%"}) for n in range(5, 101, 5)), 5, 9, 1.0)
SEARCH = (25, 50, 75, 60, 65, 65)


def rise_from_half_a_core(cores: float) -> float:
    """Reaches 1.5 at 0.6 cores."""
    return 1.0 + 5 * max(0.0, cores - 0.5)


def build_ramp(
    percents: tuple[int, ...],
    curve: Callable[[float], float] = rise_from_half_a_core,
    *,
    share: float = 1.0,
    seed: int = 1,
    after_ratio: float = 1.0,
) -> PhaseEvidence:
    """Build a search on cp-a, whose load gets `share` of what it requests."""
    steps = [
        build_step(index, ("cp-a",), {"workers": 1, "load": f"{n}%"}, {"cpu_time_s": share * n / 10, "wall_s": 10.0})
        for index, n in enumerate(percents)
    ]

    def get_ratio(server: str, step: StepEvidence) -> float:
        return curve(measure_busy_cores(step).requested) if server == "cp-a" else 1.0

    phase = replace(build_phase("cpu", [shorten_hold(step, 8) for step in steps]), ramp=RAMP)
    return add_probe(phase, get_ratio, seed=seed, after_ratio=after_ratio)


def get_knee(result: PhaseResult) -> float | None:
    return next((entry.value for entry in result.measurements if entry.name == "knee_cores"), None)


def list_codes(result: PhaseResult) -> list[str]:
    return [finding.code for finding in result.findings]


def test_search_gives_capacity_knee_and_curve() -> None:
    result = evaluate_phase(build_ramp(SEARCH))
    assert (result.verdict, result.bottleneck, list_codes(result)) == (Verdict.PASS, "CPU", ["cpu-knee-found"])
    assert result.capacity is not None
    assert (result.capacity.carried, result.capacity.available) == (0.5, 1.0)
    assert result.capacity.exceeded in (0.65, 0.75)
    assert result.capacity.limited_by.startswith("median write from 1")
    assert "latency starts to rise between 0.5 and 0." in result.measured
    assert [point.load for point in result.curve if point.series == "cp-a"] == [0, 0.25, 0.5, 0.6, 0.65, 0.75]
    assert {point.series for point in result.curve} == set(SERVERS)
    assert result.is_cpu_ramp


@pytest.mark.slow
def test_knees_of_ten_runs_are_within_a_tenth_of_a_core() -> None:
    knees = [get_knee(evaluate_phase(build_ramp(SEARCH, seed=seed))) for seed in range(10)]
    assert knees == pytest.approx([0.6] * 10, abs=0.05)


def test_flat_ramp_passes_without_a_knee_in_five_runs() -> None:
    for seed in range(5):
        phase = build_ramp((25, 50, 75, 100), lambda _: 1.0, seed=seed)
        result = evaluate_phase(replace(phase, ramp_stop=RampStop(RampStopReason.CEILING, "")))
        assert (result.verdict, get_knee(result)) == (Verdict.PASS, None)
        assert result.no_knee_up_to_cores == 1.0
        assert "ramp-ceiling-reached" in list_codes(result)


def test_ramp_that_stopped_below_its_ceiling_is_a_result() -> None:
    result = evaluate_phase(replace(build_ramp((25,)), ramp_stop=RampStop(RampStopReason.NEAR_GATE, "slow fsyncs")))
    assert (result.verdict, list_codes(result)) == (Verdict.PASS, ["ramp-stopped-early"])
    assert result.capacity is not None
    assert (result.capacity.carried, result.capacity.exceeded) == (0.25, None)


def test_significant_rise_that_stays_near_the_limit_gives_a_knee_without_an_upper_bound() -> None:
    result = evaluate_phase(build_ramp((25, 50, 75), lambda cores: 1.65 if cores > 0.5 else 1.0))
    assert result.capacity is not None
    assert (result.verdict, result.capacity.exceeded) == (Verdict.PASS, None)
    assert get_knee(result) == pytest.approx(0.7, abs=0.05)


def test_knee_is_found_if_a_good_and_a_slow_level_got_the_same_cores() -> None:
    phase = build_ramp((20, 70, 75, 80), lambda cores: 1.65 if cores > 0.75 else 1.0)
    saturated = build_ramp((20, 40, 40, 40))
    steps = [replace(step, results=capped.results) for step, capped in zip(phase.steps, saturated.steps, strict=True)]
    result = evaluate_phase(replace(phase, steps=steps))
    assert result.capacity is not None
    assert (result.capacity.carried, result.capacity.exceeded) == (0.4, None)
    assert get_knee(result) == pytest.approx(0.4)


def test_levels_that_are_undecided_alone_are_proven_good_together() -> None:
    levels = (20, 40, 60, 80, 100)
    assert evaluate_phase(build_ramp(levels[:1], lambda _: 1.28)).capacity is None
    capacity = evaluate_phase(build_ramp(levels, lambda _: 1.28)).capacity
    assert capacity is not None
    assert (capacity.carried in (0.2, 0.4, 0.6, 0.8), capacity.exceeded) == (True, None)


def test_fast_lower_levels_do_not_make_a_slow_level_good() -> None:
    capacity = evaluate_phase(build_ramp((20, 40, 60, 80), lambda cores: 1.5 if cores > 0.7 else 1.28)).capacity
    assert capacity is not None
    assert capacity.carried in (0.2, 0.4, 0.6)


def test_loads_are_the_cores_that_the_load_got() -> None:
    result = evaluate_phase(build_ramp(SEARCH, share=0.5))
    assert result.verdict is Verdict.PASS
    assert get_knee(result) == pytest.approx(0.3, abs=0.03)
    assert {finding.severity for finding in result.findings} == {Verdict.PASS}


def test_searches_with_different_levels_have_the_same_series() -> None:
    first, second = (evaluate_phase(build_ramp(levels)) for levels in (SEARCH, (25, 50, 80, 70)))
    assert [(m.name, m.source) for m in first.measurements] == [(m.name, m.source) for m in second.measurements]
    assert {entry.source for entry in first.measurements} == {"the latency probe"}


def test_written_steps_give_a_capacity_and_a_series_per_level() -> None:
    result = evaluate_phase(replace(build_ramp((20, 40, 90)), ramp=None))
    assert result.capacity is not None
    assert (result.capacity.carried, result.capacity.exceeded) == (0.4, 0.9)
    assert "at 0.4 cores: probe_write_p50_s" in {entry.name for entry in result.measurements}


def test_single_step_gives_only_the_carried_load() -> None:
    capacity = evaluate_phase(replace(build_ramp((20,)), ramp=None)).capacity
    assert capacity is not None
    assert (capacity.carried, capacity.exceeded) == (0.2, None)


def test_slow_level_below_a_fast_one_is_no_knee() -> None:
    result = evaluate_phase(replace(build_ramp((20, 40, 60), lambda cores: 3.0 if cores == 0.4 else 1.0), ramp=None))
    assert (result.verdict, get_knee(result), list_codes(result)) == (Verdict.PASS, None, ["ramp-level-disturbed"])


def test_level_at_which_most_requests_time_out_is_exceeded() -> None:
    phase = build_ramp((25, 50))
    windows = [replace(w, counts=(), timeouts=6) if 60 <= w.from_s < 70 else w for w in phase.probe]
    result = evaluate_phase(replace(phase, probe=windows))
    assert result.capacity is not None
    assert (result.verdict, result.capacity.carried, result.capacity.exceeded) == (Verdict.PASS, 0.25, 0.5)
    assert "failed or timed out" in result.capacity.limited_by
    assert json.dumps(asdict(result), allow_nan=False)


def test_i4_server_without_probe_results_is_not_counted_as_fast() -> None:
    phase = build_ramp((25, 50))
    result = evaluate_phase(replace(phase, probe=[w for w in phase.probe if w.server != "cp-a" or w.from_s < 32]))
    assert (result.verdict, result.capacity) == (Verdict.UNKNOWN, None)
    assert "too few results for cp-a" in result.reasons[0]


def test_invalid_highest_step_without_a_knee_is_inconclusive() -> None:
    phase = build_ramp((25, 50))
    result = evaluate_phase(replace(phase, steps=(phase.steps[0], replace(phase.steps[1], seen={}))))
    assert result.verdict is Verdict.UNKNOWN


def test_latency_that_stays_high_is_the_first_finding() -> None:
    result = evaluate_phase(build_ramp((25, 50, 90, 40), after_ratio=3.0))
    assert result.verdict is Verdict.PASS
    assert (result.findings[0].code, result.findings[0].severity) == ("api-latency-not-recovered", Verdict.UNKNOWN)


def test_rise_that_never_ends_is_not_called_a_knee() -> None:
    result = evaluate_phase(build_ramp((25, 50, 90), after_ratio=3.0))
    assert (result.verdict, get_knee(result), result.capacity) == (Verdict.UNKNOWN, None, None)


def test_missing_cool_down_is_a_note() -> None:
    result = evaluate_phase(replace(build_ramp(SEARCH), after=None))
    assert result.verdict is Verdict.PASS
    assert (result.findings[0].code, result.findings[0].severity) == ("api-recovery-unconfirmed", Verdict.PASS)


@pytest.mark.parametrize(("get_s", "is_noted"), [(0.002, False), (0.012, True)])
def test_long_round_trip_is_noted(get_s: float, is_noted: bool) -> None:
    phase = build_ramp(SEARCH)
    gets = [replace(window, verb=ProbeVerb.GET, counts=count_by_bucket([get_s])) for window in phase.probe]
    result = evaluate_phase(replace(phase, probe=[*phase.probe, *gets]))
    assert ("probe-round-trip-long" in list_codes(result)) is is_noted


def test_crossing_averages_levels_whose_latency_falls() -> None:
    assert interpolate_crossing([(1, 1.0, 1), (2, 2.25, 1)]) == pytest.approx(1.5)
    assert interpolate_crossing([(1, 2.0, 1), (2, 0.5, 1), (3.5, 2.25, 1)]) == pytest.approx(2.5)
    assert interpolate_crossing([(1, 1.0, 1), (2, 1.4, 1)]) is None
