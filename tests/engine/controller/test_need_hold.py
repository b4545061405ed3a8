"""The hold of the need is watched with a search's margins, from its fill through its first five minutes."""

from copy import copy
from dataclasses import dataclass, field

import pytest

from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import RampStopReason, StepPart
from stressor.base.model.signals import (
    HEALTH_GATE,
    HEALTH_SIGNAL,
    Comparison,
    Gate,
    ProbeVerb,
    ProbeWindow,
    Trip,
    TripLimit,
)
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.engine.controller.state import Stage
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from tests.support.controller_scenario import ControllerScenario

FSYNC = "etcd_wal_fsync_p99_s"
GATES = (
    Gate(FSYNC, Comparison.ABOVE, 0.1, hold_s=10.0),
    Gate(READY_SIGNAL, Comparison.BELOW, 1.0, hold_s=3.0),
    Gate(LEADER_CHANGES_SIGNAL, Comparison.ABOVE, 1.0, window_s=300.0),
    Gate(DB_SIZE_SIGNAL, Comparison.ABOVE, 1000.0),
    HEALTH_GATE,
)
HEALTHY = {DB_SIZE_SIGNAL: 100.0, FSYNC: 0.004, READY_SIGNAL: 1.0, LEADER_CHANGES_SIGNAL: 0.0, HEALTH_SIGNAL: 1.0}
NEAR_GATE, INVALID_STEP = RampStopReason.NEAR_GATE, RampStopReason.INVALID_STEP


def plan_hold(fill_nodes=NODES, *, need=True):
    fill = StepPart("pods_held", fill_nodes, {"held_pods": 4}, 3600.0, fill_s=60.0, drain_s=60.0)
    times = {"warm_up_s": 5.0, "hold_s": 3600.0, "deadline_s": 3900.0}
    step = make_step(phase="soak", kind="soak", params={"need": need}, gates=GATES, parts=(fill,), **times)
    sources = {**dict.fromkeys(HEALTHY, ("cp",)), HEALTH_SIGNAL: ("shop",)}
    watched = {
        "sources": sources,
        "periods_s": dict.fromkeys(HEALTHY, 2.0),
        "limits": (TripLimit(Trip.ETCD_FSYNC, 0.5, 0.0),),
    }
    return make_plan(step, probe_rate_per_s=10.0, probe_write_phases=("soak",), deadline_s=4200.0, **watched)


@dataclass
class HoldScenario(ControllerScenario):
    plan: object = field(default_factory=plan_hold)

    def run_for(self, seconds, signals=None, writes_s=(0.02,) * 6):
        """Without `writes_s`, the probe is silent."""
        for _ in range(seconds):
            self.send_events(*(ev.GuardAcknowledged(self.at_s, host, "beat", 0.01) for host in self.plan.guarded))
            for signal, value in (HEALTHY | (signals or {})).items():
                if self.at_s % 2 == 0 or signal == READY_SIGNAL:
                    self.send_sample(value, signal, self.plan.sources[signal][0])
            if writes_s:
                window = ProbeWindow("cp", ProbeVerb.WRITE, self.at_s - 1, self.at_s, count_by_bucket(writes_s))
                self.send_events(ev.ProbeMeasured(self.at_s, (window,)))
            self.tick(1.0)
        return self

    def advance_to(self, stage):
        self.arm_guards().run_for(4).send_events(ev.LoadCreated(self.at_s, 0))
        self.run_for(2).report_load_seen(*self.state.step.parts[0].nodes)
        if stage is not Stage.FILLING:
            self.send_events(ev.PodsFilled(self.at_s, 0)).run_for(2)
        if stage in (Stage.APPEARING, Stage.LOADING):
            self.report_created()
        if stage is Stage.LOADING:
            self.report_load_seen()
        assert self.stage is stage
        return self

    def prove_clean(self, signals=None):
        for _ in range(90):
            if self.stage not in (Stage.ENDING, Stage.PROVING):
                break
            self.report_proofs().run_for(1, signals)
        return self

    def list_stop_reasons(self):
        return [effect.stop.reason for effect in self.effects if isinstance(effect, fx.RecordDecision)]


TROUBLE = {
    "slow fsyncs": (8, {"signals": {FSYNC: 0.128}}, NEAR_GATE),
    "unanswered /readyz": (4, {"signals": {READY_SIGNAL: None}}, NEAR_GATE),
    "leader change": (2, {"signals": {LEADER_CHANGES_SIGNAL: 1.0}}, NEAR_GATE),
    "failing service": (4, {"signals": {HEALTH_SIGNAL: 0.0}}, NEAR_GATE),
    "slow server": (5, {"writes_s": (0.7,) * 6}, NEAR_GATE),
    "silent probe": (8, {"writes_s": ()}, INVALID_STEP),
}


@pytest.mark.parametrize("stage", [Stage.FILLING, Stage.APPEARING, Stage.LOADING])
@pytest.mark.parametrize("trouble", TROUBLE)
def test_margin_ends_the_hold_and_the_run_ends_without_a_stop(stage, trouble):
    seconds, readings, reason = TROUBLE[trouble]
    run = HoldScenario().advance_to(stage).run_for(seconds, **readings)
    assert (run.stage, run.list_stop_reasons()) == (Stage.ENDING, [reason])
    run.prove_clean().run_for(10).report_cleaned()
    assert (run.stage, run.state.stop, run.list_stop_reasons()) == (Stage.ENDED, None, [reason])
    assert run.count_effects(fx.AddLoad) == (stage is not Stage.FILLING)


def test_other_soaks_have_no_margins():
    run = HoldScenario(plan_hold(need=False)).advance_to(Stage.LOADING).run_for(8, {FSYNC: 0.128})
    assert (run.stage, run.list_stop_reasons()) == (Stage.LOADING, [])


def test_database_may_grow_as_far_as_in_a_search():
    run = HoldScenario().advance_to(Stage.LOADING).run_for(8, {DB_SIZE_SIGNAL: 900.0})
    assert (run.stage, run.list_stop_reasons()) == (Stage.LOADING, [])


def test_margin_during_the_launch_is_recorded_at_once_and_ends_the_hold_after_the_launch():
    run = HoldScenario().advance_to(Stage.STARTING).run_for(2, {LEADER_CHANGES_SIGNAL: 1.0})
    assert (run.stage, run.list_stop_reasons()) == (Stage.STARTING, [NEAR_GATE])
    assert run.report_created().run_for(1).stage is Stage.ENDING


def test_misses_a_stall_and_two_slow_fsyncs_do_not_end_the_hold_or_hide_a_margin():
    run = HoldScenario().advance_to(Stage.LOADING).run_for(20, writes_s=(1.5, 0.02, 0.02, 0.02))
    for _ in range(2):
        run.run_for(2, {FSYNC: 0.4, READY_SIGNAL: None}, (1.5,) * 6).run_for(20)
    assert (run.stage, run.list_stop_reasons()) == (Stage.LOADING, [])
    assert run.run_for(4, {READY_SIGNAL: None}).stage is Stage.ENDING


def test_after_five_minutes_only_the_gates_apply_and_no_request_is_kept():
    run = HoldScenario().advance_to(Stage.LOADING).run_for(295)
    assert copy(run).run_for(8, {FSYNC: 0.128}).stage is Stage.ENDING
    run.run_for(15).run_for(8, {FSYNC: 0.128})
    assert (run.stage, run.state.capacity.requests.servers, run.state.search.windows) == (Stage.LOADING, {}, ())
    assert run.run_for(6, {FSYNC: 0.128}).state.stop.reason is StopReason.THRESHOLD


@pytest.mark.parametrize(("failing_s", "has_stopped"), [(40, False), (70, True)])
def test_service_gets_a_minute_to_recover(failing_s, has_stopped):
    failing = {HEALTH_SIGNAL: 0.0}
    run = HoldScenario().advance_to(Stage.LOADING).run_for(70).run_for(4, failing).prove_clean(failing)
    run.run_for(failing_s, failing).run_for(10)
    assert (run.state.stop is not None, run.list_stop_reasons()) == (has_stopped, [NEAR_GATE])


def test_i5_node_without_a_pod_of_the_fill_is_expected_only_with_its_own_load():
    run = HoldScenario(plan_hold(NODES[:1])).advance_to(Stage.FILLING).run_for(2, {LEADER_CHANGES_SIGNAL: 1.0})
    assert (run.prove_clean().stage, run.state.stop) == (Stage.COOLING, None)
    assert HoldScenario(plan_hold(NODES[:1])).advance_to(Stage.STARTING).state.unseen == {NODES[1]}
