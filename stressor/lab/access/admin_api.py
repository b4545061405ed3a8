"""Requests to the lab's API servers as its administrator, where kubectl would be too slow."""

import base64
import json
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPException, HTTPSConnection
from typing import Any, NamedTuple

from stressor.access.net.tls import create_verifying_context
from stressor.lab.access import home
from stressor.lab.errors import LabError
from stressor.lab.faults import RunningLab
from stressor.lab.paths import API_PORT, LabHost, select_control_plane

_CONNECTIONS = 12
"""etcd stores concurrent writes with one fsync, which is the slowest part of a write in the lab."""
_TIMEOUT_S = 20.0


class ApiRequest(NamedTuple):
    method: str
    path: str
    body: Mapping[str, Any] | None = None


class AdminConnection:
    """A kept connection to the API server on `host`. Not thread-safe."""

    def __init__(self, lab: RunningLab, host: LabHost) -> None:
        cluster, user = home.read_admin_login(lab)
        client_pem = base64.b64decode(user["client-certificate-data"]) + base64.b64decode(user["client-key-data"])
        tls = create_verifying_context(base64.b64decode(cluster["certificate-authority-data"]), client_pem)
        self._host = host
        self._connection = HTTPSConnection(host.address, API_PORT, timeout=_TIMEOUT_S, context=tls)

    def send(self, request: ApiRequest, expected_statuses: Collection[int]) -> tuple[int, bytes]:
        """Return the response's status and body. Raises LabError for any other status, or without a response."""
        subject = f"{request.method} {request.path} on {self._host.name}"
        body = None if request.body is None else json.dumps(request.body).encode()
        try:
            self._connection.request(request.method, request.path, body, {"Content-Type": "application/json"})
            response = self._connection.getresponse()
            response_body = response.read()
        except (OSError, HTTPException) as error:
            raise LabError(f"{subject} got no response: {error!r}") from error
        if response.status not in expected_statuses:
            raise LabError(f"{subject} returned {response.status}: {response_body.decode(errors='replace')}")
        return response.status, response_body

    def close(self) -> None:
        self._connection.close()


def send_concurrently(lab: RunningLab, requests: Sequence[ApiRequest], expected_statuses: Collection[int]) -> None:
    """Send the requests in any order, spread over all API servers. Raises LabError."""
    servers = select_control_plane(lab.state.record.hosts)
    connection_count = min(_CONNECTIONS, len(requests))

    def send_share(index: int) -> None:
        with closing(AdminConnection(lab, servers[index % len(servers)])) as connection:
            for request in requests[index::connection_count]:
                connection.send(request, expected_statuses)

    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        futures = [pool.submit(send_share, index) for index in range(connection_count)]
    for future in futures:
        future.result()
