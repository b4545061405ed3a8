"""Read what `stressor status` shows. For a long run it starts at a checkpoint and analyses no phase."""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import Sample
from stressor.base.objective.render import describe_phase_misses
from stressor.engine.controller.thresholds import STALE_PERIODS, GateMonitor, apply_sample
from stressor.engine.journal.checkpoint import RecentJournal, read_since_checkpoint
from stressor.engine.journal.digest import SignalTotals
from stressor.engine.journal.reader import Journal, read_journal
from stressor.engine.journal.records import MISSES_TOPIC, RecordKind
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.state import read_run_clock_s
from stressor.measure.report.live.tui.state import DashboardState
from stressor.measure.report.model import RunReport
from stressor.measure.report.replay.phase_progress import list_phase_results
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.summary import summarize_run

MAX_MISS_NOTES = 3


@dataclass(frozen=True)
class RunStatus:
    """The phases and the stop in `report` may lack their analysis. `earlier` covers samples that `journal` leaves out.

    Only the text shows the gates and the remaining time, so they are replayed on first use.
    """

    journal: Journal
    report: RunReport
    earlier: Sequence[SignalTotals] = ()

    @property
    def misses(self) -> Sequence[str]:
        """Descriptions of failed and slow requests."""
        misses = [] if self.report.exit_code is None else describe_phase_misses(self.report.phases)
        return misses or _list_miss_notes(self.journal)

    @property
    def observed_s(self) -> float:
        """The time of `gates` and `remaining_s`: the end of the load, or else the last event."""
        load_end = replay_journal(self.journal).load_end
        return self.journal.digest.end_s if load_end is None else load_end[0]

    @cached_property
    def gates(self) -> Sequence[GateMonitor]:
        return tuple(_replay_gates(self._dashboard, self.journal, self.earlier, self.observed_s))

    @property
    def remaining_s(self) -> float | None:
        remaining = self._dashboard.estimate_remaining(self.observed_s)
        return None if remaining is None else remaining.run_s

    @property
    def has_follow_up(self) -> bool:
        """Whether `remaining_s` includes a follow-up run."""
        return self._dashboard.plan.follow_up_s > 0

    @cached_property
    def _dashboard(self) -> DashboardState:
        dashboard = DashboardState()
        dashboard.apply_records(self.journal.digest.records)
        return dashboard


def read_status(path: Path) -> tuple[RunStatus, float | None]:
    """Return the status, and the seconds since the run's anchor if it has one. Raises JournalError."""
    recent = read_since_checkpoint(path)
    report = None if recent is None else _summarize_without_analysis(recent)
    if recent is not None and report is not None and not _has_earlier_events(recent):
        status = RunStatus(recent.journal, report, recent.totals)
    else:
        journal = read_journal(path)
        status = RunStatus(journal, report or build_report(journal))
    header = status.journal.header
    return status, None if header is None else read_run_clock_s(header)


def _has_earlier_events(recent: RecentJournal) -> bool:
    """A gate that sums over a window may still count an event from before the checkpoint, such as an election."""
    summed = {gate.signal for step in replay_journal(recent.journal).started for gate in step.gates if gate.window_s}
    return any(totals.high for totals in recent.totals if totals.signal in summed)


def _replay_gates(
    dashboard: DashboardState, journal: Journal, earlier: Sequence[SignalTotals], until_s: float
) -> Iterator[GateMonitor]:
    """Apply only the samples that can decide a gate's state at `until_s`."""
    last_before = {(totals.signal, totals.source): [(totals.last_s, totals.last)] for totals in earlier}
    for series, monitors in dashboard.watched.items():
        for monitor in monitors:
            samples = last_before.get(series, [])
            if readings := journal.digest.series.get(series):
                first = bisect_left(readings.at_s, until_s - monitor.gate.window_s - STALE_PERIODS * monitor.period_s)
                samples = [*samples, *zip(readings.at_s[first:], readings[first:], strict=True)]
            for at_s, value in samples:
                if at_s <= until_s:
                    monitor = apply_sample(monitor, Sample(at_s, *series, value))
            yield monitor


def _list_miss_notes(journal: Journal) -> list[str]:
    """Return the run's last progress lines about misses. They include its totals, so no probe data is read."""
    texts = [note.text for _, note in replay_journal(journal).texts if note.topic == MISSES_TOPIC]
    return texts[-MAX_MISS_NOTES:]


def _summarize_without_analysis(recent: RecentJournal) -> RunReport | None:
    """Return None if the analysis of a phase could change the verdict: load has ended, and no verdict is recorded."""
    journal = recent.journal
    kinds = {record.kind for record in journal.records}
    if RecordKind.VERDICT not in kinds and not kinds.isdisjoint((RecordKind.LOAD_FINISHED, RecordKind.STOP_LOAD)):
        return None
    replay = replay_journal(journal)
    started = (PhaseResult(step.phase, step.kind, Verdict.UNKNOWN, "") for step in replay.started)
    return summarize_run(journal, list_phase_results(replay.progress, started), recent.totals, is_analysed=False)
