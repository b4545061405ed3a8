"""A short written step is repeated after one stall of the API, and only once in its phase."""

import pytest

from stressor.controller import effects as fx
from stressor.errors import ExitCode
from tests.support.capacity_plans import make_repeating_phase
from tests.support.capacity_scenario import NODE, start_scenario


def run_step(scenario, stalled_seconds=()):
    scenario.start_load()
    for second in range(8):
        scenario.run_seconds(1, errors=6 if second in stalled_seconds else 0)
    scenario.report_finished(NODE, index=scenario.state.step.index).report_proofs()


@pytest.mark.parametrize(
    ("stalls", "started"),
    [
        pytest.param([(), ()], [0, 2], id="healthy"),
        pytest.param([(3,), (), ()], [0, 1, 2], id="one stall"),
        pytest.param([(3,), (), (3,)], [0, 1, 2], id="a stall in each step"),
        pytest.param([(0, 7), ()], [0, 2], id="two stalls in one step"),
    ],
)
def test_only_the_first_single_stall_repeats_its_step(stalls, started):
    scenario = start_scenario(make_repeating_phase())
    for stalled_seconds in stalls:
        run_step(scenario, stalled_seconds)
    assert scenario.finish_run().exit_code == ExitCode.PASS
    assert [start.step.index for start in scenario.list_effects(fx.StartLoad)] == started
