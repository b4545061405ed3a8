"""Store the results of a run's phases in its journal, so that they outlive the analyses that computed them.

This is a run's last act, after its verdict is printed. A child process does it, so that a hung disk cannot keep the run
from exiting. If it fails, nothing is lost: reports compute the results.
"""

import contextlib
import sys
from collections.abc import Sequence
from pathlib import Path

from stressor.errors import COMPLETED_CODES, ExitCode
from stressor.journal.append import append_late_note, is_closed
from stressor.journal.reader import read_journal
from stressor.journal.records import RecordKind
from stressor.report.phases import evaluate_phases
from stressor.run.evaluation import RECORD_LIMIT_S, REPORT_ERRORS, compute_report_limit_s
from stressor.run.subcommand import run_subcommand


def store_results(journals: Sequence[Path], exit_code: int, length_s: float) -> None:
    """`journals` are those of a run and its follow-ups, the last of which ended with `exit_code`."""
    if exit_code in (ExitCode.NOT_PROVEN_DEAD, ExitCode.TERMINATED):
        return  # With load that may be alive, or a scheduler's grace period running, the exit code must not wait.
    limit_s = compute_report_limit_s(length_s) if exit_code in COMPLETED_CODES else RECORD_LIMIT_S
    with contextlib.suppress(*REPORT_ERRORS):
        run_subcommand((sys.executable, "-m", __name__, *map(str, journals)), limit_s, lambda _: None, grace_s=0.0)


def append_results(path: Path) -> None:
    """Raises JournalError and OSError."""
    journal = read_journal(path)
    if is_closed(journal):
        phases = evaluate_phases(journal)
        append_late_note(path, journal, RecordKind.RESULTS, {"count": len(phases), "phases": phases})


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        append_results(Path(argument))
