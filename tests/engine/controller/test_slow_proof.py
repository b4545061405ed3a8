"""The end of a step waits for the scans of a crowded host, but not for survivors."""

import pytest

from stressor.base.model.outcomes import HostState
from stressor.engine.controller.state import Stage
from tests.support.controller_scenario import ControllerScenario


def finish_step():
    return ControllerScenario().advance_to_loading().report_finished().report_proofs("cp", "n1")


def test_proof_that_takes_20_s_completes_the_step():
    assert finish_step().run_healthy(20).report_proofs("n2", took_s=20).is_at(Stage.COOLING)


@pytest.mark.parametrize(("state", "limit_s"), [(HostState.SURVIVORS, 10), (HostState.UNVERIFIED, 30)])
def test_i5_unproven_host_stops_the_run(state, limit_s):
    scenario = finish_step().report_proofs("n2", state=state).report_proofs("n2", state=HostState.UNVERIFIED)
    assert scenario.run_healthy(limit_s - 1).is_at(Stage.PROVING)
    assert scenario.run_healthy(2).is_at(Stage.ABORTING)
