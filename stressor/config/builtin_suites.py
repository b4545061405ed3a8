"""Resolve the PHASEFILE argument: the user's own file first, then a built-in suite."""

import os
from pathlib import Path

from stressor import shipped

_SUFFIX = ".yaml"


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
