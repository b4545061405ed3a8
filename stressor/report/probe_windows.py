"""Read the latency probe's histograms from a journal."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from itertools import starmap
from typing import Any

from stressor.journal.reader import Journal
from stressor.model import ProbeVerb, ProbeWindow
from stressor.report import records
from stressor.report.model import RecordData
from stressor.workloads.base.analysis import PhaseEvidence

_VERBS = {verb.value: verb for verb in ProbeVerb}
_MIN_IDLE_S = 0.5
"""In a suite without a baseline, the probe switches as the second phase starts."""
_MAX_BUCKET, _MAX_COUNT = 1000, 10_000
"""Far above what the probe can write. Larger values are damage, and would overflow or exhaust memory."""


def add_probe_evidence(journal: Journal, phases: Iterable[PhaseEvidence]) -> tuple[PhaseEvidence, ...]:
    """Give each phase the probe's windows. Where the probe starts or stops writing between two phases, the idle time
    before that belongs to the first phase, and the rest to the second."""
    windows = read_probe_windows(journal) if journal.digest.has_probe_data else ()
    switches_s = [record.t for record in journal.filter_records(("effect.GrantProbe",))][1:]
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
    return tuple(
        window
        for record in journal.filter_records(("event.ProbeMeasured",))
        for data in records.get_mappings(record.data, "windows")
        for window in _parse_window(data)
    )


def _parse_window(data: RecordData) -> Iterator[ProbeWindow]:
    from_s, to_s = records.get_number(data, "from_s"), records.get_number(data, "to_s")
    timeouts, errors = records.get_int(data, "timeouts"), records.get_int(data, "errors")
    verb, counts = _VERBS.get(records.get_text(data, "verb")), _parse_counts(data.get("counts"))
    if from_s is None or to_s is None or timeouts is None or errors is None or verb is None or counts is None:
        return
    if 0 <= timeouts <= _MAX_COUNT and 0 <= errors <= _MAX_COUNT:
        yield ProbeWindow(records.get_text(data, "server"), verb, from_s, to_s, counts, timeouts, errors)


def _parse_counts(entries: Any) -> tuple[tuple[int, int], ...] | None:
    try:
        return tuple(starmap(_parse_bucket, entries)) if isinstance(entries, list) else None
    except (TypeError, ValueError):
        return None


@lru_cache(maxsize=8192, typed=True)
def _parse_bucket(bucket: object, count: object) -> tuple[int, int]:
    """Cached, because a day has two million of these pairs and few different ones."""
    if isinstance(bucket, int) and isinstance(count, int) and 0 <= bucket <= _MAX_BUCKET and 0 <= count <= _MAX_COUNT:
        return bucket, count
    raise ValueError("invalid histogram bucket")
