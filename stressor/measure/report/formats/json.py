"""Render a run's report as JSON."""

import json
from collections.abc import Sequence

from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import COMPLETED_CODES
from stressor.engine.journal.writer import encode_value
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.assessment.model import Assessment
from stressor.measure.report.results.cluster_text import list_cluster_lines
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.next_step import find_most_urgent_run

SCHEMA_VERSION = 1


def render_json_report(report: RunReport) -> str:
    """Render one JSON object that starts with `schema_version`, `verdict`, `exit_code` and `next_command`.

    Unknown values are null, as is `exit_code` if the run did not end.
    """
    return _encode_document(_build_document(report))


def render_json_assessment(assessment: Assessment, reports: Sequence[RunReport], named: RunReport) -> str:
    """Render the document of the run `named`, with the assessment and its verdict."""
    document = _build_document(named)
    document["verdict"] = exit_code_to_verdict(assessment.exit_code)
    document["exit_code"] = assessment.exit_code
    document["next_command"] = find_most_urgent_run(reports).next_command
    if named.exit_code in COMPLETED_CODES:
        # The summary of a stopped run says why it stopped.
        document["summary"] = f"{assessment.verdict}: {assessment.sentence}"
    document["assessment"] = encode_value(assessment)
    return _encode_document(document)


def _build_document(report: RunReport) -> dict[str, object]:
    fields = encode_value(report)
    assert isinstance(fields, dict)
    # These only choose the words of `next_command`, `summary` and the headline.
    for name in ("next_action", "leader_note", "has_finished"):
        fields.pop(name, None)
    fields["cluster_summary"] = list_cluster_lines(report.cluster_facts)
    first = ("verdict", "exit_code", "next_command")
    head = {"schema_version": SCHEMA_VERSION, **{name: fields.pop(name) for name in first}}
    return {**head, "headline": encode_value(build_headline(report)), **fields}


def _encode_document(document: dict[str, object]) -> str:
    # With an indent, `json.dumps` first lists every token, which takes several times the memory of the text.
    output = bytearray()
    for token in json.JSONEncoder(indent=2, allow_nan=False).iterencode(document):
        output += token.encode()
    output += b"\n"
    return output.decode()
