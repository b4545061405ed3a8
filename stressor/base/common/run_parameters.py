"""Take a run's options from the command that Click has parsed. Reports use `run_options`, which must not load Click."""

import os
from dataclasses import replace
from typing import Any

import click
from click.core import ParameterSource

from stressor.base.common.run_options import PROGRAM, Command, RunOptions, map_fields_by_flag, parse_arguments


def read_options(ctx: click.Context, command: Command, phasefile: str | None = None) -> RunOptions:
    """Return what the user typed for `command`. Raises ConfigError for the options that nightly passes to its run."""
    values = _read_values(ctx, command)
    if ctx.parent is not None:
        values |= _read_values(ctx.find_root(), PROGRAM)
    if command == "nightly":
        return replace(parse_arguments("run", ctx.params["run_args"]), **values)
    return RunOptions(phasefile=phasefile, **values)


def _read_values(ctx: click.Context, command: str) -> dict[str, Any]:
    options, values = map_fields_by_flag(command), {}
    for param in ctx.command.params:
        option, name = options.get(param.opts[-1]), str(param.name)
        if option is not None and ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            value = ctx.params[name]
            values[option.name] = os.fspath(value) if isinstance(value, os.PathLike) else value
    return values
