"""The live screen and the progress lines show each stage's verdict and the probe's latency."""

import io
from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run.progress import ProgressPrinter
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.live.soak import LiveSoak
from stressor.measure.report.live.tui.render import Viewport, render_frame
from stressor.measure.report.live.tui.state import DashboardState
from tests.measure.report.test_live_requests import HEADER

STAGES = [
    replace(make_step(index, phase="soak"), kind="soak", params={"stage": share})
    for index, share in enumerate(("25%", "50%", "75%"))
]
PLAN = replace(make_plan(*STAGES), probe_rate_per_s=10.0)
SKIP = fx.SkipPhase("soak", "soak", "no higher stage starts")


def start(index: int) -> fx.StartLoad:
    return fx.StartLoad(STAGES[index], 0.0)


def judge(index: int, verdict: Verdict) -> ev.StageJudged:
    return ev.StageJudged(1.0, index, verdict, "")


def measure(server: str, at_s: float, latency_s: float, timeouts: int = 0) -> ev.ProbeMeasured:
    counts = tuple(count_by_bucket([latency_s] * 10))
    return ev.ProbeMeasured(at_s, (ProbeWindow(server, ProbeVerb.WRITE, at_s - 1, at_s, counts, timeouts),))


def follow(*values: object) -> LiveSoak:
    soak = LiveSoak()
    for value in values:
        soak.apply_value(value)
    return soak


@pytest.mark.parametrize(
    ("ending", "verdict"),
    [
        ((judge(1, Verdict.PASS),), Verdict.PASS),
        ((judge(1, Verdict.FAIL), SKIP), Verdict.FAIL),
        ((judge(1, Verdict.PASS), SKIP), Verdict.UNKNOWN),
        ((SKIP, judge(1, Verdict.PASS)), Verdict.UNKNOWN),
    ],
)
def test_stage_has_passed_only_if_the_controller_accepted_that(ending, verdict):
    soak = follow(start(0), judge(0, Verdict.PASS), start(1), *ending)
    assert soak.verdicts == {0: Verdict.PASS, 1: verdict}


def test_latency_is_that_of_the_worst_server_in_the_last_minute():
    soak = follow(start(0), measure("cp1", 10.0, 0.9), measure("cp1", 100.0, 0.02), measure("cp2", 100.0, 0.2))
    assert soak.describe_latency(PLAN, 100.0).endswith("cp2")
    soak.apply_value(measure("cp1", 101.0, 0.02, timeouts=1))
    assert "p99 unanswered" in soak.describe_latency(PLAN, 101.0)
    assert "p99" not in soak.describe_latency(PLAN, 200.0)


def test_screen_shows_the_verdicts_and_the_latency():
    soak = follow(start(0), judge(0, Verdict.PASS), start(1), measure("cp1", 5.0, 0.02))
    dashboard = DashboardState(plan=PLAN, step=STAGES[1], soak=soak)
    lines = [line.text for line in render_frame(HEADER, dashboard, 5.0, Viewport())]
    assert "stage 25% passed, 50% no verdict yet, 75% to come" in lines
    assert any(line.startswith("probe writes p50 ") for line in lines)


def test_progress_lines_show_the_latency_and_a_failed_stage():
    output, state = io.StringIO(), RunState(PLAN, Stage.LOADING, 0.0, TRAITS_BY_KIND)
    printer = ProgressPrinter(0.0, screen=output)
    printer.observe_event(state, ev.Tick(0.0, 0.0), (start(0),))
    printer.observe_event(state, measure("cp1", 61.0, 0.02), ())
    printer.observe_event(state, judge(0, Verdict.FAIL), (SKIP,))
    assert "probe  writes p50 " in output.getvalue()
    assert output.getvalue().count("STAGE  25% FAILED, 50% skipped, 75% skipped") == 1
