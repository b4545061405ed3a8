"""When the controller lets the probe run and write."""

import random

import pytest

from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller import probe_grants
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.cluster import InvariantViolation, SimCluster, SimFault
from stressor.lab.simulation.scenarios import make_plan, make_step
from tests.support.controller_scenario import ControllerScenario

CPU = make_step(phase="cpu", kind="cpu", cool_down_s=2.0)
DISK = make_step(1, phase="disk", kind="disk", cool_down_s=2.0)


def start_scenario() -> ControllerScenario:
    return ControllerScenario(make_plan(CPU, DISK, probe_rate_per_s=10.0, probe_write_phases=("cpu",)))


def list_grants(effects) -> list[fx.GrantProbe]:
    return [effect for effect in effects if isinstance(effect, fx.GrantProbe)]


def test_i1_probe_gets_no_grant_before_every_guard_is_armed():
    run = start_scenario().arm_guards("cp").run_healthy(1.0)
    assert list_grants(run.effects) == []
    assert list_grants(run.arm_guards().run_healthy(0.25).effects) == [fx.GrantProbe(run.at_s + 1.0, may_write=True)]


def test_i10_plan_without_a_probe_has_no_probe_effects():
    run = ControllerScenario().advance_to_loading().request_stop()
    assert not any(isinstance(effect, fx.GrantProbe | fx.StopProbe) for effect in run.effects)


@pytest.mark.parametrize("cause", ["breach", "abort", "late tick"])
def test_i3_probe_stops_right_after_the_kill_and_gets_no_further_grant(cause):
    run = start_scenario().advance_to_loading()
    if cause == "breach":
        run.run_healthy(10.0, fsync_s=9.0)
    else:
        run.request_stop() if cause == "abort" else run.tick(2.0, lateness_s=1.75)
    run.run_healthy(2.0)
    after_kill = run.effects[[type(effect) for effect in run.effects].index(fx.StopLoad) + 1 :]
    assert after_kill[0] == fx.StopProbe()
    assert list_grants(after_kill) == []


def test_i10_probe_only_reads_from_the_baseline_of_a_storage_phase_to_the_end_of_its_cool_down():
    run = start_scenario().advance_to_loading().report_finished().report_proofs().run_healthy(1.5)
    assert run.is_at(Stage.COOLING)
    assert all(grant.may_write for grant in list_grants(run.effects))
    switch = len(run.run_healthy(0.75).effects)
    run.run_healthy(2.25).report_created(1).report_load_seen().report_finished(index=1).report_proofs().run_healthy(2.5)
    assert run.is_at(Stage.CLEANING)
    assert {grant.may_write for grant in list_grants(run.effects[switch:])} == {False}
    assert run.effects.count(fx.StopProbe()) == 1


def test_baseline_counts_from_the_first_probe_data():
    run = start_scenario().arm_guards().run_healthy(1.75)
    for from_s in (1.0, 2.0):
        run.send_events(ev.ProbeMeasured(run.at_s, (ProbeWindow("cp", ProbeVerb.GET, from_s, from_s + 1, ((9, 1),)),)))
    assert run.run_healthy(1.0).is_at(Stage.BASELINE)
    assert run.run_healthy(0.25).is_at(Stage.STARTING)


@pytest.mark.parametrize(
    ("name", "value", "invariant"), [("GRANT_LIFETIME_S", 2.0, "I2"), ("STOPPED_STAGES", frozenset(), "I3")]
)
def test_simulator_detects_a_probe_that_outlives_its_controller_or_the_run(monkeypatch, name, value, invariant):
    monkeypatch.setattr(probe_grants, name, value)
    with pytest.raises(InvariantViolation, match=rf"a probe request .*\({invariant}\)"):
        SimCluster(1, random.Random(1), faults={SimFault.OPERATOR_STOPS: 6.0}).run()


@pytest.mark.parametrize("is_probe_alive", [True, False])
def test_last_cool_down_waits_a_limited_time_for_the_last_seconds_of_the_hold(is_probe_alive):
    def report_second(to_s):
        run.send_events(ev.ProbeMeasured(run.at_s, (ProbeWindow("cp", ProbeVerb.GET, to_s - 1, to_s, (), 1),)))

    run = ControllerScenario(make_plan(CPU, probe_rate_per_s=10.0, objectives={"cpu": Objective(5.0)}))
    report_second(run.advance_to_loading().at_s - 5.0)
    assert run.report_finished().report_proofs().run_healthy(7.0).is_at(Stage.COOLING)
    if is_probe_alive:
        report_second(run.at_s - 5.0)
    assert run.run_healthy(0.5 if is_probe_alive else 3.5).is_at(Stage.CLEANING)
