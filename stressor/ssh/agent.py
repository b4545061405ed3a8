"""Finds an SSH agent that responds, without ever waiting for a frozen one.

OpenSSH has no timeout for its agent. So the agent is asked for its keys (draft-miller-ssh-agent, "Requesting a list of
keys") before `ssh` starts.
"""

import base64
import socket
import struct
from collections.abc import Mapping
from dataclasses import dataclass

from stressor.common.concurrency import Deadline
from stressor.ssh.base import SshError, UnreachableReason
from stressor.ssh.key_lifetime import read_string

AGENT_TIMEOUT_S = 2.0
"""A local agent responds in a millisecond. A forwarded one needs two round trips to the operator's laptop."""
_REQUEST_IDENTITIES, _IDENTITIES_ANSWER = b"\x0b", b"\x0c"
_MAX_MESSAGE_BYTES = 256 * 1024


@dataclass(frozen=True, slots=True)
class Agent:
    """A responsive agent. `keys` are its public keys and certificates, as `type base64`."""

    socket_path: str
    keys: tuple[str, ...]


def select_agent(pinned_socket: str, env: Mapping[str, str], timeout_s: float = AGENT_TIMEOUT_S) -> Agent:
    """Return the pinned agent, or else the one at $SSH_AUTH_SOCK. Each has `timeout_s` to respond.

    Raises SshError (AUTH) if neither holds a key.
    """
    problems = []
    for path in dict.fromkeys(filter(None, (pinned_socket, env.get("SSH_AUTH_SOCK")))):
        try:
            keys = list_keys(path, Deadline.after(timeout_s))
        except TimeoutError:
            problem = f"did not respond within {timeout_s:.1f} s"
        except (FileNotFoundError, ConnectionRefusedError):
            problem = "is not running"
        except (OSError, ValueError) as error:
            problem = f"cannot be used ({getattr(error, 'strerror', None) or error})"
        else:
            if keys:
                return Agent(path, keys)
            problem = "is locked or holds no key"
        problems.append(f"the SSH agent at {path} {problem}")
    remedy = "start an agent, load the key with ssh-add, and retry with SSH_AUTH_SOCK set"
    raise SshError(UnreachableReason.AUTH, f"{', and '.join(problems)}: {remedy}")


def select_agent_or_pinned(pinned_socket: str, env: Mapping[str, str]) -> str:
    """Return the socket for an ssh command that someone else runs. Without a usable agent, that ssh reports it."""
    try:
        return select_agent(pinned_socket, env).socket_path
    except SshError:
        return pinned_socket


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
