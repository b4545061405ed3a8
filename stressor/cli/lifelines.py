"""Finds lifeline files and runs in the state directory, using only the standard library (I6).

A damaged lifeline file does not block the others, and is never treated as a cluster without load. It is reported with a
command that still works.
"""

import math
import shlex
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from stressor.errors import ConfigError
from stressor.lifeline import CLOCK_SLACK_S, Lifeline, RunEntry, known_clusters, path_of, read


@dataclass(frozen=True, slots=True)
class Choice:
    """The selected lifeline file. `damaged` lists the clusters with unreadable files, whose state is unknown."""

    path: Path
    lifeline: Lifeline
    damaged: tuple[str, ...] = ()


def read_each(state: Path) -> tuple[tuple[Choice, ...], tuple[str, ...]]:
    """Return all readable lifeline files and the names of the clusters with damaged ones. Never raises."""
    sound, damaged = list[Choice](), list[str]()
    for cluster in known_clusters(state):
        try:
            path = path_of(state, cluster)
            sound.append(Choice(path, read(path)))
        except ConfigError:
            damaged.append(cluster)
    return tuple(sound), tuple(damaged)


def choose(state: Path, cluster: str | None, run: str | None, now_unix_s: float, verb: str = "abort") -> Choice:
    """Select the file of `cluster`, else the one with `run`, else the only one with an active run, else the only one.

    If that is ambiguous, raise ConfigError with one `stressor COMMAND` line per candidate.
    """
    if cluster is not None:
        return _of(state, cluster, run)
    sound, damaged = read_each(state)
    if not sound and not damaged:
        raise ConfigError((f"no lifeline file in {state / 'lifeline'}: no run was started from this machine",))
    meant = _meant(sound, run, now_unix_s)
    if len(meant) == 1:
        return Choice(meant[0].path, meant[0].lifeline, damaged)
    if len(sound) + len(damaged) == 1:
        return sound[0] if sound else _of(state, damaged[0], run)
    named = f" --run {run}" if run is not None else ""
    lines = [f"  stressor {verb} --cluster {one.lifeline.cluster}{named}" for one in meant or sound]
    lines += [line for name in damaged for line in _damaged(state, name, run)]
    unknown = f"run {run} is not in any lifeline file. " if run is not None and not meant else ""
    raise ConfigError((f"{unknown}Choose a cluster:", *lines))


def may_live(runs: Iterable[RunEntry], now_unix_s: float) -> tuple[RunEntry, ...]:
    """Return the open runs that may have load now.

    A run expires CLOCK_SLACK_S after its deadline, but only if a later run has not expired. Otherwise the clock may
    have jumped.
    """
    runs = tuple(runs)
    live = {run for run in runs if now_unix_s < run.deadline_unix_s + CLOCK_SLACK_S}
    last_s = max((run.started_unix_s for run in live), default=-math.inf)
    return tuple(run for run in runs if run in live or run.started_unix_s > last_s)


def _meant(sound: tuple[Choice, ...], run: str | None, now_unix_s: float) -> tuple[Choice, ...]:
    if run is not None:
        return _having(sound, lambda entry: entry.run == run)
    every = (entry for one in sound for entry in one.lifeline.open_runs)
    live = frozenset(may_live(every, now_unix_s))
    return _having(sound, live.__contains__)


def _having(sound: tuple[Choice, ...], fits: Callable[[RunEntry], bool]) -> tuple[Choice, ...]:
    return tuple(one for one in sound if any(fits(entry) for entry in one.lifeline.runs))


def _of(state: Path, cluster: str, run: str | None) -> Choice:
    path = path_of(state, cluster)
    try:
        return Choice(path, read(path))
    except ConfigError as error:
        if not path.exists():
            raise
        raise ConfigError((*error.mistakes, *_damaged(state, cluster, run))) from error


def _damaged(state: Path, cluster: str, run: str | None) -> tuple[str, ...]:
    """Suggest a command for a cluster with a damaged lifeline file. Its abort script lists the same hosts."""
    script = state / "lifeline" / f"abort-{cluster}.sh"
    if not script.exists():
        return (f"  stressor abort --host IP      ({cluster}: its lifeline file is damaged)",)
    words = ("sh", str(script), *((run,) if run is not None else ()))
    return (f"  {shlex.join(words)}",)
