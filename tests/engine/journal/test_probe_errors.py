"""The probe's skipped requests and first errors are read from every version of the journal."""

from dataclasses import replace

import pytest

from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.engine.controller.events import ProbeMeasured
from stressor.engine.journal import packing
from stressor.engine.journal.reader import PACKED_SCHEMA, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.writer import JournalWriter
from stressor.measure.report.replay.probe_windows import read_probe_windows
from tests.support.journals import HEADER


def build_window(from_s, server="cp0", counts=((200, 3),), **fields):
    return ProbeWindow(server, ProbeVerb.WRITE, from_s, from_s + 1, counts, **fields)


def write_and_read(path, schema, windows):
    writer = JournalWriter(path, replace(HEADER, schema=schema), clock=float)
    journal = packing.PackingJournal(writer) if schema > 1 else writer
    journal.append(RecordKind.PROBE_MEASURED, 99.0, ProbeMeasured(99.0, windows))
    journal.append("note.Text", 5.5, {"text": "latency probe: first failed request to cp0: HTTP 500: denied"})
    assert writer.close(30)
    return read_probe_windows(read_journal(path))


@pytest.mark.parametrize("max_texts", [0, 100])
def test_skipped_requests_and_first_errors_are_stored(tmp_path, monkeypatch, max_texts):
    monkeypatch.setattr(packing, "MAX_TEXTS", max_texts)
    windows = (
        build_window(1, errors=1),
        build_window(2, skipped=4),
        build_window(3, counts=(), errors=2, first_error="HTTP 429"),
    )
    assert write_and_read(tmp_path / "journal", PACKED_SCHEMA, windows) == windows


@pytest.mark.parametrize("schema", [1, 2])
def test_old_journal_gives_the_noted_error_only_to_the_first_failures_of_its_server(tmp_path, schema):
    windows = (build_window(4), build_window(5, errors=1), build_window(5, "cp1", errors=1), build_window(60, errors=1))
    errors = [window.first_error for window in write_and_read(tmp_path / "journal", schema, windows)]
    assert errors == ["", "HTTP 500: denied", "", ""]
