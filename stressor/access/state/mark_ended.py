"""Marks runs as ended in the lifeline file, from a detached child process.

The mark is optional: without it, `stressor abort` just contacts the run's hosts again. A child does the write because a
thread blocked on a hung disk would keep the main process from exiting.
"""

import subprocess
import sys
import time
from pathlib import Path

from stressor.access.state.lifeline import close_run
from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall

WAIT_S = 1.0
"""A healthy disk needs about 10 ms. The rest allows for a busy machine."""


def mark_runs_ended(state: Path, cluster: str, *runs: str, has_completed: bool = False) -> bool | None:
    """Return whether all `runs` were marked, or None if the child is still running after WAIT_S."""
    outcome = "completed" if has_completed else "stopped"
    argv = (sys.executable, "-m", "stressor.access.state.mark_ended", str(state), cluster, outcome, *runs)
    return run_detached_write(argv, WAIT_S)


def run_detached_write(argv: tuple[str, ...], wait_s: float, stdin: bytes = b"") -> bool | None:
    """Return whether the child succeeded, or None if it did not start or still runs after `wait_s`."""

    def run_writer() -> bool:
        child = subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True
        )
        child.communicate(stdin)
        return child.returncode == 0

    try:
        # Starting the child can also block, on the disk that holds the interpreter.
        return TimedCall(run_writer).wait(Deadline.after(wait_s))
    except DeadlineExceeded, OSError, RuntimeError:  # no process, no thread
        return None


if __name__ == "__main__":
    for name in sys.argv[4:]:
        close_run(Path(sys.argv[1]), sys.argv[2], name, time.time(), has_completed=sys.argv[3] == "completed")
