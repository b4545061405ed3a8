"""Commands, long-running channels and streams on a paramiko connection."""

import contextlib
import socket
import threading
from collections.abc import Callable

import paramiko

from stressor.access.ssh.base import (
    LineBuffer,
    SshError,
    UnreachableReason,
    build_peer_closed_error,
    encode_line,
    require_buffer_space,
    require_open_channel,
)
from stressor.access.ssh.command import BEGIN, OutputBuffer, ProcessResult, explain_stream_end
from stressor.access.ssh.paramiko_connection import PARAMIKO_ERRORS, ParamikoConnection
from stressor.base.common.concurrency import Deadline, DeadlineExceeded, SelectableEvent, TimedCall
from stressor.base.errors import ChannelClosed, RemoteError

# An event replaces the pipe behind paramiko's `Channel.fileno`. Both buffers of a channel share that pipe without a
# lock (paramiko 5.1, OrPipe), so a wake-up, and with it an acknowledgement, could be lost. The pipe also costs two
# descriptors, and closing it can race with a write to a reused descriptor number.


class DataReadyEvent(threading.Event):
    """Set when either buffer receives data. Only the reader resets it, before it reads."""

    def clear(self) -> None:
        """Do nothing: an emptied buffer must not undo the other buffer's notification."""

    def reset(self) -> None:
        super().clear()


_CHUNK_BYTES = 65536
_SENDING_POLL_S = 0.005
_SETTLE_S = 0.2
_TAIL_BYTES = 4096
_NO_STATUS = 255


class ParamikoSession:
    """Runs one command on a session channel until it exits or the deadline passes."""

    def __init__(self, channel: paramiko.Channel, deadline: Deadline) -> None:
        self._channel, self._deadline = channel, deadline
        self.out, self.err = OutputBuffer(), OutputBuffer()
        self._data_ready = DataReadyEvent()
        channel.in_buffer.set_event(self._data_ready)
        channel.in_stderr_buffer.set_event(self._data_ready)

    def start_command(self, command: str) -> None:
        """Send the command and wait for sshd to start it. paramiko has no timeout for this. Raises SshError."""
        transport = self._channel.get_transport()
        try:
            self._channel.exec_command(command)
        except PARAMIKO_ERRORS as error:
            lost = not transport.is_active()
            reason = UnreachableReason.LOST if lost else UnreachableReason.PROTOCOL
            cause = error or type(error).__name__
            raise SshError(reason, f"sshd did not start the command: {cause}") from error

    def wait_for_exit(self, stdin: bytes) -> ProcessResult:
        """Write stdin, read both outputs and wait for the exit status. Raises SshError (LOST)."""
        try:
            self._pump_io(memoryview(stdin))
            returncode = self.wait_for_status()
        except PARAMIKO_ERRORS as error:
            raise SshError(UnreachableReason.LOST, f"the session failed: {error}") from error
        return ProcessResult(returncode, bytes(self.out), bytes(self.err))

    def wait_for_begin(self) -> bool:
        """Read up to BEGIN. Return False if the session ends or times out first.

        Later data stays unread, so that the channel's descriptor remains readable.
        """
        while not self._deadline.is_expired():
            self._data_ready.reset()
            ended = self._has_ended()
            got_data = self._drain_output(chunk=1)
            if self._has_begun() or (ended and not got_data):
                break
            self._data_ready.wait(0 if ended else self._deadline.remaining_s())
        return self._has_begun()

    def _pump_io(self, unsent: memoryview) -> None:
        self._channel.settimeout(0.0)
        unsent = self._feed_stdin(unsent, first=True)
        while not self._deadline.is_expired():
            self._data_ready.reset()
            ended = self._has_ended()
            if not self._drain_output() and ended:
                return
            self._deadline.observe_output(self.out)
            unsent = self._feed_stdin(unsent, first=False)
            wait_s = 0 if ended else self._deadline.remaining_s()
            self._data_ready.wait(min(wait_s, _SENDING_POLL_S) if unsent else wait_s)

    def _feed_stdin(self, unsent: memoryview, *, first: bool) -> memoryview:
        if not unsent:
            if first:
                self._channel.shutdown_write()
            return unsent
        if self._channel.send_ready():
            # It is not an error if the command exits without reading its input.
            with contextlib.suppress(socket.timeout):
                unsent = unsent[self._send_chunk(unsent[:_CHUNK_BYTES]) :]
        if not unsent:
            self._channel.shutdown_write()
        return unsent

    def _send_chunk(self, piece: memoryview) -> int:
        if self._channel.closed:
            return len(piece)
        return self._channel.send(bytes(piece)) or len(piece)

    def _drain_output(self, chunk: int = _CHUNK_BYTES) -> bool:
        channel, got_data = self._channel, False
        while channel.recv_ready() and not (chunk == 1 and self._has_begun()):
            self.out.add(channel.recv(chunk))
            got_data = True
        while channel.recv_stderr_ready():
            self.err.add(channel.recv_stderr(_CHUNK_BYTES))
            got_data = True
        return got_data

    def _has_begun(self) -> bool:
        return self.out.endswith(BEGIN)

    def _has_ended(self) -> bool:
        return self._channel.closed or bool(self._channel.eof_received)

    def wait_for_status(self) -> int | None:
        """Wait until the deadline for the exit status. Raises SshError (LOST)."""
        # `recv_exit_status` ignores time-outs (paramiko issue #1815).
        if not self._has_ended():
            return None
        # The deadline can end the reading just before the last output arrives. With a status, the caller would take
        # the part for the whole. The session has ended, so this read is bounded.
        self._drain_output()
        if not self._channel.status_event.wait(self._deadline.remaining_s()):
            return None
        status: int = self._channel.exit_status
        # sshd sends no status if a signal killed the command, and may send the status before the last output.
        if status < 0 or not self._channel.eof_received:
            self._require_connection()
        return status if status >= 0 else _NO_STATUS

    def _require_connection(self) -> None:
        """A broken connection looks like a closed session until paramiko notices it."""
        transport = self._channel.get_transport()
        transport.join(_SETTLE_S)
        if not transport.is_active():
            raise SshError(UnreachableReason.LOST, "the connection was lost while the command ran")


class ParamikoChannel:
    """A Channel on a dedicated connection.

    A paramiko write can block even with an open window (full socket, rekeying), so `send` hands data to a writer
    thread.
    """

    def __init__(self, connection: ParamikoConnection, channel: paramiko.Channel) -> None:
        self._connection, self._channel = connection, channel
        self._readable = SelectableEvent()
        channel.in_buffer.set_event(self._readable)
        self._buffer, self._tail = LineBuffer(), b""
        self._unsent = bytearray()
        self._send_condition = threading.Condition()
        self._closed, self._write_error = False, ""
        channel.settimeout(None)
        threading.Thread(target=self._write_loop, name="stressor-channel", daemon=True).start()

    def fileno(self) -> int:
        return self._readable.fileno()

    def send(self, line: str) -> None:
        """Queue one line without blocking. Raises ChannelClosed."""
        data = encode_line(line)
        with self._send_condition:
            require_open_channel(self._closed)
            if self._write_error or self._channel.closed or self._channel.eof_received:
                raise build_peer_closed_error(self._tail)
            require_buffer_space(len(self._unsent), len(data))
            self._unsent += data
            self._send_condition.notify()

    def receive(self) -> tuple[str, ...]:
        """Return the complete lines received so far. Raises ChannelClosed at EOF."""
        require_open_channel(self._closed)
        try:
            return self._read_lines()
        except PARAMIKO_ERRORS as error:
            raise ChannelClosed(f"the channel failed: {error}") from error

    def close(self) -> None:
        """Close the connection without waiting."""
        with self._send_condition:
            if self._closed:
                return
            self._closed = True
            self._send_condition.notify()
        self._connection.close()
        with contextlib.suppress(*PARAMIKO_ERRORS):
            self._channel.close()
        self._readable.close()

    def _read_lines(self) -> tuple[str, ...]:
        channel = self._channel
        ended = channel.closed or channel.eof_received
        while channel.recv_stderr_ready():
            self._tail = (self._tail + channel.recv_stderr(_CHUNK_BYTES))[-_TAIL_BYTES:]
        pieces = []
        while channel.recv_ready():
            pieces.append(channel.recv(_CHUNK_BYTES))
        if ended and not pieces:
            raise build_peer_closed_error(self._tail)
        return self._buffer.feed(b"".join(pieces))

    def _write_loop(self) -> None:
        try:
            while (piece := self._wait_for_chunk()) is not None:
                self._channel.sendall(piece)
                with self._send_condition:
                    del self._unsent[: len(piece)]
        except PARAMIKO_ERRORS as error:
            with self._send_condition:
                self._write_error = str(error) or type(error).__name__

    def _wait_for_chunk(self) -> bytes | None:
        with self._send_condition:
            self._send_condition.wait_for(lambda: self._closed or self._unsent)
            return None if self._closed else bytes(self._unsent[:_CHUNK_BYTES])


class ParamikoStream:
    """A Stream over a direct-tcpip channel. Raises TimeoutError or RemoteError. Every `close` calls `on_close`."""

    def __init__(self, channel: paramiko.Channel, on_close: Callable[[], None]) -> None:
        self._channel, self._on_close = channel, on_close

    def settimeout(self, timeout: float | None) -> None:
        self._channel.settimeout(timeout)

    def sendall(self, data: bytes) -> None:
        self._convert_errors(lambda: self._channel.sendall(data))

    def recv(self, size: int) -> bytes:
        data: bytes = self._convert_errors(lambda: self._channel.recv(size))
        if not data and not self._channel.get_transport().is_active():
            raise RemoteError("the connection was lost")
        return data

    def close(self) -> None:
        """Close; safe to repeat."""
        with contextlib.suppress(*PARAMIKO_ERRORS):
            self._channel.close()
        self._on_close()

    def _convert_errors(self, work: Callable[[], bytes | None]) -> bytes:
        try:
            return work() or b""
        except TimeoutError:
            raise
        except PARAMIKO_ERRORS as error:
            raise RemoteError(f"the stream failed: {error}") from error


class ParamikoCommandStream:
    """A CommandStream over a session channel. `stderr` is what the session has read so far."""

    def __init__(self, channel: paramiko.Channel, stderr: bytes, silence_s: float, release: Callable[[], None]) -> None:
        self._channel, self._errors, self._silence_s, self._release = channel, stderr, silence_s, release

    def sendall(self, data: bytes) -> None:
        self._call_with_limit(lambda: self._channel.sendall(data), self._silence_s)

    def recv(self, size: int) -> bytes:
        data = self._call_with_limit(lambda: self._channel.recv(size), self._silence_s)
        if not data:
            raise self._explain_end()
        return data

    def close(self) -> None:
        with contextlib.suppress(TimeoutError, ChannelClosed):
            self._call_with_limit(self._channel.close, _SETTLE_S)
        self._release()

    def _call_with_limit(self, work: Callable[[], bytes | None], limit_s: float) -> bytes | None:
        """paramiko's own timeout does not cover a write to a full socket, and even a read sends window adjustments."""
        try:
            return TimedCall(work).wait(Deadline.after(limit_s))
        except DeadlineExceeded as error:
            raise TimeoutError from error
        except PARAMIKO_ERRORS as error:
            raise self._explain_end() from error

    def _explain_end(self) -> ChannelClosed:
        return explain_stream_end(self._errors + self._channel.in_stderr_buffer.empty())
