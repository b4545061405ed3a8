"""Encode journal records and write them without blocking the caller."""

import contextlib
import json
import math
import os
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import is_dataclass
from enum import Enum
from pathlib import Path

from stressor.base import wire
from stressor.base.errors import JournalError
from stressor.engine.journal.reader import JournalHeader
from stressor.engine.journal.sections import MAX_LINE_BYTES

QUEUE_LIMIT = 20_000
"""Maximum queued lines. A run stops long before, when a write is 2 s late."""
BATCH_INTERVAL_S = 0.1
"""Batching delay unless a caller waits in `sync`. At most ten fsyncs per second keeps the journal's own I/O low."""


def encode_value(value: object) -> object:
    """Convert dataclasses, enums and collections to JSON data. Floats keep six decimals, or nine digits below 1.

    Raises JournalError for NaN, infinity and unsupported types.
    """
    if value is None or (isinstance(value, bool | int) and not isinstance(value, Enum)):
        return value
    if isinstance(value, Enum):
        return encode_value(value.value)
    if isinstance(value, str):
        return str(value)
    if isinstance(value, float):
        return _round_float(value)
    if is_dataclass(value) and not isinstance(value, type):
        return {key: encode_value(inner) for key, inner in wire.to_shallow_dict(value).items()}
    return _encode_collection(value)


def get_record_kind(family: str, value: object) -> str:
    """Return, for example, `event.Tick` for a Tick in the family `event`."""
    return f"{family}.{wire.get_tag(value)}"


def format_record(kind: str, t: float, data: object) -> bytes:
    """Format one journal line. Raises JournalError unless `data` encodes to a mapping."""
    return dump_line({"t": encode_value(t), "kind": kind, "data": _encode_mapping(data)})


class JournalWriter:
    """Thread-safe journal writer. `clock` returns seconds since the anchor.

    The constructor creates a new file (mode 0600) and syncs the header, or raises JournalError. Later disk errors never
    raise: they show as `failure`, as a growing write lag and as False from `sync`. With `use_subprocess`, a child
    process does the writing.
    """

    def __init__(
        self,
        path: Path,
        header: JournalHeader,
        *,
        clock: Callable[[], float],
        queue_limit: int = QUEUE_LIMIT,
        use_subprocess: bool = False,
    ) -> None:
        self.path = path
        self._clock = clock
        self._limit = queue_limit
        self._queue: deque[tuple[float, bytes]] = deque()
        self._changed = threading.Condition()
        self._appended = self._durable = self._sync_target = self._dropped = 0
        self._oldest_in_flight: float | None = None
        self._closing = False
        self._failure: str | None = None
        self._fd = _create_file(path, dump_line({"kind": "header", **_encode_mapping(header)}))
        self._process = _WriterProcess(path, self._fd) if use_subprocess else None
        self._thread = threading.Thread(target=self._write_batches, name="journal", daemon=True)
        self._thread.start()

    @property
    def dropped(self) -> int:
        """Records lost because the queue was full, the disk failed or the journal was closed."""
        return self._dropped

    @property
    def failure(self) -> str | None:
        """The error that stopped writing, or None."""
        return self._failure

    def append(self, kind: str, t: float, data: object) -> None:
        """Queue a record without blocking, or count it as dropped. Raises JournalError as `format_record`."""
        self.append_line(format_record(kind, t, data))

    def append_line(self, line: bytes) -> bool:
        """Queue a formatted line without blocking. Return False if it was dropped."""
        with self._changed:
            if self._closing or self._failure or len(self._queue) >= self._limit:
                self._dropped += 1
                return False
            self._queue.append((self._clock(), line))
            self._appended += 1
            self._changed.notify_all()
        return True

    def get_write_lag_s(self, now_s: float) -> float:
        """Return the age of the oldest record that is not on disk yet, or 0. Above 2 s the run must stop."""
        with self._changed:
            oldest = self._oldest_in_flight
            if oldest is None and self._queue:
                oldest = self._queue[0][0]
        return 0.0 if oldest is None else max(0.0, now_s - oldest)

    def sync(self, timeout_s: float) -> bool:
        """Wait until all appended records are on disk. Return False on timeout or disk failure."""
        with self._changed:
            target = self._appended
            self._sync_target = max(self._sync_target, target)
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._durable >= target or self._failure, timeout_s)
            return self._durable >= target

    def close(self, timeout_s: float) -> bool:
        """Flush and close; safe to repeat. Return False if records were not written in time. The file then stays open
        until exit."""
        with self._changed:
            self._closing = True
            self._changed.notify_all()
        self._thread.join(timeout_s)
        return not self._thread.is_alive() and self._durable == self._appended

    def _write_batches(self) -> None:
        try:
            while batch := self._take_batch():
                self._write_and_sync(b"".join(batch))
                with self._changed:
                    self._durable += len(batch)
                    self._oldest_in_flight = None
                    self._changed.notify_all()
        except OSError as error:
            with self._changed:
                self._failure = f"{self.path}: {error.strerror}"
                self._changed.notify_all()
        finally:
            if self._process is not None:
                self._process.close()
            else:
                os.close(self._fd)

    def _write_and_sync(self, data: bytes) -> None:
        if self._process is not None:
            self._process.write(data)
            return
        _write_all(self._fd, data)
        os.fsync(self._fd)

    def _take_batch(self) -> tuple[bytes, ...]:
        """Wait for the next records to write. Return none once the journal is closed and flushed."""
        with self._changed:
            self._changed.wait_for(lambda: self._queue or self._closing)
            self._changed.wait_for(lambda: self._sync_target > self._durable or self._closing, BATCH_INTERVAL_S)
            if self._queue:
                self._oldest_in_flight = self._queue[0][0]
            batch = tuple(line for _, line in self._queue)
            self._queue.clear()
            return batch


class _WriterProcess:
    """A child process that takes over `fd` and writes to it."""

    def __init__(self, path: Path, fd: int) -> None:
        argv = (sys.executable, "-m", "stressor.engine.journal", str(fd))
        pipe = subprocess.PIPE
        try:
            self._child = subprocess.Popen(argv, stdin=pipe, stdout=pipe, pass_fds=(fd,), start_new_session=True)
        except OSError as error:
            raise JournalError(f"{path}: cannot start the writer process: {error.strerror}") from error
        finally:
            os.close(fd)

    def write(self, data: bytes) -> None:
        """Wait until `data` is on disk. Raises OSError."""
        assert self._child.stdin is not None
        assert self._child.stdout is not None
        self._child.stdin.write(b"%d\n" % len(data) + data)
        self._child.stdin.flush()
        reply = self._child.stdout.readline().decode().strip()
        if reply != "ok":
            raise OSError(0, reply or "the writer process exited")

    def close(self) -> None:
        """Close the pipe and reap the child."""
        with contextlib.suppress(OSError):
            self._child.communicate()


def serve_writes(fd: int) -> None:
    """Run the writer process: read length-prefixed data from stdin and reply once it is on disk. Ends at EOF."""
    reply = "ok"
    while reply == "ok" and (size := sys.stdin.buffer.readline()):
        data = sys.stdin.buffer.read(int(size))
        try:
            _write_all(fd, data)
            os.fsync(fd)
        except OSError as error:
            reply = str(error.strerror)
        with contextlib.suppress(OSError):
            print(reply, flush=True)


def _round_float(value: float) -> float:
    if not math.isfinite(value):
        raise JournalError(f"{value} cannot be journaled; use None for an unknown value")
    return round(value, 6) if abs(value) >= 1 else float(f"{value:.9g}")


def _encode_collection(value: object) -> object:
    if isinstance(value, Mapping):
        return {str(key): encode_value(inner) for key, inner in value.items()}
    if isinstance(value, tuple | list):
        return [encode_value(item) for item in value]
    if isinstance(value, frozenset | set):
        return sorted((encode_value(item) for item in value), key=str)
    raise JournalError(f"a {type(value).__name__} cannot be journaled")


def _encode_mapping(data: object) -> dict[str, object]:
    encoded = encode_value(data)
    if not isinstance(encoded, dict):
        raise JournalError(f"a record must be a mapping, not {encoded!r}")
    return encoded


def dump_line(value: Mapping[str, object]) -> bytes:
    line = json.dumps(value, separators=(",", ":"), allow_nan=False).encode("ascii") + b"\n"
    # No reader would open the journal.
    if len(line) > MAX_LINE_BYTES:
        limit = f"the limit is {MAX_LINE_BYTES >> 20} MiB"
        raise JournalError(f"a journal record has {len(line) >> 20} MiB; {limit}: use fewer steps or nodes")
    return line


def _create_file(path: Path, header: bytes) -> int:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with _open_directory(path.parent) as folder:
            fd = os.open(path.name, flags, 0o600, dir_fd=folder)
            _write_all(fd, header)
            os.fsync(fd)
            os.fsync(folder)
    except OSError as error:
        raise JournalError(f"{path}: cannot be written: {error.strerror}") from error
    return fd


@contextlib.contextmanager
def _open_directory(path: Path) -> Iterator[int]:
    """Refuse a symlink, which would let its creator choose where the run writes."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC | os.O_NOFOLLOW)
    try:
        yield fd
    finally:
        os.close(fd)


def _write_all(fd: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]
