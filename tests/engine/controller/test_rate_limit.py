"""The controller paces API load, and grants nothing after a stop."""

import random
from itertools import pairwise

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.model.plans import ApiVerb
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.rate_limit import GRANT_LIFETIME_S, build_request_mix
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from tests.support.controller_scenario import ControllerScenario

STEP = make_step(kind="api", params={"requests_per_s": 10}, hold_s=6.0)


def start_loading() -> ControllerScenario:
    scenario = ControllerScenario(make_plan(STEP)).advance_to_starting().report_created()
    assert scenario.is_at(Stage.LOADING)
    return scenario


def list_grants(scenario: ControllerScenario) -> list[fx.GrantRequests]:
    return [grant for grant in scenario.effects if isinstance(grant, fx.GrantRequests)]


def test_i2_ticks_grant_requests_until_the_step_ends() -> None:
    scenario = start_loading()
    assert list_grants(scenario) == []
    scenario.tick()
    assert list_grants(scenario) == [fx.GrantRequests(0, 2, scenario.at_s + GRANT_LIFETIME_S)]
    scenario.run_healthy(10.0)
    granted = list_grants(scenario)
    assert sum(grant.count for grant in granted) == 60
    assert [grant.last for grant in granted] == [False] * (len(granted) - 1) + [True]
    assert max(grant.count for grant in granted) <= 3
    assert scenario.is_at(Stage.LOADING)
    assert scenario.report_finished().report_proofs().run_healthy(3.0).report_cleaned().exit_code == ExitCode.PASS


def test_requests_missed_by_a_late_tick_are_dropped() -> None:
    scenario = start_loading().tick(2.0)
    assert [grant.count for grant in list_grants(scenario)] == [10]
    assert sum(grant.count for grant in list_grants(scenario.run_healthy(6.0))) == 50


def test_i3_stop_ends_grants_without_waiting_for_late_load() -> None:
    scenario = start_loading().run_healthy(1.0).request_stop()
    before = len(list_grants(scenario))
    assert before == 4
    # API load cannot start late, so the first proof is final.
    assert scenario.run_healthy(1.0).report_proofs().is_at(Stage.CLEANING)
    assert len(list_grants(scenario.run_healthy(5.0).report_cleaned())) == before
    assert scenario.exit_code == ExitCode.INTERRUPTED


def test_endless_load_is_stopped_at_its_deadline() -> None:
    scenario = start_loading().run_healthy(60.5)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.DEADLINE


def test_clients_that_fail_before_start_are_not_awaited() -> None:
    """For example, no thread could be started for them."""
    scenario = ControllerScenario(make_plan(STEP)).advance_to_starting().report_finished(verdict=Verdict.UNKNOWN)
    assert scenario.report_created().is_at(Stage.PROVING)
    assert scenario.report_proofs().run_healthy(3.0).report_cleaned().exit_code == ExitCode.INCONCLUSIVE


def test_nothing_is_granted_before_start_or_for_pod_load() -> None:
    assert list_grants(ControllerScenario(make_plan(STEP)).advance_to_starting().run_healthy(5.0)) == []
    assert list_grants(ControllerScenario().advance_to_loading().run_healthy(5.0)) == []


@pytest.mark.parametrize("seed", range(40))
def test_i2_i3_random_events_never_exceed_grants_or_grant_after_stop(seed: int) -> None:
    rng = random.Random(seed)
    second = make_step(1, kind="api", params={"requests_per_s": 40}, hold_s=2.0)
    scenario = ControllerScenario(make_plan(STEP, second)).arm_guards()
    for _ in range(400):
        scenario.run_healthy(rng.choice((0.25, 0.25, 1.0)))
        index = scenario.state.step_index
        event: ev.Event = rng.choice(
            (
                ev.LoadCreated(scenario.at_s, index),
                ev.LoadSeen(scenario.at_s, rng.choice(NODES), 0, ()),
                ev.Tick(scenario.at_s, 0.0),
                ev.StopRequested(scenario.at_s, StopReason.OPERATOR, "")
                if rng.random() < 0.02
                else ev.Tick(scenario.at_s, 0.0),
            )
        )
        scenario.send_events(event)
        if scenario.is_at(Stage.LOADING) and rng.random() < 0.1:
            scenario.report_finished(index=index)
        if scenario.is_at(Stage.PROVING):
            scenario.report_proofs()
        if scenario.state.stop is not None:
            assert not any(isinstance(grant, fx.GrantRequests) for grant in scenario.last_effects)
    for step, limit in ((0, 60), (1, 80)):
        assert sum(grant.count for grant in list_grants(scenario) if grant.step == step) <= limit


def test_request_mix_is_even_and_exact() -> None:
    mix = build_request_mix(0.6, 0.1)
    assert [mix.count(item) for item in (ApiVerb.LIST, ApiVerb.WATCH, None)] == [60, 10, 30]
    positions = [n for n, item in enumerate(mix) if item is ApiVerb.WATCH]
    assert all(8 <= later - item <= 12 for item, later in pairwise(positions))
    assert set(build_request_mix(1.0, 0.0)) == {ApiVerb.LIST}
