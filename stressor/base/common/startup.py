"""Show that a command has started while its modules load.

A `cli` module imports only what its options need, so that `--help` is fast. Each command imports the rest itself.
"""

import contextlib
import os
import select
import sys
from collections.abc import Iterator

import click


@contextlib.contextmanager
def announce_startup(name: str | None = None) -> Iterator[None]:
    """Show the command's name on a terminal until the block ends. Imports can take a second."""
    if not _is_interactive():
        yield
        return
    _print_if_writable(f"{name or click.get_current_context().info_name} ...")
    try:
        yield
    finally:
        _print_if_writable("\r\x1b[K")


def _is_interactive() -> bool:
    """Return whether stdout and stderr are a terminal that can erase a line."""
    is_plain = os.environ.get("TERM", "dumb") == "dumb" or os.environ.get("CI")
    return not is_plain and all(stream and stream.isatty() for stream in (sys.stdout, sys.stderr))


def _print_if_writable(text: str) -> None:
    """Print to stderr unless it would block: `recover` must not wait for a paused terminal."""
    with contextlib.suppress(OSError):
        if select.select((), (2,), (), 0.0)[1]:
            print(text, end="", file=sys.stderr, flush=True)
