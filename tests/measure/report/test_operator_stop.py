"""An operator's abort is not shown as a failed cluster, and hides no failure."""

import json
import re

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import ResumedRun
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.run.child_output import RunOutput, decode_output
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.formats.junit import render_junit_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.live.tui.render import Viewport, render_frame
from stressor.measure.report.live.tui.state import DashboardState
from stressor.safety.etcd.recover.target import EtcdTarget
from stressor.safety.guard.pool import GuardTranslator
from stressor.safety.guard.protocol import parse_guard_line
from stressor.track.history.ingest import build_stored_run
from stressor.track.history.render import render_run_list
from stressor.track.history.store import open_store
from stressor.track.nightly.notifications import build_notifications
from stressor.track.nightly.render import render_nightly_junit, render_nightly_markdown
from stressor.track.nightly.result import NightlyResult, format_nightly_verdict, render_nightly_text
from tests.support import journals
from tests.support.controller_scenario import ControllerScenario
from tests.support.status import render_status
from tests.support.summaries import render_run_end, render_without_journal

LABEL = "stopped by the operator"
CTRL_C = ev.StopRequested(3.0, StopReason.OPERATOR, "Ctrl-C")
ABORT = ev.StopRequested(3.0, StopReason.ABORTED_ELSEWHERE, "stressor abort by ann")
FAILED_PHASE = (0.0, "note.Continued", ResumedRun("r0", (PhaseResult("net", "network", Verdict.FAIL, "slow"),), ()))


def trip_on_tombstone(reason):
    translator = GuardTranslator("cp")
    translator.translate_message(parse_guard_line(f"! before {reason}"), None, 3.0)
    (event,) = translator.translate_message(parse_guard_line("! tripped tombstone"), None, 3.0)
    return event


def stop_run(*events, earlier=(), is_proven=True):
    """Return a journal with the controller's real stop and end, and that end."""
    scenario = ControllerScenario(make_plan()).advance_to_loading().send_events(*events).tick(2.0)
    if is_proven:
        scenario.report_proofs()
    scenario.tick(300.0).report_cleaned().tick(300.0)
    effects = {type(effect): effect for effect in scenario.effects if isinstance(effect, fx.StopLoad | fx.Finish)}
    template = journals.build_aborted_run() if is_proven else journals.build_unproven_run()
    items = [(at_s, kind, effects.get(type(data), data)) for at_s, kind, data in template]
    return journals.build_journal([*earlier, *items]), effects[fx.Finish]


def render_outputs(journal, finish):
    report = build_report(journal)
    document = render_json_report(report)
    nightly = NightlyResult(finish.exit_code, 1.0, "r1", report=decode_output(RunOutput, json.loads(document)))
    (notification,) = build_notifications(nightly, "", "")
    dashboard = DashboardState()
    dashboard.apply_records(journal.records)
    outputs = {
        "last lines": render_run_end(report),
        "one screen": render_screen_report(report),
        "text": render_text_report(report),
        "markdown": render_markdown_report(report),
        "html": render_html_report(journal),
        "junit": render_junit_report(report),
        "status": render_status(journal, 20.0),
        "screen": " ".join(line.text for line in render_frame(journal.header, dashboard, 20.0, Viewport(80, 24))),
        "nightly": render_nightly_text(nightly),
        "nightly markdown": render_nightly_markdown(nightly),
        "nightly junit": render_nightly_junit(nightly),
        "notification": " ".join((notification.title, *notification.lines)),
    }
    return {name: " ".join(text.split()) for name, text in outputs.items()}


@pytest.mark.parametrize(
    ("event", "code", "verdict"),
    [(CTRL_C, 130, "unknown"), (ABORT, 99, "fail"), (trip_on_tombstone("lunch"), 99, "fail")],
)
def test_operator_abort_is_no_failure_in_any_output_and_keeps_its_json_values(event, code, verdict):
    journal, finish = stop_run(event)
    for name, output in render_outputs(journal, finish).items():
        assert LABEL in output.lower(), name
        assert not re.search(r"\bFAIL", output), name
    document = json.loads(render_json_report(build_report(journal)))
    assert (document["exit_code"], document["verdict"], document["headline"]["outcome"]) == (code, verdict, "aborted")


@pytest.mark.parametrize(
    "event",
    [
        *map(trip_on_tombstone, ("deadline", "watcher", "recover", "tombstone", "")),
        ev.StopRequested(3.0, StopReason.ABORTED_ELSEWHERE, "recover", is_automatic=True),
        ev.GuardTripped(3.0, "cp", "etcd_fsync:3"),
    ],
)
def test_i12_automatic_stop_stays_a_failure_when_an_operator_aborts_afterwards(event):
    outputs = render_outputs(*stop_run(event, ABORT))
    assert [name for name, output in outputs.items() if LABEL in output.lower()] == []
    assert "VERDICT FAIL exit code 99" in outputs["last lines"]


def test_i12_unproven_host_outranks_an_operator_abort():
    outputs = render_outputs(*stop_run(ABORT, is_proven=False))
    assert [name for name, output in outputs.items() if LABEL in output.lower()] == []
    assert "Load may still be running" in outputs["last lines"]


@pytest.mark.parametrize("event", [CTRL_C, ABORT])
def test_i12_failed_phase_and_warning_before_an_abort_are_shown(event):
    outputs = render_outputs(*stop_run(event, earlier=[FAILED_PHASE]))
    del outputs["screen"]  # It evaluates no phase. The last lines follow it.
    for name, output in outputs.items():
        assert f"{LABEL} after a failed phase" in output.lower(), name
    for name in ("last lines", "text", "html", "status"):
        assert "failed before the stop: net." in outputs[name]
    for name in ("text", "html", "status"):
        assert "fired before the stop: psi_cpu_some_ratio at node1." in outputs[name]
    assert "WARNING at 14:13:31 UTC: CPU pressure (some) on node1" in outputs["last lines"]


def test_i12_last_lines_without_a_report_say_that_no_phase_was_evaluated():
    _, finish = stop_run(ABORT)
    output = render_without_journal(finish)
    assert "The phases were not evaluated" in output
    assert "STOPPED by the operator  exit code 99" in output


def test_i12_status_and_last_lines_name_their_scope():
    outputs = render_outputs(*stop_run(ABORT))
    assert "hosts and other runs were not checked" in outputs["status"]
    assert "only this run's load, on the hosts that it guarded" in render_without_journal(stop_run(ABORT)[1])
    assert "this run's load was proven dead on 3 of 3 guarded hosts" in outputs["last lines"]


@pytest.mark.parametrize(("first_code", "prefix"), [(0, ""), (7, "FAIL; rerun ")])
def test_i12_aborted_rerun_does_not_hide_a_failed_first_run(first_code, prefix):
    journal, _ = stop_run(ABORT)
    rerun = NightlyResult(
        99, 1.0, "r2", report=decode_output(RunOutput, json.loads(render_json_report(build_report(journal))))
    )
    assert format_nightly_verdict(NightlyResult(first_code, 1.0, rerun=rerun)) == f"{prefix}STOPPED by the operator"


@pytest.mark.parametrize(("earlier", "cell"), [([], "STOPPED"), ([FAILED_PHASE], "FAIL")])
def test_history_stores_and_lists_an_operator_abort(tmp_path, earlier, cell):
    run = build_stored_run(stop_run(ABORT, earlier=earlier)[0])
    with open_store(str(tmp_path / "history.db")) as store:
        store.save_run(run)
        assert store.get_run(run.run) == run
        output = " ".join(render_run_list(store.list_runs()))
    assert run.verdict is Verdict.FAIL
    assert cell in output.split()
    assert f"{LABEL}: 7f3a" in output


def test_i12_abort_that_recover_starts_is_not_an_operators():
    argv = EtcdTarget("c", (), (), may_have_load=True).create_options().abort
    _, finish = stop_run(trip_on_tombstone(argv[argv.index("--reason") + 1]))
    assert not finish.by_operator
    assert "`stressor recover`" in finish.summary
