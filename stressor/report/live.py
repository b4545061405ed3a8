"""What a Prometheus is told of a run that goes on, from as much of its journal as says how it
stands now."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from types import MappingProxyType

from stressor.errors import ExitCode
from stressor.journal import Header, Journal, Record
from stressor.report import read
from stressor.report.exposition import SIGNAL, Families, add_measured, add_run, load_unproven
from stressor.report.facts import Data, GuardFact, RunReport
from stressor.report.fold import fold
from stressor.report.status import silent
from stressor.report.verdict import RULES_KIND, VERDICT_KIND, prefer_recorded, read_verdict

OLD_S = 60.0
"""An older value says nothing of now: the slowest signals come every 15 s, and on a large cluster
more rarely (docs/signals.md)."""
STAGES = (
    "created", "arming", "baseline", "starting", "appearing", "loading", "proving", "aborting",
    "cleaning", "ended",
)  # fmt: skip
"""Those that a report knows."""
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
"""Kinds of records that come all the time, and where in them is said what they are about. Only the
newest about each thing is kept."""


@dataclass(frozen=True, slots=True)
class Stand:
    """How a run stands. `report` says nothing of what it measured: to judge that takes the whole
    journal, and a gigabyte of memory just when the run may be looking after an etcd. So `exit_code`
    is the controller's until the run has recorded its verdict, and `is_final` says whether it can
    still change. None: the run has not ended."""

    header: Header
    report: RunReport
    exit_code: int | None
    is_final: bool


class Present:
    """The records of a journal that still matter: few, however long the run goes on."""

    def __init__(self) -> None:
        self._kept: dict[tuple[object, ...], Record] = {}
        self._count = 0

    def take(self, records: Iterable[Record]) -> None:
        """The next records of the journal."""
        for record in records:
            self._count += 1
            about = _NEWEST.get(record.kind)
            key = (self._count,) if about is None else (record.kind, *_said(record.data, about))
            # The order stays that of the journal.
            self._kept.pop(key, None)
            self._kept[key] = record

    @property
    def records(self) -> tuple[Record, ...]:
        """What is kept, in the journal's order."""
        return tuple(self._kept.values())

    def stand(self, header: Header) -> Stand:
        """How the run of this header stands."""
        records = self.records
        by_kind = {record.kind: record for record in records}
        finish, recorded = (
            read_verdict(by_kind[kind]) if kind in by_kind else None for kind in ("effect.Finish", VERDICT_KIND)
        )
        end = prefer_recorded(recorded, finish)
        code = None if end is None else end.exit_code
        provisional = [ExitCode.PASS, *([ExitCode.INCONCLUSIVE] if RULES_KIND in by_kind else [])]
        is_final = recorded is not None or code not in provisional
        return Stand(header, fold(Journal(header, records, cut=False)), code, is_final)


def _said(data: Data, about: tuple[tuple[str, ...], ...]) -> Iterable[str]:
    for *folders, name in about:
        part = data
        for folder in folders:
            part = read.part(part, folder)
        yield read.text(part, name)


def add_live(families: Families, stand: Stand, now_s: float, is_open: bool | None) -> None:
    """The run at `now_s`, seconds since its anchor. `is_open` as in `exposition.load_unproven`."""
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
    # Of a run that was killed the last stage would look as if it went on.
    stage = report.stage if running or stand.exit_code is not None else None
    families.add_one_of("stressor_run_stage", stage, STAGES, "stage", **where)
    families.add("stressor_run_warnings_total", len(report.warnings), **where)
    _add_plan(families, where, header, report)
    if running:
        _add_now(families, where, report, now_s)


def _add_plan(families: Families, where: Mapping[str, str], header: Header, report: RunReport) -> None:
    if report.plan is None:
        return
    if report.plan.deadline_s is not None:
        end_unix_s = header.anchor_unix_s + report.plan.deadline_s
        families.add("stressor_run_deadline_timestamp_seconds", end_unix_s, **where)
    begun = len(report.steps)
    families.add("stressor_run_steps", begun, state="begun", **where)
    families.add("stressor_run_steps", report.plan.steps - begun, state="waiting", **where)


def _add_now(families: Families, where: Mapping[str, str], report: RunReport, now_s: float) -> None:
    # A clean-up begins once the load is proven dead, or nobody could prove it.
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
