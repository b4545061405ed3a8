"""A drill's worker threads.

Standard library pools are joined at exit, so a hung host would block Ctrl-C; these threads are daemons. Each canary is
registered before it starts, so that an interrupt knows what to kill.
"""

import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import partial
from queue import Empty, SimpleQueue

from stressor.access.ssh.base import Remote
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostProof, HostState
from stressor.safety.drill.model import Canary

MAX_PARALLEL_LOGINS = 32
"""The same limit as an abort uses to protect a jump host."""
STOP_WAIT_S = 10.0
"""A kill takes up to 8 s per route, and an operator who interrupts will not wait much longer."""
LATE_KILL_WINDOW_S = 10.0
"""A canary that an in-flight login starts within this time after the kill is killed too."""

INTERRUPTED_DETAIL = "the drill was interrupted"

KillByMarks = Callable[[Host, str, str, float], HostProof]
KillByPid = Callable[[Canary], bool | None]


class DrillWorkers:
    """Runs drill tasks in daemon threads and tracks what they start. Thread-safe."""

    def __init__(self) -> None:
        self._slots = threading.Semaphore(MAX_PARALLEL_LOGINS)
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        self._remotes: set[Remote] = set()
        self._active_runs: dict[tuple[str, str], Host] = {}
        self._canaries: dict[tuple[str, str], Canary] = {}

    @property
    def is_stopping(self) -> bool:
        """Whether the drill was interrupted."""
        return self._stopping.is_set()

    def spawn_task[T](self, work: Callable[[], T]) -> Future[T]:
        """Run `work` in a new thread immediately."""
        future: Future[T] = Future()
        thread = threading.Thread(target=_run_into_future, args=(future, work), name="drill", daemon=True)
        thread.start()
        return future

    def submit_task[T](self, work: Callable[[], T]) -> Future[T]:
        """Run `work` once fewer than MAX_PARALLEL_LOGINS submitted tasks are running."""

        def run_in_slot() -> T:
            with self._slots:
                return work()

        return self.spawn_task(run_in_slot)

    def map_items[T, A](self, work: Callable[[A], T], items: Iterable[A]) -> tuple[T, ...]:
        """Apply `work` to all items concurrently and return the results in order."""
        futures = [self.submit_task(partial(work, item)) for item in items]
        return tuple(future.result() for future in futures)

    def stream_results[T, A](self, work: Callable[[A], Iterable[T]], items: Sequence[A]) -> Iterator[T]:
        """Yield what `work` yields for any item, as it arrives. Exceptions propagate."""
        results: SimpleQueue[T | Future[None]] = SimpleQueue()

        def forward_results(item: A) -> None:
            for result in work(item):
                results.put(result)

        futures = [self.submit_task(partial(forward_results, item)) for item in items]
        for future in futures:
            future.add_done_callback(results.put)
        pending = len(futures)
        while pending:
            result = results.get()
            if isinstance(result, Future):
                result.result()
                pending -= 1
            else:
                yield result

    @contextmanager
    def track_remote(self, remote: Remote) -> Iterator[Remote]:
        """Close `remote` on exit, or when the drill is interrupted."""
        with self._lock:
            self._remotes.add(remote)
        try:
            yield remote
        finally:
            with self._lock:
                self._remotes.discard(remote)
            remote.close()

    def register_run(self, host: Host, run: str) -> bool:
        """Record that `run` may have processes on `host`. Return False after an interrupt: start nothing then."""
        with self._lock:
            if self.is_stopping:
                return False
            self._active_runs[host.name, run] = host
            return True

    def register_canary(self, canary: Canary) -> None:
        """Record a started canary, so that it can be killed by pid."""
        with self._lock:
            self._canaries[canary.host.name, canary.run] = canary

    def unregister_run(self, host: Host, run: str) -> None:
        """Record that `host` has shown that nothing of `run` is left."""
        with self._lock:
            self._active_runs.pop((host.name, run), None)
            self._canaries.pop((host.name, run), None)

    def interrupt_all(
        self, kill_by_marks: KillByMarks, kill_by_pid: KillByPid, wait_s: float = STOP_WAIT_S
    ) -> tuple[tuple[str, HostProof | None], ...]:
        """Kill everything still registered, on all hosts at once, waiting at most `wait_s`.

        Canaries are killed by pid, with a kill by marks as the fallback. Return the host name and proof for each host
        and run; the proof is None on timeout.
        """
        with self._lock:
            self._stopping.set()
            remotes, active_runs, canaries = tuple(self._remotes), dict(self._active_runs), dict(self._canaries)
        for remote in remotes:
            # Closing may wait for a lock that a hanging call holds.
            self.spawn_task(remote.close)
        results: SimpleQueue[tuple[tuple[str, str], HostProof]] = SimpleQueue()

        def kill_run(key: tuple[str, str]) -> None:
            canary = canaries.get(key)
            if canary is not None and kill_by_pid(canary):
                results.put((key, HostProof(key[0], HostState.STOPPED, 1)))
            else:
                results.put((key, kill_by_marks(active_runs[key], key[1], "interrupted", LATE_KILL_WINDOW_S)))

        for key in active_runs:
            # Bypass the slots: hung tasks may hold all of them.
            self.spawn_task(partial(kill_run, key))
        proofs: dict[tuple[str, str], HostProof | None] = dict.fromkeys(active_runs)
        until_s = time.monotonic() + wait_s
        while None in proofs.values() and (remaining_s := until_s - time.monotonic()) > 0:
            with suppress(Empty):
                key, proof = results.get(timeout=remaining_s)
                proofs[key] = proof
        return tuple((host, proof) for (host, _), proof in proofs.items())


def _run_into_future[T](future: Future[T], work: Callable[[], T]) -> None:
    try:
        future.set_result(work())
    except BaseException as error:  # noqa: BLE001 - re-raised by future.result()
        future.set_exception(error)
