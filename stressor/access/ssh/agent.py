"""Queries an SSH agent, without ever waiting for a frozen one.

OpenSSH has no timeout for its agent. So the agent is asked for its keys (draft-miller-ssh-agent, "Requesting a list of
keys") before `ssh` starts.
"""

import base64
import socket
import struct
from dataclasses import dataclass

from stressor.access.ssh.key_lifetime import read_string
from stressor.base.common.concurrency import Deadline

AGENT_TIMEOUT_S = 2.0
"""A local agent responds in a millisecond. A forwarded one needs two round trips to the operator's laptop."""
_REQUEST_IDENTITIES, _IDENTITIES_ANSWER = b"\x0b", b"\x0c"
_MAX_MESSAGE_BYTES = 256 * 1024


@dataclass(frozen=True, slots=True)
class Agent:
    """A responsive agent. `keys` are its public keys and certificates, as `type base64`."""

    socket_path: str
    keys: tuple[str, ...]


def call_agent(path: str, request: bytes, deadline: Deadline) -> bytes:
    """Send one request and return the response. Raises OSError, or ValueError for an invalid response."""
    with socket.socket(socket.AF_UNIX) as stream:
        _connect(stream, path, deadline)
        stream.sendall(struct.pack(">I", len(request)) + request)
        size = int.from_bytes(_receive(stream, 4, deadline), "big")
        if size > _MAX_MESSAGE_BYTES:
            raise ValueError("its response is too long")
        return _receive(stream, size, deadline)


def list_keys(path: str, deadline: Deadline) -> tuple[str, ...]:
    """Return the agent's keys and certificates as `type base64`. Raises like `call_agent`."""
    message = call_agent(path, _REQUEST_IDENTITIES, deadline)
    if not message.startswith(_IDENTITIES_ANSWER):
        raise ValueError("it refused to list its keys")
    keys, rest = [], message[5:]
    while rest:
        blob, rest = read_string(rest)
        _comment, rest = read_string(rest)
        keys.append(f"{read_string(blob)[0].decode('ascii')} {base64.b64encode(blob).decode()}")
    return tuple(keys)


def _connect(stream: socket.socket, path: str, deadline: Deadline) -> None:
    """Wait for room in the agent's backlog. With a Python timeout, a full backlog would fail immediately."""
    seconds, fraction = divmod(max(deadline.remaining_s(), 0.001), 1)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", int(seconds), int(fraction * 1e6)))
    try:
        stream.connect(path)
    except BlockingIOError as error:
        raise TimeoutError from error


def _receive(stream: socket.socket, size: int, deadline: Deadline) -> bytes:
    data = b""
    while len(data) < size:
        stream.settimeout(max(deadline.remaining_s(), 0.001))
        chunk = stream.recv(size - len(data))
        if not chunk:
            raise ValueError("it closed the connection")
        data += chunk
    return data
