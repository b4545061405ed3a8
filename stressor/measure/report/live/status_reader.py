"""Read what `stressor status` shows. For a long run it starts at a checkpoint and analyses no phase."""

import socket
import time
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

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
from stressor.measure.report.live.tui.state import DashboardState
from stressor.measure.report.model import JOURNAL_SILENCE_S, RunReport
from stressor.measure.report.replay.phase_progress import list_phase_results
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.summary import summarize_run

MAX_MISS_NOTES = 3


class RunStatus(NamedTuple):
    """The phases and the stop in `report` may lack their analysis. `misses` describe failed and slow requests.

    `gates` and `remaining_s` are as of `observed_s`: the end of the load, or else the last event.
    """

    report: RunReport
    misses: Sequence[str]
    gates: Sequence[GateMonitor]
    observed_s: float
    remaining_s: float | None


def read_status(path: Path) -> tuple[RunStatus, float | None]:
    """Return the status, and the seconds since the run's anchor if they are known. Raises JournalError."""
    recent = read_since_checkpoint(path)
    report = None if recent is None else _summarize_without_analysis(recent)
    if recent is not None and report is not None and not _has_earlier_events(recent):
        return build_status(recent.journal, report, recent.totals), read_run_clock_s(recent.journal)
    journal = read_journal(path)
    return build_status(journal, report or build_report(journal)), read_run_clock_s(journal)


def _has_earlier_events(recent: RecentJournal) -> bool:
    """A gate that sums over a window may still count an event from before the checkpoint, such as an election."""
    summed = {gate.signal for step in replay_journal(recent.journal).started for gate in step.gates if gate.window_s}
    return any(totals.high for totals in recent.totals if totals.signal in summed)


def read_run_clock_s(journal: Journal) -> float | None:
    """Return the seconds since the run's anchor. None for another boot or machine, whose clock starts elsewhere."""
    if (header := journal.header) is None:
        return None
    now_s, last_s = time.clock_gettime(time.CLOCK_BOOTTIME) - header.anchor_boot_s, journal.digest.last_s or 0.0
    boot_shift_s = abs(time.time() - header.anchor_unix_s - now_s)
    # A reboot moves the time of the boot by the whole uptime. Much less is a step of the wall clock during the run.
    max_step_s = header.anchor_boot_s / 2 if header.host == socket.gethostname() else JOURNAL_SILENCE_S
    return now_s if boot_shift_s < max_step_s and now_s >= last_s - JOURNAL_SILENCE_S else None


def build_status(journal: Journal, report: RunReport, earlier: Sequence[SignalTotals] = ()) -> RunStatus:
    """Add the live screen's gates and remaining time. `earlier` covers samples that `journal` leaves out."""
    dashboard, load_end = DashboardState(), replay_journal(journal).load_end
    dashboard.apply_records(journal.digest.records)
    observed_s = journal.digest.end_s if load_end is None else load_end[0]
    remaining = dashboard.estimate_remaining(observed_s)
    gates = tuple(_replay_gates(dashboard, journal, earlier, observed_s))
    misses = [] if report.exit_code is None else describe_phase_misses(report.phases)
    misses = misses or _list_miss_notes(journal)
    return RunStatus(report, misses, gates, observed_s, None if remaining is None else remaining.run_s)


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
