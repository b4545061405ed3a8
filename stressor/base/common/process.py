"""Helpers for a command's own process: signal handlers, and a terminal that may have closed."""

import signal
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from types import FrameType

import click


@contextmanager
def handle_signals(handlers: Mapping[signal.Signals, Callable[[int, FrameType | None], object]]) -> Iterator[None]:
    """Install `handlers` for the block, then restore the previous ones. Main thread only."""
    previous = {number: signal.signal(number, handler) for number, handler in handlers.items()}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def print_stderr(text: str) -> None:
    """Print a line to stderr. A closed terminal is ignored: it must not stop a kill or change an exit code."""
    with suppress(OSError):
        click.echo(text, err=True)
