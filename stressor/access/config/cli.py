"""The `stressor config` command, and logging setup from the resolved settings."""

import difflib
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager

import click

from stressor.access.config.render import render_json, render_text
from stressor.access.config.settings import (
    SETTING_KEYS,
    ResolvedSettings,
    Settings,
    resolve_settings,
)
from stressor.base.common import log
from stressor.base.common.log import Logger, LogLevel, TextStream
from stressor.base.common.options import output_option
from stressor.base.common.text import escape_unprintable
from stressor.base.errors import ConfigError


def get_global_flags() -> Mapping[str, object]:
    """Return the options given before the subcommand, by setting name. Empty outside a command."""
    context = click.get_current_context(silent=True)
    flags = None if context is None else context.find_root().obj
    return flags if isinstance(flags, Mapping) else {}


def start_logging(
    config: Settings | ResolvedSettings, progress_screen: TextStream | None = None
) -> AbstractContextManager[Logger]:
    """Start logging as configured. Raises ConfigError if the log file cannot be opened.

    If the command prints its own progress to `progress_screen`, log lines appear there only with -v.
    """
    is_verbose = config.log_level in (LogLevel.DEBUG, LogLevel.INFO)
    log_screen = progress_screen if is_verbose else None
    return log.open_log(config.log_level, config.log_file, sys.stderr if progress_screen is None else log_screen)


@contextmanager
def start_logging_best_effort() -> Iterator[Logger]:
    """Start logging. If the configuration is invalid or the log file is unwritable, warn and use stderr."""
    with ExitStack() as stack:
        try:
            logger = stack.enter_context(start_logging(resolve_settings(os.environ, flags=get_global_flags())))
        except ConfigError as error:
            for message in error.problems:
                click.echo(f"WARNING  {message}", err=True)
            level = LogLevel(str(get_global_flags().get("log_level") or LogLevel.WARNING))
            logger = stack.enter_context(log.open_log(level, None, sys.stderr))
        yield logger


VARIABLE_PREFIX = "STRESSOR_"
OTHER_VARIABLES = (
    "STRESSOR_BUILD_URL",
    "STRESSOR_CACHE",
    "STRESSOR_COMMAND",
    "STRESSOR_CONFIG",
    "STRESSOR_LAB_BINARIES",
    "STRESSOR_REVISION",
    "STRESSOR_STATE",
)
"""stressor's environment variables that have no config file key."""


@click.group()
def config() -> None:
    """Show the effective settings and where they come from."""


@config.command("view")
@click.option("--show-origin", is_flag=True, help="Show the source of each value and the values it overrides.")
@output_option
def view_config(show_origin: bool, output: str) -> None:
    """Print the effective value of every setting. Read-only.

    Precedence: options, STRESSOR_* variables, the project's stressor.yaml, the user config file, the system config
    file, defaults. Exits with 2 and lists every error if a file is invalid.

    \b
    Example:
      stressor config view --show-origin
    """
    resolved = resolve_settings(os.environ, flags=get_global_flags())
    warnings = (*resolved.warnings, *find_misspelled_variables(os.environ))
    if output == "json":
        click.echo(render_json(resolved, warnings), nl=False)
        return
    for line in render_text(resolved, show_origin):
        click.echo(line)
    for warning in warnings:
        click.echo(f"WARNING  {escape_unprintable(warning)}", err=True)


def find_misspelled_variables(env: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each STRESSOR_* variable that resembles a known one.

    Others are ignored, because Kubernetes sets such variables for a Service named stressor.
    """
    known = {*(key.variable for key in SETTING_KEYS), *OTHER_VARIABLES}
    suffixes = sorted(name.removeprefix(VARIABLE_PREFIX) for name in known)
    for name in sorted(env):
        matches = difflib.get_close_matches(name.removeprefix(VARIABLE_PREFIX), suffixes, n=1)
        if name.startswith(VARIABLE_PREFIX) and name not in known and matches:
            yield f"${name} is not a known variable (did you mean ${VARIABLE_PREFIX}{matches[0]}?)"
