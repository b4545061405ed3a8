"""Run `stressor run` as a child process and wait for it without a time limit.

The run has its own stop path, and nothing here may interfere: no timeout, no pipe that could fill and no disk. It
shares this process's stderr.
"""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

import click

from stressor.report import read
from stressor.report.night import ENDED, SIGNALLED
from stressor.system import memory_file

PASSED = (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT)
_ASK_S = 0.2


@dataclass(frozen=True, slots=True)
class Ran:
    """The outcome of a child run. `run` is empty and `pid` is 0 if unknown. `was_signalled`: a signal was forwarded;
    one that arrives after the load has ended does not change the exit code."""

    exit_code: int
    run: str
    took_s: float
    pid: int = 0
    told_to_end: bool = False


@contextmanager
def followed(argv: Sequence[str], env: Mapping[str, str], stopped: Callable[[], bool] = lambda: False) -> Iterator[Ran]:
    """Run `argv`, a `stressor run` with JSON output, to completion and yield its result. Main thread only.

    Termination signals go to the child while it runs, and raise SystemExit afterwards. `should_stop` is polled; True
    acts like SIGTERM.
    """
    began_s = time.monotonic()
    with _Passing().taking_signals() as passing:
        # Use memory: on a hung disk the run could not write its final report.
        with open(memory_file("stressor-run"), "r+b") as out:
            # Use a new session, or a terminal's Ctrl-C would arrive twice. A second one abandons a recovery and leaves
            # etcd units stopped.
            child = subprocess.Popen(argv, env=env, stdout=out, start_new_session=True)
            code = passing.wait(child, stopped)
            out.seek(0)
            name = _name(out.read())
        code, took_s = SIGNALLED - code if code < 0 else code, time.monotonic() - began_s
        passing.over = True
        yield Ran(code, name, took_s, child.pid, passing.told)


@contextmanager
def keeping(code: int) -> Iterator[None]:
    """Make sure that a failed run's exit code reaches the caller, whatever fails or exits afterwards."""
    try:
        yield
    except SystemExit as end:
        raise SystemExit(end.code if code in ENDED else code) from end
    except Exception as error:
        if code in ENDED:
            raise
        warn(f"stressor: after the run: {type(error).__name__}: {error}")
        raise SystemExit(code) from error


def warn(text: str) -> None:
    """Print to stderr, ignoring a closed terminal."""
    with suppress(OSError):
        click.echo(text, err=True)


def argv_of(words: Sequence[str]) -> tuple[str, ...]:
    return (sys.executable, "-m", "stressor", "run", *words, "--output", "json")


def _name(report: bytes) -> str:
    try:
        found = json.loads(report)
    except (ValueError, RecursionError):
        return ""
    return read.text(found, "run") if isinstance(found, dict) else ""


@dataclass(slots=True)
class _Passing:
    """Forwards signals to the run, including those that arrive before it starts."""

    early: list[int] = field(default_factory=list)
    child: subprocess.Popen[bytes] | None = None
    over: bool = False
    told: bool = False

    @contextmanager
    def taking_signals(self) -> Iterator["_Passing"]:
        """Install the handlers. SIGHUP ends neither the run nor the work after it."""
        kept = {number: signal.signal(number, self._pass) for number in PASSED}
        kept[signal.SIGHUP] = signal.signal(signal.SIGHUP, _go_on)
        try:
            yield self
        finally:
            for number, handler in kept.items():
                signal.signal(number, handler)

    def wait(self, child: subprocess.Popen[bytes], stopped: Callable[[], bool]) -> int:
        """Return the child's exit code, which is negative after a signal."""
        self.child = child
        while self.early:
            child.send_signal(self.early.pop())
        while not stopped():
            with suppress(subprocess.TimeoutExpired):
                return child.wait(_ASK_S)
        self._pass(signal.SIGTERM, None)
        return child.wait()

    def _pass(self, number: int, _frame: object) -> None:
        if self.over:
            raise SystemExit(SIGNALLED + number)
        self.told = True
        if self.child is None:
            self.early.append(number)
        else:
            self.child.send_signal(number)


def _go_on(_number: int, _frame: object) -> None:
    """Do nothing. Unlike SIG_IGN, a handler is not inherited by the child."""
