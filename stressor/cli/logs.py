"""Logging setup."""

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager

import click

from stressor import log
from stressor.config.settings import ResolvedSettings, Settings, resolve_settings
from stressor.errors import ConfigError
from stressor.log import Logger, LogLevel, TextStream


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
