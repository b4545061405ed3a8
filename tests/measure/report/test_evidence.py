"""Collecting each phase's evidence from a journal."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.results.phases import collect_evidence
from stressor.measure.workloads.base.analysis import StepFact, TimeWindow
from tests.support.journals import (
    PLAN,
    STEP,
    build_aborted_run,
    build_armed_run,
    build_effect_item,
    build_event_item,
    build_journal,
    build_passed_run,
    build_proof_item,
    build_sample_item,
    build_truncated_journal,
)


def build_cooling_run() -> list[tuple[float, str, object]]:
    """A run whose load is proven dead, before its cleanup."""
    return [item for item in build_passed_run() if item[0] < 68.0 and item[1] != "effect.CleanUp"]


def test_phase_has_load_window_and_idle_windows() -> None:
    phases = collect_evidence(build_journal([*build_cooling_run(), build_sample_item(80.0, 1.0)]))
    assert [item.phase for item in phases] == ["disk"]
    (step,) = phases[0].steps
    assert step.held == TimeWindow(7.5, 67.0)
    assert step.seen == {"node1": 33, "node2": 33}
    assert {result.node for result in step.results} == {"node1", "node2"}
    assert (phases[0].before, phases[0].after) == (TimeWindow(0.4, 6.1), TimeWindow(67.6, 80.0))
    (series,) = phases[0].get_series("etcd_wal_fsync_slow_count")
    assert series.get_readings(TimeWindow(5.0, 6.0)) == ((5.0, 0.0), (6.0, None))
    assert series.period_s == 1.0


def test_idle_window_after_last_phase_ends_at_cleanup() -> None:
    """Cleanup triggers further proofs, and loads the API."""
    items = build_cooling_run()
    cleaning = build_effect_item(97.6, fx.CleanUp(suspend_only=False))
    late = [(t + 32.0, kind, data) for t, kind, data in items if kind == "event.HostProven"]
    (phase,) = collect_evidence(build_journal([*items, cleaning, *late, build_sample_item(105.0, 1.0)]))
    assert phase.after == TimeWindow(67.6, 97.6)


def test_storage_isolation_from_plan_reaches_evidence() -> None:
    plan = replace(PLAN, storage_apart={"far1": "by Ceph's CRUSH rules"})
    later = [item for item in build_passed_run() if item[1] != "note.Plan"]
    (phase,) = collect_evidence(build_journal([(0.0, "note.Plan", plan), *later]))
    assert phase.isolation_proofs == {"far1": "by Ceph's CRUSH rules"}


def test_late_note_does_not_extend_idle_window() -> None:
    late = (900.0, "note.Fact", {"step": 0, "topic": "etcd_db", "data": {"n": 1}})
    (phase,) = collect_evidence(build_journal([*build_cooling_run(), build_sample_item(80.0, 1.0), late]))
    assert phase.after == TimeWindow(67.6, 80.0)
    assert phase.steps[0].facts == (StepFact(900.0, "etcd_db", {"n": 1}),)


def test_warm_up_is_excluded_and_steps_are_grouped_by_phase() -> None:
    warm = replace(STEP, warm_up_s=5.0)
    second = replace(warm, index=1)
    items = [*build_armed_run()]
    for start_s, step in ((10.0, warm), (50.0, second)):
        result = LoadResult("node1", Verdict.PASS, {})
        items += [
            build_effect_item(start_s, fx.StartLoad(step, start_s)),
            build_event_item(ev.LoadSeen(start_s + 1, "node1", 2, ("fio",))),
            build_event_item(ev.LoadSeen(start_s + 2, "node2", 2, ("fio",))),
            build_event_item(ev.LoadSeen(start_s + 9, "node1", 4, ("fio",))),
            (start_s + 9, "note.Fact", {"step": step.index, "topic": "pods", "data": {"n": 3}}),
            build_event_item(ev.LoadFinished(start_s + 20, step.index, result)),
            build_event_item(ev.LoadFinished(start_s + 21, step.index, replace(result, node="node2"))),
            build_proof_item(start_s + 22, "node1"),
        ]
    (phase,) = collect_evidence(build_journal(items))
    assert [step.held for step in phase.steps] == [TimeWindow(17.0, 30.0), TimeWindow(57.0, 70.0)]
    assert phase.steps[0].seen == {"node1": 4, "node2": 2}
    assert phase.steps[1].facts == (StepFact(59.0, "pods", {"n": 3}),)


def test_load_window_is_capped_at_planned_hold() -> None:
    """Results arrive late through the API. The first node's load ends first."""
    short = build_effect_item(6.1, fx.StartLoad(replace(STEP, hold_s=50.0), 6.1))
    first = build_event_item(ev.LoadSeen(7.0, "node1", 2, ("fio",)))
    items = [record for item in build_passed_run() for record in ((short, first) if "Start" in item[1] else (item,))]
    (phase,) = collect_evidence(build_journal(items))
    assert phase.steps[0].held == TimeWindow(7.5, 57.0)


def test_api_load_window_starts_at_first_request() -> None:
    step = replace(STEP, kind="api", nodes=("node1",), hold_s=5.0)
    items = [
        *build_armed_run(),
        build_effect_item(10.0, fx.StartLoad(step, 10.0)),
        build_event_item(ev.LoadCreated(12.0, 0)),
        *(build_effect_item(t, fx.GrantRequests(0, 2, t + 1.0)) for t in (12.2, 12.5, 17.2)),
        build_event_item(ev.LoadFinished(18.9, 0, LoadResult("node1", Verdict.PASS, {}))),
    ]
    (phase,) = collect_evidence(build_journal(items))
    assert phase.steps[0].held == TimeWindow(12.2, 17.2)
    assert phase.steps[0].seen == {}


def test_network_window_starts_when_client_appears() -> None:
    """The second pod shows its load 7 s after the first, more than the step's whole time."""
    step = replace(STEP, kind="network", warm_up_s=1.0, hold_s=5.0)
    result = LoadResult("node1", Verdict.PASS, {})
    items = [
        *build_armed_run(),
        build_effect_item(10.0, fx.StartLoad(step, 10.0)),
        build_event_item(ev.LoadSeen(11.0, "node1", 1, ("iperf3",))),
        build_event_item(ev.LoadSeen(18.0, "node2", 1, ("iperf3",))),
        build_event_item(ev.LoadFinished(26.0, 0, result)),
    ]
    (phase,) = collect_evidence(build_journal(items))
    assert phase.steps[0].held == TimeWindow(19.0, 24.0)


def test_stop_ends_the_load_window() -> None:
    ((step,),) = (item.steps for item in collect_evidence(build_journal(build_aborted_run())))
    assert (step.held, step.stopped, step.results) == (TimeWindow(7.5, 12.102), True, ())


def test_load_that_ends_in_warm_up_has_no_window() -> None:
    items = build_passed_run()
    long = build_effect_item(6.1, fx.StartLoad(replace(STEP, warm_up_s=600.0), 6.1))
    items = [long if kind == "effect.StartLoad" else (t, kind, data) for t, kind, data in items]
    (phase,) = collect_evidence(build_journal(items))
    assert phase.steps[0].held is None


def test_killed_run_has_no_load_window() -> None:
    (phase,) = collect_evidence(build_truncated_journal())
    assert phase.after is None
    assert (phase.steps[0].held, phase.steps[0].results) == (None, ())
    assert collect_evidence(build_journal([])) == ()


@pytest.mark.parametrize("landed", ["node1", "node3"])
def test_load_on_wrong_node_is_invalid_although_tool_passed(landed: str) -> None:
    """node2's load lands on node1, or on a host that should have none."""
    moved = [
        (at_s, kind, replace(data, host=landed))
        if isinstance(data, ev.LoadSeen) and data.host == "node2"
        else (at_s, kind, data)
        for at_s, kind, data in build_passed_run()
    ]
    (phase,) = collect_evidence(build_journal(moved))
    assert [result.verdict for result in phase.steps[0].results] == [Verdict.PASS] * 2
    phase_result = evaluate_phase(phase)
    assert phase_result.verdict is Verdict.UNKNOWN
    assert "step 0: node2: no guard saw the load" in phase_result.reasons


@pytest.mark.parametrize("objectives", [{}, {"disk": DEFAULT_OBJECTIVE}])
def test_written_objective_is_told_from_the_default(objectives):
    run = [(0.0, "note.Plan", replace(PLAN, objectives=objectives)), *build_passed_run()[1:]]
    assert collect_evidence(build_journal(run))[0].is_objective_written is bool(objectives)
