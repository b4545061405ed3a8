"""A verb of this program as a child that is followed: each line as it comes, the answer at its end.

Nobody waits for it without bound: not for its start, which a disk may hold up, and not for its end.
"""

import contextlib
import selectors
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from stressor.remote.child import Child, end, read_some, start
from stressor.remote.deadline import Attempt, Deadline
from stressor.remote.lines import LineBuffer

START_S = 5.0
"""A disk that works gives an interpreter in a hundredth of that."""
BACK_S = 45.0
"""After an interrupt: a recovery starts the units that it has stopped, a login and 15 s. Who is not
through by then is ended, and the hosts' own timers start the units."""
_TURN_S = 0.5
"""How late an interrupt or the child's end is noticed at most."""


@dataclass(frozen=True, slots=True)
class Said:
    """What came of it. `exit_code` None: it was ended. `last` is its last line on stderr."""

    exit_code: int | None
    stdout: bytes
    last: str = ""
    interrupted: bool = False


def follow(argv: Sequence[str], limit_s: float, hear: Callable[[str], None]) -> Said:
    """Run `argv`; each line of its stderr goes to `hear`. SIGINT and SIGTERM to this process are a
    Ctrl-C for the child, and so is the end of `limit_s`. Called in the main thread only.

    Raises Overrun, OSError or RuntimeError where it cannot be started, and ChannelClosed for a line
    without an end.
    """
    errand = _Errand(hear, Deadline.after(limit_s))
    with _taking_signals(errand.interrupt):
        child = Attempt(partial(start, argv), discard=end).wait(Deadline.after(START_S))
        try:
            return errand.run(child)
        finally:
            end(child)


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
    _child: Child | None = field(default=None, init=False)
    _out: bytearray = field(default_factory=bytearray, init=False)
    _lines: LineBuffer = field(default_factory=LineBuffer, init=False)
    _last: str = field(default="", init=False)

    def interrupt(self) -> None:
        """Also in a signal handler, and before the child is there: as Ctrl-C at its terminal."""
        if not self.interrupted:
            self.deadline = Deadline.after(BACK_S)
        self.interrupted = True
        if self._child is not None:
            self._child.send_signal(signal.SIGINT)

    def run(self, child: Child) -> Said:
        """Hear the child out."""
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
                    break  # Somebody else, whom it has left, holds its pipes.
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(_TURN_S)
        # Below 0: a signal has ended it.
        code = None if child.returncode is None or child.returncode < 0 else child.returncode
        return Said(code, bytes(self._out), self._last, self.interrupted)

    def _over(self) -> bool:
        """Past its time it is interrupted first, and then has BACK_S."""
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
    data = read_some(key.fd)
    if data:
        key.data(data)
    elif data is not None:
        selector.unregister(key.fileobj)
