"""The limits of `--tolerate-silence`, and the stop of a soak that has lost its probe."""

from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.base.model.signals import ProbeVerb, ProbeWindow, Sample, SignalSubject
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller import silence
from stressor.engine.controller.state import Stage
from stressor.engine.signals.etcd import ETCD_SIGNALS
from stressor.lab.simulation.scenarios import FSYNC_GATE, make_plan
from stressor.load.run.launcher import THROTTLED_LIMIT_S
from stressor.measure.probe.objects import CREATE_LIMIT_S
from tests.support.controller_scenario import ControllerScenario
from tests.support.silent_soak import BYSTANDER, ETCD_HOSTS, MEMBERS, make_soak_plan


def start_soak(limit_s: float | None = 15.0, **changes: object) -> ControllerScenario:
    scenario = ControllerScenario(make_soak_plan(limit_s, **changes)).arm_guards()
    report_failed_writes(scenario)
    scenario.run_healthy(2.25).report_created().report_load_seen()
    assert scenario.is_at(Stage.LOADING)
    return scenario


def report_failed_writes(scenario: ControllerScenario) -> None:
    window = ProbeWindow("cp", ProbeVerb.WRITE, scenario.at_s - 1.0, scenario.at_s, (), errors=6)
    scenario.send_events(ev.ProbeMeasured(scenario.at_s, (window,)))


def run_for(scenario: ControllerScenario, span_s: float, silent=(), stale=()) -> fx.StopLoad | None:
    """Tick without answers from `silent`, and with failed scrapes of `stale`. Return the stop, if there is one."""
    for _ in range(round(span_s / 0.25)):
        for host in scenario.plan.guarded:
            if host not in silent:
                scenario.send_events(ev.GuardAcknowledged(scenario.at_s, host, "beat", 0.01))
        for source in scenario.plan.sources[FSYNC_GATE.signal]:
            scenario.send_sample(None if source in stale else 0.005, source=source)
        scenario.tick()
    return next((effect for effect in scenario.effects if isinstance(effect, fx.StopLoad)), None)


def test_signals_that_identify_members_have_the_right_sources() -> None:
    subjects = {spec.name: spec.subject for spec in ETCD_SIGNALS}
    assert subjects[silence.MEMBER_SIGNAL] is SignalSubject.CLUSTER_ETCD
    assert subjects[silence.ANY_ETCD_SIGNAL] is SignalSubject.ETCD


@pytest.mark.parametrize(("option_s", "limit_s"), [(None, 3.0), (15.0, 15.0)])
def test_silent_member_stops_at_the_limit_and_names_the_option(option_s, limit_s) -> None:
    scenario = start_soak(option_s)
    assert run_for(scenario, limit_s - 0.25, ["cp"], ["cp"]) is None
    stop = run_for(scenario, 0.25, ["cp"], ["cp"])
    assert (stop.reason, stop.silent_hosts, stop.last_contact_s) == (StopReason.GUARD_LOST, ("cp",), 2.0)
    assert "--tolerate-silence" in stop.detail


def test_other_load_gets_no_advice_to_use_the_option() -> None:
    stop = run_for(ControllerScenario().advance_to_loading(), 4.0, ["n1"])
    assert stop.detail == "no answer from the guard of n1 for 3 s"


@pytest.mark.parametrize(("option_s", "gaps"), [(None, []), (15.0, [fx.RecordSilence("n1", 2.0, 4.25)])])
def test_gap_is_recorded_once_and_only_with_the_option(option_s, gaps) -> None:
    scenario = start_soak(option_s)
    run_for(scenario, 2.0, ["n1"])
    assert run_for(scenario, 5.0) is None
    assert [effect for effect in scenario.effects if isinstance(effect, fx.RecordSilence)] == gaps


def test_answer_after_the_limit_does_not_hide_the_silence_from_the_tick() -> None:
    scenario = start_soak()
    assert run_for(scenario, 14.0, ["n1"]) is None
    scenario.at_s += 1.0
    assert run_for(scenario, 0.25).reason is StopReason.GUARD_LOST


@pytest.mark.parametrize(
    ("silent", "stale", "advice"),
    [
        ([], ["cp"], "guard is silent too"),
        (["n1"], ["cp"], "guard is silent too"),
        (["cp", "cp2"], ["cp"], "majority"),
        (["cp", "cp2"], ["cp", "cp2"], "majority"),
        ([BYSTANDER], [BYSTANDER], "majority"),
    ],
)
def test_unexplained_or_majority_staleness_stops_after_6_s(silent, stale, advice) -> None:
    stop = run_for(start_soak(), 6.0, silent, stale)
    assert stop.reason is StopReason.STALE
    assert advice in stop.detail


def test_one_of_three_bystander_etcds_is_tolerated() -> None:
    sources = {FSYNC_GATE.signal: MEMBERS, silence.ANY_ETCD_SIGNAL: MEMBERS}
    assert run_for(start_soak(sources=sources), 10.0, ["cp"], ["cp"]) is None


def test_source_without_a_guard_is_never_tolerated() -> None:
    scenario = start_soak(sources={FSYNC_GATE.signal: (*ETCD_HOSTS, "endpoint")})
    assert run_for(scenario, 6.0, scenario.plan.guarded, ["endpoint"]).reason is StopReason.STALE


@pytest.mark.parametrize(("lead_s", "is_tolerated"), [(3.0, True), (3.25, False)])
def test_signal_that_ended_well_before_the_gap_is_not_tolerated(lead_s, is_tolerated) -> None:
    scenario = start_soak()
    run_for(scenario, lead_s, stale=["cp"])
    assert (run_for(scenario, 5.0, ["cp"], ["cp"]) is None) is is_tolerated


def test_signal_that_does_not_return_stops_and_is_not_blamed_on_the_network() -> None:
    scenario = start_soak()
    run_for(scenario, 10.0, ["cp"], ["cp"])
    assert run_for(scenario, 4.0, stale=["cp"]) is None
    stop = run_for(scenario, 0.25, stale=["cp"])
    assert (stop.reason, stop.silent_hosts, stop.last_contact_s) == (StopReason.STALE, (), 2.0)


def test_second_gap_does_not_extend_the_first() -> None:
    scenario = start_soak()
    run_for(scenario, 10.0, ["cp"], ["cp"])
    run_for(scenario, 0.25, stale=["cp"])
    assert run_for(scenario, 4.0, ["cp"], ["cp"]).reason is StopReason.STALE


def test_delayed_sample_over_the_limit_stops_during_a_gap() -> None:
    scenario = start_soak()
    run_for(scenario, 10.0, ["cp"], ["cp"])
    scenario.send_events(ev.SampleTaken(scenario.at_s, Sample(3.0, FSYNC_GATE.signal, "cp", 0.6)))
    assert scenario.state.stop.reason is StopReason.THRESHOLD


def test_i1_no_step_starts_until_a_silent_host_has_new_samples() -> None:
    scenario = ControllerScenario(make_soak_plan(15.0)).arm_guards().run_healthy(0.25)
    run_for(scenario, 8.0, ["cp"], ["cp"])
    run_for(scenario, 3.0, stale=["cp"])
    assert scenario.is_at(Stage.BASELINE)
    assert scenario.run_healthy(0.25).is_at(Stage.STARTING)


def test_i3_tolerated_late_tick_sends_a_heartbeat_but_no_probe_grant() -> None:
    scenario = start_soak(probe_rate_per_s=10.0).tick(4.0, lateness_s=3.75)
    assert fx.SendHeartbeat() in scenario.last_effects
    assert not any(isinstance(effect, fx.GrantProbe) for effect in scenario.last_effects)
    assert isinstance(scenario.tick().last_effects[0], fx.GrantProbe)
    assert scenario.tick(lateness_s=15.1).state.stop.reason is StopReason.LATE_TICK


@pytest.mark.parametrize(("option_s", "within_s", "limit_s"), [(None, 1.0, 10.0), (15.0, 1.0, 25.0), (None, 9.0, 18.0)])
def test_soak_continues_with_failed_requests_and_stops_without_results(option_s, within_s, limit_s) -> None:
    objectives = {"soak": replace(DEFAULT_OBJECTIVE, within_s=within_s)}
    scenario = start_soak(option_s, probe_rate_per_s=10.0, objectives=objectives)
    for _ in range(3):
        report_failed_writes(scenario.run_healthy(5.0))
    last_result_s = scenario.at_s
    assert run_for(scenario, limit_s) is None
    stop = run_for(scenario, 0.25)
    assert (stop.reason, stop.silent_hosts, stop.last_contact_s) == (StopReason.PROBE_LOST, (), last_result_s)


@pytest.mark.parametrize(("counts", "stage"), [((), Stage.ABORTING), (((10, 1),), Stage.LOADING)])
def test_soak_stops_if_its_probe_skips_every_request(counts, stage) -> None:
    scenario = start_soak(None, probe_rate_per_s=10.0)
    for _ in range(11):
        at_s = scenario.run_healthy(1.0).at_s
        window = ProbeWindow("cp", ProbeVerb.WRITE, at_s - 1.0, at_s, counts, skipped=6)
        scenario.send_events(ev.ProbeMeasured(at_s, (window,)))
    assert scenario.is_at(stage)


def test_soak_waits_for_a_throttled_probe() -> None:
    scenario = ControllerScenario(make_soak_plan(None, probe_rate_per_s=10.0)).arm_guards()
    report_failed_writes(scenario.run_healthy(THROTTLED_LIMIT_S + CREATE_LIMIT_S))
    assert scenario.run_healthy(0.25).is_at(Stage.STARTING)


@pytest.mark.parametrize(("armed_s", "limit_s"), [(0.0, 57.0), (45.0, 12.0)])
def test_soak_whose_probe_never_starts_is_refused(armed_s, limit_s) -> None:
    scenario = ControllerScenario(make_soak_plan(None, probe_rate_per_s=10.0))
    scenario.at_s = armed_s
    assert scenario.arm_guards().run_healthy(limit_s).is_at(Stage.BASELINE)
    assert scenario.run_healthy(0.25).exit_code == ExitCode.REFUSED
    assert scenario.count_effects(fx.StartLoad) == 0


@pytest.mark.parametrize("plan", [make_soak_plan(None), make_plan(probe_rate_per_s=10.0)])
def test_soak_without_a_probe_and_other_load_need_no_results(plan) -> None:
    assert ControllerScenario(plan).advance_to_loading().run_healthy(20.0).is_at(Stage.LOADING)
