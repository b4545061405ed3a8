"""Non-resource paths, such as profiles, are requested from each API server directly, with the kubeconfig's full
credentials (plugin token, impersonation) and a limit on the response size."""

import ssl
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from stressor.common.concurrency import Deadline
from stressor.errors import KubeError, RemoteError
from stressor.kube.apiserver import ApiServerCredentials, connect_tls, load_credentials
from stressor.kube.client import get_auth_headers
from stressor.kube.model import Kube, KubeLogin, NodeFacts
from stressor.kube.nodes import match_nodes
from stressor.model import Host
from stressor.net.http import Headers, HttpResponse, http_get
from stressor.ssh.base import SocketStream

LIST_NODES_TIMEOUT_S = 5.0


@dataclass(frozen=True, slots=True)
class ApiAccess:
    """Credentials and node names for direct requests to API servers.

    `url` is the kubeconfig's server. `nodes` maps host names to nodes, or is the reason why they are unknown.
    `unverified_tls` presents the same client certificate without verifying the server.
    """

    url: str
    credentials: ApiServerCredentials = field(repr=False)
    unverified_tls: ssl.SSLContext
    headers: Headers = field(repr=False)
    nodes: Mapping[str, NodeFacts] | str

    @property
    def sends_token(self) -> bool:
        """Whether requests carry a token that the server could reuse."""
        return any(name.lower() == "authorization" for name, _ in self.headers)

    def find_node(self, host: Host) -> NodeFacts | None:
        """Return the node of `host`, if known."""
        return None if isinstance(self.nodes, str) else self.nodes.get(host.name)


def build_api_access(login: KubeLogin, kube: Kube, hosts: Sequence[Host]) -> ApiAccess:
    """Build the access for `login`. Raises KubeError if the credentials cannot be used."""
    unverified_tls = load_credentials(login).context
    unverified_tls.check_hostname = False
    unverified_tls.verify_mode = ssl.CERT_NONE
    nodes: Mapping[str, NodeFacts] | str
    try:
        nodes = match_nodes(hosts, kube.list_nodes(deadline_s=LIST_NODES_TIMEOUT_S))
    except KubeError as error:
        nodes = str(error)
    url = str(login.cluster.get("server", ""))
    return ApiAccess(url, load_credentials(login), unverified_tls, get_auth_headers(login), nodes)


def fetch_api_path(api: ApiAccess, url: str, path: str, *, deadline_s: float, limit_bytes: int) -> HttpResponse:
    """GET `path` from the API server at `url`. Raises KubeError if no complete response arrives."""
    deadline = Deadline.after(deadline_s)
    try:
        parts = urlsplit(url)
        if parts.scheme != "https" or parts.hostname is None:
            raise ValueError("not an https:// address")
        end_s = time.monotonic() + deadline_s
        connection = connect_tls(parts.hostname, parts.port or 443, api.credentials, end_s)
        stream = SocketStream(connection, lambda: None)
        try:
            return http_get(
                stream,
                parts.path.rstrip("/") + path,
                host=parts.netloc,
                deadline_s=deadline.remaining_s(),
                limit_bytes=limit_bytes,
                headers=api.headers,
            )
        finally:
            stream.close()
    except TimeoutError as error:
        raise KubeError(f"{url}: no complete response within {deadline_s:.0f} s") from error
    except (RemoteError, OSError, ValueError) as error:
        raise KubeError(f"{url}: {error}") from error
