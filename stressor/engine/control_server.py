"""The local control socket of a running orchestrator, as the run serves it (engine.control says
what is spoken there, and why)."""

import contextlib
import os
import queue
import socket
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from stressor import wire
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.proof_order import has_survivors
from stressor.core.state import RunState
from stressor.engine.clock import Clock
from stressor.engine.control import Request, decoded, encoded, lines_of, short, trusted
from stressor.engine.loop import EventQueue
from stressor.model import StopReason
from stressor.remote.child import run_child
from stressor.remote.deadline import Attempt, Deadline, Overrun

REQUEST_LIMIT_BYTES = 4096
SEND_LIMIT_S = 2.0
CALLERS_LIMIT = 8
BACKLOG = 16
WORD_LIMIT = 200

Watch = Callable[[RunState, ev.Event, tuple[fx.Effect, ...]], None]


@dataclass(slots=True)
class Caller:
    """One abort that listens. Events before `asked_s` answer somebody else's order."""

    asked_s: float
    events: "queue.SimpleQueue[ev.Event | None]" = field(default_factory=queue.SimpleQueue)


@dataclass(slots=True)
class Control:
    """Listens for the aborts of one run. All of it is made before arming: later on no file is
    opened and no module is imported (I6)."""

    run: str
    clock: Clock
    events: EventQueue
    _callers: tuple[Caller, ...] = field(default=(), init=False)
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _server: socket.socket | None = field(default=None, init=False)
    _path: Path | None = field(default=None, init=False)
    _threads: list[threading.Thread] = field(default_factory=list, init=False)

    def listen(self, path: Path) -> str | None:
        """Listen at `path`. None, or why not: a run without this socket is aborted cold."""
        try:
            server = _listening(path)
        except OSError as error:
            return error.strerror or str(error)
        self._server, self._path = server, path
        threading.Thread(target=self._serve, args=(server,), name="control", daemon=True).start()
        return None

    def watched(self, watch: Watch) -> Watch:
        """`watch`, and after it the same event for everybody who listens; it waits for nobody."""

        def both(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            watch(state, event, effects)
            if isinstance(event, ev.GuardAcknowledged | ev.HostProven):
                for caller in self._callers:
                    caller.events.put(event)

        return both

    def close(self, deadline_s: float) -> None:
        """Say goodbye to those who listen, for at most `deadline_s`, and take the socket away."""
        server, self._server = self._server, None
        if server is None:
            return
        with contextlib.suppress(OSError):
            server.shutdown(socket.SHUT_RDWR)
        for caller in self._callers:
            caller.events.put(None)
        end_s = self.clock.now_s() + deadline_s
        for thread in self._threads:
            thread.join(max(0.0, end_s - self.clock.now_s()))
        server.close()
        assert self._path is not None
        remove = ("rm", "-f", "--", str(self._path))
        # Not by ourselves: the disk under the state folder may hang. A socket that stays is deaf.
        with contextlib.suppress(Overrun, OSError, RuntimeError):
            ended = Attempt(lambda: run_child(remove, b"", Deadline.after(deadline_s)))
            ended.wait(Deadline.after(deadline_s))

    def _serve(self, server: socket.socket) -> None:
        while self._server is not None:
            try:
                connection, _ = server.accept()
            except OSError:
                # No descriptor left, or a caller that went away: the next one may fare better.
                time.sleep(0.05)
                continue
            self._threads = [thread for thread in self._threads if thread.is_alive()]
            if len(self._threads) >= CALLERS_LIMIT:
                connection.close()
                continue
            thread = threading.Thread(target=self._answer, args=(connection,), daemon=True)
            try:
                thread.start()
            except RuntimeError:
                # No thread is left: the caller goes in cold.
                connection.close()
                continue
            # Not before: `close` would raise for a thread that has not begun.
            self._threads.append(thread)

    def _answer(self, connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            connection.settimeout(SEND_LIMIT_S)
            if not trusted(connection):
                return
            request = _request(next(lines_of(connection, REQUEST_LIMIT_BYTES), b""))
            if request is not None:
                self._stop_for(request, connection)

    def _stop_for(self, request: Request, connection: socket.socket) -> None:
        """The same reason as when a tombstone tells the run: which comes first is chance."""
        caller = Caller(self.clock.now_s())
        with self._lock:
            self._callers = (*self._callers, caller)
        try:
            detail = f"stressor abort by {request.who} from {request.origin}: {request.reason}"
            self.events.put(ev.StopRequested(caller.asked_s, StopReason.ABORTED_ELSEWHERE, detail))
            connection.sendall(encoded({"run": self.run}))
            while (event := caller.events.get()) is not None:
                data = _told(event, caller.asked_s)
                if data is not None:
                    connection.sendall(encoded(data))
        finally:
            with self._lock:
                self._callers = tuple(one for one in self._callers if one is not caller)


def _told(event: ev.Event, asked_s: float) -> Mapping[str, object] | None:
    """What a caller who asked at `asked_s` is told of an event. Proofs count from orders after its
    own: an older one says nothing of what it saw. Survivors are always passed on."""
    match event:
        case ev.GuardAcknowledged(verb="kill"):
            return {"acknowledged": event.host}
        case ev.HostProven():
            took_s = event.proof.took_s
            fresh = took_s is not None and event.at_s - took_s >= asked_s
            if fresh or (took_s is not None and has_survivors(event.proof)):
                return {"proof": wire.to_dict(event.proof)}
            return None
        case _:
            return None


def _listening(path: Path) -> socket.socket:
    """A socket at `path`, for its owner alone from the first moment on: nobody can connect before
    `listen`. Raises OSError."""
    server = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with short(path) as name:
            server.bind(name)
            os.chmod(name, 0o600)
        server.listen(BACKLOG)
    except OSError:
        server.close()
        raise
    return server


def _request(line: bytes) -> Request | None:
    data = decoded(line).get("abort")
    if not isinstance(data, dict):
        return None
    who, origin, reason = (_plain(data.get(name)) for name in ("who", "origin", "reason"))
    return Request(who, origin, reason)


def _plain(value: object) -> str:
    """One line of ASCII: it goes to the journal and to a screen."""
    text = value if isinstance(value, str) else "?"
    return "".join(c if " " <= c <= "~" else "?" for c in text[:WORD_LIMIT]) or "?"
