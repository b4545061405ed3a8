"""Find the follow-up of a finished run, so that `stressor watch` ends with the verdict of the whole suite."""

import socket
import time
from pathlib import Path

from stressor.base.errors import COMPLETED_CODES
from stressor.load.run.watch.terminal import FRAME_S, RunFollower
from stressor.safety.cluster.reservation import derive_follow_up_name

START_LIMIT_S = 1800.0
"""From the end of a run to the journal of its follow-up: defragmentation, evaluation and preflight."""


def wait_for_follow_up(follower: RunFollower) -> RunFollower | None:
    """Return a follower of the next run; None if there is none and the run's process has ended without starting one."""
    header, finish = follower.header, follower.dashboard.finish
    if header is None or finish is None or finish.exit_code not in COMPLETED_CODES:
        return None
    if not follower.dashboard.plan.deferred:
        return None
    later = RunFollower(follower.path.parent.with_name(derive_follow_up_name(header.run)) / follower.path.name)
    give_up_unix_s = header.anchor_unix_s + follower.now_s + START_LIMIT_S
    while True:
        # Look at the process first: it may write the journal and exit between the two checks.
        is_running = header.host == socket.gethostname() and _is_process_running(header.pid)
        if later.path.exists():
            later.poll_journal()
        if later.header is not None:
            return later
        if not is_running or time.time() > give_up_unix_s:
            return None
        time.sleep(FRAME_S)


def _is_process_running(pid: int) -> bool:
    """A zombie has an empty command line."""
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False
