import os
from pathlib import Path
from typing import Any

import click

from stressor.config.builtin_suites import list_builtin_suites, resolve_phase_file
from stressor.config.yaml_loader import did_you_mean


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
