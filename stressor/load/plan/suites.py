"""Resolve the PHASEFILE argument: the user's own file first, then a built-in suite."""

import os
from pathlib import Path
from typing import Any

import click

from stressor.access.config.yaml_loader import did_you_mean
from stressor.base import shipped

_SUFFIX = ".yaml"

# `--help` must not wait for the suites to be planned, so the minutes are copied from the estimate of `stressor plan`.
# They are for three control-plane nodes and two workers. tests/load/plan/test_usual_duration.py keeps them equal.
SUITE_GROUPS = {
    "Main suites": (
        ("smoke", 2, "Does load start and stop on this cluster?"),
        ("readiness", 8, "Does the cluster hold what production needs?"),
        ("capacity", 30, "How much load can each resource carry?"),
        ("soak", 6, "Does the cluster stay healthy under steady load?"),
        ("regression", 6, "Did the kubelet, the runtime or the API get slower?"),
    ),
    "Specialised suites": (
        ("cpu", 8, "How much CPU load can the etcd leader carry?"),
        ("cpu-placement", 3, "Does CPU load on the etcd leader slow writes?"),
        ("memory", 9, "How much memory can pods hold on a worker?"),
        ("api", 10, "How many requests can one API server answer?"),
        ("api-distributed", 3, "How many reads can all API servers answer?"),
        ("control-plane", 5, "Do the API servers and etcd carry a fixed load?"),
        ("density", 2, "How fast does a burst of pods start?"),
        ("disk", 3, "Is a worker's disk fast enough for etcd and pods?"),
        ("isolation", 4, "Does disk load on a worker slow any etcd?"),
        ("network", 4, "Is the pod network slower than the node network?"),
        ("soak-full", 7, "Does a soak pass with all kinds of load at once?"),
        ("staging-full", 42, "Is it ready, and how much headroom does it have?"),
    ),
}
"""The name, usual minutes and question of each suite. Those for demos and experiments are left out, but still run."""


def format_suite_tables() -> list[str]:
    """Format one paragraph for each group of suites."""
    tables = []
    for title, suites in SUITE_GROUPS.items():
        lines = [f"{title}, with their usual time:"]
        for name, minutes, question in suites:
            lines.append(f"  {name:<15} {minutes:>2} min  {question}")
        tables.append("\n".join(lines))
    return tables


def list_builtin_suites() -> tuple[str, ...]:
    """The names of the phase files that ship with stressor, sorted."""
    return tuple(sorted(path.stem for path in shipped.get_data_dir("phases").glob(f"*{_SUFFIX}")))


def resolve_phase_file(name: str, folder: Path = Path()) -> Path:
    """The file that `name` refers to, relative to `folder`. It may not exist.

    A file called `name` wins, then one called `name`.yaml, then the built-in suite. Only the bare
    name of a suite selects the built-in one: a mistyped path must not start other load.
    """
    if name not in list_builtin_suites():
        return folder / name
    for path in (folder / name, folder / f"{name}{_SUFFIX}"):
        # lexists: a broken link is the user's file too, and gets an error.
        if os.path.lexists(path) and not os.path.isdir(path):
            return path
    return shipped.get_data_dir("phases") / f"{name}{_SUFFIX}"


def format_phase_file_argument(path: Path) -> str:
    """The shortest PHASEFILE argument for `path`: the name of a built-in suite, or else the path."""
    is_builtin = path.parent == shipped.get_data_dir("phases") and resolve_phase_file(path.stem) == path
    return path.stem if is_builtin else str(path)


def format_saved_phase_file(path: Path) -> str | None:
    """The PHASEFILE argument for the path in another version's plan, or None for a built-in suite that is gone."""
    if path.parent.parts[-3:] != ("stressor", "shipped", "phases"):
        return format_phase_file_argument(path)
    moved = shipped.get_data_dir("phases") / path.name
    return format_phase_file_argument(moved) if moved.exists() else None


class PhaseFileType(click.Path):
    """Converts to the path of an existing file, or fails with a list of the built-in suites."""

    def __init__(self) -> None:
        super().__init__(exists=True, dir_okay=False, path_type=Path)

    def convert(self, value: str | os.PathLike[str], param: click.Parameter | None, ctx: click.Context | None) -> Any:
        name = os.fspath(value)
        path = resolve_phase_file(name)
        if not os.path.lexists(path):
            hint = did_you_mean(path.stem, list_builtin_suites())
            problem = f"File {name!r} does not exist, and is not a built-in suite{hint}."
            self.fail("\n\n".join((problem, *format_suite_tables())), param, ctx)
        return super().convert(path, param, ctx)


PHASE_FILE = PhaseFileType()
