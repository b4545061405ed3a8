"""The controller's invariants, numbered as in ARCHITECTURE.md."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import PROVEN, HostProof, HostState, LoadResult, StopReason, Verdict
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import handle_event
from stressor.engine.controller.state import STOPPED_STAGES, RunState, Stage
from stressor.engine.controller.stop import ABORT_BUDGET_S, SSH_KILL_AFTER_S, SSH_KILL_RETRY_S
from stressor.lab.simulation.scenarios import HOSTS, NODES, make_plan, make_step
from tests.engine.controller.test_step_end import end_loaded_step
from tests.support.controller_scenario import WARN_GATE, ControllerScenario
from tests.support.simulated_stages import add_stages

PLAN = make_plan(make_step(deadline_s=20.0), make_step(1, deadline_s=20.0))
hosts = st.sampled_from((*HOSTS, "stranger"))
indexes = st.integers(0, 2)
durations = st.sampled_from((None, 0.0, 0.2, 30.0))
proofs = st.builds(HostProof, hosts, st.sampled_from(HostState), took_s=durations)
values = st.sampled_from((0.005, 0.5, None, float("nan")))
results = st.builds(LoadResult, hosts, st.sampled_from(Verdict))


text = st.just("x")
samples = values.map(lambda v: Sample(4.0, "fsync_p99_s", "cp", v))
event_strategy = st.one_of(
    st.tuples(st.just(ev.Tick), st.sampled_from((0.0, 0.0, 0.0, 5.0))),
    st.tuples(st.just(ev.SampleTaken), samples),
    st.tuples(st.just(ev.GuardArmed), hosts, st.just(())),
    st.tuples(st.just(ev.GuardRefused), hosts, text, st.sampled_from((None, "r0"))),
    st.tuples(st.just(ev.GuardAcknowledged), hosts, st.just("kill"), st.just(0.1)),
    st.tuples(st.just(ev.GuardLost), hosts, text),
    st.tuples(st.just(ev.GuardTripped), hosts, st.sampled_from(("beat", "tombstone"))),
    st.tuples(st.just(ev.LoadCreated), indexes, st.sampled_from((1, 8))),
    st.tuples(st.just(ev.StartDropped), indexes, text, st.integers(0, 2)),
    st.tuples(st.just(ev.LoadSeen), hosts, st.integers(0, 2), st.just(())),
    st.tuples(st.just(ev.LoadFinished), indexes, results),
    st.tuples(st.just(ev.HostProven), proofs),
    st.tuples(st.just(ev.StopRequested), st.sampled_from(StopReason), text),
    st.tuples(st.just(ev.CleanupDone), st.booleans(), text),
)
TimedEvent = tuple[float, tuple[Any, ...]]
spans = st.sampled_from((0.0, 0.25, 1.0, 10.0))
event_sequences = st.lists(st.tuples(spans, event_strategy), max_size=8)
STAGE_COUNT = 6


def apply_event(scenario: ControllerScenario, event_spec: TimedEvent) -> None:
    """Advance the clock, then deliver the event."""
    after_s, (kind, *rest) = event_spec
    scenario.at_s += after_s
    scenario.send_events(kind(scenario.at_s, *rest))


def build_story(stages: int, event_specs: list[TimedEvent], plan: Plan = PLAN) -> ControllerScenario:
    """Advance a healthy run by `stages`, then apply arbitrary events."""
    scenario = ControllerScenario(plan)
    transitions = (
        scenario.advance_to_starting,
        scenario.report_created,
        scenario.report_load_seen,
        scenario.report_finished,
        scenario.report_proofs,
        lambda: scenario.run_healthy(2.0),
    )
    for advance in transitions[:stages]:
        advance()
    for event_spec in event_specs:
        apply_event(scenario, event_spec)
    return scenario


stories = st.builds(build_story, st.integers(0, STAGE_COUNT), event_sequences)


def test_i1_no_start_before_all_guards_and_gates_are_ready() -> None:
    scenario = ControllerScenario().arm_guards("cp", "n1").run_healthy(10.0)
    assert scenario.count_effects(fx.StartLoad) == 0
    scenario.arm_guards("n2")
    for _ in range(10):
        scenario.send_sample(None).tick()
    assert scenario.count_effects(fx.StartLoad) == 0
    assert scenario.send_sample(0.005).tick().count_effects(fx.StartLoad) == 1


@settings(max_examples=30, deadline=None)
@given(stories)
def test_i1_holds_after_any_events(scenario: ControllerScenario) -> None:
    if scenario.count_effects(fx.StartLoad):
        assert scenario.state.armed >= frozenset(HOSTS)


STARTING_EFFECTS = fx.StartLoad | fx.ArmGuards | fx.SendHeartbeat


@settings(max_examples=40, deadline=None)
@given(stories, event_sequences)
def test_i3_aborting_is_absorbing(scenario: ControllerScenario, event_specs: list[TimedEvent]) -> None:
    scenario.request_stop()
    if scenario.state.stop is None:
        return
    for event_spec in event_specs:
        apply_event(scenario, event_spec)
        assert not [e for e in scenario.last_effects if isinstance(e, STARTING_EFFECTS)]
        assert scenario.stage in STOPPED_STAGES


def test_i4_stale_fires_like_a_breach() -> None:
    scenario = ControllerScenario().advance_to_loading()
    last_valid_s = scenario.at_s - 0.25
    while not scenario.is_at(Stage.ABORTING):
        _ack_heartbeats(scenario).send_sample(None).tick()
    assert 3.0 < scenario.at_s - last_valid_s <= 3.25
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.STALE


def test_many_hosts_have_longer_to_arm() -> None:
    scenario = ControllerScenario(make_plan(guarded=tuple(f"n{number}" for number in range(200))))
    assert (scenario.tick(99.0).exit_code, scenario.tick(2.0).exit_code) == (None, ExitCode.REFUSED)


def test_i4_run_without_observed_load_is_inconclusive() -> None:
    scenario = (
        ControllerScenario()
        .advance_to_starting()
        .report_created()
        .report_finished()
        .run_healthy(63.0)
        .report_proofs()
        .run_healthy(2.5)
        .report_cleaned()
    )
    assert scenario.exit_code == ExitCode.INCONCLUSIVE


@pytest.mark.parametrize(("pods", "seen"), [(1, ("n1",)), (3, ("n1", "n2"))])
def test_i5_pod_reported_as_ended_may_still_start(pods: int, seen: tuple[str, ...]) -> None:
    scenario = (
        ControllerScenario().advance_to_starting().send_events(ev.LoadCreated(2.25, 0, pods)).report_load_seen(*seen)
    )
    scenario.report_finished(verdict=Verdict.UNKNOWN).run_healthy(5.0).report_load_seen(
        "n1"
    ).report_proofs().run_healthy(45.0)
    assert (scenario.stage, scenario.count_effects(fx.ProveClean)) == (Stage.PROVING, 0)
    detail = "load is still running on n2, although the API reports it as ended"
    assert scenario.report_load_seen("n2").last_effects[0] == fx.StopLoad(StopReason.LEFTOVERS, detail, None)


@settings(max_examples=40, deadline=None)
@given(stories)
def test_i5_no_exit_0_or_99_without_proof_of_every_guarded_host(scenario: ControllerScenario) -> None:
    if scenario.exit_code in (ExitCode.PASS, ExitCode.BREACH):
        states = {scenario.state.proofs[h].state for h in HOSTS}
        assert states <= PROVEN


def test_i10_running_load_is_scanned_rarely() -> None:
    scenario = ControllerScenario().advance_to_loading()
    before = scenario.count_effects(fx.WatchLoad)
    assert scenario.run_healthy(11.0).count_effects(fx.WatchLoad) - before in (1, 2)


@settings(max_examples=30, deadline=None)
@given(stories, event_strategy)
def test_i9_event_handling_is_deterministic(scenario: ControllerScenario, event_spec: tuple[Any, ...]) -> None:
    event = event_spec[0](scenario.at_s, *event_spec[1:])
    before: RunState = replace(scenario.state)
    assert handle_event(scenario.state, event) == handle_event(before, event)
    assert scenario.state == before


@settings(max_examples=30, deadline=None)
@given(stories)
def test_complaint_47_ticks_alone_end_a_run_from_any_state(scenario: ControllerScenario) -> None:
    for _ in range(300):
        scenario.tick(0.5)
    assert scenario.is_at(Stage.ENDED)


def test_a_pass_needs_load_that_was_seen_and_died() -> None:
    scenario = (
        ControllerScenario().advance_to_loading().run_healthy(5.0).report_finished().report_proofs().run_healthy(2.5)
    )
    assert (scenario.stage, fx.CleanUp(suspend_only=False) in scenario.effects) == (Stage.CLEANING, True)
    assert scenario.report_cleaned().exit_code == ExitCode.PASS
    assert scenario.last_effects[0] == fx.Disarm()


def test_a_lost_guard_before_load_is_a_refusal() -> None:
    scenario = ControllerScenario().arm_guards().send_events(ev.GuardLost(1.0, "n1", "eof"))
    assert (scenario.exit_code, scenario.count_effects(fx.StopLoad)) == (ExitCode.REFUSED, 0)


@pytest.mark.parametrize(("prove", "code"), [(True, 99), (False, 98)])
def test_a_lost_guard_under_load_is_a_kill(prove: bool, code: int) -> None:
    scenario = ControllerScenario().advance_to_loading()
    scenario.send_events(ev.GuardLost(scenario.at_s, "n1", "eof"))
    assert scenario.count_effects(fx.StopLoad) == 1
    if prove:
        scenario.report_proofs()
    assert scenario.run_healthy(ABORT_BUDGET_S + 1).report_cleaned().exit_code == code


def test_held_lock_exits_with_lock_held() -> None:
    scenario = ControllerScenario().send_events(ev.GuardRefused(1.0, "n1", "busy", lock_holder="r0"))
    assert scenario.exit_code == ExitCode.LOCK_HELD


def test_a_late_tick_stops_load_but_not_arming() -> None:
    assert ControllerScenario().tick(lateness_s=30.0).is_at(Stage.ARMING)
    assert ControllerScenario().advance_to_loading().tick(lateness_s=1.0).is_at(Stage.LOADING)
    scenario = ControllerScenario().advance_to_loading().tick(lateness_s=1.01)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.LATE_TICK


@pytest.mark.parametrize(("index", "created", "code"), [(0, 0, ExitCode.REFUSED), (0, 1, None), (1, 0, None)])
def test_a_dropped_start_is_a_refusal_only_if_no_job_ever_existed(index: int, created: int, code: int | None) -> None:
    scenario = ControllerScenario(PLAN).advance_to_starting()
    if index:
        scenario.report_created().report_load_seen().report_finished().report_proofs().run_healthy(2.5)
    scenario.send_events(ev.StartDropped(scenario.at_s, index, "late", created))
    assert (scenario.exit_code, scenario.is_at(Stage.ABORTING)) == (code, code is None)
    assert scenario.state.stop.detail == ("load not started: late" if code is None else "late")


def test_complaint_25_ctrl_c_ends_every_wait_at_once() -> None:
    waiting = [
        ControllerScenario(),
        ControllerScenario().arm_guards(),
        end_loaded_step(),
        ControllerScenario(add_stages(make_plan(make_step(kind="soak")))).advance_to_starting().report_created(),
    ]
    waiting += [build_story(stages, []) for stages in range(1, STAGE_COUNT)]
    assert {scenario.stage for scenario in waiting} == set(Stage) - STOPPED_STAGES
    for scenario in waiting:
        assert scenario.request_stop().stage in STOPPED_STAGES


STOP_TRIGGERS: Mapping[StopReason, Callable[[ControllerScenario], ControllerScenario]] = {
    StopReason.OPERATOR: lambda scenario: scenario.request_stop(),
    StopReason.THRESHOLD: lambda scenario: scenario.send_sample(0.5),
    StopReason.GUARD_LOST: lambda scenario: scenario.send_events(ev.GuardLost(scenario.at_s, "n1", "eof")),
    StopReason.LATE_TICK: lambda scenario: scenario.tick(lateness_s=5.0),
}


@pytest.mark.parametrize("reason", STOP_TRIGGERS)
def test_complaint_27_every_stop_reason_kills_and_cleans_up(reason: StopReason) -> None:
    scenario = STOP_TRIGGERS[reason](ControllerScenario().advance_to_loading())
    assert [e.reason for e in scenario.last_effects if isinstance(e, fx.StopLoad)] == [reason]
    assert scenario.report_proofs().last_effects == (fx.CleanUp(suspend_only=True),)
    assert scenario.report_cleaned().is_at(Stage.ENDED)


def test_ctrl_c_before_load_is_130() -> None:
    assert ControllerScenario().arm_guards().request_stop().exit_code == ExitCode.INTERRUPTED


@pytest.mark.parametrize(("prove", "code"), [(True, 130), (False, 98)])
def test_ctrl_c_under_load_is_130_only_with_proof(prove: bool, code: int) -> None:
    scenario = ControllerScenario().advance_to_loading().request_stop()
    if prove:
        scenario.report_proofs()
    assert scenario.run_healthy(ABORT_BUDGET_S + 1).report_cleaned().exit_code == code


def test_frozen_guard_gets_repeated_ssh_kills_within_the_budget() -> None:
    scenario = ControllerScenario().advance_to_loading().request_stop().report_proofs("cp", "n2")
    stopped_s, kill_times_s = scenario.at_s, []
    while scenario.is_at(Stage.ABORTING):
        scenario.tick()
        kill_times_s += [scenario.at_s - stopped_s for e in scenario.last_effects if e == fx.KillOverSsh("n1")]
    assert SSH_KILL_AFTER_S < kill_times_s[0] <= SSH_KILL_AFTER_S + 0.25
    assert all(SSH_KILL_RETRY_S < b - a <= SSH_KILL_RETRY_S + 0.5 for a, b in pairwise(kill_times_s))
    assert len(kill_times_s) == 4
    assert ABORT_BUDGET_S < scenario.at_s - stopped_s <= ABORT_BUDGET_S + 0.25
    assert scenario.report_cleaned().exit_code == ExitCode.NOT_PROVEN_DEAD


def test_survivors_replace_a_proof_but_silence_does_not() -> None:
    scenario = ControllerScenario().advance_to_loading().request_stop().report_proofs("n1")
    assert "n1" not in scenario.report_proofs("n1", state=HostState.UNREACHABLE).state.list_unproven(HOSTS)
    assert "n1" in scenario.report_proofs("n1", state=HostState.SURVIVORS).state.list_unproven(HOSTS)


def test_warning_is_emitted_once_and_does_not_stop() -> None:
    scenario = ControllerScenario(make_plan(make_step(gates=(*PLAN.steps[0].gates, WARN_GATE)))).advance_to_loading()
    scenario.send_sample(0.05).send_sample(0.05)
    assert (scenario.count_effects(fx.WarnOperator), scenario.is_at(Stage.LOADING)) == (1, True)


def test_load_past_its_deadline_is_stopped() -> None:
    scenario = ControllerScenario().advance_to_loading().run_healthy(60.5)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.DEADLINE


def test_complaint_45_load_that_never_appears_is_stopped() -> None:
    scenario = ControllerScenario().advance_to_starting().report_created().report_load_seen(NODES[0]).run_healthy(45.5)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.START_FAILED
    assert "n2" in scenario.state.stop.detail


def _ack_heartbeats(scenario: ControllerScenario) -> ControllerScenario:
    return scenario.send_events(*(ev.GuardAcknowledged(scenario.at_s, h, "beat", 0.01) for h in HOSTS))


def test_i5_several_pods_per_node_need_a_proof_after_the_start_deadline() -> None:
    scenario = ControllerScenario().advance_to_starting()
    scenario.send_events(ev.LoadCreated(scenario.at_s, 0, 8)).report_load_seen()
    assert scenario.is_at(Stage.LOADING)
    until_s = scenario.state.arrivals_until_s
    assert until_s is not None
    scenario.request_stop()
    assert fx.CleanUp(suspend_only=True) in scenario.last_effects
    scenario.report_proofs()
    while scenario.at_s < until_s:
        assert scenario.is_at(Stage.ABORTING)
        scenario.tick(5.0)
    # Every node is asked again, even if it was clean.
    assert fx.ProveClean(NODES) in scenario.effects
    assert scenario.state.list_unproven(HOSTS) == NODES
    scenario.at_s += 1.0
    scenario.report_proofs().report_cleaned()
    assert scenario.exit_code == ExitCode.INTERRUPTED


def test_late_pods_are_not_awaited_after_the_start_deadline() -> None:
    scenario = ControllerScenario(make_plan(make_step(hold_s=80.0, deadline_s=200.0))).advance_to_starting()
    scenario.send_events(ev.LoadCreated(scenario.at_s, 0, 8)).report_load_seen().run_healthy(63.0)
    assert scenario.is_at(Stage.LOADING)
    assert scenario.state.arrivals_until_s is None
