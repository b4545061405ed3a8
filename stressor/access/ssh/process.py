"""Child processes with a deadline, and channels and streams to long-running ones."""

import contextlib
import os
import selectors
import signal
import subprocess
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import IO

from stressor.access.ssh.base import (
    LineBuffer,
    build_peer_closed_error,
    encode_line,
    require_buffer_space,
    require_open_channel,
)
from stressor.access.ssh.command import BEGIN, OutputBuffer, ProcessResult, explain_stream_end
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import ChannelClosed

ChildProcess = subprocess.Popen[bytes]

_CHUNK_BYTES = 65536
_TAIL_BYTES = 4096
_REAP_S = 0.05


def start_child(argv: Sequence[str], env: Mapping[str, str] | None = None) -> ChildProcess:
    """Start a child with non-blocking pipes, in a new session so that Ctrl-C does not reach it. Raises OSError."""
    pipe = subprocess.PIPE
    child = subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True, bufsize=0, env=env)
    for child_pipe in _list_pipes(child):
        os.set_blocking(child_pipe.fileno(), False)
    return child


def run_child(
    argv: Sequence[str], stdin: bytes, deadline: Deadline, env: Mapping[str, str] | None = None
) -> ProcessResult:
    """Run a child to completion, or kill its process group at the deadline. Raises OSError."""
    child = start_child(argv, env)
    try:
        pump = _PipePump(child, stdin)
        in_time = pump.run(deadline) and _wait_for_exit(child, deadline)
        returncode = child.returncode if in_time else None
        return ProcessResult(returncode, bytes(pump.out), bytes(pump.err))
    finally:
        kill_child(child)


def kill_child(child: ChildProcess) -> None:
    """Close the child's pipes and kill its process group, without waiting for a process stuck in the kernel."""
    for pipe in _list_pipes(child):
        pipe.close()
    if child.poll() is not None:
        return
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(child.pid, signal.SIGKILL)
    reap_child(child)


def reap_child(child: ChildProcess) -> None:
    """Collect the child's exit status, now or on a daemon thread."""
    try:
        child.wait(_REAP_S)
    except subprocess.TimeoutExpired:
        threading.Thread(target=child.wait, name="stressor-reap", daemon=True).start()


def _list_pipes(child: ChildProcess) -> tuple[IO[bytes], ...]:
    return tuple(pipe for pipe in (child.stdin, child.stdout, child.stderr) if pipe is not None)


def _wait_for_exit(child: ChildProcess, deadline: Deadline) -> bool:
    try:
        child.wait(max(_REAP_S, deadline.remaining_s()))
    except subprocess.TimeoutExpired:
        return False
    return True


class _PipePump:
    """Writes stdin and reads both outputs concurrently, so that a full pipe cannot block the child."""

    def __init__(self, child: ChildProcess, stdin: bytes) -> None:
        self.out, self.err = OutputBuffer(), OutputBuffer()
        self._stdin, stdout, stderr = _list_pipes(child)
        self._unsent = memoryview(stdin)
        self._selector = selectors.DefaultSelector()
        self._selector.register(stdout, selectors.EVENT_READ, self.out)
        self._selector.register(stderr, selectors.EVENT_READ, self.err)
        self._selector.register(self._stdin, selectors.EVENT_WRITE, None)

    def run(self, deadline: Deadline) -> bool:
        """Return True if both outputs closed before the deadline."""
        with self._selector:
            while self._selector.get_map():
                for key, _ in self._selector.select(deadline.remaining_s()):
                    self._handle_ready(key)
                deadline.observe_output(self.out)
                if deadline.is_expired():
                    return not self._selector.get_map()
        return True

    def _handle_ready(self, key: selectors.SelectorKey) -> None:
        if key.data is None:
            self._feed_stdin()
            return
        data = read_available(key.fd)
        if data is None:
            return
        key.data.add(data)
        if not data:
            self._selector.unregister(key.fileobj)

    def _feed_stdin(self) -> None:
        try:
            self._unsent = self._unsent[os.write(self._stdin.fileno(), self._unsent) :]
        except BlockingIOError:
            return
        except BrokenPipeError:
            self._unsent = self._unsent[:0]
        if not self._unsent:
            self._selector.unregister(self._stdin)
            self._stdin.close()


def read_available(fd: int, size: int = _CHUNK_BYTES) -> bytes | None:
    """Read from a non-blocking descriptor. Return None if there is no data yet, or b"" at EOF."""
    try:
        return os.read(fd, size)
    except BlockingIOError:
        return None
    except OSError:
        return b""


class PipeChannel:
    """A Channel over the pipes of a child process. `release` closes the connection that the child uses."""

    def __init__(self, child: ChildProcess, *, kill: bool, release: Callable[[], None] | None = None) -> None:
        self._child, self._kill, self._release = child, kill, release
        self._stdin, self._stdout, self._stderr = (pipe.fileno() for pipe in _list_pipes(child))
        self._buffer, self._unsent, self._tail = LineBuffer(), b"", b""
        self._lock = threading.Lock()
        self._closed = False

    def fileno(self) -> int:
        return self._stdout

    def send(self, line: str) -> None:
        """Queue one line without blocking. Raises ChannelClosed."""
        data = encode_line(line)
        with self._lock:
            require_open_channel(self._closed)
            self._flush()
            require_buffer_space(len(self._unsent), len(data))
            self._unsent += data
            self._flush()

    def receive(self) -> tuple[str, ...]:
        """Return the complete lines received so far. Raises ChannelClosed at EOF."""
        with self._lock:
            require_open_channel(self._closed)
            # Deliver the peer's remaining output first. The next read reports the closure.
            with contextlib.suppress(ChannelClosed):
                self._flush()
            self._drain_stderr()
            return self._read_lines()

    def close(self) -> None:
        """Close the pipes. An ssh child is also killed, whereas a local process only sees EOF."""
        with self._lock:
            if self._closed:
                return
            self._closed = True
        if self._release is not None:
            self._release()
        if self._kill:
            kill_child(self._child)
            return
        for pipe in _list_pipes(self._child):
            pipe.close()
        reap_child(self._child)

    def _read_lines(self) -> tuple[str, ...]:
        data = read_available(self._stdout)
        if data is None:
            return ()
        if not data:
            self._drain_stderr()
            raise build_peer_closed_error(self._tail)
        return self._buffer.feed(data)

    def _flush(self) -> None:
        try:
            while self._unsent:
                self._unsent = self._unsent[os.write(self._stdin, self._unsent) :]
        except BlockingIOError:
            return
        except OSError as error:
            raise build_peer_closed_error(self._tail) from error

    def _drain_stderr(self) -> None:
        while data := read_available(self._stderr):
            self._tail = (self._tail + data)[-_TAIL_BYTES:]


class PipeStream:
    """A CommandStream over the pipes of a child process. `stderr` is what has been read from that pipe so far."""

    def __init__(self, child: ChildProcess, stderr: bytes, silence_s: float) -> None:
        self._child, self._errors, self._silence_s = child, stderr, silence_s
        self._stdin, self._stdout, self._stderr = (pipe.fileno() for pipe in _list_pipes(child))

    def sendall(self, data: bytes) -> None:
        unsent = memoryview(data)
        while unsent:
            try:
                unsent = unsent[os.write(self._stdin, unsent) :]
            except BlockingIOError:
                self._wait_for_pipe(self._stdin, selectors.EVENT_WRITE)
            except BrokenPipeError as error:
                raise self._explain_end() from error

    def recv(self, size: int) -> bytes:
        while (data := read_available(self._stdout, size)) is None:
            self._wait_for_pipe(self._stdout, selectors.EVENT_READ)
        if not data:
            raise self._explain_end()
        return data

    def close(self) -> None:
        kill_child(self._child)

    def _wait_for_pipe(self, fd: int, event: int) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(fd, event)
            if not selector.select(self._silence_s):
                raise TimeoutError

    def _explain_end(self) -> ChannelClosed:
        _wait_for_exit(self._child, Deadline.after(self._silence_s))
        return explain_stream_end(self._errors + (read_available(self._stderr) or b""))


@dataclass(frozen=True, slots=True)
class ChildStartup:
    """Whether a long-running child printed BEGIN, its stderr so far, and whether it exited."""

    begun: bool
    stderr: bytes
    exited: bool


def await_begin(child: ChildProcess, deadline: Deadline) -> ChildStartup:
    """Read until BEGIN, exit or the deadline. Later data stays unread, so that the descriptor remains readable."""
    _, stdout, stderr = _list_pipes(child)
    out, err = OutputBuffer(), OutputBuffer()
    with selectors.DefaultSelector() as selector:
        selector.register(stdout, selectors.EVENT_READ, (out, 1))
        selector.register(stderr, selectors.EVENT_READ, (err, _CHUNK_BYTES))
        while not out.endswith(BEGIN) and selector.get_map() and not deadline.is_expired():
            _read_ready(selector, deadline.remaining_s())
        exited = not selector.get_map() and _wait_for_exit(child, deadline)
    return ChildStartup(out.endswith(BEGIN), bytes(err), exited)


def _read_ready(selector: selectors.BaseSelector, timeout_s: float) -> None:
    for key, _ in selector.select(timeout_s):
        output, size = key.data
        data = read_available(key.fd, size)
        if data:
            output.add(data)
        elif data is not None:
            selector.unregister(key.fileobj)
