"""Read a kubelet's /metrics: through the API server's node proxy, or from its own port through SSH.

The port gets the kubeconfig's identity, but only after it has shown the certificate that is in the host's files.
"""

import ssl
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from urllib.parse import quote

from stressor.access.kube.apiserver import ACCESS_DENIED_STATUSES, fetch_path
from stressor.access.kube.connection import ApiServerCredentials
from stressor.access.kube.model import AccessQuery, Kube
from stressor.access.kube.nodes import match_nodes
from stressor.access.net.http import TlsError, create_client_context, http_request
from stressor.access.net.tunnel import HostEndpoint, describe_fetch_result
from stressor.access.ssh.base import Remote, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.query import (
    require_value,
    run_query,
)
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import HostQuery, build_script_query
from stressor.base.errors import KubeError, RemoteError
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.kubelet import parse

TIMEOUT_S = 8.0
"""For each request or command, including an SSH login."""
MAX_PAGE_BYTES = 16 * 2**20
ROLE_REMEDY = "apply the role from `stressor manifests rbac --profile run`"
_PROXY_REMEDY = "allow the node proxy with `stressor manifests rbac --profile run --profiling`"
# A file may also hold the private key. The range ends at the next PEM marker of any kind, so no key leaves the host.
_CERTIFICATES_SCRIPT = """\
for path; do
    sed -n '/^-----BEGIN CERTIFICATE-----/,/^-----/{s/^/pem=/p;/^pem=-----END/q;}' "$path" 2>/dev/null </dev/null
done
"""


class MetricsUnavailable(RemoteError):
    """The setup of the cluster, or the run's permissions, rule the metrics out. Trying again would not help."""

    def __init__(self, problem: str, remedy: str) -> None:
        super().__init__(problem)
        self.remedy = remedy


@dataclass(slots=True)
class KubeletMetrics:
    """Keeps the first route that works. It starts no command on the host once `halted` is set. Not thread-safe."""

    remote: Remote
    servers: ApiServers
    kube: Kube
    halted: threading.Event
    _route: Callable[[], bytes] | None = field(default=None, init=False)

    def fetch_page(self) -> bytes:
        """Raises MetricsUnavailable, or KubeError or RemoteError for a failure that may pass."""
        if self._route is not None:
            return self._route()
        node = self._find_node_name()
        queries = [AccessQuery("get", "nodes", subresource=name, name=node) for name in ("proxy", "metrics")]
        proxy, port = self.kube.review_access(queries, deadline_s=TIMEOUT_S)
        if proxy.allowed:
            # Not every API server can reach the kubelets. The port may still work.
            with suppress(KubeError):
                return self._try_route(partial(self._fetch_through_proxy, node))
        elif port.allowed is False:
            raise MetricsUnavailable("not allowed to get nodes/metrics", ROLE_REMEDY)
        _, credentials = self.servers.load_identity()
        endpoint, certificates = self._find_port()
        return self._try_route(partial(fetch_from_port, self.remote, endpoint, certificates, credentials))

    def _try_route(self, route: Callable[[], bytes]) -> bytes:
        self._require_running()
        page = route()
        self._route = route
        return page

    def _require_running(self) -> None:
        if self.halted.is_set():
            raise RemoteError("the run was stopped")

    def _find_node_name(self) -> str:
        host = self.remote.host
        node = match_nodes((host,), self.kube.list_nodes(deadline_s=TIMEOUT_S)).get(host.name)
        if node is None:
            raise KubeError("this host is not a node of the cluster")
        return node.name

    def _fetch_through_proxy(self, node: str) -> bytes:
        target, path = self.servers.get_endpoint_target(), f"/api/v1/nodes/{quote(node, safe='')}/proxy/metrics"
        status, page = fetch_path(target, path, deadline_s=TIMEOUT_S, limit_bytes=MAX_PAGE_BYTES)
        if status != HTTPStatus.OK:
            raise KubeError(f"the node proxy returned HTTP {status}")
        return page

    def _find_port(self) -> tuple[HostEndpoint, str]:
        """Return where the kubelet listens, and the PEM certificates that it may show."""
        try:
            server = self._run_query(parse.build_server_query())
        except ValueError as error:
            raise MetricsUnavailable(str(error), _PROXY_REMEDY) from error
        pem_lines = self._run_query(build_certificates_query(server.certificate_paths))
        if not pem_lines:
            problem = f"the kubelet's certificate is in none of {', '.join(server.certificate_paths)}"
            raise MetricsUnavailable(problem, _PROXY_REMEDY)
        return HostEndpoint(server.address, server.port), "\n".join(pem_lines)

    def _run_query[T](self, query: HostQuery[T]) -> T:
        self._require_running()
        return require_value(run_query(self.remote, query, TIMEOUT_S))


def build_certificates_query(paths: tuple[str, ...]) -> HostQuery[tuple[str, ...]]:
    """Print only each file's first certificate. The others are CAs, which also sign those of other servers."""
    return build_script_query(
        "kubelet-certificates", _CERTIFICATES_SCRIPT, *paths, parse=lambda facts: facts.get_all("pem")
    )


def fetch_from_port(
    remote: Remote, endpoint: HostEndpoint, certificates: str, credentials: ApiServerCredentials
) -> bytes:
    """There is no fallback to curl on the host, which would need the credential there."""
    if credentials.headers:
        # A kubelet ignores those headers, and would act for the more powerful identity behind them.
        raise MetricsUnavailable("the kubeconfig impersonates a user, which a kubelet does not support", _PROXY_REMEDY)
    deadline = Deadline.after(TIMEOUT_S)
    credential = credentials.source.get_credential(deadline.remaining_s())
    tls = create_client_context(certificates, credential.client_pem.decode("ascii", "ignore"))
    stream = endpoint.open_tunnel(remote, deadline.remaining_s())
    if isinstance(stream, Unreachable) and stream.reason is UnreachableReason.FORBIDDEN:
        raise MetricsUnavailable("sshd forbids TCP forwarding", f"set AllowTcpForwarding, or {_PROXY_REMEDY}")
    if isinstance(stream, Unreachable | TimedOut):
        raise RemoteError(f"port {endpoint.port}: {describe_fetch_result(stream)}")
    try:
        with closing(stream):
            # The handshake verifies the server before it presents a client certificate. A token follows after that.
            verified = HostEndpoint(endpoint.address, endpoint.port, tls).start_tls(stream, deadline.remaining_s())
            response = http_request(
                verified,
                "GET",
                "/metrics",
                host=endpoint.netloc,
                deadline_s=deadline.remaining_s(),
                limit_bytes=MAX_PAGE_BYTES,
                headers=credential.headers,
            )
    except TimeoutError as error:
        raise RemoteError(f"port {endpoint.port} did not respond within {TIMEOUT_S:g} s") from error
    except TlsError as error:
        if not isinstance(error.__cause__, ssl.SSLCertVerificationError):
            raise
        problem = f"port {endpoint.port} does not show the kubelet's certificate, so no credential was sent"
        raise MetricsUnavailable(problem, f"check what listens there, or {_PROXY_REMEDY}") from error
    if response.status in ACCESS_DENIED_STATUSES:
        problem = f"the kubelet does not accept the kubeconfig's identity (HTTP {response.status})"
        raise MetricsUnavailable(problem, ROLE_REMEDY if response.status == HTTPStatus.FORBIDDEN else _PROXY_REMEDY)
    if response.status != HTTPStatus.OK:
        raise RemoteError(f"the kubelet returned HTTP {response.status}")
    return response.body
