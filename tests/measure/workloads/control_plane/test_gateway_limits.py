"""Gateway writes are granted like API load, and route latency is never blamed on etcd."""

import pytest

from stressor.engine.controller import effects as fx
from stressor.engine.controller.rate_limit import is_apiserver_load
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.workloads.control_plane.spec import WriteTimings, explain_client_bottleneck
from tests.support.controller_scenario import ControllerScenario

STEP = make_step(kind="control_plane", params={"client": "gateway"}, hold_s=60.0, deadline_s=150.0)
NEAR, FAR = (0.002,) * 500, (0.45,) * 100


def test_i2_writes_are_granted_at_the_rate_of_check_perf_and_no_more() -> None:
    story = ControllerScenario(make_plan(STEP)).advance_to_starting().report_created().run_healthy(70.0)
    counts = [effect.count for effect in story.effects if isinstance(effect, fx.GrantRequests)]
    assert sum(counts) == 9000
    assert max(counts) <= 150
    assert not is_apiserver_load(STEP, TRAITS_BY_KIND)


@pytest.mark.parametrize(
    ("writes_s", "echoes_s", "is_etcd_result"),
    [
        pytest.param((0.3,) * 9000, (0.29,) * 150, True, id="sustained over a slow route"),
        pytest.param((0.47,) * 6300, NEAR, True, id="a slow disk"),
        pytest.param((0.47,) * 6300, FAR, False, id="a slow route"),
        pytest.param((0.01,) * 6300, NEAR, False, id="idle clients"),
        pytest.param((0.01,) * 8999 + (0.9,), NEAR, True, id="a stall of etcd"),
        pytest.param((0.01,) * 8999 + (0.9,), (*NEAR, 0.8), False, id="a stall of the route"),
        pytest.param((0.01, 0.3) * 4500, NEAR, True, id="an uneven etcd"),
        pytest.param((0.01, 0.3) * 4500, (0.002, 0.29) * 150, False, id="an uneven route"),
        pytest.param((0.47,) * 6300, (), False, id="an untimed route"),
    ],
)
def test_missed_limit_counts_only_if_route_cannot_explain_it(
    writes_s: tuple[float, ...], echoes_s: tuple[float, ...], is_etcd_result: bool
) -> None:
    assert (explain_client_bottleneck("s", WriteTimings(writes_s, 0, 60.0, echoes_s)) == "") is is_etcd_result
