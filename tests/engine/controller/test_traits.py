"""The controller treats a kind by its traits, whatever its name."""

from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.plans import StepPart
from stressor.engine.controller import effects as fx
from stressor.engine.controller.schedule import validate_plan
from stressor.engine.controller.state import Stage
from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from tests.support.capacity_plans import make_repeating_phase, make_short_plan
from tests.support.controller_scenario import ControllerScenario

KIND = "made_up"
PODS = KindTraits(origin=LoadOrigin.PODS)


def start_load(origin: LoadOrigin, kind: str = KIND) -> ControllerScenario:
    """Create a step's load. No guard sees it, and the API lists no pod."""
    scenario = ControllerScenario(make_plan(make_step(kind=kind)), traits={kind: replace(PODS, origin=origin)})
    return scenario.advance_to_starting().report_created(listed=False)


@pytest.mark.parametrize("kind", [KIND, "api", "control_plane"])
@pytest.mark.parametrize("origin", LoadOrigin)
def test_only_api_requests_are_granted_and_other_load_is_awaited(origin: LoadOrigin, kind: str) -> None:
    scenario = start_load(origin, kind).run_healthy(2.0)
    is_granted = origin is LoadOrigin.API_REQUESTS
    assert scenario.stage is (Stage.LOADING if is_granted else Stage.APPEARING)
    assert bool(scenario.count_effects(fx.GrantRequests)) is is_granted
    assert bool(scenario.count_effects(fx.WatchLoad)) is not is_granted


@pytest.mark.parametrize("kind", [KIND, "api", "control_plane"])
@pytest.mark.parametrize("origin", LoadOrigin)
def test_clean_scan_is_no_proof_only_for_unseen_pods(origin: LoadOrigin, kind: str) -> None:
    scenario = start_load(origin, kind).request_stop()
    for _ in range(120):
        scenario.tick(1.0).report_proofs().report_cleaned()
    assert scenario.exit_code == (ExitCode.NOT_PROVEN_DEAD if origin is LoadOrigin.PODS else ExitCode.INTERRUPTED)


@pytest.mark.parametrize("origin", LoadOrigin)
def test_part_gets_grants_only_if_it_sends_api_requests(origin: LoadOrigin) -> None:
    plan = make_plan(make_step(kind="whole", parts=(StepPart(KIND, NODES, {}, 30.0),)))
    scenario = ControllerScenario(plan, traits={"whole": PODS, KIND: replace(PODS, origin=origin)})
    scenario.advance_to_loading().run_healthy(2.0)
    assert bool(scenario.count_effects(fx.GrantRequests)) is (origin is LoadOrigin.API_REQUESTS)


def test_only_a_kind_that_allows_it_repeats_a_written_step() -> None:
    plan = make_short_plan(replace(make_repeating_phase(), kind=KIND))
    assert validate_plan(plan, {KIND: replace(PODS, repeats_only_after_stall=True)}) == ()
    (error,) = validate_plan(plan, {KIND: PODS})
    assert "`made_up` cannot be repeated" in error


@pytest.mark.parametrize("changes", [{"kind": KIND}, {"parts": (StepPart(KIND, NODES, {}, 30.0),)}])
def test_i11_kind_without_traits_is_refused_before_arming(changes: dict[str, object]) -> None:
    plan = make_plan(replace(make_step(), **changes))
    scenario = ControllerScenario(plan)
    assert scenario.exit_code == ExitCode.REFUSED
    assert scenario.count_effects(fx.ArmGuards) == 0
