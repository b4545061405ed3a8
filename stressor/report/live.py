"""The current state of a run from a compacted journal, and its Prometheus metrics."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from types import MappingProxyType

from stressor.errors import ExitCode
from stressor.journal import Journal, JournalHeader, JournalRecord
from stressor.report import read
from stressor.report.exposition import SIGNAL, Families, add_measured, add_run, load_unproven
from stressor.report.facts import Data, GuardFact, RunReport
from stressor.report.fold import fold
from stressor.report.status import silent
from stressor.report.verdict import RULES_KIND, VERDICT_KIND, prefer_recorded, read_verdict

OLD_S = 60.0
"""The slowest signals are sampled every 15 s, and less often on a large cluster (docs/signals.md)."""
STAGES = (
    "created", "arming", "baseline", "starting", "appearing", "loading", "proving", "aborting",
    "cleaning", "ended",
)  # fmt: skip
"""Every stage that a report can have."""
_NEWEST: Mapping[str, tuple[tuple[str, ...], ...]] = MappingProxyType(
    {
        "event.SampleTaken": (("sample", "signal"), ("sample", "source")),
        "event.GuardAcknowledged": (("host",), ("verb",)),
        "event.LoadSeen": (("host",),),
        "effect.GrantRequests": (),
        "effect.WatchLoad": (),
        "event.Tick": (),
        "note.Text": (),
        "note.Fact": (),
    }
)
"""Frequent record kinds, and the paths of the fields that identify their subject. Only the latest record per subject is
kept."""


@dataclass(frozen=True, slots=True)
class Stand:
    """The current state of a run.

    `report` has no phase results: they need the whole journal and up to 1 GB of memory, possibly while the run recovers
    etcd. So `exit_code` is the controller's until the run records its verdict (`is_final`), and None before the run
    ends.
    """

    header: JournalHeader
    report: RunReport
    exit_code: int | None
    is_final: bool


class Present:
    """The records that describe a run's current state. Their number does not grow with its length."""

    def __init__(self) -> None:
        self._kept: dict[tuple[object, ...], JournalRecord] = {}
        self._count = 0

    def take(self, records: Iterable[JournalRecord]) -> None:
        for record in records:
            self._count += 1
            about = _NEWEST.get(record.kind)
            key = (self._count,) if about is None else (record.kind, *_said(record.data, about))
            # Re-insert to keep the journal's order.
            self._kept.pop(key, None)
            self._kept[key] = record

    @property
    def records(self) -> tuple[JournalRecord, ...]:
        """The retained records, in journal order."""
        return tuple(self._kept.values())

    def stand(self, header: JournalHeader) -> Stand:
        records = self.records
        by_kind = {record.kind: record for record in records}
        finish, recorded = (
            read_verdict(by_kind[kind]) if kind in by_kind else None for kind in ("effect.Finish", VERDICT_KIND)
        )
        end = prefer_recorded(recorded, finish)
        code = None if end is None else end.exit_code
        provisional = [ExitCode.PASS, *([ExitCode.INCONCLUSIVE] if RULES_KIND in by_kind else [])]
        is_final = recorded is not None or code not in provisional
        return Stand(header, fold(Journal(header, records, is_truncated=False)), code, is_final)


def _said(data: Data, about: tuple[tuple[str, ...], ...]) -> Iterable[str]:
    for *folders, name in about:
        part = data
        for folder in folders:
            part = read.part(part, folder)
        yield read.text(part, name)


def add_live(families: Families, stand: Stand, now_s: float, is_open: bool | None) -> None:
    """Add the run's metrics at `now_s` since its anchor. `is_open` is as in `is_load_unproven`."""
    header, report = stand.header, stand.report
    where = {"cluster": report.cluster, "suite": report.suite}
    add_run(families, where, report.run, header.version, header.anchor_unix_s)
    running = stand.exit_code is None and not silent(report, now_s)
    families.add("stressor_run_running", running, **where)
    if not running:
        unproven = load_unproven(stand.exit_code, is_open)
        families.add("stressor_run_load_unproven", unproven, **where)
    if stand.is_final:
        families.add("stressor_run_exit_code", stand.exit_code, **where)
    if report.last_s is not None:
        last_unix_s = header.anchor_unix_s + report.last_s
        families.add("stressor_run_last_record_timestamp_seconds", last_unix_s, **where)
    # A killed run's last stage would look current.
    stage = report.stage if running or stand.exit_code is not None else None
    families.add_one_of("stressor_run_stage", stage, STAGES, "stage", **where)
    families.add("stressor_run_warnings_total", len(report.warnings), **where)
    _add_plan(families, where, header, report)
    if running:
        _add_now(families, where, report, now_s)


def _add_plan(families: Families, where: Mapping[str, str], header: JournalHeader, report: RunReport) -> None:
    if report.plan is None:
        return
    if report.plan.deadline_s is not None:
        end_unix_s = header.anchor_unix_s + report.plan.deadline_s
        families.add("stressor_run_deadline_timestamp_seconds", end_unix_s, **where)
    begun = len(report.steps)
    families.add("stressor_run_steps", begun, state="begun", **where)
    families.add("stressor_run_steps", report.plan.steps - begun, state="waiting", **where)


def _add_now(families: Families, where: Mapping[str, str], report: RunReport, now_s: float) -> None:
    # Cleanup starts after the load is proven dead, or the proof has failed.
    for step in report.steps[-1:] if report.stage != "cleaning" else ():
        families.add("stressor_phase_running", 1, phase=step.phase, **where)
    for guard in report.guards:
        armed = _is_armed(guard)
        families.add("stressor_guard_armed", armed, host=guard.host, **where)
    for one in report.signals:
        if now_s - one.last_s <= OLD_S:
            add_measured(families, SIGNAL, one.signal, one.last, source=one.source, **where)


def _is_armed(guard: GuardFact) -> bool:
    return guard.armed_s is not None and not (guard.refused or guard.lost or guard.tripped)
