"""A wall clock jump during a run does not move the load's start-by and end-by times."""

import queue
import time

import pytest

from stressor.base.common.clock import BootClock
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import NODES, make_plan
from stressor.load.run.launcher import LoadLauncher
from tests.load.run.test_launcher import STEP, LauncherHarness
from tests.support.fake_kube import FakeKube


def read_job_deadlines(clock: BootClock) -> dict[str, float]:
    """Return the absolute times of a Job that is created now."""
    bench, kube, events = LauncherHarness(), FakeKube(), queue.SimpleQueue[ev.Event]()
    for node in NODES:
        kube.api.add_node(node)
    starter = LoadLauncher(make_plan(STEP), clock, events, bench, bench, kube, str)
    starter.start(fx.StartLoad(STEP, clock.now_s()))
    assert isinstance(events.get(timeout=10.0), ev.LoadCreated)
    job = next(o for path, o in kube.api.objects.items() if "/jobs/" in path)
    (container,) = job["spec"]["template"]["spec"]["containers"]
    env = {variable["name"]: variable.get("value", "") for variable in container["env"]}
    return {name: float(env[name]) for name in ("STRESSOR_START_BY", "STRESSOR_END_BY")}


@pytest.mark.parametrize("jump_s", [3600.0, -3600.0])
def test_i2_a_wall_clock_that_jumps_moves_neither_start_by_nor_end_by(
    monkeypatch: pytest.MonkeyPatch, jump_s: float
) -> None:
    clock = BootClock.start()
    started_s, true_unix_s = time.monotonic(), time.time()
    before = read_job_deadlines(clock)
    monkeypatch.setattr(time, "time", lambda: true_unix_s + jump_s)
    after = read_job_deadlines(clock)
    elapsed_s = time.monotonic() - started_s
    for name, unix_s in before.items():
        assert 0 <= after[name] - unix_s <= elapsed_s + 1
    assert true_unix_s - 1 < clock.unix_s() < true_unix_s + elapsed_s + 1
