"""The current state of a run from a compacted journal."""

import socket
import time
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path

from stressor.base.errors import ExitCode
from stressor.engine.controller.events import GuardAcknowledged, LoadSeen
from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import Journal, JournalHeader
from stressor.engine.journal.records import FREQUENT_KINDS, JournalRecord, RecordKind
from stressor.engine.journal.tail import JournalTail
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.requests import LiveRequests
from stressor.measure.report.model import RunReport
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.replay.stages import CREATED, StageTracker
from stressor.measure.report.replay.verdict import prefer_recorded

STAGES = (CREATED, *(stage.value for stage in Stage))
"""Every stage that a report can have."""
_COMPACTED_KINDS = FREQUENT_KINDS | {RecordKind.TICK, RecordKind.TEXT, RecordKind.FACT}
"""Of these, only the latest record per subject is kept."""


def is_from_this_boot(header: JournalHeader) -> bool:
    """Return whether the run started on this host since it booted.

    A run of an earlier boot is always older than the uptime. One of this boot is younger, unless the wall clock was
    since set by more than the uptime at its start.
    """
    age_s = time.time() - header.anchor_unix_s
    return header.host == socket.gethostname() and abs(age_s) < time.clock_gettime(time.CLOCK_BOOTTIME)


def read_run_clock_s(header: JournalHeader) -> float:
    """Return the seconds since the run's anchor.

    The boot clock cannot be set, but it restarts at each boot. Other boots and machines share only the wall clock.
    """
    if is_from_this_boot(header):
        return time.clock_gettime(time.CLOCK_BOOTTIME) - header.anchor_boot_s
    return time.time() - header.anchor_unix_s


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
            key: tuple[object, ...]
            if record.kind == RecordKind.SAMPLE_TAKEN:
                key = record.series
            else:
                self._requests.apply_record(record)
                self._stages.apply_record(record)
                key = _identify_subject(record) if record.kind in _COMPACTED_KINDS else (self._count,)
            # Re-insert to keep the journal's order.
            self._records.pop(key, None)
            self._records[key] = record

    @property
    def records(self) -> tuple[JournalRecord, ...]:
        """The retained records, in journal order."""
        return tuple(self._records.values())

    def build_status(self, header: JournalHeader) -> LiveRunStatus:
        journal = Journal(header, self.records, is_truncated=False)
        report, replay = build_report(journal), replay_journal(journal)
        end = prefer_recorded(replay.recorded, replay.finish)
        code = None if end is None else end.exit_code
        is_final = replay.recorded is not None or code not in (ExitCode.PASS, ExitCode.INCONCLUSIVE)
        # The compacted records lack the scans that first saw the load.
        report = replace(report, stage=self._stages.name)
        return LiveRunStatus(header, report, code, is_final, self._requests)


def _identify_subject(record: JournalRecord) -> tuple[str, ...]:
    match record.value:
        case GuardAcknowledged(host=host, command=command):
            return record.kind, host, command
        case LoadSeen(host=host):
            return record.kind, host
        case _:
            return (record.kind,)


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
