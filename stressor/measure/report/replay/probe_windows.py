"""Read the latency probe's histograms from a journal."""

import sys
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from itertools import starmap
from typing import Any

from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.measure.report.model import RecordData
from stressor.measure.report.replay import records
from stressor.measure.workloads.base.analysis import PhaseEvidence

_VERBS = {verb.value: verb for verb in ProbeVerb}
_MIN_IDLE_S = 0.5
"""In a suite without a baseline, the probe switches as the second phase starts."""
_MAX_BUCKET, _MAX_COUNT = 1000, 100_000
"""Far above what the probe sends in five minutes. Larger values are damage, and would overflow or exhaust memory."""
_OLD_ERROR_MARGIN_S = 2.0
"""A window that starts this long after the note may have failed for another reason."""


def add_probe_evidence(journal: Journal, phases: Iterable[PhaseEvidence]) -> tuple[PhaseEvidence, ...]:
    """Give each phase the probe's windows. Where the probe starts or stops writing between two phases, the idle time
    before that belongs to the first phase, and the rest to the second."""
    windows = read_probe_windows(journal) if journal.digest.may_have_probe_data else ()
    switches_s = [record.t for record in journal.filter_records((RecordKind.GRANT_PROBE,))][1:]
    return tuple(replace(_trim_idle_windows(phase, switches_s), probe=windows) for phase in phases)


def _trim_idle_windows(phase: PhaseEvidence, switches_s: Iterable[float]) -> PhaseEvidence:
    before, after = phase.before, phase.after
    for at_s in switches_s:
        if before is not None and before.from_s < at_s < before.to_s - _MIN_IDLE_S:
            before = replace(before, from_s=at_s)
        if after is not None and after.from_s < at_s < after.to_s:
            after = replace(after, to_s=at_s)
    return replace(phase, before=before, after=after)


def read_probe_windows(journal: Journal) -> tuple[ProbeWindow, ...]:
    """Return the windows in time order. A damaged one is left out whole: a part of it could look fast."""
    windows: list[ProbeWindow] = []
    for record in journal.read_summarized((RecordKind.PROBE_MEASURED,)):
        windows += parse_probe_record(record)
    _add_errors_from_notes(journal, windows)
    return tuple(windows)


def _add_errors_from_notes(journal: Journal, windows: list[ProbeWindow]) -> None:
    """Give each server's first error to its windows that had failed by then. The note names no request type."""
    for note in journal.filter_records((RecordKind.TEXT,)):
        server, error = records.get_text(note.data, "failed_server"), records.get_text(note.data, "first_error")
        if not error:
            continue
        for index, window in enumerate(windows):
            lacks_error = (window.errors or window.timeouts) and not window.first_error
            if lacks_error and window.server == server and window.from_s <= note.t + _OLD_ERROR_MARGIN_S:
                windows[index] = replace(window, first_error=error)


def _parse_window(data: RecordData) -> Iterator[ProbeWindow]:
    from_s, to_s = records.get_number(data, "from_s"), records.get_number(data, "to_s")
    timeouts, errors = records.get_int(data, "timeouts"), records.get_int(data, "errors")
    verb, counts = _VERBS.get(records.get_text(data, "verb")), _parse_counts(data.get("counts"))
    if from_s is None or to_s is None or timeouts is None or errors is None or verb is None or counts is None:
        return
    skipped = records.get_int(data, "skipped") if "skipped" in data else 0
    if skipped is None or min(timeouts, errors, skipped) < 0 or max(timeouts, errors, skipped) > _MAX_COUNT:
        return
    server, first_error = records.get_text(data, "server"), records.get_text(data, "first_error")
    yield ProbeWindow(sys.intern(server), verb, from_s, to_s, counts, timeouts, errors, skipped, first_error)


def _parse_counts(entries: Any) -> tuple[tuple[int, int], ...] | None:
    try:
        return tuple(starmap(_parse_bucket, entries)) if isinstance(entries, list | zip) else None
    except TypeError, ValueError:
        return None


@lru_cache(maxsize=32_768, typed=True)
def _parse_bucket(bucket: object, count: object) -> tuple[int, int]:
    """Cached, because a day has two million of these pairs and few different ones."""
    if isinstance(bucket, int) and isinstance(count, int) and 0 <= bucket <= _MAX_BUCKET and 0 <= count <= _MAX_COUNT:
        return bucket, count
    raise ValueError("invalid histogram bucket")


def parse_probe_record(record: JournalRecord) -> list[ProbeWindow]:
    """Return the undamaged windows of one record."""
    windows: list[ProbeWindow] = []
    for data in records.get_mappings(record.data, "windows"):
        windows += _parse_window(data)
    return windows
