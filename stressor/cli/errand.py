"""Run a subcommand as a child process, with time limits on both its start (a disk may hang) and its end."""

import contextlib
import selectors
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from stressor.remote.child import ChildProcess, kill_child, read_available, start_child
from stressor.remote.deadline import Attempt, Deadline
from stressor.remote.lines import LineBuffer

START_S = 5.0
"""A healthy disk starts an interpreter in a hundredth of this."""
BACK_S = 45.0
"""Time for an interrupted recovery to restart the units that it stopped (a login plus 15 s). After that it is killed,
and the hosts' timers restart the units."""
_TURN_S = 0.5
"""The longest delay in noticing an interrupt or the child's exit."""


@dataclass(frozen=True, slots=True)
class Said:
    """`exit_code` is None if the child was killed. `last_line` is from stderr."""

    exit_code: int | None
    stdout: bytes
    last: str = ""
    interrupted: bool = False


def follow(argv: Sequence[str], limit_s: float, hear: Callable[[str], None]) -> Said:
    """Run `argv`, passing each stderr line to `on_line`. Main thread only.

    SIGINT, SIGTERM and the expiry of `limit_s` all send the child SIGINT. Raises Overrun, OSError or RuntimeError if it
    cannot be started, and ChannelClosed for an overlong line.
    """
    errand = _Errand(hear, Deadline.after(limit_s))
    with _taking_signals(errand.interrupt):
        child = Attempt(partial(start_child, argv), discard=kill_child).wait(Deadline.after(START_S))
        try:
            return errand.run(child)
        finally:
            kill_child(child)


@contextlib.contextmanager
def _taking_signals(interrupt: Callable[[], None]) -> Iterator[None]:
    kept = {
        number: signal.signal(number, lambda _signal, _frame: interrupt()) for number in (signal.SIGINT, signal.SIGTERM)
    }
    try:
        yield
    finally:
        for number, handler in kept.items():
            signal.signal(number, handler)


@dataclass(slots=True)
class _Errand:
    hear: Callable[[str], None]
    deadline: Deadline
    interrupted: bool = False
    _child: ChildProcess | None = field(default=None, init=False)
    _out: bytearray = field(default_factory=bytearray, init=False)
    _lines: LineBuffer = field(default_factory=LineBuffer, init=False)
    _last: str = field(default="", init=False)

    def interrupt(self) -> None:
        """Send the child SIGINT. Safe in a signal handler and before the child exists."""
        if not self.interrupted:
            self.deadline = Deadline.after(BACK_S)
        self.interrupted = True
        if self._child is not None:
            self._child.send_signal(signal.SIGINT)

    def run(self, child: ChildProcess) -> Said:
        """Read the child's output until it exits."""
        assert child.stdout is not None
        assert child.stderr is not None
        self._child = child
        if self.interrupted:
            self.interrupt()
        with selectors.DefaultSelector() as selector:
            selector.register(child.stdout, selectors.EVENT_READ, self._out.extend)
            selector.register(child.stderr, selectors.EVENT_READ, self._heard)
            while selector.get_map() and not self._over():
                ready = selector.select(_TURN_S)
                for key, _ in ready:
                    _take(selector, key)
                if not ready and child.poll() is not None:
                    break  # A descendant still holds the pipes.
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(_TURN_S)
        # A negative code means death by signal.
        code = None if child.returncode is None or child.returncode < 0 else child.returncode
        return Said(code, bytes(self._out), self._last, self.interrupted)

    def _over(self) -> bool:
        """Interrupt the child at its deadline. Return True once the grace period has also passed."""
        if not self.deadline.passed():
            return False
        if not self.interrupted:
            self.interrupt()
            return False
        return True

    def _heard(self, data: bytes) -> None:
        for line in self._lines.feed(data):
            if line.strip():
                self._last = line
                self.hear(line)


def _take(selector: selectors.BaseSelector, key: selectors.SelectorKey) -> None:
    data = read_available(key.fd)
    if data:
        key.data(data)
    elif data is not None:
        selector.unregister(key.fileobj)
