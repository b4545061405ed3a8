"""The SSH connections of a restore: commands, and files in pieces."""

import queue
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import TypeVar

from stressor.errors import RemoteError
from stressor.etcd.recover.restore_steps.model import FileLocation, HostGroup
from stressor.etcd.recover.step_runner import LOCAL_HOST
from stressor.etcd.restore.database import ReadBytes
from stressor.model import Host
from stressor.ssh.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable
from stressor.ssh.dialer import try_start_thread

T = TypeVar("T")
R = TypeVar("R")

BLOCK_BYTES = 64 * 1024
CHUNK_BYTES = 64 * BLOCK_BYTES
"""One piece of a file. A command's output is limited to 8 MiB."""
CHUNK_LIMIT_S = 120.0
MAX_PARALLEL_HOSTS = 16
_WRITE_CHUNK = 'umask 077 && exec dd of="$1" bs="$2" seek="$3"'
"""dd also cuts the file at that position, so a repeated or shorter copy leaves no old bytes."""


class HostConnections:
    """One connection per host, kept until `close`. `connect` opens a host by route index."""

    def __init__(self, hosts: Iterable[Host], connect: Callable[[Host, int], Remote]) -> None:
        self.hosts = {host.name: host for host in hosts}
        self._connect = connect
        self._remotes: dict[str, Remote] = {}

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

    def read_blocks(self, file: FileLocation, first: int, count: int) -> bytes:
        """Return up to `count` blocks of a file. Raises RemoteError."""
        argv = ("dd", f"if={file.path}", f"bs={BLOCK_BYTES}", f"skip={first}", f"count={count}")
        return self.read_output(file.host, argv, CHUNK_LIMIT_S)

    def read_chunks(self, file: FileLocation) -> Iterable[bytes]:
        """Yield a whole file. Raises RemoteError."""
        count, first = CHUNK_BYTES // BLOCK_BYTES, 0
        while chunk := self.read_blocks(file, first, count):
            yield chunk
            first += count

    def write_chunk(self, file: FileLocation, offset: int, chunk: bytes) -> None:
        """Write the end of a file that only root can read. Raises RemoteError."""
        argv = ("sh", "-c", _WRITE_CHUNK, "sh", file.path, str(BLOCK_BYTES), str(offset // BLOCK_BYTES))
        self.read_output(file.host, argv, CHUNK_LIMIT_S, chunk)

    def open_reader(self, file: FileLocation) -> ReadBytes:
        """Return a function that reads parts of a file. It raises RemoteError."""

        @lru_cache(maxsize=256)
        def read_block(number: int) -> bytes:
            return self.read_blocks(file, number, 1)

        def read(offset: int, length: int) -> bytes:
            first, start = divmod(offset, BLOCK_BYTES)
            last = (offset + length - 1) // BLOCK_BYTES
            return b"".join(map(read_block, range(first, last + 1)))[start : start + length]

        return read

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


def map_in_parallel(work: Callable[[T], R], items: Sequence[T]) -> list[R]:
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
