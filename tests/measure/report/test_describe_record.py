"""Which notes appear on the live screen and in the HTML report."""

import pytest

from stressor.engine.journal.records import JournalRecord
from stressor.measure.report.formats.record_text import describe_record


@pytest.mark.parametrize(
    ("topic", "text", "line"),
    [
        ("results", "401", "results cannot be read: 401"),
        ("waiting", "n1: ErrImagePull", "pod is not starting on n1: ErrImagePull"),
        ("ceiling", "403", None),
    ],
)
def test_only_notes_that_explain_a_failure_are_described(topic: str, text: str, line: str | None) -> None:
    assert describe_record(JournalRecord(1.0, "note.Text", {"topic": topic, "text": text})) == line
