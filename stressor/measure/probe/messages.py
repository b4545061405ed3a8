"""What a run and its probe process send each other.

Messages are JSON. They pass only through a socket pair and an anonymous file, so credentials appear in no command
line, environment or file on disk. Both ends are the same release, and nothing is stored.
"""

import json
import socket
from dataclasses import astuple, dataclass, field
from typing import Any, NamedTuple

from stressor.access.kube.model import Credential
from stressor.access.state.lifeline import encode_set, parse_host
from stressor.base import wire
from stressor.base.model.hosts import Host
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.measure.probe.spec import OBJECTS_PER_SERVER

_MAX_MESSAGE_BYTES = 2**17


@dataclass(frozen=True, slots=True)
class ProbeRoute:
    """The way to one API server: through a proxy, through SSH to `tunnel_address` on `tunnel_host`, or directly."""

    server: str
    url: str
    proxy_url: str | None = field(default=None, repr=False)
    tunnel_host: Host | None = None
    tunnel_address: str = ""


@dataclass(frozen=True, slots=True)
class ProbeConfig:
    """The process's input. The fields from `authority` to `headers` are those of `ApiServerCredentials`.

    `limits_s` are the latencies that the objectives allow. The largest is the timeout.
    """

    routes: tuple[ProbeRoute, ...]
    namespace: str
    rate_per_s: float
    credential: Credential = field(repr=False)
    authority: bytes | None = field(repr=False)
    server_name: str
    name_is_fixed: bool
    headers: tuple[tuple[str, str], ...] = field(repr=False)
    limits_s: tuple[float, ...] = (DEFAULT_OBJECTIVE.within_s,)


@dataclass(frozen=True, slots=True)
class Ready:
    """The process has logged in and opened its connections."""


@dataclass(frozen=True, slots=True)
class CredentialRejected:
    """A server returned HTTP 401 for the current credential."""


class Grant(NamedTuple):
    """Permission to start requests before `until_s`, on the first `object_count` ConfigMaps of each server.

    `rate_per_s` can lower the rate with which the probe was started.
    """

    until_s: float
    may_write: bool
    object_count: int = OBJECTS_PER_SERVER
    rate_per_s: float | None = None


Message = Grant | Credential | Ready | CredentialRejected | list[ProbeWindow]


def encode_config(config: ProbeConfig) -> bytes:
    routes = [
        (r.server, r.url, r.proxy_url, r.tunnel_host and wire.to_dict(r.tunnel_host), r.tunnel_address)
        for r in config.routes
    ]
    authority = None if config.authority is None else config.authority.hex()
    login = (_encode_message(config.credential), authority, config.server_name, config.name_is_fixed, config.headers)
    fields = (routes, config.namespace, config.rate_per_s, *login, config.limits_s)
    return json.dumps(fields, default=encode_set).encode()


def decode_config(data: bytes) -> ProbeConfig:
    routes, namespace, rate_per_s, encoded, authority, server_name, name_is_fixed, headers, limits_s = json.loads(data)
    credential = _decode_message(encoded)
    assert isinstance(credential, Credential)
    return ProbeConfig(
        tuple(ProbeRoute(name, url, proxy, host and parse_host(host), to) for name, url, proxy, host, to in routes),
        namespace,
        rate_per_s,
        credential,
        None if authority is None else bytes.fromhex(authority),
        server_name,
        name_is_fixed,
        tuple(map(tuple, headers)),
        tuple(limits_s),
    )


def send_message(channel: socket.socket, message: Message) -> bool:
    """Send without blocking. Return False if the peer is gone or is not reading."""
    try:
        channel.send(json.dumps(_encode_message(message)).encode(), socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)
    except OSError:
        return False
    return True


def receive_message(channel: socket.socket) -> Message | None:
    """Wait for a message. Return None once the channel is closed."""
    try:
        data = channel.recv(_MAX_MESSAGE_BYTES)
    except OSError:
        return None
    return _decode_message(json.loads(data)) if data else None


def _encode_message(message: Message) -> tuple[object, ...]:
    match message:
        case Grant():
            return "grant", message.until_s, message.may_write, message.object_count, message.rate_per_s
        case Credential():
            return "credential", message.authorization, message.client_pem.hex(), message.expires_unix_s
        case list():
            return "windows", *map(astuple, message)
        case _:
            return ("ready" if isinstance(message, Ready) else "rejected",)


def _decode_message(fields: list[Any]) -> Message:
    match fields:
        case "grant", until_s, may_write, object_count, rate_per_s:
            return Grant(until_s, may_write, object_count, rate_per_s)
        case "credential", authorization, client_pem, expires_unix_s:
            return Credential(authorization, bytes.fromhex(client_pem), expires_unix_s)
        case "windows", *windows:
            return [_decode_window(window) for window in windows]
        case _:
            return Ready() if fields == ["ready"] else CredentialRejected()


def _decode_window(fields: list[Any]) -> ProbeWindow:
    server, verb, from_s, to_s, counts, timeouts, errors, skipped, first_error = fields
    buckets = tuple(map(tuple, counts))
    return ProbeWindow(server, ProbeVerb(verb), from_s, to_s, buckets, timeouts, errors, skipped, first_error)
