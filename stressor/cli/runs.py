import os
import shlex
from pathlib import Path

from stressor.cli.lifelines import read_each
from stressor.errors import ConfigError
from stressor.lifeline import RunEntry, journal_path, runs_dir, state_dir


def journal_of(run: str | None) -> Path:
    """Return the journal of `run`, or of the latest run. Raises ConfigError.

    If `run` contains a slash, it is the path of a journal or its directory.
    """
    if run is not None and "/" in run:
        return _by_path(Path(run))
    state = state_dir(os.environ)
    runs = runs_dir(state)
    names = sorted(folder.name for folder in runs.glob("*"))
    if run is not None:
        path = journal_path(state, run)
        if not path.exists():
            there = ", ".join(names) or "none"
            raise ConfigError((f"no run `{run}` in {runs}; known runs: {there}",))
        return path
    journals = [path for path in (journal_path(state, name) for name in names) if path.exists()]
    if not journals:
        raise ConfigError((f"no run in {runs} yet. Start one with `stressor run PHASEFILE`.",))
    return max(journals, key=lambda path: path.stat().st_mtime)


def name_of(journal: Path) -> str:
    """Return the shell-quoted run ID or path that selects this journal."""
    name = journal.parent.name
    return shlex.quote(name if journal == journal_path(state_dir(os.environ), name) else str(journal))


def _by_path(given: Path) -> Path:
    path = given.absolute()
    try:
        path = path / "journal.jsonl" if path.is_dir() else path
        # Allow `<(zcat journal.gz)`. A named pipe could block, and a device might never end.
        if path.is_char_device() or (path.is_fifo() and not path.is_symlink()):
            raise ConfigError((f"{path}: is not a regular file: specify a journal or its directory",))
        path.open("rb").close()
    except PermissionError as error:
        why = "permission denied. Use sudo, or ask its owner to run `stressor watch --serve`."
        raise ConfigError((f"{path}: {why}",)) from error
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    return path


def entry_of(run: str) -> tuple[str, RunEntry]:
    """Return the cluster name and lifeline entry of `run`. Raises ConfigError if it is not found."""
    state = state_dir(os.environ)
    sound, damaged = read_each(state)
    for lifeline in (one.lifeline for one in sound):
        for entry in lifeline.runs:
            if entry.run == run:
                return lifeline.cluster, entry
    unread = tuple(f"{name}.json is damaged and may contain it" for name in damaged)
    why = f"run `{run}` is not in any lifeline file in {state / 'lifeline'}"
    raise ConfigError((why, *unread))
