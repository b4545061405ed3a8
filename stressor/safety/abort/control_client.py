"""Client for the control socket of a running `stressor run`.

An armed guard kills within milliseconds, whereas a new SSH login can take seconds or fail, so `stressor abort` asks the
run's process first. That process may be frozen, dead or wrong, so after a short head start the abort also kills on
every host over new SSH connections.

The protocol is JSON lines over a Unix socket in the run directory (mode 0600 in a 0700 directory). Both ends check the
peer's UID (SO_PEERCRED, unix(7)). The client sends one request. The server queues a stop event for the controller, then
sends one line per guard acknowledgement and one per host proof. A client that stops reading blocks one server thread,
never the controller.
"""

import contextlib
import json
import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.base import wire
from stressor.base.model.outcomes import HostProof, HostState, Survivor
from stressor.safety.guard.protocol import PROOF_STATES

HEAD_START_S = 0.5
"""How long an abort waits for the run's guards to acknowledge. They answered within 0.1 s in a test with 200 hosts."""
LINE_LIMIT_BYTES = 256 * 1024
"""A proof with 1,000 survivors is about 100 KB."""
SOCKET_NAME = "control.sock"


@wire.names(renamed={"user": "who"})
@dataclass(frozen=True, slots=True)
class AbortRequest:
    """The user who requests the stop, their SSH session or terminal, and the reason."""

    user: str
    origin: str
    reason: str


@dataclass(frozen=True, slots=True)
class RequestAccepted:
    """The run received the request. Its controller may still be frozen."""


@dataclass(frozen=True, slots=True)
class KillAcknowledged:
    """The guard on `host` acknowledged the kill order. This is not proof."""

    host: str


@dataclass(frozen=True, slots=True)
class RelayedProof:
    """A host's proof, relayed by the run. A clean proof was always requested after the abort request."""

    proof: HostProof


@dataclass(frozen=True, slots=True)
class ControlClosed:
    """The run will send no more messages."""

    reason: str


ControlMessage = RequestAccepted | KillAcknowledged | RelayedProof | ControlClosed
ControlCallback = Callable[[ControlMessage], None]


def get_socket_path(journal: Path) -> Path:
    """Return the control socket path of the run that writes `journal`."""
    return journal.with_name(SOCKET_NAME)


def request_abort(path: Path, run: str, request: AbortRequest, limit_s: float, on_message: ControlCallback) -> None:
    """Ask the run at `path` to stop and pass each reply to `on_message`, ending with ControlClosed.

    Each wait is limited to `limit_s`. Never raises, because the abort continues over SSH regardless.
    """
    if not hasattr(socket, "SO_PEERCRED"):
        # Runs need Linux, so the lifeline file is a copy. The socket's owner could not be checked here either.
        on_message(ControlClosed("the run is not on this machine"))
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
            connection.settimeout(limit_s)
            with shorten_socket_path(path) as name:
                connection.connect(name)
            on_message(ControlClosed(_exchange_messages(connection, run, request, on_message)))
    except OSError as error:
        on_message(ControlClosed(error.strerror or str(error)))


def _exchange_messages(connection: socket.socket, run: str, request: AbortRequest, on_message: ControlCallback) -> str:
    if not is_trusted_peer(connection):
        return "socket is owned by another user"
    connection.sendall(encode_message({"abort": wire.to_dict(request)}))
    lines = read_lines(connection, LINE_LIMIT_BYTES)
    if decode_message(next(lines, b"")) != {"run": run}:
        return "socket does not belong to this run"
    on_message(RequestAccepted())
    for line in lines:
        message = _parse_message(decode_message(line))
        if message is None:
            return "unrecognised reply"
        on_message(message)
    return "the run has ended"


def _parse_message(data: Mapping[str, object]) -> KillAcknowledged | RelayedProof | None:
    host = data.get("acknowledged")
    if isinstance(host, str):
        return KillAcknowledged(host)
    proof = data.get("proof")
    parsed = _parse_proof(proof) if isinstance(proof, dict) else None
    return None if parsed is None else RelayedProof(parsed)


def _parse_proof(data: Mapping[str, object]) -> HostProof | None:
    """Return the proof, or None if a field is missing or invalid, or if a clean state lists survivors."""
    try:
        state = HostState(str(data["state"]))
        host, stopped, took_s, raw_survivors = (data[k] for k in ("host", "stopped", "took_s", "survivors"))
        survivors = tuple(wire.from_dict(Survivor, raw) for raw in raw_survivors)  # type: ignore[attr-defined]
    except KeyError, TypeError, ValueError:
        return None
    is_valid = isinstance(host, str) and _is_count(stopped) and _is_duration(took_s)
    is_valid = is_valid and all(map(_is_valid_survivor, survivors))
    is_contradictory = survivors and state in (HostState.CLEAN, HostState.STOPPED)
    if not is_valid or state not in PROOF_STATES or is_contradictory:
        return None
    proof = HostProof(str(host), state, int(str(stopped)), survivors, float(str(took_s)))
    uptime_s = data.get("uptime_s")
    return replace(proof, uptime_s=float(str(uptime_s))) if _is_duration(uptime_s) else proof


def _is_valid_survivor(survivor: Survivor) -> bool:
    has_text_fields = all(isinstance(text, str) for text in (survivor.comm, survivor.state, survivor.wchan))
    return has_text_fields and _is_count(survivor.pid) and _is_duration(survivor.age_s)


def _is_count(value: object) -> bool:
    return type(value) is int and value >= 0


def _is_duration(value_s: object) -> bool:
    return isinstance(value_s, float) and 0.0 <= value_s < float("inf")


# Helpers shared with the server.


@contextlib.contextmanager
def shorten_socket_path(path: Path) -> Iterator[str]:
    """Yield an alias of `path`, via a directory descriptor, that fits the 108 bytes of sockaddr_un (unix(7))."""
    dir_fd = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{dir_fd}/{path.name}"
    finally:
        os.close(dir_fd)


def is_trusted_peer(connection: socket.socket) -> bool:
    """Return whether the peer is this user or root."""
    raw = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    _, uid, _ = struct.unpack("3i", raw)
    return uid in (0, os.geteuid())


def encode_message(data: Mapping[str, object]) -> bytes:
    return json.dumps(data).encode("ascii") + b"\n"


def decode_message(line: bytes) -> Mapping[str, object]:
    try:
        data = json.loads(line)
    except ValueError, RecursionError:
        return {}
    return data if isinstance(data, dict) else {}


def read_lines(connection: socket.socket, limit_bytes: int) -> Iterator[bytes]:
    """Yield complete lines until the peer closes. Raises OSError, including for a line above `limit_bytes`."""
    rest = b""
    while data := connection.recv(65536):
        *complete, rest = (rest + data).split(b"\n")
        yield from complete
        if len(rest) > limit_bytes:
            raise OSError(f"line exceeds {limit_bytes} bytes")
