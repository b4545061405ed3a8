"""Ramps and extensions under the real controller, and what the report, the status and the screen make of them."""

import io
import random
from dataclasses import dataclass, field, replace
from typing import TypeVar

import pytest

from stressor.common.results import PhaseResult
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.latency_log import MAX_WINDOWS, LatencyLog
from stressor.controller.machine import handle_event, start_run
from stressor.errors import ExitCode
from stressor.journal.reader import Journal
from stressor.lab.simulation.cluster import SimCluster
from stressor.lab.simulation.incident import to_journal_records
from stressor.lab.simulation.latency import LatencyModel, count_busy_cores
from stressor.lab.simulation.scenarios import FSYNC_GATE
from stressor.model import Extension, LoadResult, Phase, RampStopReason, Termination, Verdict
from stressor.report.builder import build_report
from stressor.report.phases import collect_evidence, evaluate_phases
from stressor.report.status import render_status_text
from stressor.report.tui.state import DashboardState
from stressor.run.progress import ProgressPrinter
from stressor.workloads.registry import TRAITS_BY_KIND
from tests.support.journals import HEADER
from tests.support.ramp_plans import make_cpu_phase, make_cpu_ramp, make_search_plan

T = TypeVar("T")
EXTENSION = Extension(20.0, 16.0, 20.0)
RAMP_PHASE = make_cpu_phase(ramp=make_cpu_ramp(stride=5, max_steps=10), extension=EXTENSION)


@dataclass(slots=True)
class LimitedCluster(SimCluster):
    """From `limit_cores` on, fsync takes `fsync_s` and the load ends with `result`."""

    limit_cores: float = 99.0
    fsync_s: float = 0.005
    result: LoadResult = field(default_factory=lambda: LoadResult("cp", Verdict.PASS))

    def is_over_limit(self) -> bool:
        step, _ = self._last_loads.get("cp", (None, 0.0))
        return step is not None and count_busy_cores(step) >= self.limit_cores

    def read_signal(self, signal: str, source: str) -> float | None:
        is_slow = signal == FSYNC_GATE.signal and self.find_slowing_step("cp") and self.is_over_limit()
        return self.fsync_s if is_slow else SimCluster.read_signal(self, signal, source)

    def _report_result(self, after_s: float, index: int, result: LoadResult) -> None:
        SimCluster._report_result(self, after_s, index, self.result if self.is_over_limit() else result)


def simulate(*phases: Phase, seed: int = 1, has_probe: bool = True, **changes) -> SimCluster:
    plan = make_search_plan(*phases or (RAMP_PHASE,), has_probe=has_probe)
    sim = LimitedCluster(seed, random.Random(seed), plan, **changes)
    sim.run()
    return sim


def list_items(sim: SimCluster, kind: type[T]) -> list[T]:
    return [item for _, item in sim.history if isinstance(item, kind)]


def list_cores(sim: SimCluster) -> list[float]:
    return [round(count_busy_cores(start.step), 2) for start in list_items(sim, fx.StartLoad)]


def list_stop_reasons(sim: SimCluster) -> list[RampStopReason]:
    return [decision.stop.reason for decision in list_items(sim, fx.RecordDecision) if decision.stop]


def to_journal(sim: SimCluster) -> Journal:
    return Journal(HEADER, tuple(to_journal_records(sim)), is_truncated=False)


def evaluate_first_phase(sim: SimCluster) -> PhaseResult:
    return evaluate_phases(to_journal(sim))[0]


def find_knee(result: PhaseResult) -> float | None:
    return next((entry.value for entry in result.measurements if entry.name.startswith("knee")), None)


@pytest.mark.slow
def test_healthy_ramp_gives_a_capacity_result_and_passes() -> None:
    knee_cores = 2.7
    sim = simulate(latency=LatencyModel(knee_cores, noise=0.1))
    assert sim.exit_code == ExitCode.PASS
    report = build_report(to_journal(sim))
    capacity = report.phases[0].capacity
    assert report.exit_code == ExitCode.PASS
    assert capacity is not None
    assert (capacity.carried or 0.0) > 0.0
    assert (capacity.carried or 0.0) < knee_cores < (capacity.exceeded or 0.0)
    assert report.plan is not None
    assert (report.plan.steps, report.plan.spare_steps) == (len(list_cores(sim)), 0)


@pytest.mark.slow
def test_five_runs_agree_on_the_knee_within_a_tenth_of_the_node() -> None:
    runs = [simulate(seed=seed, latency=LatencyModel(2.5, noise=0.3)) for seed in range(5)]
    knees = [find_knee(evaluate_first_phase(sim)) or 0.0 for sim in runs]
    assert 2.3 <= min(knees) <= max(knees) <= 2.7
    assert max(sim.ended_s or 999.0 for sim in runs) < 200.0


@pytest.mark.slow
@pytest.mark.parametrize("noisy_step", range(4))
def test_one_noisy_step_gives_no_knee(noisy_step: int) -> None:
    sim = simulate(latency=LatencyModel(noisy_step=noisy_step))
    assert list_stop_reasons(sim) == [RampStopReason.CEILING]
    assert find_knee(evaluate_first_phase(sim)) is None


@pytest.mark.parametrize(("has_probe", "probe_until_s"), [(False, 0.0), (True, 0.0), (True, 30.0)])
def test_ramp_without_probe_data_finds_the_knee_with_readyz(has_probe: bool, probe_until_s: float) -> None:
    sim = simulate(has_probe=has_probe, latency=LatencyModel(2.5, noise=0.03, probe_until_s=probe_until_s))
    assert (list_cores(sim)[:5], list_stop_reasons(sim)) == ([1, 2, 3, 2.4, 2.6], [RampStopReason.BRACKETED])
    assert sim.exit_code == ExitCode.PASS


def test_i4_ramp_without_any_latency_does_not_rise() -> None:
    plan = make_search_plan(RAMP_PHASE, has_probe=False)
    sim = SimCluster(1, random.Random(1), replace(plan, sources={FSYNC_GATE.signal: ("cp",)}))
    assert (sim.run(), list_cores(sim)) == (ExitCode.INCONCLUSIVE, [1, 1])


def test_ramp_stops_before_a_gate_and_the_capacity_says_so() -> None:
    sim = simulate(limit_cores=2.0, fsync_s=0.08)
    assert (sim.exit_code, list_cores(sim)) == (ExitCode.PASS, [1, 2])
    result = evaluate_first_phase(sim)
    assert result.capacity is not None
    assert (result.capacity.carried, result.capacity.exceeded) == (2.0, None)
    assert "stopped before a gate: at 2 cores, fsync_p99_s on cp reached 80 ms" in result.capacity.limited_by
    assert [finding.code for finding in result.findings].count("ramp-stopped-early") == 1


def test_i3_nothing_is_refined_after_a_breach() -> None:
    sim = simulate(limit_cores=2.0, fsync_s=0.6)
    assert (sim.exit_code, list_cores(sim), list_stop_reasons(sim)) == (ExitCode.BREACH, [1, 2], [])


@pytest.mark.parametrize(
    "result",
    [
        LoadResult("cp", Verdict.FAIL),
        LoadResult("cp", Verdict.UNKNOWN, termination=Termination.OOM_KILL),
        LoadResult("cp", Verdict.UNKNOWN, {"pods_not_started_count": 3.0}),
    ],
)
def test_level_that_is_not_carried_is_a_result_and_blocks_no_later_phase(result: LoadResult) -> None:
    ramp = replace(make_cpu_ramp(stride=5), limits={"pods_not_started_count": 0.0})
    later = make_cpu_phase("later", needs=("cpu",), params={"load": "10%"})
    sim = simulate(make_cpu_phase(ramp=ramp), later, limit_cores=1.5, result=result, latency=LatencyModel(noise=0.02))
    assert (sim.exit_code, list_cores(sim)) == (ExitCode.PASS, [1, 2, 1.4, 1.6, 0.1])


def test_ramp_that_ends_on_invalid_steps_is_inconclusive_and_blocks_later_phases() -> None:
    later = make_cpu_phase("later", needs=("cpu",))
    sim = simulate(RAMP_PHASE, later, limit_cores=2.0, result=LoadResult("cp", Verdict.UNKNOWN))
    assert (sim.exit_code, list_cores(sim)) == (ExitCode.INCONCLUSIVE, [1, 2, 2])
    assert [skip.phase for skip in list_items(sim, fx.SkipPhase)] == ["later"]


def test_i4_leader_change_never_lets_the_ramp_rise() -> None:
    class ElectingCluster(SimCluster):
        def read_signal(self, signal: str, source: str) -> float | None:
            return float(self.at_s % 10 < 5) if signal == "etcd_is_leader" else super().read_signal(signal, source)

    plan = make_search_plan(RAMP_PHASE)
    sim = ElectingCluster(1, random.Random(1), replace(plan, sources={**plan.sources, "etcd_is_leader": ("cp",)}))
    assert (sim.run(), list_cores(sim)) == (ExitCode.INCONCLUSIVE, [1, 1])


def test_next_step_waits_until_latency_has_dropped() -> None:
    sim = simulate(latency=LatencyModel(0.7, noise=0.05, linger_s=12.0))
    finished_s = list_items(sim, ev.LoadFinished)[0].at_s
    assert 12.0 < list_items(sim, fx.StartLoad)[1].issued_at_s - finished_s < 17.0


def test_ramp_ends_if_latency_stays_high() -> None:
    sim = simulate(latency=LatencyModel(0.7, linger_s=500.0))
    assert (list_cores(sim), list_stop_reasons(sim)) == ([1], [RampStopReason.NOT_RECOVERED])


@pytest.mark.parametrize(("noise", "shortest_s", "longest_s"), [(0.02, 6.0, 9.0), (2.0, 20.0, 22.0)])
def test_idle_periods_extend_only_while_undecided(noise: float, shortest_s: float, longest_s: float) -> None:
    sim = simulate(make_cpu_phase(extension=Extension(20.0, 0.0, 20.0)), latency=LatencyModel(noise=noise))
    (phase,) = collect_evidence(to_journal(sim))
    assert phase.before is not None
    assert phase.after is not None
    assert shortest_s <= phase.before.length_s <= longest_s
    assert shortest_s - 3.0 <= phase.after.length_s <= longest_s


def test_baseline_leaves_out_latency_that_is_still_high_from_the_previous_phase() -> None:
    first = make_cpu_phase(params={"workers": 4, "load": "100%"}, extension=Extension(cool_down_s=40.0))
    second = make_cpu_phase("second", extension=Extension(baseline_s=20.0))
    sim = simulate(first, second, latency=LatencyModel(1.0, noise=0.05, linger_s=15.0))
    before = collect_evidence(to_journal(sim))[1].before
    assert before is not None
    assert before.from_s > list_items(sim, ev.LoadFinished)[0].at_s + 14.0
    assert before.length_s >= 6.0


def test_only_undecided_written_steps_are_repeated_and_none_without_an_extension() -> None:
    steps = tuple({"workers": workers, "load": "100%"} for workers in (1, 2, 4))
    phase, latency = make_cpu_phase(steps=steps, extension=Extension(20.0, 24.0)), LatencyModel(2.0, noise=0.1)
    sim = simulate(phase, latency=latency)
    assert (list_cores(sim), evaluate_first_phase(sim).verdict) == ([1, 2, 2, 2, 4], Verdict.PASS)
    fixed = simulate(replace(phase, extension=None), latency=latency)
    assert (list_cores(fixed), list_items(fixed, fx.RecordDecision)) == ([1, 2, 4], [])


def test_progress_status_and_screen_count_only_the_steps_that_can_still_run() -> None:
    sim = simulate(RAMP_PHASE, make_cpu_phase("later"), limit_cores=2.0, fsync_s=0.08)
    output = io.StringIO()
    printer = ProgressPrinter(0.0, screen=output, verbose=True)
    state, _ = start_run(sim.plan, TRAITS_BY_KIND)
    for event in list_items(sim, ev.Event):
        state, effects = handle_event(state, event)
        printer.observe_event(state, event, effects)
    for text in ("step 2 of at most 11", "cooling: all gates ok; step 2 of 3", "step 3 of 3", "rising to 2 cores"):
        assert text in output.getvalue()
    journal, dashboard = to_journal(sim), DashboardState()
    assert "3 of 3 later" in render_status_text(build_report(journal), 0.0)
    dashboard.apply_records(journal.records)
    assert [step.index for step in dashboard.plan.steps] == [0, 1, 10]
    first, later = collect_evidence(journal)
    assert first.after == later.before
    assert first.ramp == RAMP_PHASE.ramp


def test_latency_log_keeps_a_bounded_number_of_windows() -> None:
    log, rng = LatencyLog(0.0), random.Random(0)
    for second in range(1, 2 * MAX_WINDOWS):
        log = log.add_probe_windows(LatencyModel().draw_windows("cp", None, float(second), 10.0, rng))
    assert {len(servers["cp"]) for servers in log.series.values()} == {MAX_WINDOWS}
