import os
import shlex
from pathlib import Path

from stressor.cli.lifelines import read_all_lifelines
from stressor.errors import ConfigError
from stressor.lifeline import RunEntry, get_journal_path, get_runs_dir, get_state_dir


def find_journal(run: str | None) -> Path:
    """Return the journal of `run`, or of the latest run. Raises ConfigError.

    If `run` contains a slash, it is the path of a journal or its directory.
    """
    if run is not None and "/" in run:
        return _resolve_journal_path(Path(run))
    state = get_state_dir(os.environ)
    runs = get_runs_dir(state)
    names = sorted(folder.name for folder in runs.glob("*"))
    if run is not None:
        path = get_journal_path(state, run)
        if not path.exists():
            known_runs = ", ".join(names) or "none"
            raise ConfigError((f"no run `{run}` in {runs}; known runs: {known_runs}",))
        return path
    journals = [path for path in (get_journal_path(state, name) for name in names) if path.exists()]
    if not journals:
        raise ConfigError((f"no run in {runs} yet. Start one with `stressor run PHASEFILE`.",))
    return max(journals, key=lambda path: path.stat().st_mtime)


def format_run_argument(journal: Path) -> str:
    """Return the shell-quoted run ID or path that selects this journal."""
    name = journal.parent.name
    return shlex.quote(name if journal == get_journal_path(get_state_dir(os.environ), name) else str(journal))


def _resolve_journal_path(given: Path) -> Path:
    path = given.absolute()
    try:
        path = path / "journal.jsonl" if path.is_dir() else path
        # Allow `<(zcat journal.gz)`. A named pipe could block, and a device might never end.
        if path.is_char_device() or (path.is_fifo() and not path.is_symlink()):
            raise ConfigError((f"{path}: is not a regular file: specify a journal or its directory",))
        path.open("rb").close()
    except PermissionError as error:
        message = "permission denied. Use sudo, or ask its owner to run `stressor watch --serve`."
        raise ConfigError((f"{path}: {message}",)) from error
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    return path


def find_run_entry(run: str) -> tuple[str, RunEntry]:
    """Return the cluster name and lifeline entry of `run`. Raises ConfigError if it is not found."""
    state = get_state_dir(os.environ)
    readable, damaged = read_all_lifelines(state)
    for lifeline in (selection.lifeline for selection in readable):
        for entry in lifeline.runs:
            if entry.run == run:
                return lifeline.cluster, entry
    hints = tuple(f"{name}.json is damaged and may contain it" for name in damaged)
    message = f"run `{run}` is not in any lifeline file in {state / 'lifeline'}"
    raise ConfigError((message, *hints))
