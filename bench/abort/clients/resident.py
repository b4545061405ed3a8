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

from bench.abort.processes import on_its_own_machine

ROOT = Path(__file__).resolve().parents[3]
READY_S = 180.0
FIRE_S = 180.0

Answer = dict[str, Any]


@contextmanager
def resident(argv: Sequence[str], job: Answer) -> Iterator[Callable[[str], Answer]]:
    """Start a client process with its job, and yield a function that sends a command and returns the response.

    On exit the client is asked to end, and killed if it does not.
    """
    pipe = subprocess.PIPE
    process = subprocess.Popen(argv, stdin=pipe, stdout=pipe, text=True, cwd=ROOT, start_new_session=True)
    on_its_own_machine(process.pid)

    def ask(word: str, within_s: float = FIRE_S) -> Answer:
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            process.stdin.write(word + "\n")
            process.stdin.flush()
        except OSError as error:
            raise RuntimeError(f"the client ended before {word[:40]!r}") from error
        if not select.select([process.stdout], [], [], within_s)[0]:
            raise RuntimeError(f"no answer to {word[:40]!r} within {within_s:.0f} s")
        line = process.stdout.readline()
        if not line:
            raise RuntimeError(f"the client ended at {word[:40]!r}")
        answer: Answer = json.loads(line)
        return answer

    try:
        ask(json.dumps(job), READY_S)
        yield ask
    finally:
        with suppress(RuntimeError, OSError, subprocess.TimeoutExpired):
            ask("end", 30)
            process.wait(timeout=15)
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(timeout=10)
        for stream in (process.stdin, process.stdout):
            with suppress(OSError):
                if stream is not None:
                    stream.close()


def cpu_s() -> float:
    """CPU seconds of this process and of its children that were waited for."""
    used = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    return sum(one.ru_utime + one.ru_stime for one in used)


def serve(prepare: Callable[[Answer], Callable[[str], Answer]]) -> None:
    """In the client: read the job, prepare, and respond to commands until `end`."""
    answer = prepare(json.loads(sys.stdin.readline()))
    say({"ready": True})
    for line in sys.stdin:
        say(answer(line.strip()))
        if line.strip() == "end":
            return


def say(answer: Answer) -> None:
    print(json.dumps(answer), flush=True)


def shot(started_s: float, acked: dict[str, float], before_cpu_s: float, **more: object) -> Answer:
    return {"started_s": started_s, "acked": acked, "cpu_s": cpu_s() - before_cpu_s, **more}


now_s = time.monotonic
