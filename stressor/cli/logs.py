"""Logging setup."""

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager

import click

from stressor import log
from stressor.config.settings import Resolved, Settings, resolve
from stressor.errors import ConfigError
from stressor.log import Logger, LogLevel, TextStream


def given() -> Mapping[str, object]:
    """Return the options given before the subcommand, by setting name. Empty outside a command."""
    context = click.get_current_context(silent=True)
    found = None if context is None else context.find_root().obj
    return found if isinstance(found, Mapping) else {}


def start(chosen: Settings | Resolved, narrated: TextStream | None = None) -> AbstractContextManager[Logger]:
    """Start logging as configured. Raises ConfigError if the log file cannot be opened.

    If the command prints its own progress to `progress_screen`, log lines appear there only with -v.
    """
    more = chosen.log_level in (LogLevel.DEBUG, LogLevel.INFO)
    beside = narrated if more else None
    return log.open_log(chosen.log_level, chosen.log_file, sys.stderr if narrated is None else beside)


@contextmanager
def start_anyway() -> Iterator[Logger]:
    """Start logging. If the configuration is invalid or the log file is unwritable, warn and use stderr."""
    with ExitStack() as stack:
        try:
            kept = stack.enter_context(start(resolve(os.environ, flags=given())))
        except ConfigError as error:
            for mistake in error.problems:
                click.echo(f"WARNING  {mistake}", err=True)
            level = LogLevel(str(given().get("log_level") or LogLevel.WARNING))
            kept = stack.enter_context(log.open_log(level, None, sys.stderr))
        yield kept
