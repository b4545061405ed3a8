"""Read the runs that a report is about, and assess them if the report is an assessment.

It is one if it has requirements, given now or stored by a run, or if it is about several runs.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from stressor.access.prometheus.query import TimeSpan
from stressor.access.state.lookup import find_journal
from stressor.base.decoding import decode_record
from stressor.base.errors import NOT_STARTED_CODES, ConfigError, JournalError
from stressor.engine.journal.reader import Journal, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import Requirements, RunReport
from stressor.measure.report.results.assessment.judge import assess_runs
from stressor.measure.report.results.assessment.model import Assessment
from stressor.measure.report.results.phases import get_phase_spans
from stressor.safety.cluster.reservation import derive_follow_up_name


@dataclass(frozen=True, slots=True)
class LoadedRun:
    path: Path
    journal: Journal
    report: RunReport


@dataclass(frozen=True, slots=True)
class ReportedRuns:
    """`named` is the newest run that the user named. `runs` are oldest first. Without an assessment there is one."""

    named: LoadedRun
    runs: tuple[LoadedRun, ...]
    assessment: Assessment | None

    @property
    def reports(self) -> list[RunReport]:
        return [run.report for run in self.runs]

    @property
    def exit_code(self) -> int | None:
        return self.named.report.exit_code if self.assessment is None else self.assessment.exit_code


def load_run(path: Path) -> LoadedRun:
    journal = read_journal(path)
    return LoadedRun(path, journal, build_report(journal))


def load_reported_runs(paths: Sequence[Path], requirements: Requirements | None = None) -> ReportedRuns:
    """An assessment includes the runs that a named run continues, and its follow-ups. Raises ConfigError."""
    named = _sort_by_start([load_run(path) for path in paths])
    if len(named) == 1 and requirements is None and read_requirements(named[0].journal) is None:
        return ReportedRuns(named[0], (named[0],), None)
    runs_by_id = {}
    for run in named:
        for member in (*_list_earlier_runs(run), run, *list_follow_ups(run)):
            runs_by_id[member.report.run] = member
    runs = _sort_by_start(list(runs_by_id.values()))
    assessment = assess_runs([run.report for run in runs], requirements or _choose_stored_requirements(runs))
    return ReportedRuns(named[-1], tuple(runs), assessment)


def read_requirements(journal: Journal) -> Requirements | None:
    """Return what a run is assessed against; None for an ordinary run. Raises JournalError."""
    for record in journal.filter_records((RecordKind.REQUIREMENTS,)):
        try:
            return decode_record(Requirements, record.data)
        except ValueError as error:
            # Without them, a cluster that misses one could be called READY (I11).
            raise JournalError("the run's stored requirements are damaged; give them with --requirements") from error
    return None


def _choose_stored_requirements(runs: Sequence[LoadedRun]) -> Requirements:
    """A newer run without a requirements file does not withdraw the file of an older one."""
    for run in reversed(runs):
        stored = read_requirements(run.journal)
        if stored is not None and stored != Requirements():
            return stored
    return Requirements()


def list_follow_ups(run: LoadedRun) -> list[LoadedRun]:
    """Return the runs that followed `run` automatically, up to the first that was refused."""
    follow_ups = []
    while later := _load_neighbour(run, derive_follow_up_name(run.report.run)):
        continued = later.report.continued
        if continued is None or continued.run != run.report.run or later.report.exit_code in NOT_STARTED_CODES:
            break
        follow_ups.append(later)
        run = later
    return follow_ups


def _list_earlier_runs(run: LoadedRun) -> list[LoadedRun]:
    """If a journal is gone, the run that continued it still has its phases."""
    runs_by_id: dict[str, LoadedRun] = {}
    while (continued := run.report.continued) and continued.run not in runs_by_id:
        earlier = _load_neighbour(run, continued.run)
        if earlier is None:
            break
        runs_by_id[continued.run] = run = earlier
    return list(reversed(runs_by_id.values()))


def _load_neighbour(run: LoadedRun, name: str) -> LoadedRun | None:
    """Look beside the run's own directory, so that a copied state directory works too."""
    path = run.path.parent.parent / name / "journal.jsonl"
    return load_run(path) if path.is_file() else None


def _sort_by_start(runs: list[LoadedRun]) -> list[LoadedRun]:
    return sorted(runs, key=lambda run: run.report.started_unix_s or 0.0)


def load_phase_spans(run: str | None) -> tuple[str, tuple[TimeSpan, ...]]:
    """Return the ID of `run` (default: the latest) and its phases' load times. Raises ConfigError."""
    path = find_journal(run)
    phase_spans = get_phase_spans(read_journal(path))
    if not phase_spans:
        raise ConfigError((f"{path}: this run has no planned phases. Give a time range with --start.",))
    return path.parent.name, phase_spans
