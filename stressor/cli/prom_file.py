import os
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile

from prometheus_client import generate_latest

from stressor.cli.night_run import ChildRunResult
from stressor.cli.served_runs import is_open
from stressor.core.past import PastRun
from stressor.core.verdict import of_exit_code
from stressor.errors import ConfigError
from stressor.journal import JournalHeader, parse_journal
from stressor.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.report.exposition import Families
from stressor.report.night import UNSTARTED, Night
from stressor.report.textfile import ended

END = ".prom"


def checked(path: Path) -> Path:
    """Return `path`, or raise ConfigError if node_exporter would not read it."""
    if path.suffix != END or path.name.startswith("."):
        raise ConfigError((f"{path}: node_exporter only reads non-hidden files that end in {END}",))
    if not path.parent.is_dir():
        raise ConfigError((f"{path}: directory {path.parent} does not exist",))
    return path


def write(path: Path, families: Families) -> None:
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


def of_night(ran: ChildRunResult, night: Night, ended_unix_s: float) -> Families | None:
    """Return the metrics of a nightly run, or None if no load started.

    In that case the previous file goes stale, which triggers an alert. If the run was not stored, only its end is
    reported.
    """
    header = None if ran.exit_code in UNSTARTED else _header(ran, ended_unix_s)
    if header is None:
        return None
    run = night.run or PastRun(
        run=header.run,
        cluster=header.cluster,
        suite=header.suite,
        started_unix_s=header.anchor_unix_s,
        verdict=of_exit_code(ran.exit_code),
        exit_code=ran.exit_code,
        version=header.version,
    )
    return ended(run, ended_unix_s, is_open(run.run, run.cluster), night.found, night.context.known)


def _header(ran: ChildRunResult, ended_unix_s: float) -> JournalHeader | None:
    """Return the run's journal header. A killed run never printed its ID, so it is matched by PID."""
    state = get_state_dir(os.environ)
    if ran.run:
        return head(get_journal_path(state, ran.run))
    for path in get_runs_dir(state).glob("*/journal.jsonl"):
        found = head(path) if path.stat().st_mtime > ended_unix_s - ran.took_s else None
        if found is not None and found.pid == ran.pid:
            return found
    return None


def head(path: Path) -> JournalHeader | None:
    """Read only the first line of a journal. Raises JournalError or OSError."""
    with open(path, "rb") as file:
        return parse_journal(file.readline(), str(path)).header
