"""Every reader of a journal shows the verdict and exit code that `run` ended with.

The engine is replaced by a prepared journal. Everything after it is real, child processes included.
"""

import json
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner

from stressor.access.state.lifeline import get_journal_path
from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import HostState, LoadResult, StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.notes import RunVerdict
from stressor.engine.journal.reader import read_journal
from stressor.load.run import cli as run_cli
from stressor.load.run import service as run_service
from stressor.load.run.evaluation import record_verdict
from stressor.load.run.subcommand import run_subcommand
from stressor.load.run.watch.cli import watch
from stressor.measure.report.builder import build_report
from stressor.measure.report.cli import report_command, status_command
from stressor.measure.report.live.state import CompactedJournal
from stressor.measure.report.replay.verdict import evaluate_run
from stressor.track.exporter.collector import add_live_metrics
from stressor.track.exporter.families import MetricFamilies
from stressor.track.history.ingest import build_stored_run
from tests.measure.report.test_truncated_journal import read_passed_run
from tests.support import journals
from tests.support.exposition import get_value, scrape_families

RUN = "7f3a"
RULES = (0.0, "note.VerdictRules", {"version": 2})


def build_completed_run(step_verdict, code):
    """All steps ended; node1's result has `step_verdict`, and the controller's code is `code`."""
    result = journals.build_event_item(ev.LoadFinished(67.0, 0, LoadResult("node1", step_verdict)))
    return [*journals.build_passed_run()[:-1], result, journals.build_effect_item(68.0, fx.Finish(code, "steps ended"))]


def build_stopped_run(reason, code, by_operator=False):
    """Stopped after node1 had failed, which must not change the verdict of the stop."""
    return [
        *journals.build_loading_run(),
        journals.build_event_item(ev.LoadFinished(12.0, 0, LoadResult("node1", Verdict.FAIL))),
        journals.build_effect_item(12.1, fx.StopLoad(reason, "requested")),
        *(journals.build_proof_item(12.5, host, HostState.STOPPED) for host in journals.HOSTS),
        journals.build_effect_item(15.0, fx.Finish(code, "stopped", by_operator)),
    ]


OUTCOMES = {
    "inconclusive": (build_completed_run(Verdict.PASS, 0), "unknown", 6),
    "failed": (build_completed_run(Verdict.FAIL, 7), "fail", 7),
    "failed and inconclusive": (build_completed_run(Verdict.FAIL, 6), "fail", 7),
    "breach": (journals.build_aborted_run(), "fail", 99),
    "survivors": (journals.build_unproven_run(), "unknown", 98),
    "abort": (build_stopped_run(StopReason.ABORTED_ELSEWHERE, 99, by_operator=True), "fail", 99),
    "SIGINT": (build_stopped_run(StopReason.OPERATOR, 130, by_operator=True), "unknown", 130),
    "SIGTERM": (build_stopped_run(StopReason.TERMINATED, 143), "unknown", 143),
    "refused": ([*journals.build_armed_run(), journals.build_effect_item(1.0, fx.Finish(3, "no"))], "unknown", 3),
}


@pytest.fixture
def path(state, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(state))
    path = get_journal_path(state, RUN)
    path.parent.mkdir(parents=True)
    return path


def finish_run(path, monkeypatch):
    """The output of `stressor run -o json` for the journal at `path`."""
    (end,) = read_journal(path).filter_records(("effect.Finish",))
    request = SimpleNamespace(
        plan=journals.PLAN, reservation=None, run_child=run_subcommand, was_stop_requested=lambda: False
    )
    monkeypatch.setattr(run_service, "prepare_request", lambda *_: (request, None))
    monkeypatch.setattr(run_service, "_execute_with_display", lambda *_, **__: (fx.Finish(**end.data), None))
    written = []
    screen = SimpleNamespace(write=written.append, drain=lambda: None)
    monkeypatch.setattr(run_service, "NonBlockingStream", lambda _: screen)
    return CliRunner().invoke(run_cli.run, [str(path), "-o", "json"]), "".join(written)


def invoke(command, *args):
    result = CliRunner().invoke(command, [RUN, *args])
    assert result.exit_code == 0, result.output
    return result.stdout


def get_exported_code(path):
    journal, present, families = read_journal(path), CompactedJournal(), MetricFamilies()
    present.apply_records(journal.records)
    add_live_metrics(families, present.build_status(journal.header), 1000.0, is_open=False)
    return get_value(scrape_families(families), "stressor_run_exit_code")


def check_readers(path, verdict, code, label=None):
    label, number = label or verdict.upper(), "none" if code is None else code
    assert f"VERDICT   {label}  exit code {number}\n" in invoke(report_command)
    assert f"<b>{label}</b> exit code {number}<" in invoke(report_command, "-o", "html")
    exit_text = "no exit code" if code is None else f"exit code {code}"
    assert f"**{label}** ({exit_text})" in invoke(report_command, "-o", "markdown")
    case = ElementTree.fromstring(invoke(report_command, "-o", "junit")).find(".//testcase[@name='run']")
    assert case[0].tag == {"pass": "system-out", "fail": "failure", "unknown": "error"}[verdict]
    for command in (report_command, status_command):
        document = json.loads(invoke(command, "-o", "json"))
        assert (document["verdict"], document["exit_code"]) == (verdict, code)
    stored = build_stored_run(read_journal(path))
    assert (stored.verdict, stored.exit_code) == (verdict, code)
    assert get_exported_code(path) == code


def check_run_and_readers(path, monkeypatch, verdict, code, label=None):
    result, screen = finish_run(path, monkeypatch)
    document = json.loads(result.stdout)
    assert (document["verdict"], document["exit_code"], result.exit_code) == (verdict, code, code)
    line = f"VERDICT   {label or verdict.upper()}  exit code {code}\n"
    assert line in screen
    assert "WARNING" not in screen.partition("VERDICT")[0]
    assert any(read_journal(path).filter_records(("note.Results",))) is (code in (0, 6, 7))
    check_readers(path, verdict, code, label)
    monkeypatch.setattr("os.nice", int)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    assert line in invoke(watch, "--plain")


@pytest.mark.parametrize("outcome", OUTCOMES)
@pytest.mark.slow
@pytest.mark.ci
def test_readers_agree_with_the_run(outcome, path, monkeypatch):
    items, verdict, code = OUTCOMES[outcome]
    path.write_bytes(journals.encode_journal([RULES, *items]))
    label = "STOPPED by the operator" if outcome in ("abort", "SIGINT") else None
    check_run_and_readers(path, monkeypatch, verdict, code, label)


@pytest.mark.slow
@pytest.mark.ci
def test_readers_agree_with_a_run_that_passed(path, monkeypatch):
    path.write_bytes(b"".join(read_passed_run()))
    check_run_and_readers(path, monkeypatch, "pass", 0)


def test_killed_run_has_no_exit_code_and_does_not_pass(path):
    path.write_bytes(journals.encode_journal([RULES, *journals.build_loading_run()])[:-9])
    check_readers(path, "unknown", None)


def test_failed_phase_outranks_an_inconclusive_step():
    phases = (PhaseResult("api", "api", Verdict.FAIL, "overloaded"),)
    assert evaluate_run(RunVerdict(6, ""), phases, None, [Verdict.UNKNOWN]).exit_code == 7


@pytest.mark.parametrize("padding", [0, 2**19], ids=["in memory", "large"])
def test_run_of_the_first_release_keeps_the_exit_code_that_it_had(path, padding):
    note = (0.0, "note.Text", {"text": "x" * padding})
    journal = journals.encode_journal([note, *build_completed_run(Verdict.FAIL, 6)])
    path.write_bytes(journal.replace(b'"version": ""', b'"version": "0.1.0"', 1))
    check_readers(path, "unknown", 6)


def test_recorded_verdict_survives_a_different_evaluation(path):
    path.write_bytes(journals.encode_journal([RULES, *build_completed_run(Verdict.FAIL, 6)]))
    assert get_exported_code(path) is None
    assert record_verdict(path, fx.Finish(0, "as evaluated then"))
    check_readers(path, "pass", 0)
    assert build_report(read_journal(path)).summary == "as evaluated then; evaluated again by this version: fail"


def test_i5_no_recorded_verdict_hides_load_that_may_be_running():
    journal = journals.build_journal([*journals.build_unproven_run(), (50.0, "note.Verdict", RunVerdict(1, "bug"))])
    assert build_report(journal).exit_code == 98
    crashed = journals.build_journal([*journals.build_loading_run(), (50.0, "note.Verdict", RunVerdict(98, "bug"))])
    result = build_report(crashed)
    assert (result.exit_code, result.next_command) == (98, "stressor abort --run 7f3a")


def test_verdict_is_not_appended_to_an_incomplete_line(path):
    torn = journals.encode_journal(journals.build_passed_run())[:-9]
    path.write_bytes(torn)
    assert not record_verdict(path, fx.Finish(6, "inconclusive"))
    assert path.read_bytes() == torn
