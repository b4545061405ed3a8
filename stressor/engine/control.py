"""The local control socket of a running orchestrator, as `stressor abort` uses it.

An armed guard kills within milliseconds where a new login may take seconds, or not come through
at all. So `stressor abort` asks the run's own process first. It never relies on it: that process
may be frozen, dead or wrong, and the cold kill goes to every host after HEAD_START_S at the latest.

JSON lines over a Unix socket in the run's folder (mode 0600 in a folder of mode 0700); both ends
look at the other's uid (SO_PEERCRED, unix(7)). The caller sends one request. The run puts a
StopRequested into its decider's queue (engine.control_server) and sends a line for each guard that
acknowledges the kill, and for each proof that a host gives from then on. Nothing here is on the
path of a kill: a caller that reads nothing costs a thread, never the decider.
"""

import contextlib
import json
import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor import wire
from stressor.guard.protocol import PROOF_STATES
from stressor.model import HostProof, HostState, Survivor

HEAD_START_S = 0.5
"""What an abort waits for the run's guards before it goes cold everywhere (issue: 500 ms); an armed
guard answered within 0.1 s on 200 hosts (notes of core.stopping.COLD_AFTER_S)."""
LINE_LIMIT_BYTES = 256 * 1024
"""A proof with a thousand survivors has about 100 KB; longer than this is no proof."""
NAME = "control.sock"


@wire.names("who origin reason")
@dataclass(frozen=True, slots=True)
class Request:
    """Who wants the load stopped, from where (an SSH session, a terminal), and why."""

    who: str
    origin: str
    reason: str


@dataclass(frozen=True, slots=True)
class Accepted:
    """The run has the order; its decider may still be frozen."""


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """The guard of `host` said that it kills. No proof of anything."""

    host: str


@dataclass(frozen=True, slots=True)
class Proven:
    """A host's own proof of this run, from its guard or a new login. A clean one was ordered after
    the request."""

    proof: HostProof


@dataclass(frozen=True, slots=True)
class Gone:
    """Nothing more will come from the run."""

    why: str


Word = Accepted | Acknowledged | Proven | Gone
Hear = Callable[[Word], None]


def socket_path(journal: Path) -> Path:
    """Where the run with this journal listens."""
    return journal.with_name(NAME)


def ask(path: Path, run: str, request: Request, limit_s: float, hear: Hear) -> None:
    """Ask the run that listens at `path` to stop, and tell `hear` what comes, with Gone as the last
    word. Each wait is at most `limit_s`. Raises nothing: there is always the cold kill."""
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
            connection.settimeout(limit_s)
            with short(path) as name:
                connection.connect(name)
            hear(Gone(_listened(connection, run, request, hear)))
    except OSError as error:
        hear(Gone(error.strerror or str(error)))


def _listened(connection: socket.socket, run: str, request: Request, hear: Hear) -> str:
    if not trusted(connection):
        return "its socket belongs to somebody else"
    connection.sendall(encoded({"abort": wire.to_dict(request)}))
    lines = lines_of(connection, LINE_LIMIT_BYTES)
    if decoded(next(lines, b"")) != {"run": run}:
        return "it is another run, or none"
    hear(Accepted())
    for line in lines:
        word = _word(decoded(line))
        if word is None:
            return "it says what nobody knows"
        hear(word)
    return "the run has ended"


def _word(data: Mapping[str, object]) -> Acknowledged | Proven | None:
    host = data.get("acknowledged")
    if isinstance(host, str):
        return Acknowledged(host)
    proof = data.get("proof")
    parsed = _proof(proof) if isinstance(proof, dict) else None
    return None if parsed is None else Proven(parsed)


def _proof(data: Mapping[str, object]) -> HostProof | None:
    """The proof, if it is one that a host can give; no default stands in for what is missing. Good
    news beside survivors is none, as in guard.protocol."""
    try:
        state = HostState(str(data["state"]))
        host, stopped, took_s, rest = (data[k] for k in ("host", "stopped", "took_s", "survivors"))
        survivors = tuple(wire.from_dict(Survivor, one) for one in rest)  # type: ignore[attr-defined]
    except (KeyError, TypeError, ValueError):
        return None
    good = isinstance(host, str) and _is_count(stopped) and _is_span(took_s)
    good = good and all(map(_is_sound, survivors))
    contradicts = survivors and state in (HostState.CLEAN, HostState.STOPPED)
    if not good or state not in PROOF_STATES or contradicts:
        return None
    proof = HostProof(str(host), state, int(str(stopped)), survivors, float(str(took_s)))
    uptime_s = data.get("uptime_s")
    return replace(proof, uptime_s=float(str(uptime_s))) if _is_span(uptime_s) else proof


def _is_sound(one: Survivor) -> bool:
    texts = all(isinstance(text, str) for text in (one.comm, one.state, one.wchan))
    return texts and _is_count(one.pid) and _is_span(one.age_s)


def _is_count(value: object) -> bool:
    return type(value) is int and value >= 0


def _is_span(value_s: object) -> bool:
    return isinstance(value_s, float) and 0.0 <= value_s < float("inf")


# --- what both ends need


@contextlib.contextmanager
def short(path: Path) -> Iterator[str]:
    """A name of `path` that fits into the 108 bytes of sockaddr_un (unix(7)), however deep the
    state folder lies: by way of a descriptor of its folder."""
    folder = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{folder}/{path.name}"
    finally:
        os.close(folder)


def trusted(connection: socket.socket) -> bool:
    """Whether the other end is this user or root, by the kernel's word."""
    raw = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    _, uid, _ = struct.unpack("3i", raw)
    return uid in (0, os.geteuid())


def encoded(data: Mapping[str, object]) -> bytes:
    return json.dumps(data).encode("ascii") + b"\n"


def decoded(line: bytes) -> Mapping[str, object]:
    try:
        data = json.loads(line)
    except (ValueError, RecursionError):
        return {}
    return data if isinstance(data, dict) else {}


def lines_of(connection: socket.socket, limit_bytes: int) -> Iterator[bytes]:
    """Whole lines until the other end closes. Raises OSError, also for a line that is too long."""
    rest = b""
    while data := connection.recv(65536):
        *whole, rest = (rest + data).split(b"\n")
        yield from whole
        if len(rest) > limit_bytes:
            raise OSError("a line without an end")
