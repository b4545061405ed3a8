"""Read the runs that a report is about, and assess them if the report is an assessment.

It is one if it has requirements, given now or stored by a run, or if it is about several runs.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.prometheus.query import TimeSpan
from stressor.access.state.lookup import find_journal, find_journal_in, format_run_argument
from stressor.base.decoding import decode_exact_record
from stressor.base.errors import COMPLETED_CODES, NOT_STARTED_CODES, ConfigError, JournalError
from stressor.engine.journal.reader import Journal, JournalHeader, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import NextAction, Requirements
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.assessment.judge import assess_runs
from stressor.measure.report.results.damage import describe_damage
from stressor.measure.report.results.next_step import (
    add_assessed_next_step,
    add_running_next_step,
)
from stressor.measure.report.results.phases import get_phase_spans
from stressor.measure.report.results.reported_runs import LoadedRun, ReportedRuns
from stressor.safety.cluster.reservation import derive_follow_up_name

RunClock = Callable[[JournalHeader], float]
"""Returns the seconds since a run's anchor."""


def load_run(path: Path, read_clock_s: RunClock | None = None) -> LoadedRun:
    """Without a clock, an unfinished run counts as killed. Raises JournalError."""
    opened_s = time.monotonic()
    journal = read_journal(path)
    report = build_report(journal)
    if read_clock_s is None or journal.header is None or report.exit_code is not None:
        return LoadedRun(path, journal, report)
    # A long journal takes more time to evaluate than a live run may be silent, so use the time at which it was opened.
    now_s = read_clock_s(journal.header) - (time.monotonic() - opened_s)
    if report.is_silent(now_s):
        return LoadedRun(path, journal, report)
    return LoadedRun(path, journal, add_running_next_step(report, format_run_argument(path)), is_running=True)


def load_reported_runs(
    paths: Sequence[Path],
    requirements: Requirements | None = None,
    requirements_file: str = "",
    read_clock_s: RunClock | None = None,
) -> ReportedRuns:
    """An assessment includes the runs that a named run continues, and its follow-ups. Raises ConfigError.

    `requirements` are those in `requirements_file`.
    """
    named = _sort_by_start([load_run(path, read_clock_s) for path in paths])
    arguments = " ".join(map(format_run_argument, dict.fromkeys(paths)))
    if len(named) == 1 and requirements is None and read_requirements(named[0].journal) is None:
        run = named[0]
        if run.report.next_action is NextAction.REPORT and not run.is_running:
            run = replace(run, report=replace(run.report, next_command=f"stressor report {arguments}"))
        return ReportedRuns(run, (run,), None)
    chains = _ChainLoader(read_clock_s, {run.report.run: run for run in named}, {})
    chains.load_chains()
    runs = []
    for run in _sort_by_start(list(chains.runs.values())):
        report = run.report if run.is_running else add_assessed_next_step(run.report, arguments, requirements_file)
        runs.append(replace(run, report=report))
    newest_named = next(run for run in runs if run.report.run == named[-1].report.run)
    reported = ReportedRuns(newest_named, tuple(runs), None, requirements_file)
    assessment = assess_runs(
        reported.reports,
        requirements or _choose_stored_requirements(runs),
        requirements_file=requirements_file,
        live_runs=reported.live_runs,
        damaged=chains.damaged,
    )
    return replace(reported, assessment=assessment)


def read_requirements(journal: Journal) -> Requirements | None:
    """Return what a run is assessed against; None for an ordinary run. Raises JournalError."""
    for record in journal.filter_records((RecordKind.REQUIREMENTS,)):
        try:
            return decode_exact_record(Requirements, record.data)
        except ValueError as error:
            # Without them, a cluster that misses one could be called READY (I11).
            raise JournalError("the run's stored requirements are damaged; give them with --requirements") from error
    return None


def _choose_stored_requirements(runs: Sequence[LoadedRun]) -> Requirements:
    """A newer run without a requirements file does not withdraw the file of an older one. Raises JournalError."""
    stored = {run.report.run: read_requirements(run.journal) for run in runs}
    for run in runs:
        continued = run.report.continued
        if continued is None or continued.run not in stored or run.report.run != derive_follow_up_name(continued.run):
            continue
        # One process wrote both copies, so a difference is damage that left valid keys and values.
        if stored[run.report.run] != stored[continued.run]:
            problem = f"the stored requirements of run {continued.run} or of its follow-up {run.report.run} are damaged"
            raise JournalError(f"{problem}: the two copies differ. Give them with --requirements")
    for requirements in reversed(stored.values()):
        if requirements is not None and requirements != Requirements():
            return requirements
    return Requirements()


def list_follow_ups(run: LoadedRun) -> list[LoadedRun]:
    """Return the runs that followed `run` automatically, up to the first that was refused. Raises JournalError."""
    follow_ups = []
    while path := _find_neighbour(run, derive_follow_up_name(run.report.run)):
        later = load_run(path)
        if not _has_continued(later, run.report.run):
            break
        follow_ups.append(later)
        run = later
    return follow_ups


@dataclass(frozen=True, slots=True)
class _ChainLoader:
    """Adds the earlier and later parts of `runs` to them. `damaged` says, by run ID, what is wrong with a part."""

    read_clock_s: RunClock | None
    runs: dict[str, LoadedRun]
    damaged: dict[str, str]

    def load_chains(self) -> None:
        for run in tuple(self.runs.values()):
            self._load_earlier_runs(run)
            self._load_follow_ups(run)
        for name, run in self.runs.items():
            # Deferred phases that were resumed by hand need no follow-up.
            is_continued = any(_has_continued(other, name) for other in self.runs.values())
            if problem := describe_damage(run.journal):
                self.damaged[name] = problem
            elif _is_follow_up_due(run) and not is_continued and derive_follow_up_name(name) not in self.damaged:
                self.damaged[name] = "its follow-up run was not started, or the journal of that run is missing"

    def _load_earlier_runs(self, run: LoadedRun) -> None:
        while (continued := run.report.continued) and continued.run not in self.runs:
            earlier = self._load_neighbour(run, continued.run)
            if earlier is None:
                self.damaged.setdefault(continued.run, "its journal is missing")
                return
            self.runs[continued.run] = run = earlier

    def _load_follow_ups(self, run: LoadedRun) -> None:
        while later := self._load_neighbour(run, derive_follow_up_name(run.report.run)):
            # The rerun of `stressor nightly` has the same ID as a follow-up, and continues nothing.
            if not _has_continued(later, run.report.run):
                return
            self.runs[later.report.run] = run = later

    def _load_neighbour(self, run: LoadedRun, name: str) -> LoadedRun | None:
        if name in self.runs:
            return self.runs[name]
        path = _find_neighbour(run, name)
        if path is None:
            return None
        try:
            neighbour = load_run(path, self.read_clock_s)
        except JournalError:
            self.damaged[name] = "its journal cannot be read"
            return None
        if neighbour.report.run != name:
            self.damaged[name] = "its journal is empty, or belongs to another run"
            return None
        return neighbour


def _find_neighbour(run: LoadedRun, name: str) -> Path | None:
    """Look beside the run's own directory, so that a copied state directory works too."""
    return find_journal_in(run.path.parent.parent / name)


def _has_continued(later: LoadedRun, name: str) -> bool:
    """Return whether `later` continues the run `name`, and was not refused."""
    continued = later.report.continued
    return continued is not None and continued.run == name and later.report.exit_code not in NOT_STARTED_CODES


def _is_follow_up_due(run: LoadedRun) -> bool:
    deferred = {phase.name for phase in replay_journal(run.journal).plan.deferred}
    is_waiting = any(phase.is_pending and phase.phase in deferred for phase in run.report.phases)
    return is_waiting and run.report.exit_code in COMPLETED_CODES


def _sort_by_start(runs: list[LoadedRun]) -> list[LoadedRun]:
    return sorted(runs, key=lambda run: run.report.started_unix_s or 0.0)


def load_phase_spans(run: str | None) -> tuple[str, tuple[TimeSpan, ...]]:
    """Return the ID of `run` (default: the latest) and its phases' load times. Raises ConfigError."""
    path = find_journal(run)
    phase_spans = get_phase_spans(read_journal(path))
    if not phase_spans:
        raise ConfigError((f"{path}: this run has no planned phases. Give a time range with --start.",))
    return path.parent.name, phase_spans
