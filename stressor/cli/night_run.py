"""`stressor run` as a child that is waited for, however long it takes.

It has its own way to stop, and nothing here takes part in that: no limit of time, no pipe that
could fill up, no disk. What it prints goes to where this process prints.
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
    """`run` is its name; empty: it ended before it had one, or did not say it. `pid`: what its
    process was called; 0: not known. `told_to_end`: a signal was passed on to it. One that comes
    when its load is over changes its exit code no more."""

    exit_code: int
    run: str
    took_s: float
    pid: int = 0
    told_to_end: bool = False


@contextmanager
def followed(argv: Sequence[str], env: Mapping[str, str], stopped: Callable[[], bool] = lambda: False) -> Iterator[Ran]:
    """Run `argv`, a `stressor run` that reports as JSON, to its end; then what is to be done with
    it. Signals that would end this process go to the run while there is one, and afterwards end the
    block by SystemExit. `stopped` is asked all the while: a yes is like a SIGTERM. Called in the
    main thread only."""
    began_s = time.monotonic()
    with _Passing().taking_signals() as passing:
        # Memory: of a disk that hangs, the run's last words could not get rid.
        with open(memory_file("stressor-run"), "r+b") as out:
            # In a session of its own: else a Ctrl-C at the terminal would reach it twice, and the
            # second one leaves more than the first: units of etcd that a recovery has stopped.
            child = subprocess.Popen(argv, env=env, stdout=out, start_new_session=True)
            code = passing.wait(child, stopped)
            out.seek(0)
            name = _name(out.read())
        code, took_s = SIGNALLED - code if code < 0 else code, time.monotonic() - began_s
        passing.over = True
        yield Ran(code, name, took_s, child.pid, passing.told)


@contextmanager
def keeping(code: int) -> Iterator[None]:
    """Whatever fails after a run that did not come through, or ends what is done then, its exit
    code reaches the caller."""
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
    """Say it to people. A terminal that is gone changes nothing."""
    with suppress(OSError):
        click.echo(text, err=True)


def argv_of(words: Sequence[str]) -> tuple[str, ...]:
    """The command line of the child."""
    return (sys.executable, "-m", "stressor", "run", *words, "--output", "json")


def _name(report: bytes) -> str:
    try:
        found = json.loads(report)
    except (ValueError, RecursionError):
        return ""
    return read.text(found, "run") if isinstance(found, dict) else ""


@dataclass(slots=True)
class _Passing:
    """Passes signals on to the run, also those that come before it is there."""

    early: list[int] = field(default_factory=list)
    child: subprocess.Popen[bytes] | None = None
    over: bool = False
    told: bool = False

    @contextmanager
    def taking_signals(self) -> Iterator["_Passing"]:
        """A terminal that hangs up ends neither the run nor what comes after it."""
        kept = {number: signal.signal(number, self._pass) for number in PASSED}
        kept[signal.SIGHUP] = signal.signal(signal.SIGHUP, _go_on)
        try:
            yield self
        finally:
            for number, handler in kept.items():
                signal.signal(number, handler)

    def wait(self, child: subprocess.Popen[bytes], stopped: Callable[[], bool]) -> int:
        """Its exit code, below 0 for a signal."""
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
    """A handler, and not SIG_IGN, which the child would inherit."""
