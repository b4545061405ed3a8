"""Read what `stressor status` shows. For a long run it starts at a checkpoint and analyses no phase."""

from pathlib import Path

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import describe_phase_misses
from stressor.engine.journal.checkpoint import RecentJournal, read_since_checkpoint
from stressor.engine.journal.reader import Journal, JournalHeader, read_journal
from stressor.engine.journal.records import MISSES_TOPIC, RecordKind
from stressor.measure.report.model import RunReport
from stressor.measure.report.replay.phase_progress import list_phase_results
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.summary import summarize_run

MAX_MISS_NOTES = 3


def read_status(path: Path) -> tuple[JournalHeader | None, RunReport, list[str]]:
    """Return a report whose phases and stop may lack their analysis, and lines about failed and slow requests.

    Raises JournalError.
    """
    recent = read_since_checkpoint(path)
    if recent is not None and (report := _summarize_without_analysis(recent)) is not None:
        return recent.journal.header, report, _list_miss_notes(recent.journal)
    # Not at the top: the workloads take half of the import time.
    from stressor.measure.report.builder import build_report

    journal = read_journal(path)
    report = build_report(journal)
    misses = [] if report.exit_code is None else describe_phase_misses(report.phases)
    return journal.header, report, misses or _list_miss_notes(journal)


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
