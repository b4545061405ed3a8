"""Run `stressor run` as a child process and wait for it without a time limit.

The run has its own stop path, and nothing here may interfere: no timeout, no pipe that could fill and no disk. It
shares this process's stderr.
"""

import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from stressor.base.common.fs import create_memory_file
from stressor.base.common.lenient_json import parse_json_object
from stressor.base.common.process import handle_signals, print_stderr
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import COMPLETED_CODES, SIGNAL_EXIT_BASE
from stressor.load.run.child_output import (
    RunOutput,
    decode_output,
)

FORWARDED_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT)
_POLL_S = 0.2


@dataclass(frozen=True, slots=True)
class ChildRunResult:
    """The outcome of a child run. `run` is empty and `pid` is 0 if unknown. `was_signalled`: a signal was forwarded;
    one that arrives after the load has ended does not change the exit code. `refusal_code` is set if the run was
    refused before it had an ID. `report` is the JSON document that it printed."""

    exit_code: int
    run: str
    took_s: float
    pid: int = 0
    was_signalled: bool = False
    refusal_code: str | None = None
    report: RunOutput = field(default_factory=RunOutput)


@contextmanager
def supervise_run(
    argv: Sequence[str], env: Mapping[str, str], should_stop: Callable[[], bool] = lambda: False
) -> Iterator[ChildRunResult]:
    """Run `argv`, a `stressor run` with JSON output, to completion and yield its result. Main thread only.

    Termination signals go to the child while it runs, and raise SystemExit afterwards. `should_stop` is polled; True
    acts like SIGTERM.
    """
    began_s = time.monotonic()
    forwarder = _SignalForwarder()
    handlers = dict.fromkeys(FORWARDED_SIGNALS, forwarder.forward_signal)
    # SIGHUP ends neither the run nor the work after it. Unlike SIG_IGN, a handler is not inherited by the child.
    with handle_signals({**handlers, signal.SIGHUP: lambda *_: None}):
        # Use memory: on a hung disk the run could not write its final report.
        with open(create_memory_file("stressor-run"), "r+b") as out:
            # Use a new session, or a terminal's Ctrl-C would arrive twice. A second one abandons a recovery and leaves
            # etcd units stopped.
            child = subprocess.Popen(argv, env=env, stdout=out, start_new_session=True)
            code = forwarder.wait(child, should_stop)
            out.seek(0)
            report = decode_output(RunOutput, parse_json_object(out.read()))
        code, took_s = SIGNAL_EXIT_BASE - code if code < 0 else code, time.monotonic() - began_s
        forwarder.is_finished = True
        yield ChildRunResult(code, report.run, took_s, child.pid, forwarder.has_forwarded, report.code or None, report)


@contextmanager
def preserve_exit_code(code: int) -> Iterator[None]:
    """Make sure that a failed run's exit code reaches the caller, whatever fails or exits afterwards."""
    try:
        yield
    except SystemExit as end:
        raise SystemExit(end.code if code in COMPLETED_CODES else code) from end
    except Exception as error:
        if code in COMPLETED_CODES:
            raise
        print_stderr(f"stressor: after the run: {type(error).__name__}: {error}")
        raise SystemExit(code) from error


def build_run_command(options: RunOptions) -> tuple[str, ...]:
    return (sys.executable, "-m", "stressor", "run", *options.list_arguments("run", "--output", "json"))


@dataclass(slots=True)
class _SignalForwarder:
    """Forwards signals to the run, including those that arrive before it starts."""

    pending: list[int] = field(default_factory=list)
    child: subprocess.Popen[bytes] | None = None
    is_finished: bool = False
    has_forwarded: bool = False

    def wait(self, child: subprocess.Popen[bytes], should_stop: Callable[[], bool]) -> int:
        """Return the child's exit code, which is negative after a signal."""
        self.child = child
        while self.pending:
            child.send_signal(self.pending.pop())
        while not should_stop():
            with suppress(subprocess.TimeoutExpired):
                return child.wait(_POLL_S)
        self.forward_signal(signal.SIGTERM, None)
        return child.wait()

    def forward_signal(self, number: int, _frame: object) -> None:
        if self.is_finished:
            raise SystemExit(SIGNAL_EXIT_BASE + number)
        self.has_forwarded = True
        if self.child is None:
            self.pending.append(number)
        else:
            self.child.send_signal(number)
