"""Collecting each phase's evidence from a journal."""

from dataclasses import replace

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.evidence import StepFact, TimeWindow
from stressor.findings import evaluate_phase
from stressor.model import LoadResult, Verdict
from stressor.report.evidence import evidence
from tests.report.journals import (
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


def cooling() -> list[tuple[float, str, object]]:
    """A run whose load is proven dead, before its cleanup."""
    return [item for item in build_passed_run() if item[0] < 68.0 and item[1] != "effect.CleanUp"]


def test_a_phase_has_its_load_and_the_quiet_around_it() -> None:
    found = evidence(build_journal([*cooling(), build_sample_item(80.0, 1.0)]))
    assert [one.phase for one in found] == ["disk"]
    (step,) = found[0].steps
    assert step.held == TimeWindow(7.5, 67.0)
    assert step.seen == {"node1": 33, "node2": 33}
    assert {result.node for result in step.results} == {"node1", "node2"}
    assert (found[0].before, found[0].after) == (TimeWindow(0.4, 6.1), TimeWindow(67.6, 80.0))
    (series,) = found[0].get_series("etcd_wal_fsync_slow_count")
    assert series.get_readings(TimeWindow(5.0, 6.0)) == ((5.0, 0.0), (6.0, None))
    assert series.period_s == 1.0


def test_the_quiet_after_the_last_phase_is_its_cool_down() -> None:
    """Cleanup triggers further proofs, and loads the API."""
    story = cooling()
    cleaning = build_effect_item(97.6, fx.CleanUp(suspend_only=False))
    late = [(t + 32.0, kind, data) for t, kind, data in story if kind == "event.HostProven"]
    (phase,) = evidence(build_journal([*story, cleaning, *late, build_sample_item(105.0, 1.0)]))
    assert phase.after == TimeWindow(67.6, 97.6)


def test_what_storage_proved_before_the_run_is_known_to_its_phases() -> None:
    plan = replace(PLAN, storage_apart={"far1": "by Ceph's CRUSH rules"})
    later = [item for item in build_passed_run() if item[1] != "note.Plan"]
    (phase,) = evidence(build_journal([(0.0, "note.Plan", plan), *later]))
    assert phase.isolation_proofs == {"far1": "by Ceph's CRUSH rules"}


def test_what_is_noted_after_the_end_was_not_watched() -> None:
    late = (900.0, "note.Fact", {"step": 0, "topic": "etcd_db", "data": {"n": 1}})
    (phase,) = evidence(build_journal([*cooling(), build_sample_item(80.0, 1.0), late]))
    assert phase.after == TimeWindow(67.6, 80.0)
    assert phase.steps[0].facts == (StepFact(900.0, "etcd_db", {"n": 1}),)


def test_the_warm_up_does_not_count_and_steps_of_a_phase_belong_together() -> None:
    warm = replace(STEP, warm_up_s=5.0)
    again = replace(warm, index=1)
    items = [*build_armed_run()]
    for start_s, step in ((10.0, warm), (50.0, again)):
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
    (phase,) = evidence(build_journal(items))
    assert [step.held for step in phase.steps] == [TimeWindow(17.0, 30.0), TimeWindow(57.0, 70.0)]
    assert phase.steps[0].seen == {"node1": 4, "node2": 2}
    assert phase.steps[1].facts == (StepFact(59.0, "pods", {"n": 3}),)


def test_load_is_held_no_longer_than_it_was_asked_to_run() -> None:
    """Results arrive late through the API. The first node's load ends first."""
    short = build_effect_item(6.1, fx.StartLoad(replace(STEP, hold_s=50.0), 6.1))
    first = build_event_item(ev.LoadSeen(7.0, "node1", 2, ("fio",)))
    items = [one for item in build_passed_run() for one in ((short, first) if "Start" in item[1] else (item,))]
    (phase,) = evidence(build_journal(items))
    assert phase.steps[0].held == TimeWindow(7.5, 57.0)


def test_api_load_is_held_from_its_first_request_on_and_no_guard_sees_it() -> None:
    step = replace(STEP, kind="api", nodes=("node1",), hold_s=5.0)
    items = [
        *build_armed_run(),
        build_effect_item(10.0, fx.StartLoad(step, 10.0)),
        build_event_item(ev.LoadCreated(12.0, 0)),
        *(build_effect_item(t, fx.GrantRequests(0, 2, t + 1.0)) for t in (12.2, 12.5, 17.2)),
        build_event_item(ev.LoadFinished(18.9, 0, LoadResult("node1", Verdict.PASS, {}))),
    ]
    (phase,) = evidence(build_journal(items))
    assert phase.steps[0].held == TimeWindow(12.2, 17.2)
    assert phase.steps[0].seen == {}


def test_a_server_that_waited_for_its_client_is_held_with_it() -> None:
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
    (phase,) = evidence(build_journal(items))
    assert phase.steps[0].held == TimeWindow(19.0, 24.0)


def test_a_stop_ends_what_was_held() -> None:
    ((step,),) = (one.steps for one in evidence(build_journal(build_aborted_run())))
    assert (step.held, step.stopped, step.results) == (TimeWindow(7.5, 12.102), True, ())


def test_load_that_ends_within_its_warm_up_held_nothing() -> None:
    items = build_passed_run()
    long = build_effect_item(6.1, fx.StartLoad(replace(STEP, warm_up_s=600.0), 6.1))
    items = [long if kind == "effect.StartLoad" else (t, kind, data) for t, kind, data in items]
    (phase,) = evidence(build_journal(items))
    assert phase.steps[0].held is None


def test_a_run_that_was_killed_has_held_no_known_time() -> None:
    (phase,) = evidence(build_truncated_journal())
    assert phase.after is None
    assert (phase.steps[0].held, phase.steps[0].results) == (None, ())
    assert evidence(build_journal([])) == ()


@pytest.mark.parametrize("landed", ["node1", "node3"])
def test_load_that_landed_on_the_wrong_node_is_invalid_although_its_tool_passed(
    landed: str,
) -> None:
    """node2's load lands on node1, or on a host that should have none."""
    moved = [
        (at_s, kind, replace(data, host=landed))
        if isinstance(data, ev.LoadSeen) and data.host == "node2"
        else (at_s, kind, data)
        for at_s, kind, data in build_passed_run()
    ]
    (phase,) = evidence(build_journal(moved))
    assert [result.verdict for result in phase.steps[0].results] == [Verdict.PASS] * 2
    found = evaluate_phase(phase)
    assert found.verdict is Verdict.UNKNOWN
    assert "step 0: node2: no guard saw the load" in found.reasons
