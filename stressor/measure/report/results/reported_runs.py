"""The runs that a report is about, as every format gets them."""

from dataclasses import dataclass
from pathlib import Path

from stressor.engine.journal.reader import Journal
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.assessment.model import Assessment
from stressor.measure.report.results.next_step import find_most_urgent_run


@dataclass(frozen=True, slots=True)
class LoadedRun:
    """`is_running`: the run was still writing its journal when that was read."""

    path: Path
    journal: Journal
    report: RunReport
    is_running: bool = False


@dataclass(frozen=True, slots=True)
class ReportedRuns:
    """`named` is the newest run that the user named. `runs` are oldest first. Without an assessment there is one.

    `requirements_file` is the value of --requirements, or "". Each report's `next_command` already has it.
    """

    named: LoadedRun
    runs: tuple[LoadedRun, ...]
    assessment: Assessment | None
    requirements_file: str = ""

    @property
    def reports(self) -> list[RunReport]:
        return [run.report for run in self.runs]

    @property
    def live_runs(self) -> list[str]:
        return [run.report.run for run in self.runs if run.is_running]

    @property
    def urgent(self) -> RunReport:
        """The run whose next command every format shows."""
        return find_most_urgent_run(self.reports, self.live_runs)

    @property
    def exit_code(self) -> int | None:
        return self.named.report.exit_code if self.assessment is None else self.assessment.exit_code
