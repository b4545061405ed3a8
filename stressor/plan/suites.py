"""Resolve the PHASEFILE argument: the user's own file first, then a built-in suite."""

import os
from pathlib import Path
from typing import Any

import click

from stressor import shipped
from stressor.config.yaml_loader import did_you_mean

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


def format_phase_file_argument(path: Path) -> str:
    """The shortest PHASEFILE argument for `path`: the name of a built-in suite, or else the path."""
    is_builtin = path.parent == shipped.get_data_dir("phases") and resolve_phase_file(path.stem) == path
    return path.stem if is_builtin else str(path)


class PhaseFileType(click.Path):
    """Converts to the path of an existing file, or fails with the names of the built-in suites."""

    def __init__(self) -> None:
        super().__init__(exists=True, dir_okay=False, path_type=Path)

    def convert(self, value: str | os.PathLike[str], param: click.Parameter | None, ctx: click.Context | None) -> Any:
        name = os.fspath(value)
        path = resolve_phase_file(name)
        if not os.path.lexists(path):
            suites = list_builtin_suites()
            hint = did_you_mean(path.stem, suites)
            self.fail(
                f"File {name!r} does not exist, and is not a built-in suite{hint}. "
                f"Built-in suites: {', '.join(suites)}.",
                param,
                ctx,
            )
        return super().convert(path, param, ctx)


PHASE_FILE = PhaseFileType()
