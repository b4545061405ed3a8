"""A run's structured log entries and their run, phase and node fields."""

import io

import pytest

from stressor.base.common import log
from stressor.base.common.log import LogLevel
from stressor.base.model.outcomes import HostProof, HostState, LoadResult, StopReason, Verdict
from stressor.base.model.signals import Breach, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.load.run.event_log import EventLogger
from stressor.measure.registry import TRAITS_BY_KIND
from tests.support.journals import PLAN, SLOW, STEP

NOTHING: tuple[fx.Effect, ...] = ()


def _capture_log(stage: Stage, event: ev.Event, *effects: fx.Effect, level: LogLevel = LogLevel.INFO) -> list[str]:
    """Return the lines without the time and the run, which each must have."""
    screen = io.StringIO()
    with log.open_log(level, stderr=screen) as base:
        EventLogger(base.bind(run="r1"), stage).observe_event(
            RunState(PLAN, stage, 0.0, TRAITS_BY_KIND), event, effects
        )
    lines = screen.getvalue().splitlines()
    assert all(" run=r1" in line for line in lines)
    return [line.split(" ", 1)[1].replace(" run=r1", "") for line in lines]


@pytest.mark.parametrize(
    ("event", "line"),
    [
        (ev.GuardLost(1.0, "n1", "eof"), 'error event="guard lost" node=n1 reason=eof'),
        (ev.GuardTripped(1.0, "n1", "beat"), 'error event="guard tripped" node=n1 reason=beat'),
        (ev.GuardRefused(1.0, "n1", "no"), 'error event="guard refused" node=n1 reason=no'),
        (ev.GuardArmed(1.0, "n1", ("a", "b")), 'info event="guard armed" node=n1 facts=a,b'),
        (ev.LoadCreated(1.0, 0), 'info event="jobs created" step=0'),
        (
            ev.LoadFinished(1.0, 0, LoadResult("n1", Verdict.PASS, {})),
            'info event="load finished" node=n1 step=0 verdict=pass',
        ),
        (ev.StartDropped(1.0, 0, "late", 0), 'error event="start dropped" step=0 created=0 reason=late'),
        (
            ev.StopRequested(1.0, StopReason.OPERATOR, "Ctrl-C"),
            'warning event="stop requested" reason=operator detail=Ctrl-C',
        ),
        (ev.CleanupDone(1.0, False, "down"), 'warning event="api not cleaned" detail=down'),
        (ev.CleanupDone(1.0, True, "gone"), 'info event="api cleaned" detail=gone'),
        (
            ev.HostProven(1.0, HostProof("n1", HostState.CLEAN, took_s=0.25)),
            'info event="host proven" node=n1 state=CLEAN stopped=0 took_s=0.25 cold=false detail=',
        ),
        (
            ev.HostProven(1.0, HostProof("n1", HostState.UNREACHABLE, detail="gone"), over_new_connection=True),
            'error event="host not proven" node=n1 state=UNREACHABLE stopped=0 took_s=? cold=true detail=gone',
        ),
    ],
)
def test_event_is_logged_as_one_line_with_its_node(event: ev.Event, line: str) -> None:
    (logged_line,) = _capture_log(Stage.ARMING, event)
    assert logged_line == f"level={line}"


def test_phase_field_is_added_after_the_baseline() -> None:
    event = ev.GuardLost(1.0, "n1", "eof")
    for stage in Stage:
        (line,) = _capture_log(stage, event)
        assert (" phase=disk node=n1" in line) is (stage not in (Stage.ARMING, Stage.BASELINE))


def test_state_changing_effects_are_logged() -> None:
    breach = Breach(1.0, SLOW, "n1", None, 1.5)
    effects = (
        fx.StartLoad(STEP, 1.0),
        fx.WarnOperator(breach),
        fx.StopLoad(StopReason.STALE, "no value", breach),
        fx.StopLoad(StopReason.OPERATOR, "asked"),
        fx.KillOverSsh("n2"),
        fx.SendHeartbeat(),
        fx.Finish(99, "stopped"),
    )
    gate = 'node=n1 {}signal=etcd_wal_fsync_slow_count value=? limit="above 0"'
    assert _capture_log(Stage.ARMING, ev.Tick(1.0, 0.0), *effects) == [
        'level=info event="load requested" step=0 kind=disk nodes=node1,node2',
        f'level=warning event="gate warning" {gate.format("")}',
        'level=error event="stopping load" ' + gate.format('reason=stale detail="no value" '),
        'level=error event="stopping load" reason=operator detail=asked',
        'level=warning event="kill over new SSH connection" node=n2',
        'level=info event="run ended" exit_code=99 summary=stopped',
    ]


def test_samples_and_scans_are_debug_and_ticks_are_omitted() -> None:
    sample = ev.SampleTaken(1.0, Sample(1.0, "etcd_has_leader", "n1", 1.0))
    scan = ev.LoadSeen(1.0, "n1", 33, ("fio",))
    for event in (sample, scan):
        assert _capture_log(Stage.LOADING, event) == []
        assert len(_capture_log(Stage.LOADING, event, level=LogLevel.DEBUG)) == 1
    for silent in (ev.Tick(1.0, 0.0), ev.GuardAcknowledged(1.0, "n1", "beat", 0.01)):
        assert _capture_log(Stage.LOADING, silent, level=LogLevel.DEBUG) == []


def test_stage_change_is_logged_once() -> None:
    screen = io.StringIO()
    with log.open_log(LogLevel.INFO, stderr=screen) as base:
        logger = EventLogger(base)
        for stage in (Stage.ARMING, Stage.BASELINE, Stage.BASELINE, Stage.STARTING):
            logger.observe_event(RunState(PLAN, stage, 0.0, TRAITS_BY_KIND), ev.Tick(1.0, 0.0), NOTHING)
    assert [line.partition(' event="stage changed" ')[2] for line in screen.getvalue().splitlines()] == [
        "previous=arming stage=baseline",
        "phase=disk previous=baseline stage=starting",
    ]
