"""Start the lab's long-lived processes so that none runs unrecorded.

The child blocks on stdin until its pid and start time are in the state file and it is in its cgroups, then execs the
program. If this process dies first, the child reads EOF and exits.
"""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from stressor.lab.errors import LabError
from stressor.lab.state import LabProcess, LabState, is_alive, read_start_time

DISK_SERVER_PRIORITY = ("nice", "-n", "-10")
"""Otherwise a sync would include the server's wait for one of the machine's busy cores."""
_WAIT_THEN_EXEC = 'read -r word && [ "$word" = go ] && exec "$@" </dev/null'
_EXIT_LIMIT_S = 20.0


def launch_recorded(
    state: LabState,
    role: str,
    argv: Sequence[str],
    log: Path,
    *,
    env: Mapping[str, str] | None = None,
    prepare: Callable[[int], None] = lambda pid: None,
) -> LabProcess:
    """Start `argv` in a new session with its output in `log`. `prepare` gets the pid before the exec."""
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("ab") as output:
        child = subprocess.Popen(
            ["/bin/sh", "-c", _WAIT_THEN_EXEC, "lab-gate", *argv],
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            env={**os.environ, **(env or {})},
            cwd="/",
        )
    started = read_start_time(child.pid)
    if started is None or child.stdin is None:
        raise LabError(f"{role}: the new process exited immediately; see {log}")
    process = LabProcess(role, child.pid, started)
    state.add_process(process)
    prepare(child.pid)
    child.stdin.write(b"go\n")
    child.stdin.close()
    return process


def signal_process(process: LabProcess, number: signal.Signals) -> bool:
    """Signal the process, guarding against pid reuse. Return False if it is gone."""
    if not hasattr(os, "pidfd_open"):
        return _signal_by_pid(process, number)
    try:
        handle = os.pidfd_open(process.pid)
    except ProcessLookupError:
        return False
    try:
        if not is_alive(process):
            return False
        signal.pidfd_send_signal(handle, number)
        return True
    except ProcessLookupError:
        return False
    finally:
        os.close(handle)


def kill_recorded(state: LabState, role: str) -> None:
    """Kill the process recorded with `role`, if any, and forget it. Raises LabError if it does not exit."""
    if (process := state.find_process(role)) is not None:
        signal_process(process, signal.SIGKILL)
        if wait_for_exit([process], _EXIT_LIMIT_S):
            raise LabError(f"process {process.pid} ({role}) did not exit after SIGKILL")
    state.update(processes=tuple(entry for entry in state.record.processes if entry.role != role))


def _signal_by_pid(process: LabProcess, number: signal.Signals) -> bool:
    """Fallback for Python builds without pidfd (conda-forge). The check and the signal can race."""
    try:
        if is_running := is_alive(process):
            os.kill(process.pid, number)
    except ProcessLookupError:
        return False
    return is_running


def reap_children() -> None:
    """Reap exited children, so that zombies do not look alive."""
    while True:
        try:
            if os.waitpid(-1, os.WNOHANG)[0] == 0:
                return
        except ChildProcessError:
            return


def wait_for_exit(processes: Sequence[LabProcess], timeout_s: float) -> tuple[LabProcess, ...]:
    """Wait for all processes to exit. Return those still running after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    while True:
        reap_children()
        remaining = tuple(process for process in processes if is_alive(process))
        if not remaining or time.monotonic() > deadline:
            return remaining
        time.sleep(0.05)
