"""Write the metrics of a finished run for node_exporter's textfile collector."""

from pathlib import Path

from prometheus_client import generate_latest

from stressor.access.state.lookup import find_journal
from stressor.base.common.fs import write_atomically
from stressor.base.errors import NOT_STARTED_CODES, ConfigError
from stressor.engine.journal.reader import Journal
from stressor.measure.report.live.state import read_run_clock_s
from stressor.measure.report.runs import load_reported_runs
from stressor.track.exporter.collector import is_run_open
from stressor.track.exporter.families import MetricFamilies
from stressor.track.exporter.metrics import add_suite_metrics, build_finished_run_metrics, merge_stored_runs
from stressor.track.history.ingest import build_stored_run
from stressor.track.history.model import StoredRun
from stressor.track.history.service import resolve_store_location, store_exists
from stressor.track.history.store import open_store
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.overrides import RuleOverrides
from stressor.track.regression.stored import judge_history
from stressor.track.regression.verdict import HistoryVerdict

TEXTFILE_SUFFIX = ".prom"


def validate_textfile_path(path: Path) -> Path:
    """Return `path`, or raise ConfigError if node_exporter would not read it."""
    if path.name.startswith("."):
        raise ConfigError((f"{path}: the file name must not start with a dot",))
    if path.suffix != TEXTFILE_SUFFIX:
        raise ConfigError((f"{path}: node_exporter only reads files that end in {TEXTFILE_SUFFIX}",))
    if not path.parent.is_dir():
        raise ConfigError((f"{path}: directory {path.parent} does not exist",))
    return path


def write_textfile(path: Path, families: MetricFamilies) -> None:
    """Replace the file atomically and make it world-readable. On OSError the old file is left in place."""
    # node_exporter runs as another user.
    write_atomically(path, generate_latest(families), 0o644)


def export_run(run: str | None, path: Path, rules: RuleOverrides, acks: tuple[Ack, ...], store: str | None) -> None:
    """Write the file for `run`, by default the latest. Raises ConfigError if it was refused or is still running.

    The file of an assessed run covers all runs of its suite, and is the same for each of them.
    """
    reported = load_reported_runs([find_journal(run)], read_clock_s=read_run_clock_s)
    stored_runs = [build_stored_run(part.journal, part.report) for part in reported.runs]
    if reported.named.report.exit_code in NOT_STARTED_CODES:
        name = reported.named.report.run
        raise ConfigError((f"run {name} was refused before any load started. Choose another run.",))
    if reported.live_runs:
        name = reported.live_runs[0]
        raise ConfigError((f"run {name} is still running. For live metrics, use `stressor exporter serve`.",))
    location, histories = resolve_store_location(store), [HistoryVerdict()]
    if store_exists(location):
        with open_store(location) as database:
            histories = [judge_history(database, stored_run, rules, acks) for stored_run in stored_runs]
    last = merge_stored_runs(stored_runs)
    phases = {phase.phase: phase for report in reported.reports for phase in report.phases}
    ended_unix_s = _get_end_time(reported.runs[-1].journal, last)
    is_open = is_run_open(last.run, last.cluster)
    families = build_finished_run_metrics(last, ended_unix_s, is_open, histories[-1], tuple(phases.values()))
    add_suite_metrics(families, last, reported, histories[:-1])
    try:
        write_textfile(path, families)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def _get_end_time(journal: Journal, run: StoredRun) -> float | None:
    """Return the Unix end time, or None if the run was killed."""
    assert journal.header is not None
    last_s = journal.records[-1].t if journal.records else 0.0
    return None if run.exit_code is None else journal.header.anchor_unix_s + last_s
