"""The clients run as local child processes, without a shell, and are killed at the deadline. They read their own
configuration and secrets. Their stderr is discarded, because it may quote a configuration line."""

import shlex
from collections.abc import Callable, Sequence
from typing import TypeVar

from stressor.remote.child import run_child
from stressor.remote.deadline import Deadline
from stressor.supervisor import supervise

T = TypeVar("Parsed")


class Silent(Exception):
    """A storage client returned no usable answer."""


def ask(argv: Sequence[str], parse: Callable[[str], T | None], deadline: Deadline) -> T:
    """Run a client and parse its output. Raise StorageQueryError if it is missing, fails, times out or prints something
    unexpected."""
    program = argv[0]
    try:
        ended = run_child(supervise(argv), b"", deadline)
    except OSError as error:
        raise Silent(f"`{program}` could not be started: {error.strerror}") from error
    if ended.returncode is None:
        raise Silent(f"`{program}` timed out")
    if ended.returncode != 0:
        raise Silent(f"`{program}` exited with status {ended.returncode}; to see why, run: {shlex.join(argv)}")
    found = parse(ended.stdout.decode("utf-8", "replace"))
    if found is None:
        raise Silent(f"truncated or unexpected output from: {shlex.join(argv)}")
    return found
