"""The SSH connections of a restore: commands, streams, and parts of files."""

import queue
import threading
from collections.abc import Callable, Iterable, Sequence

from stressor.access.ssh.base import CommandOutcome, CommandStream, Completed, Remote, TimedOut, Unreachable
from stressor.access.ssh.dialer import try_start_thread
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host
from stressor.safety.etcd.probes.database import ReadBytes, create_block_reader
from stressor.safety.etcd.recover.restore_steps.model import FileLocation, HostGroup
from stressor.safety.etcd.recover.step_runner import LOCAL_HOST

READ_LIMIT_S = 120.0
MAX_PARALLEL_HOSTS = 16


class HostConnections:
    """One connection per host, kept until `close`. `connect` opens a host by route index."""

    def __init__(self, hosts: Iterable[Host], connect: Callable[[Host, int], Remote]) -> None:
        self.hosts = {host.name: host for host in hosts}
        self._connect = connect
        self._remotes: dict[str, Remote] = {}
        self._login_lock = threading.Lock()

    def run(self, name: str, argv: Sequence[str], limit_s: float, stdin: bytes = b"") -> CommandOutcome:
        """Run a command that may be repeated. If the connection breaks, it is tried again on each route."""
        host = LOCAL_HOST if name == HostGroup.OPERATOR else self.hosts[name]
        if name in self._remotes:
            outcome = self._remotes[name].run(argv, deadline_s=limit_s, stdin=stdin)
            if not isinstance(outcome, Unreachable):
                return outcome
            self._remotes.pop(name).close()
        for route in range(max(1, len(host.routes))):
            remote = self._connect(host, route)
            outcome = remote.run(argv, deadline_s=limit_s, stdin=stdin)
            if not isinstance(outcome, Unreachable):
                self._remotes[name] = remote
                break
            remote.close()
        return outcome

    def read_output(self, name: str, argv: Sequence[str], limit_s: float, stdin: bytes = b"") -> bytes:
        """Return the output of a command. Raises RemoteError unless it succeeds."""
        outcome = self.run(name, argv, limit_s, stdin)
        if not isinstance(outcome, Completed) or outcome.returncode != 0:
            raise RemoteError(f"{name}: {describe_failure(outcome)}")
        return outcome.stdout

    def open_stream(self, name: str, argv: Sequence[str], silence_s: float) -> CommandStream:
        """Start a command on the route that last worked. Several threads may name one host. Raises RemoteError."""
        with self._login_lock:
            if name not in self._remotes:
                self.read_output(name, ("true",), silence_s)
        stream = self._remotes[name].open_stream(argv, silence_s=silence_s)
        if isinstance(stream, Unreachable | TimedOut):
            raise RemoteError(f"{name}: {describe_failure(stream)}")
        return stream

    def open_reader(self, file: FileLocation) -> ReadBytes:
        """Return a function that reads parts of a file. It raises RemoteError."""
        return create_block_reader(file.path, lambda argv: self.read_output(file.host, argv, READ_LIMIT_S))

    def close(self) -> None:
        """Close all connections without waiting."""
        while self._remotes:
            self._remotes.popitem()[1].close()


def describe_failure(outcome: CommandOutcome) -> str:
    """Return why a command did not succeed, from the end of its error output."""
    if isinstance(outcome, Unreachable):
        return f"unreachable ({outcome.reason}): {outcome.detail}"
    if isinstance(outcome, TimedOut):
        return f"no result within {outcome.after_s:.0f} s. The command may still be running"
    lines = outcome.stderr.decode("utf-8", "replace").strip().splitlines()
    # etcd's tools log in JSON before they print their error.
    messages = [line[:300] for line in lines if not line.startswith("{")]
    return "; ".join(messages[-3:]) or f"exit code {outcome.returncode}"


def map_in_parallel[T, R](work: Callable[[T], R], items: Sequence[T]) -> list[R]:
    """Return the results in order. An exception is raised once all work has ended.

    The threads are daemons, unlike those of a ThreadPoolExecutor, so Ctrl-C does not wait for a hung host.
    """
    pending, finished = queue.SimpleQueue[int](), queue.SimpleQueue[Exception | None]()
    results: dict[int, R] = {}

    def work_off() -> None:
        while True:
            try:
                index = pending.get_nowait()
            except queue.Empty:
                return
            try:
                results[index] = work(items[index])
                finished.put(None)
            except Exception as error:  # noqa: BLE001  thread boundary: raised again below
                finished.put(error)

    for index in range(len(items)):
        pending.put(index)
    for _ in range(min(len(items), MAX_PARALLEL_HOSTS)):
        if not try_start_thread(work_off, "restore"):
            work_off()
    errors = [finished.get() for _ in items]
    for error in errors:
        if error is not None:
            raise error
    return [results[index] for index in range(len(items))]
