"""The clients run as local child processes, without a shell, and are killed at the deadline. They read their own
configuration and secrets. Their stderr is discarded, because it may quote a configuration line."""

import shlex
from collections.abc import Callable, Sequence
from typing import TypeVar

from stressor.common.concurrency import Deadline
from stressor.common.supervisor import build_supervised_argv
from stressor.ssh.process import run_child

Parsed = TypeVar("Parsed")


class StorageQueryError(Exception):
    """A storage client returned no usable answer."""


def run_client_query(argv: Sequence[str], parse: Callable[[str], Parsed | None], deadline: Deadline) -> Parsed:
    """Run a client and parse its output. Raise StorageQueryError if it is missing, fails, times out or prints something
    unexpected."""
    program = argv[0]
    try:
        process = run_child(build_supervised_argv(argv), b"", deadline)
    except OSError as error:
        raise StorageQueryError(f"`{program}` could not be started: {error.strerror}") from error
    if process.returncode is None:
        raise StorageQueryError(f"`{program}` timed out")
    if process.returncode != 0:
        raise StorageQueryError(
            f"`{program}` exited with status {process.returncode}; to see why, run: {shlex.join(argv)}"
        )
    parsed = parse(process.stdout.decode("utf-8", "replace"))
    if parsed is None:
        raise StorageQueryError(f"truncated or unexpected output from: {shlex.join(argv)}")
    return parsed
