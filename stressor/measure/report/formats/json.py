"""Render a run's report as JSON."""

import json

from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import COMPLETED_CODES
from stressor.engine.journal.writer import encode_value
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.cluster_text import list_cluster_lines
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.reported_runs import ReportedRuns

SCHEMA_VERSION = 1


def render_json_report(report: RunReport, *, is_running: bool = False) -> str:
    """Render one JSON object that starts with `schema_version`, `verdict`, `exit_code` and `next_command`.

    Unknown values are null, as is `exit_code` if the run did not end. Only a live run has `is_running`.
    """
    return _encode_document(_build_document(report, is_running=is_running))


def render_json_assessment(runs: ReportedRuns) -> str:
    """Render the document of the named run, with the assessment and its verdict."""
    named, assessment = runs.named.report, runs.assessment
    assert assessment is not None
    document = _build_document(named, is_running=runs.named.is_running)
    document["verdict"] = exit_code_to_verdict(assessment.exit_code)
    document["exit_code"] = assessment.exit_code
    document["next_command"] = runs.urgent.next_command
    if runs.live_runs:
        document["is_running"] = True
    if named.exit_code in COMPLETED_CODES:
        # The summary of a stopped run says why it stopped.
        document["summary"] = f"{assessment.title}: {assessment.sentence}"
    document["assessment"] = encode_value(assessment)
    return _encode_document(document)


def _build_document(report: RunReport, *, is_running: bool) -> dict[str, object]:
    fields = encode_value(report)
    assert isinstance(fields, dict)
    # These only choose the words of `next_command`, `summary` and the headline.
    for name in ("next_action", "leader_note", "has_finished"):
        fields.pop(name, None)
    fields["cluster_summary"] = list_cluster_lines(report.cluster_facts)
    first = ("verdict", "exit_code", "next_command")
    head = {"schema_version": SCHEMA_VERSION, **{name: fields.pop(name) for name in first}}
    if is_running:
        head["is_running"] = True
    return {**head, "headline": encode_value(build_headline(report, is_running=is_running)), **fields}


def _encode_document(document: dict[str, object]) -> str:
    # With an indent, `json.dumps` first lists every token, which takes several times the memory of the text.
    output = bytearray()
    for token in json.JSONEncoder(indent=2, allow_nan=False).iterencode(document):
        output += token.encode()
    output += b"\n"
    return output.decode()
