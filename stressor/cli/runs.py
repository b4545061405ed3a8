"""Finding a run by name, or the newest one, in the state folder. Standard library only."""

import os
import shlex
from pathlib import Path

from stressor.cli.lifelines import read_each
from stressor.errors import ConfigError
from stressor.lifeline import RunEntry, journal_path, runs_dir, state_dir


def journal_of(run: str | None) -> Path:
    """The journal of `run`, or of the run that was started last. With a slash in it, `run` is the
    path of a journal or of its folder. Raises ConfigError without one."""
    if run is not None and "/" in run:
        return _by_path(Path(run))
    state = state_dir(os.environ)
    runs = runs_dir(state)
    names = sorted(folder.name for folder in runs.glob("*"))
    if run is not None:
        path = journal_path(state, run)
        if not path.exists():
            there = ", ".join(names) or "none"
            raise ConfigError((f"no run `{run}` in {runs}; there are: {there}",))
        return path
    journals = [path for path in (journal_path(state, name) for name in names) if path.exists()]
    if not journals:
        raise ConfigError((f"no run in {runs} yet: stressor run PHASEFILE",))
    return max(journals, key=lambda path: path.stat().st_mtime)


def name_of(journal: Path) -> str:
    """What `journal_of` finds it by, as a word for a shell."""
    name = journal.parent.name
    return shlex.quote(name if journal == journal_path(state_dir(os.environ), name) else str(journal))


def _by_path(given: Path) -> Path:
    path = given.absolute()
    try:
        path = path / "journal.jsonl" if path.is_dir() else path
        # `<(zcat journal.gz)` is a pipe with a writer; a named pipe would block, a device not end.
        if path.is_char_device() or (path.is_fifo() and not path.is_symlink()):
            raise ConfigError((f"{path}: is not a regular file: name a journal or its folder",))
        path.open("rb").close()
    except PermissionError as error:
        why = "only its owner and root may read it: sudo, or their `stressor watch --serve`"
        raise ConfigError((f"{path}: {why}",)) from error
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    return path


def entry_of(run: str) -> tuple[str, RunEntry]:
    """The cluster and the lifeline's entry of `run`. Raises ConfigError when none knows it, with
    the files that could not be read."""
    state = state_dir(os.environ)
    sound, damaged = read_each(state)
    for lifeline in (one.lifeline for one in sound):
        for entry in lifeline.runs:
            if entry.run == run:
                return lifeline.cluster, entry
    unread = tuple(f"{name}.json is damaged: it may" for name in damaged)
    why = f"no lifeline file in {state / 'lifeline'} knows the run `{run}`"
    raise ConfigError((why, *unread))
