"""Finds lifeline files and runs in the state directory, using only the standard library (I6).

A damaged lifeline file does not block the others, and is never treated as a cluster without load. It is reported with a
command that still works.
"""

import math
import os
import shlex
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from stressor.access.state.lifeline import (
    CLOCK_SLACK_S,
    Lifeline,
    RunEntry,
    get_journal_path,
    get_lifeline_path,
    get_runs_dir,
    get_state_dir,
    list_known_clusters,
    read_lifeline,
)
from stressor.base.errors import ConfigError

_JOURNAL_NAMES = ("journal.jsonl", "journal.jsonl.gz")


@dataclass(frozen=True, slots=True)
class LifelineSelection:
    """A lifeline file and its contents."""

    path: Path
    lifeline: Lifeline


class SeveralClustersMatch(ConfigError):
    """More than one cluster has the named run, or a run that may be active."""


def read_all_lifelines(
    state: Path, excluded: Path | None = None
) -> tuple[tuple[LifelineSelection, ...], tuple[str, ...]]:
    """Return all readable lifeline files and the names of the clusters with damaged ones. Never raises."""
    readable, damaged = list[LifelineSelection](), list[str]()
    for cluster in list_known_clusters(state):
        try:
            path = get_lifeline_path(state, cluster)
            if path != excluded:
                readable.append(LifelineSelection(path, read_lifeline(path)))
        except ConfigError:
            damaged.append(cluster)
    return tuple(readable), tuple(damaged)


def select_lifeline(
    state: Path, cluster: str | None, run: str | None, now_unix_s: float, command: str = "abort"
) -> LifelineSelection:
    """Select the file of `cluster`, else the one with `run`, else the only one with a current run, else the only one.

    If that is ambiguous, raise ConfigError with one `stressor COMMAND` line per candidate.
    """
    if cluster is not None:
        return _read_cluster_lifeline(state, cluster, run)
    readable, damaged = read_all_lifelines(state)
    if not readable and not damaged:
        raise ConfigError((f"no lifeline file in {state / 'lifeline'}: no run was started from this machine",))
    candidates = _find_candidates(readable, run, now_unix_s)
    if len(candidates) == 1:
        return candidates[0]
    if len(readable) + len(damaged) == 1:
        return readable[0] if readable else _read_cluster_lifeline(state, damaged[0], run)
    run_option = f" --run {run}" if run is not None else ""
    lines = [
        f"  stressor {command} --cluster {selection.lifeline.cluster}{run_option}"
        for selection in candidates or readable
    ]
    lines += [line for name in damaged for line in _suggest_abort_command(state, name, run)]
    unknown = f"run {run} is not in any lifeline file. " if run is not None and not candidates else ""
    error_type = SeveralClustersMatch if candidates else ConfigError
    raise error_type((f"{unknown}Choose a cluster:", *lines))


def is_run_current(run: RunEntry, now_unix_s: float) -> bool:
    """Return whether the run's deadline is ahead, or less than CLOCK_SLACK_S ago."""
    return now_unix_s < run.deadline_unix_s + CLOCK_SLACK_S


def list_possibly_active_runs(runs: Iterable[RunEntry], now_unix_s: float) -> tuple[RunEntry, ...]:
    """Return the open runs that may have load now.

    A run expires CLOCK_SLACK_S after its deadline, but only if a later run has not expired. Otherwise the clock may
    have jumped.
    """
    runs = tuple(runs)
    active = {run for run in runs if is_run_current(run, now_unix_s)}
    last_s = max((run.started_unix_s for run in active), default=-math.inf)
    return tuple(run for run in runs if run in active or run.started_unix_s > last_s)


def _find_candidates(
    readable: tuple[LifelineSelection, ...], run: str | None, now_unix_s: float
) -> tuple[LifelineSelection, ...]:
    if run is not None:
        return _filter_by_run(readable, lambda entry: entry.run == run)
    open_runs = [entry for selection in readable for entry in selection.lifeline.open_runs]
    if not any(is_run_current(entry, now_unix_s) for entry in open_runs):
        # A run that crashed long ago says nothing about which cluster has load now.
        return ()
    active = frozenset(list_possibly_active_runs(open_runs, now_unix_s))
    return _filter_by_run(readable, active.__contains__)


def _filter_by_run(
    readable: tuple[LifelineSelection, ...], predicate: Callable[[RunEntry], bool]
) -> tuple[LifelineSelection, ...]:
    return tuple(selection for selection in readable if any(predicate(entry) for entry in selection.lifeline.runs))


def _read_cluster_lifeline(state: Path, cluster: str, run: str | None) -> LifelineSelection:
    path = get_lifeline_path(state, cluster)
    try:
        return LifelineSelection(path, read_lifeline(path))
    except ConfigError as error:
        if not os.path.exists(path):
            raise
        raise ConfigError((*error.problems, *_suggest_abort_command(state, cluster, run))) from error


def _suggest_abort_command(state: Path, cluster: str, run: str | None) -> tuple[str, ...]:
    """Suggest a command for a cluster with a damaged lifeline file. Its abort script lists the same hosts."""
    script = state / "lifeline" / f"abort-{cluster}.sh"
    if not os.path.exists(script):
        return (f"  stressor abort --host IP      ({cluster}: its lifeline file is damaged)",)
    args = ("sh", str(script), *((run,) if run is not None else ()))
    return (f"  {shlex.join(args)}",)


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
        path = find_journal_in(get_journal_path(state, run).parent)
        if path is None:
            known_runs = ", ".join(names) or "none"
            raise ConfigError((f"no run `{run}` in {runs}; known runs: {known_runs}",))
        return path
    journals = [path for name in names if (path := find_journal_in(runs / name))]
    if not journals:
        raise ConfigError((f"no run in {runs} yet. Start one with `stressor run capacity`.",))
    return max(journals, key=lambda path: path.stat().st_mtime)


def find_journal_in(directory: Path) -> Path | None:
    """Return the journal in a run's directory. The plain file comes first, because a gzipped copy may be older."""
    for name in _JOURNAL_NAMES:
        if os.path.exists(directory / name):
            return directory / name
    return None


def format_run_argument(journal: Path) -> str:
    """Return the shell-quoted run ID or path that selects this journal."""
    name = journal.parent.name
    is_local = journal.parent.parent == get_runs_dir(get_state_dir(os.environ))
    is_found_by_name = is_local and journal.name == _choose_journal(journal.parent).name
    return shlex.quote(name if is_found_by_name else str(journal))


def _choose_journal(directory: Path) -> Path:
    return find_journal_in(directory) or directory / _JOURNAL_NAMES[0]


def _resolve_journal_path(given: Path) -> Path:
    path = given.absolute()
    try:
        path = _choose_journal(path) if path.is_dir() else path
        # Allow `<(ssh host cat journal.jsonl)`. A named pipe could block, and a device might never end.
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
