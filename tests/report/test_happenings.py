"""Which notes appear on the live screen and in the HTML report."""

import pytest

from stressor.journal import JournalRecord
from stressor.report.happenings import told


@pytest.mark.parametrize(
    ("topic", "text", "line"),
    [
        ("results", "401", "results cannot be read: 401"),
        ("waiting", "n1: ErrImagePull", "pod is not starting on n1: ErrImagePull"),
        ("ceiling", "403", None),
    ],
)
def test_a_note_is_told_where_it_explains_an_end(topic: str, text: str, line: str | None) -> None:
    assert told(JournalRecord(1.0, "note.Text", {"topic": topic, "text": text})) == line
