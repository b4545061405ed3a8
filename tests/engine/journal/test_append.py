"""A note that does not fit on the disk leaves the journal as it was."""

import resource

import pytest

from stressor.engine.journal.append import append_late_note, append_record
from stressor.engine.journal.reader import read_journal
from stressor.engine.journal.records import RecordKind
from tests.support.journals import build_passed_run, encode_journal


@pytest.mark.parametrize("is_late", [False, True])
def test_torn_note_is_removed(tmp_path, is_late):
    path, content = tmp_path / "journal.jsonl", encode_journal(build_passed_run())
    path.write_bytes(content)
    journal, note = read_journal(path), (RecordKind.RESULTS, {"count": 0, "phases": []})
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (len(content) + 10, limits[1]))
    try:
        with pytest.raises(OSError, match="File too large"):
            append_late_note(path, journal, *note) if is_late else append_record(path, *note)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert path.read_bytes() == content
