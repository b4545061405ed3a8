"""Render a run's report as JSON."""

import json

from stressor.journal.writer import encode_value
from stressor.report.headline import build_headline
from stressor.report.model import RunReport

SCHEMA_VERSION = 1


def render_json_report(report: RunReport) -> str:
    """Render one JSON object that starts with `schema_version`, `verdict`, `exit_code` and `next_command`.

    Unknown values are null, as is `exit_code` if the run did not end.
    """
    fields = encode_value(report)
    assert isinstance(fields, dict)
    # These only choose the words of `next_command`, `summary` and the headline.
    for name in ("next_action", "leader_note", "has_finished"):
        fields.pop(name, None)
    first = ("verdict", "exit_code", "next_command")
    head = {"schema_version": SCHEMA_VERSION, **{name: fields.pop(name) for name in first}}
    document = {**head, "headline": encode_value(build_headline(report)), **fields}
    # With an indent, `json.dumps` first lists every token, which takes several times the memory of the text.
    output = bytearray()
    for token in json.JSONEncoder(indent=2, allow_nan=False).iterencode(document):
        output += token.encode()
    output += b"\n"
    return output.decode()
