"""Every view of a run in workers-only mode says that etcd is not watched."""

import json
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.engine.controller.effects import Finish
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.formats.junit import render_junit_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.live.tui.render import Viewport, render_frame
from stressor.measure.report.live.tui.state import DashboardState
from stressor.measure.report.results.phases import collect_evidence
from stressor.track.history.cli import show_metrics
from stressor.track.history.render import render_run_list
from stressor.track.history.store import open_store
from stressor.track.nightly.render import render_nightly_markdown
from stressor.track.nightly.result import render_nightly_json, render_nightly_text
from stressor.track.regression.compare import compare_runs
from stressor.track.regression.compare_render import render_comparison
from tests.support.journals import HEADER, PLAN, build_journal, build_passed_run, encode_journal
from tests.support.nightly_runs import make_nightly_evaluator
from tests.support.summaries import render_without_journal

NOTE = "etcd is not watched"
MANAGED_PLAN = replace(PLAN, workers_only=True, omitted_gates=("etcd_has_leader",))
RUN = [(0.0, "note.Plan", MANAGED_PLAN), *build_passed_run()[1:]]


def render_screen(journal):
    dashboard = DashboardState()
    dashboard.apply_records(journal.records)
    return "\n".join(line.text for line in render_frame(HEADER, dashboard, 10.0, Viewport()))


VIEWS = {
    "one screen": lambda journal: render_screen_report(build_report(journal)),
    "text": lambda journal: render_text_report(build_report(journal)),
    "markdown": lambda journal: render_markdown_report(build_report(journal)),
    "junit": lambda journal: render_junit_report(build_report(journal)),
    "html": render_html_report,
    "screen": render_screen,
}


@pytest.mark.parametrize("view", VIEWS)
def test_view_has_the_note_only_in_workers_only_mode(view):
    assert NOTE in VIEWS[view](build_journal(RUN))
    assert NOTE not in VIEWS[view](build_journal(build_passed_run()))


def test_json_report_and_analyses_get_the_mode_from_the_journal():
    plan = json.loads(render_json_report(build_report(build_journal(RUN))))["plan"]
    assert (plan["workers_only"], plan["omitted_gates"]) == (True, ["etcd_has_leader"])
    assert collect_evidence(build_journal(RUN))[0].workers_only


def test_final_summary_has_the_note():
    assert NOTE in render_without_journal(Finish(0, "done"), plan=replace(PLAN, workers_only=True))


def test_history_and_nightly_keep_the_mode(tmp_path):
    evaluate_day = make_nightly_evaluator(tmp_path)
    evaluate_day(1, encode_journal(build_passed_run()), 0)
    nightly = evaluate_day(2, encode_journal(RUN), 0)
    for render in (render_nightly_text, render_nightly_markdown):
        assert "etcd not watched" in " ".join(render(nightly).split())
    assert json.loads(render_nightly_json(nightly))["workers_only"] is True
    with open_store(str(tmp_path / "history.db")) as store:
        runs, stored = store.list_runs(), store.get_run("r02")
    assert [run.workers_only for run in runs] == [False, True]
    assert (stored.workers_only, stored.versions) == (True, ())
    assert NOTE in "\n".join(render_run_list(runs))
    assert NOTE in CliRunner().invoke(show_metrics, ("--store", str(tmp_path / "history.db"))).stdout
    assert NOTE in "\n".join(render_comparison(compare_runs(None, runs[0], stored)))
