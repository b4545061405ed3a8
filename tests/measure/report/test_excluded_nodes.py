"""Every report lists the nodes that placement by role passed over."""

import json
from dataclasses import replace

import pytest

from stressor.base.model.hosts import ExcludedNode, ExclusionReason
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.effects import Finish
from stressor.engine.journal.records import RecordKind
from stressor.load.run.child_output import RunOutput, decode_output
from stressor.load.run.execution import RULES_VERSION
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.json import render_json_report
from stressor.track.history.ingest import build_stored_run
from stressor.track.nightly.result import NightlyResult, render_nightly_json, render_nightly_text
from tests.measure.report.test_workers_only import VIEWS
from tests.support.journals import PLAN, build_journal, build_passed_run
from tests.support.summaries import render_without_journal

EXCLUDED = (ExcludedNode("w3", ExclusionReason.NOT_READY), ExcludedNode("w4", ExclusionReason.CORDONED))
TEXT = "no load on w3 (NotReady); w4 (cordoned)"
RUN = [(0.0, "note.Plan", replace(PLAN, excluded_nodes=EXCLUDED)), *build_passed_run()[1:]]


@pytest.mark.parametrize("view", sorted(VIEWS.keys() - {"screen"}))
def test_i12_report_lists_excluded_nodes(view):
    assert TEXT in VIEWS[view](build_journal(RUN)).replace("\\", "")
    assert "no load on" not in VIEWS[view](build_journal(build_passed_run()))


def test_i12_report_lists_the_excluded_nodes_of_a_resumed_run():
    first, *others = build_passed_run()
    journal = build_journal([first, (0.0, "note.Continued", ResumedRun("r0", (), excluded_nodes=EXCLUDED)), *others])
    assert f"in the resumed run, {TEXT}" in VIEWS["text"](journal)


def test_i12_final_summary_and_nightly_list_excluded_nodes():
    assert f"EXCLUDED  {TEXT}" in render_without_journal(Finish(0, "done"), plan=RUN[0][2])
    nightly = NightlyResult(
        0, 1.0, "r1", report=decode_output(RunOutput, json.loads(render_json_report(build_report(build_journal(RUN)))))
    )
    assert TEXT in " ".join(render_nightly_text(nightly).split())
    assert json.loads(render_nightly_json(nightly))["excluded_nodes"][0] == {"name": "w3", "reason": "not_ready"}


def test_history_records_the_loaded_nodes_and_ignores_the_excluded_ones():
    items = [RUN[0], (0.0, RecordKind.VERDICT_RULES, {"version": RULES_VERSION}), *RUN[1:]]
    run, step = build_stored_run(build_journal(items)), PLAN.steps[0]
    assert run.conditions.nodes[step.phase] == tuple(sorted(step.nodes))
    assert run.plan == build_stored_run(build_journal(build_passed_run())).plan
