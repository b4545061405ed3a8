import os
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile

from prometheus_client import generate_latest

from stressor.cli.served_runs import is_run_open
from stressor.common.verdict import exit_code_to_verdict
from stressor.errors import NOT_STARTED_CODES, ConfigError
from stressor.history.model import StoredRun
from stressor.journal import JournalHeader, parse_journal
from stressor.report.night import NightlyResult
from stressor.report.prometheus import MetricFamilies
from stressor.report.textfile import build_finished_run_metrics
from stressor.run.child_process import ChildRunResult
from stressor.state.lifeline import get_journal_path, get_runs_dir, get_state_dir

TEXTFILE_SUFFIX = ".prom"


def validate_textfile_path(path: Path) -> Path:
    """Return `path`, or raise ConfigError if node_exporter would not read it."""
    if path.suffix != TEXTFILE_SUFFIX or path.name.startswith("."):
        raise ConfigError((f"{path}: node_exporter only reads non-hidden files that end in {TEXTFILE_SUFFIX}",))
    if not path.parent.is_dir():
        raise ConfigError((f"{path}: directory {path.parent} does not exist",))
    return path


def write_textfile(path: Path, families: MetricFamilies) -> None:
    """Replace the file atomically and make it world-readable. On OSError the old file is left in place."""
    # The name is unpredictable because another user may own the directory and plant a symlink. It lacks the .prom
    # suffix, so node_exporter never reads a partial file.
    with NamedTemporaryFile(dir=path.parent, prefix=f".{path.name}.", delete=False) as file:
        try:
            file.write(generate_latest(families))
            file.flush()
            # Ignore the umask: node_exporter runs as another user.
            os.fchmod(file.fileno(), 0o644)
            os.fsync(file.fileno())
            os.replace(file.name, path)
        except OSError:
            with suppress(OSError):
                os.unlink(file.name)
            raise


def build_nightly_metrics(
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
    return build_finished_run_metrics(
        run, ended_unix_s, is_run_open(run.run, run.cluster), nightly.evaluations, nightly.context.acknowledged
    )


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


def read_journal_header(path: Path) -> JournalHeader | None:
    """Read only the first line of a journal. Raises JournalError or OSError."""
    with open(path, "rb") as file:
        return parse_journal(file.readline(), str(path)).header
