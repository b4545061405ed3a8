"""Run a library client in a separate, already started process, so that interpreter startup is not timed.

Standard library only: other tools' clients run this in their own environment.
"""

import json
import os
import resource
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from bench.abort.processes import prioritize_client

ROOT = Path(__file__).resolve().parents[3]
READY_S = 180.0
FIRE_S = 180.0

ClientMessage = dict[str, Any]


@contextmanager
def start_resident_client(argv: Sequence[str], job: ClientMessage) -> Iterator[Callable[[str], ClientMessage]]:
    """Start a client process with its job, and yield a function that sends a command and returns the response.

    On exit the client is asked to end, and killed if it does not.
    """
    pipe = subprocess.PIPE
    process = subprocess.Popen(argv, stdin=pipe, stdout=pipe, text=True, cwd=ROOT, start_new_session=True)
    prioritize_client(process.pid)

    def send_command(command: str, within_s: float = FIRE_S) -> ClientMessage:
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            process.stdin.write(command + "\n")
            process.stdin.flush()
        except OSError as error:
            raise RuntimeError(f"the client ended before {command[:40]!r}") from error
        if not select.select([process.stdout], [], [], within_s)[0]:
            raise RuntimeError(f"no answer to {command[:40]!r} within {within_s:.0f} s")
        line = process.stdout.readline()
        if not line:
            raise RuntimeError(f"the client ended at {command[:40]!r}")
        answer: ClientMessage = json.loads(line)
        return answer

    try:
        send_command(json.dumps(job), READY_S)
        yield send_command
    finally:
        with suppress(RuntimeError, OSError, subprocess.TimeoutExpired):
            send_command("end", 30)
            process.wait(timeout=15)
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(timeout=10)
        for stream in (process.stdin, process.stdout):
            with suppress(OSError):
                if stream is not None:
                    stream.close()


def read_own_cpu_s() -> float:
    """CPU seconds of this process and of its children that were waited for."""
    used = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    return sum(usage.ru_utime + usage.ru_stime for usage in used)


def serve_commands(prepare: Callable[[ClientMessage], Callable[[str], ClientMessage]]) -> None:
    """In the client: read the job, prepare, and respond to commands until `end`."""
    answer = prepare(json.loads(sys.stdin.readline()))
    send_response({"ready": True})
    for line in sys.stdin:
        send_response(answer(line.strip()))
        if line.strip() == "end":
            return


def send_response(answer: ClientMessage) -> None:
    print(json.dumps(answer), flush=True)


def build_kill_response(
    started_s: float, acked: dict[str, float], before_cpu_s: float, **more: object
) -> ClientMessage:
    return {"started_s": started_s, "acked": acked, "cpu_s": read_own_cpu_s() - before_cpu_s, **more}


now_s = time.monotonic
