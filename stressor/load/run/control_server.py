"""The server side of a run's local control socket, through which `stressor abort` stops the run."""

import contextlib
import os
import queue
import socket
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.ssh.process import run_child
from stressor.base import wire
from stressor.base.common.clock import Clock
from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall
from stressor.base.model.outcomes import RECOVERY_KILL_REASON, StopReason
from stressor.base.model.proof_order import has_survivors
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.state import RunState
from stressor.safety.abort.control_client import (
    AbortRequest,
    decode_message,
    encode_message,
    is_trusted_peer,
    read_lines,
    shorten_socket_path,
)

REQUEST_LIMIT_BYTES = 4096
SEND_LIMIT_S = 2.0
MAX_CLIENTS = 8
BACKLOG = 16
MAX_FIELD_LENGTH = 200


@dataclass(slots=True)
class AbortClient:
    """A connected `stressor abort`. Events from before `requested_s` answer an earlier request."""

    requested_s: float
    thread: threading.Thread = field(default_factory=threading.current_thread)
    events: queue.SimpleQueue[ev.Event | None] = field(default_factory=queue.SimpleQueue)


@dataclass(slots=True)
class ControlServer:
    """Accepts abort requests for one run. Created before arming, so it opens and imports nothing later (I6)."""

    run: str
    clock: Clock
    events: EventQueue
    _clients: tuple[AbortClient, ...] = field(default=(), init=False)
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _server: socket.socket | None = field(default=None, init=False)
    _path: Path | None = field(default=None, init=False)

    def listen(self, path: Path) -> str | None:
        """Start listening. Return the error, if any; abort then falls back to new SSH connections."""
        try:
            server = _create_socket(path)
        except OSError as error:
            return error.strerror or str(error)
        self._server, self._path = server, path
        threading.Thread(target=self._accept_clients, args=(server,), name="control", daemon=True).start()
        return None

    def observe_event(self, _state: RunState, event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        """Forward acknowledgements and proofs to all clients, without blocking."""
        if isinstance(event, ev.GuardAcknowledged | ev.HostProven):
            for client in self._clients:
                client.events.put(event)

    def close(self, deadline_s: float) -> None:
        """Disconnect the clients, waiting at most `deadline_s`, and remove the socket."""
        server, self._server = self._server, None
        if server is None:
            return
        with contextlib.suppress(OSError):
            server.shutdown(socket.SHUT_RDWR)
        # A client is listed before its request reaches the run, so even a run that ends at once sends its replies.
        clients = self._clients
        for client in clients:
            client.events.put(None)
        end_s = self.clock.now_s() + deadline_s
        for client in clients:
            client.thread.join(max(0.0, end_s - self.clock.now_s()))
        server.close()
        assert self._path is not None
        remove = ("rm", "-f", "--", str(self._path))
        # Use a child process, because the state directory's disk may hang. A stale socket is harmless.
        with contextlib.suppress(DeadlineExceeded, OSError, RuntimeError):
            removal = TimedCall(lambda: run_child(remove, b"", Deadline.after(deadline_s)))
            removal.wait(Deadline.after(deadline_s))

    def _accept_clients(self, server: socket.socket) -> None:
        threads: list[threading.Thread] = []
        while self._server is not None:
            try:
                connection, _ = server.accept()
            except OSError:
                # Out of descriptors, or the client disconnected. The next accept may succeed.
                time.sleep(0.05)
                continue
            threads = [thread for thread in threads if thread.is_alive()]
            if len(threads) >= MAX_CLIENTS:
                connection.close()
                continue
            thread = threading.Thread(target=self._handle_client, args=(connection,), daemon=True)
            try:
                thread.start()
            except RuntimeError:
                # Out of threads. The client falls back to SSH.
                connection.close()
                continue
            threads.append(thread)

    def _handle_client(self, connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            connection.settimeout(SEND_LIMIT_S)
            if not is_trusted_peer(connection):
                return
            request = _parse_request(next(read_lines(connection, REQUEST_LIMIT_BYTES), b""))
            if request is not None:
                self._stop_and_stream(request, connection)

    def _stop_and_stream(self, request: AbortRequest, connection: socket.socket) -> None:
        """Stop the run and stream the results. The stop reason is the same as for a tombstone, which may arrive
        first."""
        client = AbortClient(self.clock.now_s())
        with self._lock:
            self._clients = (*self._clients, client)
        try:
            detail = f"stressor abort by {request.user} from {request.origin}: {request.reason}"
            is_automatic = request.reason == RECOVERY_KILL_REASON
            self.events.put(ev.StopRequested(client.requested_s, StopReason.ABORTED_ELSEWHERE, detail, is_automatic))
            connection.sendall(encode_message({"run": self.run}))
            while (event := client.events.get()) is not None:
                data = _encode_event(event, client.requested_s)
                if data is not None:
                    connection.sendall(encode_message(data))
        finally:
            with self._lock:
                self._clients = tuple(other for other in self._clients if other is not client)


def _encode_event(event: ev.Event, requested_s: float) -> Mapping[str, object] | None:
    """Return the message for a client, or None. Proofs requested before `requested_s` are withheld, unless they report
    survivors."""
    match event:
        case ev.GuardAcknowledged(command="kill"):
            return {"acknowledged": event.host}
        case ev.HostProven():
            took_s = event.proof.took_s
            fresh = took_s is not None and event.at_s - took_s >= requested_s
            if fresh or (took_s is not None and has_survivors(event.proof)):
                return {"proof": wire.to_dict(event.proof)}
            return None
        case _:
            return None


def _create_socket(path: Path) -> socket.socket:
    """Create a socket that only its owner can use; the mode is set before `listen`. Raises OSError."""
    server = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with shorten_socket_path(path) as name:
            server.bind(name)
            os.chmod(name, 0o600)
        server.listen(BACKLOG)
    except OSError:
        server.close()
        raise
    return server


def _parse_request(line: bytes) -> AbortRequest | None:
    data = decode_message(line).get("abort")
    if not isinstance(data, dict):
        return None
    user, origin, reason = (_sanitize_field(data.get(name)) for name in ("who", "origin", "reason"))
    return AbortRequest(user, origin, reason)


def _sanitize_field(value: object) -> str:
    """Reduce to one printable line, for the journal and the screen."""
    text = value if isinstance(value, str) else "?"
    return "".join(c if c.isprintable() else "?" for c in text[:MAX_FIELD_LENGTH]) or "?"
