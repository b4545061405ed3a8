"""Write the metrics of a nightly run for node_exporter's textfile collector."""

import os
from pathlib import Path

from stressor.access.state.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.base.common.process import print_stderr
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import NOT_STARTED_CODES, StressorError
from stressor.engine.journal.reader import JournalHeader
from stressor.load.run.child_process import ChildRunResult
from stressor.track.exporter.collector import is_run_open, read_journal_header
from stressor.track.exporter.families import MetricFamilies
from stressor.track.exporter.metrics import build_finished_run_metrics
from stressor.track.exporter.textfile import write_textfile
from stressor.track.history.model import StoredRun
from stressor.track.nightly.result import NightlyResult


def export_nightly_metrics(path: Path, outcome: ChildRunResult, nightly: NightlyResult, ended_unix_s: float) -> None:
    """Write the textfile collector file. A failure is only a warning."""
    try:
        families = _build_nightly_metrics(outcome, nightly, ended_unix_s)
        if families is not None:
            write_textfile(path, families)
    except (OSError, StressorError) as error:
        print_stderr(f"WARNING  {path}: not written: {error}")


def _build_nightly_metrics(
    outcome: ChildRunResult, nightly: NightlyResult, ended_unix_s: float
) -> MetricFamilies | None:
    """Return the metrics of a nightly run, or None if no load started.

    In that case the previous file goes stale, which triggers an alert. If the run was not stored, only its end is
    reported.
    """
    header = None if outcome.exit_code in NOT_STARTED_CODES else _find_run_header(outcome, ended_unix_s)
    if header is None:
        return None
    run = nightly.run or StoredRun(
        run=header.run,
        cluster=header.cluster,
        suite=header.suite,
        started_unix_s=header.anchor_unix_s,
        verdict=exit_code_to_verdict(outcome.exit_code),
        exit_code=outcome.exit_code,
        version=header.version,
    )
    is_open = is_run_open(run.run, run.cluster)
    return build_finished_run_metrics(run, ended_unix_s, is_open, nightly.history, nightly.report.all_phases)


def _find_run_header(outcome: ChildRunResult, ended_unix_s: float) -> JournalHeader | None:
    """Return the run's journal header. A killed run never printed its ID, so it is matched by PID."""
    state = get_state_dir(os.environ)
    if outcome.run:
        return read_journal_header(get_journal_path(state, outcome.run))
    for path in get_runs_dir(state).glob("*/journal.jsonl"):
        header = read_journal_header(path) if path.stat().st_mtime > ended_unix_s - outcome.took_s else None
        if header is not None and header.pid == outcome.pid:
            return header
    return None
