"""Drive etcd write load through a member's JSON gateway, for hosts without etcdctl.

The client certificate is read from the host once, and is kept only in memory.
"""

import json
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from functools import partial

from stressor.core.write_capacity import DbSize
from stressor.engine.etcdctl import EtcdAccessProblem
from stressor.errors import RemoteError
from stressor.etcd.model import MemberFacts
from stressor.etcd.probes.api import RANGE_PATH, STATUS_PATH
from stressor.etcd.tls import load_client_tls
from stressor.model import Host
from stressor.net.http import TlsStream
from stressor.net.tunnel import FetchedPage, HostEndpoint, request_endpoint
from stressor.probes import etcd_kv
from stressor.ssh.base import Remote, Stream, TimedOut, Unreachable

GATEWAY_QUERY_TIMEOUT_S = 6.0
"""For one query, including the SSH login."""
GATEWAY_DELETE_TIMEOUT_S = 20.0
"""With the default election timeout, etcd itself gives up after 7 s."""
_EMPTY_PREFIX = "/stressor/-/"


@dataclass(frozen=True, slots=True)
class EtcdGateway:
    """The JSON gateway of the member on `host`: its address as seen from there, and the TLS settings."""

    host: Host
    endpoint: HostEndpoint


def locate_gateway(remote: Remote, member: MemberFacts) -> EtcdGateway | EtcdAccessProblem:
    """Return the member's gateway once it has answered through an SSH port forward."""
    if member.client_files is None or member.gateway is None:
        reason = member.problem or "no client certificate for etcd was found"
        return EtcdAccessProblem(member.host, reason, "stressor diagnose")
    tls = load_client_tls(remote, member.client_files)
    if isinstance(tls, str):
        return EtcdAccessProblem(member.host, tls, "stressor diagnose")
    gateway = EtcdGateway(remote.host, HostEndpoint(member.gateway.address, member.gateway.port, tls))
    stream = open_gateway_stream(remote, gateway, GATEWAY_QUERY_TIMEOUT_S)
    if isinstance(stream, str):
        return EtcdAccessProblem(member.host, stream, "enable AllowTcpForwarding in sshd")
    stream.close()
    if count_gateway_keys(remote, gateway, _EMPTY_PREFIX) is None:
        return EtcdAccessProblem(member.host, f"cannot read keys at {member.gateway}", "stressor diagnose")
    return gateway


def open_gateway_stream(remote: Remote, gateway: EtcdGateway, deadline_s: float) -> Stream | str:
    """Return an open connection, or an error message."""
    failure = f"cannot connect to etcd port {gateway.endpoint.port}"
    stream = gateway.endpoint.open_tunnel(remote, deadline_s)
    if isinstance(stream, Unreachable):
        return f"{failure}: {stream.reason}: {stream.detail}"
    if isinstance(stream, TimedOut):
        return f"{failure} within {stream.after_s:.0f} s"
    if gateway.endpoint.tls is None:
        return stream
    try:
        stream.settimeout(deadline_s)
        inner = TlsStream(stream, gateway.endpoint.tls)
        inner.do_handshake()
    except (RemoteError, TimeoutError) as error:
        stream.close()
        return f"{failure}: {str(error) or 'TLS handshake timed out'}"
    return inner


def query_gateway_db_sizes(members: Iterable[EtcdGateway], connect: Callable[[Host], Remote]) -> tuple[DbSize, ...]:
    """Return the database size of each member that answers. Each is queried through its host, because RKE2 and k3s bind
    the gateway to loopback."""
    with ThreadPoolExecutor() as pool:
        return tuple(size for size in pool.map(partial(_query_db_size, connect), members) if size is not None)


def _query_db_size(connect: Callable[[Host], Remote], gateway: EtcdGateway) -> DbSize | None:
    with closing(connect(gateway.host)) as remote:
        return etcd_kv.parse_gateway_db_size(
            gateway.host.name, _post_json(remote, gateway, STATUS_PATH, {}, GATEWAY_QUERY_TIMEOUT_S)
        )


def delete_gateway_keys(
    remote: Remote, gateway: EtcdGateway, prefix: str, is_stopped: Callable[[], bool] = lambda: False
) -> int | None:
    """Delete all keys under `prefix` unless the run is stopped. Return how many remain by a new read, or None."""
    remaining = count_gateway_keys(remote, gateway, prefix)
    if not remaining or is_stopped():
        return remaining
    _post_json(remote, gateway, etcd_kv.DELETE_RANGE_PATH, etcd_kv.build_prefix_range(prefix), GATEWAY_DELETE_TIMEOUT_S)
    return count_gateway_keys(remote, gateway, prefix)


def count_gateway_keys(remote: Remote, gateway: EtcdGateway, prefix: str) -> int | None:
    """Count the keys under `prefix` with a quorum read. Return None if unknown."""
    request = {**etcd_kv.build_prefix_range(prefix), "count_only": True}
    return etcd_kv.parse_gateway_key_count(_post_json(remote, gateway, RANGE_PATH, request, GATEWAY_QUERY_TIMEOUT_S))


def _post_json(remote: Remote, gateway: EtcdGateway, path: str, body: Mapping[str, object], timeout_s: float) -> bytes:
    """Return the response body, which is empty on any failure."""
    response = request_endpoint(remote, gateway.endpoint, path, json.dumps(body).encode(), deadline_s=timeout_s)
    return response.body if isinstance(response, FetchedPage) and response.status == 200 else b""
