"""The current state of a run from a compacted journal, and its Prometheus metrics."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType

from stressor.base.errors import ExitCode
from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import Journal, JournalHeader
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.prometheus import (
    SIGNAL_PREFIX,
    MetricFamilies,
    add_in_base_units,
    add_run_info,
    is_load_unproven,
)
from stressor.measure.report.formats.request_metrics import add_live_request_metrics
from stressor.measure.report.live.requests import LiveRequests
from stressor.measure.report.live.status import is_run_silent
from stressor.measure.report.model import GuardFact, RecordData, RunReport
from stressor.measure.report.replay.records import get_mapping, get_text
from stressor.measure.report.replay.stages import CREATED, StageTracker
from stressor.measure.report.replay.verdict import prefer_recorded, read_verdict

MAX_SAMPLE_AGE_S = 60.0
"""The slowest signals are sampled every 15 s, and less often on a large cluster (docs/reference/signals.md)."""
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


def add_live_metrics(families: MetricFamilies, status: LiveRunStatus, now_s: float, is_open: bool | None) -> None:
    """Add the run's metrics at `now_s` since its anchor. `is_open` is as in `is_load_unproven`."""
    header, report = status.header, status.report
    run_labels = {"cluster": report.cluster, "suite": report.suite}
    add_run_info(families, run_labels, report.run, header.version, header.anchor_unix_s)
    running = status.exit_code is None and not is_run_silent(report, now_s)
    families.add("stressor_run_running", running, **run_labels)
    if not running:
        families.add("stressor_run_load_unproven", is_load_unproven(status.exit_code, is_open), **run_labels)
    if status.is_final:
        families.add("stressor_run_exit_code", status.exit_code, **run_labels)
    if report.last_s is not None:
        last_unix_s = header.anchor_unix_s + report.last_s
        families.add("stressor_run_last_record_timestamp_seconds", last_unix_s, **run_labels)
    # A killed run's last stage would look current.
    stage = report.stage if running or status.exit_code is not None else None
    families.add_state_set("stressor_run_stage", stage, STAGES, "stage", **run_labels)
    families.add("stressor_run_warnings_total", len(report.warnings), **run_labels)
    _add_plan_metrics(families, run_labels, header, report)
    add_live_request_metrics(families, run_labels, status.requests, header.anchor_unix_s)
    if running:
        _add_current_metrics(families, run_labels, report, now_s)


def _add_plan_metrics(
    families: MetricFamilies, run_labels: Mapping[str, str], header: JournalHeader, report: RunReport
) -> None:
    if report.plan is None:
        return
    if report.plan.deadline_s is not None:
        end_unix_s = header.anchor_unix_s + report.plan.deadline_s
        families.add("stressor_run_deadline_timestamp_seconds", end_unix_s, **run_labels)
    begun = len(report.steps)
    families.add("stressor_run_steps", begun, state="begun", **run_labels)
    families.add("stressor_run_steps", report.plan.steps - begun, state="waiting", **run_labels)


def _add_current_metrics(
    families: MetricFamilies, run_labels: Mapping[str, str], report: RunReport, now_s: float
) -> None:
    # The cleanup also starts after a proof has failed. Load that is not proven dead still counts as running (I5).
    has_load_ended = report.stage == Stage.CLEANING and all(proof.proven for proof in report.proofs)
    for step in () if has_load_ended else report.steps[-1:]:
        families.add("stressor_phase_running", 1, phase=step.phase, **run_labels)
    for guard in report.guards:
        families.add("stressor_guard_armed", _is_armed(guard), host=guard.host, **run_labels)
    for signal in report.signals:
        if now_s - signal.last_s <= MAX_SAMPLE_AGE_S:
            add_in_base_units(families, SIGNAL_PREFIX, signal.signal, signal.last, source=signal.source, **run_labels)


def _is_armed(guard: GuardFact) -> bool:
    return guard.armed_s is not None and not (guard.refused or guard.lost or guard.tripped)
