"""The threads of a drill, and what they have begun: a drill that is interrupted waits for nobody.

Pools of the standard library are joined when the interpreter ends, so a host that hangs would hold
up a Ctrl-C for as long as it hangs. These threads are daemons. What they started is remembered
before it is started, so that whoever interrupts them knows what to kill.
"""

import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from queue import Empty, SimpleQueue
from typing import TypeVar

from stressor.engine.sleeper import Sleeper
from stressor.model import Host, HostProof, HostState
from stressor.remote.base import Remote

AT_ONCE = 32
"""Logins at the same time, as an abort has them at most for one jump host's sake."""
STOP_WAIT_S = 10.0
"""A kill has 8 s for each route (engine.abort); whoever interrupts has no more patience."""
LATE_S = 10.0
"""What a login that was on its way starts after the kill dies within so long, too."""

INTERRUPTED = "the drill was interrupted"

T = TypeVar("T")
A = TypeVar("A")
Kills = Callable[[Host, str, str, float], HostProof]
Ends = Callable[[Sleeper], bool | None]


class Crew:
    """Does work in daemon threads. Thread-safe."""

    def __init__(self) -> None:
        self._turns = threading.Semaphore(AT_ONCE)
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        self._remotes: set[Remote] = set()
        self._begun: dict[tuple[str, str], Host] = {}
        self._asleep: dict[tuple[str, str], Sleeper] = {}

    @property
    def stopping(self) -> bool:
        """Whether the drill was interrupted."""
        return self._stopping.is_set()

    def start(self, work: Callable[[], T]) -> "Future[T]":
        """Do `work` in a thread of its own, now."""
        future: Future[T] = Future()
        thread = threading.Thread(target=_fulfil, args=(future, work), name="drill", daemon=True)
        thread.start()
        return future

    def queue(self, work: Callable[[], T]) -> "Future[T]":
        """Do `work` when fewer than AT_ONCE others of this kind are at it."""

        def in_turn() -> T:
            with self._turns:
                return work()

        return self.start(in_turn)

    def each(self, work: Callable[[A], T], items: Iterable[A]) -> tuple[T, ...]:
        """`work` done for all items, AT_ONCE at the same time; the results in their order."""
        futures = [self.queue(_bound(work, item)) for item in items]
        return tuple(future.result() for future in futures)

    def stream(self, work: Callable[[A], Iterable[T]], items: Sequence[A]) -> Iterator[T]:
        """What `work` yields for any of the items, as it comes. What it raises is raised here."""
        said: SimpleQueue[T | Future[None]] = SimpleQueue()

        def run(item: A) -> None:
            for one in work(item):
                said.put(one)

        futures = [self.queue(_bound(run, item)) for item in items]
        for future in futures:
            future.add_done_callback(said.put)
        left = len(futures)
        while left:
            one = said.get()
            if isinstance(one, Future):
                one.result()
                left -= 1
            else:
                yield one

    @contextmanager
    def visit(self, remote: Remote) -> Iterator[Remote]:
        """`remote`, closed at the end or when the drill is interrupted."""
        with self._lock:
            self._remotes.add(remote)
        try:
            yield remote
        finally:
            with self._lock:
                self._remotes.discard(remote)
            remote.close()

    def begin(self, host: Host, run: str) -> bool:
        """From now on something of `run` may live on `host`. False when the drill was interrupted:
        nothing may be started any more."""
        with self._lock:
            if self.stopping:
                return False
            self._begun[host.name, run] = host
            return True

    def asleep(self, sleeper: Sleeper) -> None:
        """This is what was begun: it can be ended by its pid."""
        with self._lock:
            self._asleep[sleeper.host.name, sleeper.run] = sleeper

    def ended(self, host: Host, run: str) -> None:
        """Nothing of `run` lives on `host`, by evidence from there."""
        with self._lock:
            self._begun.pop((host.name, run), None)
            self._asleep.pop((host.name, run), None)

    def stop(self, kill: Kills, end: Ends, wait_s: float = STOP_WAIT_S) -> tuple[tuple[str, HostProof | None], ...]:
        """End what was begun and is not known to have ended, on all hosts at once, for `wait_s` at
        most: a sleep by its pid, and what is not known so well, or does not end so, by its marks.
        For each host and run the host's name and its proof; None: it came too late."""
        with self._lock:
            self._stopping.set()
            remotes, begun, asleep = tuple(self._remotes), dict(self._begun), dict(self._asleep)
        for remote in remotes:
            # Closing may wait for a lock that a hanging call holds.
            self.start(remote.close)
        said: SimpleQueue[tuple[tuple[str, str], HostProof]] = SimpleQueue()

        def work(key: tuple[str, str]) -> None:
            sleeper = asleep.get(key)
            if sleeper is not None and end(sleeper):
                said.put((key, HostProof(key[0], HostState.STOPPED, 1)))
            else:
                said.put((key, kill(begun[key], key[1], "interrupted", LATE_S)))

        for key in begun:
            # Not in turn: whoever hangs has all the turns.
            self.start(_bound(work, key))
        proofs: dict[tuple[str, str], HostProof | None] = dict.fromkeys(begun)
        until_s = time.monotonic() + wait_s
        while None in proofs.values() and (left_s := until_s - time.monotonic()) > 0:
            with suppress(Empty):
                key, proof = said.get(timeout=left_s)
                proofs[key] = proof
        return tuple((host, proof) for (host, _), proof in proofs.items())


def _bound(work: Callable[[A], T], item: A) -> Callable[[], T]:
    return lambda: work(item)


def _fulfil(future: "Future[T]", work: Callable[[], T]) -> None:
    try:
        future.set_result(work())
    except BaseException as error:  # noqa: BLE001 - carried to whoever waits for the result
        future.set_exception(error)
