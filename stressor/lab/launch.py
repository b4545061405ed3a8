"""Start the lab's long-lived processes so that none runs unrecorded.

The child blocks on stdin until its pid and start time are in the state file and it is in its cgroups, then execs the
program. If this process dies first, the child reads EOF and exits.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from stressor.lab.errors import LabError
from stressor.lab.ledger import Ledger, Process, alive, start_time

_GATE = 'read -r word && [ "$word" = go ] && exec "$@" </dev/null'


def launch(
    ledger: Ledger,
    role: str,
    argv: Sequence[str],
    log: Path,
    *,
    env: Mapping[str, str] | None = None,
    prepare: Callable[[int], None] = lambda pid: None,
) -> Process:
    """Start `argv` in a new session with its output in `log`. `prepare` gets the pid before the exec."""
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("ab") as output:
        child = subprocess.Popen(
            ["/bin/sh", "-c", _GATE, "lab-gate", *argv],
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            env={**os.environ, **(env or {})},
            cwd="/",
        )
    started = start_time(child.pid)
    if started is None or child.stdin is None:
        raise LabError(f"{role}: the new process exited immediately; see {log}")
    process = Process(role, child.pid, started)
    ledger.enter(process)
    prepare(child.pid)
    child.stdin.write(b"go\n")
    child.stdin.close()
    return process


def signal_process(process: Process, number: signal.Signals) -> bool:
    """Signal the process, guarding against pid reuse. Return False if it is gone."""
    if not hasattr(os, "pidfd_open"):
        return _signal_by_pid(process, number)
    try:
        handle = os.pidfd_open(process.pid)
    except ProcessLookupError:
        return False
    try:
        if not alive(process):
            return False
        signal.pidfd_send_signal(handle, number)
        return True
    except ProcessLookupError:
        return False
    finally:
        os.close(handle)


def _signal_by_pid(process: Process, number: signal.Signals) -> bool:
    """Fallback for Python builds without pidfd (conda-forge). The check and the signal can race."""
    try:
        if there := alive(process):
            os.kill(process.pid, number)
    except ProcessLookupError:
        return False
    return there


def reap() -> None:
    """Reap exited children, so that zombies do not look alive."""
    while True:
        try:
            if os.waitpid(-1, os.WNOHANG)[0] == 0:
                return
        except ChildProcessError:
            return


def wait_ended(processes: Sequence[Process], timeout_s: float) -> tuple[Process, ...]:
    """Wait for all processes to exit. Return those still running after `timeout_s`."""
    limit = time.monotonic() + timeout_s
    while True:
        reap()
        left = tuple(process for process in processes if alive(process))
        if not left or time.monotonic() > limit:
            return left
        time.sleep(0.05)
