"""Drive etcd write load through a member's JSON gateway, for hosts without etcdctl.

The client certificate is read from the host once, and is kept only in memory.
"""

import json
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from functools import partial

from stressor.core.member import MemberFacts
from stressor.core.write_capacity import DbSize
from stressor.engine.etcd_tls import client_tls
from stressor.engine.etcdctl import Lack
from stressor.errors import RemoteError
from stressor.model import Host
from stressor.probes import etcd_kv
from stressor.probes.etcd_api import RANGE, STATUS
from stressor.remote.base import Remote, Stream, TimedOut, Unreachable
from stressor.remote.endpoint import Endpoint, ask
from stressor.remote.scrape import Page
from stressor.remote.tls import TlsStream

ASK_S = 6.0
"""For one query, including the SSH login."""
DELETE_S = 20.0
"""With the default election timeout, etcd itself gives up after 7 s."""
_NO_KEYS = "/stressor/-/"


@dataclass(frozen=True, slots=True)
class Gateway:
    """The JSON gateway of the member on `host`: its address as seen from there, and the TLS settings."""

    host: Host
    at: Endpoint


def locate(remote: Remote, own: MemberFacts) -> Gateway | Lack:
    """Return the member's gateway once it has answered through an SSH port forward."""
    if own.client_files is None or own.gateway is None:
        why = own.problem or "no client certificate for etcd was found"
        return Lack(own.host, why, "stressor diagnose")
    tls = client_tls(remote, own.client_files)
    if isinstance(tls, str):
        return Lack(own.host, tls, "stressor diagnose")
    found = Gateway(remote.host, Endpoint(own.gateway.address, own.gateway.port, tls))
    line = opened(remote, found, ASK_S)
    if isinstance(line, str):
        return Lack(own.host, line, "enable AllowTcpForwarding in sshd")
    line.close()
    if count(remote, found, _NO_KEYS) is None:
        return Lack(own.host, f"cannot read keys at {own.gateway}", "stressor diagnose")
    return found


def opened(remote: Remote, to: Gateway, deadline_s: float) -> Stream | str:
    """Return an open connection, or an error message."""
    start = f"cannot connect to etcd port {to.at.port}"
    stream = to.at.opened_by(remote, deadline_s)
    if isinstance(stream, Unreachable):
        return f"{start}: {stream.reason}: {stream.detail}"
    if isinstance(stream, TimedOut):
        return f"{start} within {stream.after_s:.0f} s"
    if to.at.tls is None:
        return stream
    try:
        stream.settimeout(deadline_s)
        inner = TlsStream(stream, to.at.tls)
        inner.shake_hands()
    except (RemoteError, TimeoutError) as error:
        stream.close()
        return f"{start}: {str(error) or 'TLS handshake timed out'}"
    return inner


def sizes(members: Iterable[Gateway], connect: Callable[[Host], Remote]) -> tuple[DbSize, ...]:
    """Return the database size of each member that answers. Each is queried through its host, because RKE2 and k3s bind
    the gateway to loopback."""
    with ThreadPoolExecutor() as pool:
        return tuple(one for one in pool.map(partial(_size, connect), members) if one is not None)


def _size(connect: Callable[[Host], Remote], of: Gateway) -> DbSize | None:
    with closing(connect(of.host)) as remote:
        return etcd_kv.size(of.host.name, _asked(remote, of, STATUS, {}, ASK_S))


def emptied(remote: Remote, by: Gateway, prefix: str, stopped: Callable[[], bool] = lambda: False) -> int | None:
    """Delete all keys under `prefix` unless the run is stopped. Return how many remain by a new read, or None."""
    left = count(remote, by, prefix)
    if not left or stopped():
        return left
    _asked(remote, by, etcd_kv.DELETE, etcd_kv.below(prefix), DELETE_S)
    return count(remote, by, prefix)


def count(remote: Remote, by: Gateway, prefix: str) -> int | None:
    """Count the keys under `prefix` with a quorum read. Return None if unknown."""
    question = {**etcd_kv.below(prefix), "count_only": True}
    return etcd_kv.key_count(_asked(remote, by, RANGE, question, ASK_S))


def _asked(remote: Remote, to: Gateway, path: str, body: Mapping[str, object], most_s: float) -> bytes:
    """Return the response body, which is empty on any failure."""
    page = ask(remote, to.at, path, json.dumps(body).encode(), deadline_s=most_s)
    return page.body if isinstance(page, Page) and page.status == 200 else b""
