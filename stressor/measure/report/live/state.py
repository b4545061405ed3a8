"""The current state of a run from a compacted journal."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import MappingProxyType

from stressor.base.errors import ExitCode
from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import Journal, JournalHeader
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.tail import JournalTail
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.requests import LiveRequests
from stressor.measure.report.model import RecordData, RunReport
from stressor.measure.report.replay.records import get_mapping, get_text
from stressor.measure.report.replay.stages import CREATED, StageTracker
from stressor.measure.report.replay.verdict import prefer_recorded, read_verdict

STAGES = (CREATED, *(stage.value for stage in Stage))
"""Every stage that a report can have."""
_COMPACTION_KEYS: Mapping[str, tuple[tuple[str, ...], ...]] = MappingProxyType(
    {
        RecordKind.SAMPLE_TAKEN: (("sample", "signal"), ("sample", "source")),
        RecordKind.GUARD_ACKNOWLEDGED: (("host",), ("verb",)),
        RecordKind.LOAD_SEEN: (("host",),),
        RecordKind.PROBE_MEASURED: (),
        RecordKind.GRANT_REQUESTS: (),
        RecordKind.WATCH_LOAD: (),
        RecordKind.TICK: (),
        RecordKind.TEXT: (),
        RecordKind.FACT: (),
    }
)
"""Frequent record kinds, and the paths of the fields that identify their subject. Only the latest record per subject is
kept."""


@dataclass(frozen=True, slots=True)
class LiveRunStatus:
    """The current state of a run.

    `report` has no phase results: they need the whole journal and up to 1 GB of memory, possibly while the run recovers
    etcd. So `exit_code` is the controller's until the run records its verdict (`is_final`), and None before the run
    ends.
    """

    header: JournalHeader
    report: RunReport
    exit_code: int | None
    is_final: bool
    requests: LiveRequests


class CompactedJournal:
    """The records that describe a run's current state. Their number does not grow with its length."""

    def __init__(self) -> None:
        self._records: dict[tuple[object, ...], JournalRecord] = {}
        self._count = 0
        self._requests = LiveRequests()
        self._stages = StageTracker()

    def apply_records(self, records: Iterable[JournalRecord]) -> None:
        for record in records:
            self._count += 1
            self._requests.apply_record(record)
            self._stages.apply_record(record)
            key_paths = _COMPACTION_KEYS.get(record.kind)
            key = (self._count,) if key_paths is None else (record.kind, *_extract_key(record.data, key_paths))
            # Re-insert to keep the journal's order.
            self._records.pop(key, None)
            self._records[key] = record

    @property
    def records(self) -> tuple[JournalRecord, ...]:
        """The retained records, in journal order."""
        return tuple(self._records.values())

    def build_status(self, header: JournalHeader) -> LiveRunStatus:
        records = self.records
        by_kind = {record.kind: record for record in records}
        finish, recorded = (
            read_verdict(by_kind[kind]) if kind in by_kind else None for kind in (RecordKind.FINISH, RecordKind.VERDICT)
        )
        end = prefer_recorded(recorded, finish)
        code = None if end is None else end.exit_code
        is_final = recorded is not None or code not in (ExitCode.PASS, ExitCode.INCONCLUSIVE)
        report = build_report(Journal(header, records, is_truncated=False))
        # The compacted records lack the scans that first saw the load.
        report = replace(report, stage=self._stages.name)
        return LiveRunStatus(header, report, code, is_final, self._requests)


def _extract_key(data: RecordData, key_paths: tuple[tuple[str, ...], ...]) -> Iterable[str]:
    for *parents, name in key_paths:
        part = data
        for parent in parents:
            part = get_mapping(part, parent)
        yield get_text(part, name)


@dataclass(slots=True)
class RunStatusTail:
    """Tracks a run's status from its growing journal."""

    path: Path
    _tail: JournalTail = field(init=False)
    _compacted: CompactedJournal = field(default_factory=CompactedJournal)
    _status: LiveRunStatus | None = None

    def __post_init__(self) -> None:
        self._tail = JournalTail(self.path, use_summaries=True)

    def poll_status(self) -> LiveRunStatus | None:
        """Return the current status; None if the journal has no header yet. Raises JournalError."""
        if self._tail.poll_records(self._compacted.apply_records) and self._tail.header is not None:
            self._status = self._compacted.build_status(self._tail.header)
        return self._status
