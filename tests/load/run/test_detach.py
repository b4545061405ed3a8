"""How `run --detach` learns that its child has armed the guards."""

import io
import sys

import pytest

from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import start_run
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run.detach import DETACHED_VARIABLE, ArmingReporter, format_armed_record, parse_armed_record
from stressor.measure.registry import TRAITS_BY_KIND
from tests.support.child_process import run_isolated

PARENT = """
import sys
from stressor.load.run.detach import start_detached
result = start_detached(sys.argv[1:], sys.stdout.buffer)
print(result.run, int(result.exit_code))
"""
"""A process of its own, because `start_detached` takes over the signals."""
PROGRESS = "RUN r1  suite smoke  cluster c\n12:00:00Z    1.00s  ARMED  all guards; baseline 5 s\n"


def list_reported_runs(stages, *, is_detached):
    screen = io.StringIO()
    reporter = ArmingReporter(screen, is_detached)
    state, _ = start_run(make_plan(make_step(kind="cpu")), TRAITS_BY_KIND)
    for stage in stages:
        reporter.observe_event(state.enter_stage(stage, 1.0), ev.Tick(1.0, 0.0), ())
    return [parse_armed_record(line.encode()) for line in screen.getvalue().splitlines()]


def test_detached_run_reports_once_that_it_is_armed():
    assert list_reported_runs((Stage.ARMING, Stage.BASELINE, Stage.BASELINE), is_detached=True) == ["r1"]


def test_run_that_could_not_be_armed_reports_nothing():
    assert list_reported_runs((Stage.ARMING, Stage.ENDED), is_detached=True) == []


def test_run_in_the_foreground_reports_nothing():
    assert list_reported_runs((Stage.ARMING, Stage.BASELINE), is_detached=False) == []


@pytest.mark.slow
@pytest.mark.parametrize(("record", "expected"), [(format_armed_record("r2"), "r2 0\n"), ("", "None 3\n")])
def test_parent_relays_the_progress_and_detaches_only_on_the_record(record, expected, tmp_path):
    child = ("sh", "-c", 'printenv "$1" >/dev/null && printf %s "$2" >&2; exit 3', "sh")
    done = run_isolated(sys.executable, "-c", PARENT, *child, DETACHED_VARIABLE, PROGRESS + record, state=tmp_path)
    assert done.stdout == expected
    assert done.stderr.startswith(PROGRESS)
    assert "r2" not in done.stderr
