"""Run a subcommand as a child process, with time limits on both its start (a disk may hang) and its end."""

import contextlib
import selectors
import signal
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

from stressor.access.ssh.base import LineBuffer
from stressor.access.ssh.process import ChildProcess, kill_child, read_available, start_child
from stressor.base.common.concurrency import Deadline, TimedCall
from stressor.base.common.process import handle_signals

SPAWN_LIMIT_S = 5.0
"""A healthy disk starts an interpreter in a hundredth of this."""
INTERRUPT_GRACE_S = 45.0
"""Time for an interrupted recovery to restart the units that it stopped (a login plus 15 s). After that it is killed,
and the hosts' timers restart the units."""
_POLL_S = 0.5
"""The longest delay in noticing an interrupt or the child's exit."""


@dataclass(frozen=True, slots=True)
class SubcommandResult:
    """`exit_code` is None if the child was killed. `last_line` is from stderr."""

    exit_code: int | None
    stdout: bytes
    last_line: str = ""
    interrupted: bool = False


SubcommandRunner = Callable[[tuple[str, ...], float, Callable[[str], None]], SubcommandResult]


def run_subcommand(
    argv: Sequence[str], limit_s: float, on_line: Callable[[str], None], *, grace_s: float | None = None
) -> SubcommandResult:
    """Run `argv`, passing each stderr line to `on_line`. Main thread only.

    SIGINT, SIGTERM and the expiry of `limit_s` all send the child SIGINT. It is killed `grace_s` later (default:
    INTERRUPT_GRACE_S). Raises DeadlineExceeded, OSError or RuntimeError if it cannot be started, and ChannelClosed for
    an overlong line.
    """
    supervisor = _ChildSupervisor(on_line, Deadline.after(limit_s), INTERRUPT_GRACE_S if grace_s is None else grace_s)
    with handle_signals(dict.fromkeys((signal.SIGINT, signal.SIGTERM), lambda *_: supervisor.interrupt_child())):
        spawn_deadline = Deadline.after(min(SPAWN_LIMIT_S, limit_s + supervisor.grace_s))
        child = TimedCall(partial(start_child, argv), discard=kill_child).wait(spawn_deadline)
        try:
            return supervisor.run(child)
        finally:
            kill_child(child)


@dataclass(slots=True)
class _ChildSupervisor:
    on_line: Callable[[str], None]
    deadline: Deadline
    grace_s: float = INTERRUPT_GRACE_S
    interrupted: bool = False
    _child: ChildProcess | None = field(default=None, init=False)
    _out: bytearray = field(default_factory=bytearray, init=False)
    _lines: LineBuffer = field(default_factory=LineBuffer, init=False)
    _last_line: str = field(default="", init=False)

    def interrupt_child(self) -> None:
        """Send the child SIGINT. Safe in a signal handler and before the child exists."""
        if not self.interrupted:
            self.deadline = Deadline.after(self.grace_s)
        self.interrupted = True
        if self._child is not None:
            self._child.send_signal(signal.SIGINT)

    def run(self, child: ChildProcess) -> SubcommandResult:
        """Read the child's output until it exits."""
        assert child.stdout is not None
        assert child.stderr is not None
        self._child = child
        if self.interrupted:
            self.interrupt_child()
        with selectors.DefaultSelector() as selector:
            selector.register(child.stdout, selectors.EVENT_READ, self._out.extend)
            selector.register(child.stderr, selectors.EVENT_READ, self._handle_stderr)
            while selector.get_map() and not self._check_deadline():
                ready = selector.select(min(_POLL_S, self.deadline.remaining_s()))
                for key, _ in ready:
                    _read_ready_pipe(selector, key)
                if not ready and child.poll() is not None:
                    break  # A descendant still holds the pipes.
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(min(_POLL_S, self.deadline.remaining_s()))
        # A negative code means death by signal.
        code = None if child.returncode is None or child.returncode < 0 else child.returncode
        return SubcommandResult(code, bytes(self._out), self._last_line, self.interrupted)

    def _check_deadline(self) -> bool:
        """Interrupt the child at its deadline. Return True once the grace period has also passed."""
        if not self.deadline.is_expired():
            return False
        if not self.interrupted:
            self.interrupt_child()
            return False
        return True

    def _handle_stderr(self, data: bytes) -> None:
        for line in self._lines.feed(data):
            if line.strip():
                self._last_line = line
                self.on_line(line)


def _read_ready_pipe(selector: selectors.BaseSelector, key: selectors.SelectorKey) -> None:
    data = read_available(key.fd)
    if data:
        key.data(data)
    elif data is not None:
        selector.unregister(key.fileobj)
