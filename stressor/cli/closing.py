"""Noting in the lifeline file that a run is over, by a child that nobody has to wait for.

The note is a convenience: without it `stressor abort` still goes to that run's hosts. The disk
under the state folder may be full, or hang for ever, and a process with a thread in such a write
cannot even end; so the write is not made by the process whose verdict somebody waits for.
"""

import subprocess
import sys
import time
from pathlib import Path

from stressor.lifeline import close_run
from stressor.remote.deadline import Attempt, Deadline, Overrun

WAIT_S = 1.0
"""A disk that works takes a hundredth of this; the rest is for a busy machine."""


def close_aside(state: Path, cluster: str, *runs: str) -> bool | None:
    """Whether each of `runs` was noted. None: not within WAIT_S; it is still being tried."""
    argv = (sys.executable, "-m", "stressor.cli.closing", str(state), cluster, *runs)
    return run_detached_write(argv, WAIT_S)


def run_detached_write(argv: tuple[str, ...], wait_s: float) -> bool | None:
    """Whether the child `argv` succeeded. None: it did not start, or still runs after `wait_s`."""

    def note() -> bool:
        child = subprocess.Popen(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        return child.wait() == 0

    try:
        # Starting it waits for a disk, too: for the one with the interpreter.
        return Attempt(note).wait(Deadline.after(wait_s))
    except (Overrun, OSError, RuntimeError):  # no process, no thread
        return None


if __name__ == "__main__":
    for name in sys.argv[3:]:
        close_run(Path(sys.argv[1]), sys.argv[2], name, time.time())
