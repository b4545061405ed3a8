"""Worker threads. Standard library pools are joined at exit, so a hung host would block Ctrl-C; these threads are
daemons. Each canary is registered before it starts, so that an interrupt knows what to kill."""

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
"""The same limit as an abort uses to protect a jump host."""
STOP_WAIT_S = 10.0
"""A kill takes up to 8 s per route, and an operator who interrupts will not wait much longer."""
LATE_S = 10.0
"""A canary that an in-flight login starts within this time after the kill is killed too."""

INTERRUPTED = "the drill was interrupted"

T = TypeVar("T")
A = TypeVar("A")
Kills = Callable[[Host, str, str, float], HostProof]
Ends = Callable[[Sleeper], bool | None]


class Crew:
    """Runs drill tasks in daemon threads and tracks what they start. Thread-safe."""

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
        """Run `work` in a new thread immediately."""
        future: Future[T] = Future()
        thread = threading.Thread(target=_fulfil, args=(future, work), name="drill", daemon=True)
        thread.start()
        return future

    def queue(self, work: Callable[[], T]) -> "Future[T]":
        """Run `work` once fewer than MAX_PARALLEL_LOGINS submitted tasks are running."""

        def in_turn() -> T:
            with self._turns:
                return work()

        return self.start(in_turn)

    def each(self, work: Callable[[A], T], items: Iterable[A]) -> tuple[T, ...]:
        """Apply `work` to all items concurrently and return the results in order."""
        futures = [self.queue(_bound(work, item)) for item in items]
        return tuple(future.result() for future in futures)

    def stream(self, work: Callable[[A], Iterable[T]], items: Sequence[A]) -> Iterator[T]:
        """Yield what `work` yields for any item, as it arrives. Exceptions propagate."""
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
        """Close `remote` on exit, or when the drill is interrupted."""
        with self._lock:
            self._remotes.add(remote)
        try:
            yield remote
        finally:
            with self._lock:
                self._remotes.discard(remote)
            remote.close()

    def begin(self, host: Host, run: str) -> bool:
        """Record that `run` may have processes on `host`. Return False after an interrupt: start nothing then."""
        with self._lock:
            if self.stopping:
                return False
            self._begun[host.name, run] = host
            return True

    def asleep(self, sleeper: Sleeper) -> None:
        """Record a started canary, so that it can be killed by pid."""
        with self._lock:
            self._asleep[sleeper.host.name, sleeper.run] = sleeper

    def ended(self, host: Host, run: str) -> None:
        """Record that `host` has shown that nothing of `run` is left."""
        with self._lock:
            self._begun.pop((host.name, run), None)
            self._asleep.pop((host.name, run), None)

    def stop(self, kill: Kills, end: Ends, wait_s: float = STOP_WAIT_S) -> tuple[tuple[str, HostProof | None], ...]:
        """Kill everything still registered, on all hosts at once, waiting at most `wait_s`.

        Canaries are killed by pid, with a kill by marks as the fallback. Return the host name and proof for each host
        and run; the proof is None on timeout.
        """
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
            # Bypass the slots: hung tasks may hold all of them.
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
    except BaseException as error:  # noqa: BLE001 - re-raised by future.result()
        future.set_exception(error)
