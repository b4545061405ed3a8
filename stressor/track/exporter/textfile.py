"""Write the metrics of a finished run for node_exporter's textfile collector."""

from pathlib import Path

from prometheus_client import generate_latest

from stressor.access.state.lookup import find_journal
from stressor.base.common.fs import write_atomically
from stressor.base.errors import NOT_STARTED_CODES, ConfigError
from stressor.engine.journal.reader import Journal, read_journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.state import read_run_clock_s
from stressor.measure.report.model import JOURNAL_SILENCE_S
from stressor.track.exporter.collector import is_run_open
from stressor.track.exporter.families import MetricFamilies
from stressor.track.exporter.metrics import build_finished_run_metrics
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
    """Write the file for `run`, by default the latest. Raises ConfigError if it was refused or is still running."""
    journal = read_journal(find_journal(run))
    report = build_report(journal)
    stored_run = build_stored_run(journal, report)
    if stored_run.exit_code in NOT_STARTED_CODES:
        raise ConfigError((f"run {stored_run.run} was refused before any load started. Choose another run.",))
    ended_unix_s = _get_end_time(journal, stored_run)
    location, history = resolve_store_location(store), HistoryVerdict()
    if store_exists(location):
        with open_store(location) as database:
            history = judge_history(database, stored_run, rules, acks)
    is_open = is_run_open(stored_run.run, stored_run.cluster)
    families = build_finished_run_metrics(stored_run, ended_unix_s, is_open, history, report.phases)
    try:
        write_textfile(path, families)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def _get_end_time(journal: Journal, run: StoredRun) -> float | None:
    """Return the Unix end time, or None if the run was killed. Raises ConfigError if it is still running."""
    assert journal.header is not None
    last_s = journal.records[-1].t if journal.records else 0.0
    if run.exit_code is not None:
        return journal.header.anchor_unix_s + last_s
    if abs(read_run_clock_s(journal.header) - last_s) <= JOURNAL_SILENCE_S:
        raise ConfigError((f"run {run.run} is still running. For live metrics, use `stressor exporter serve`.",))
    return None
