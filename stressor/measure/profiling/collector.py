"""Record CPU profiles of a cluster's components in parallel.

Kubelets and API servers are reached through the API. etcd, the controller manager and the scheduler listen only on
their host and are reached over SSH. A failure is reported and does not affect the others.
"""

import json
import ssl
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from urllib.parse import quote

from stressor.access.kube.apiserver import fetch_path
from stressor.access.kube.connection import ApiTarget
from stressor.access.kube.credentials import FIRST_FETCH_S
from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.kube.nodes import match_nodes
from stressor.access.net.http import Headers, HttpResponse, TlsStream, http_request
from stressor.access.net.tunnel import FetchedPage, FetchFailed, HostEndpoint, TlsFilePaths, request_endpoint
from stressor.access.ssh.base import CommandOutcome, Connect, Remote, Stream, TimedOut, Unreachable
from stressor.access.ssh.query import (
    QueryFailure,
    connect_first_route,
    run_query,
)
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import HostQuery
from stressor.base.errors import KubeError, RemoteError
from stressor.base.model.hosts import Host, Role
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.measure.profiling import model
from stressor.measure.profiling.model import KubeComponent, ProfileKind, ProfileProblem, explain_http_error
from stressor.measure.profiling.pprof import MAX_GZIP_BYTES
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.tls import load_client_tls, resolve_host_paths

LIST_NODES_TIMEOUT_S = 5.0


@dataclass(frozen=True, slots=True)
class ApiAccess:
    """The API servers and node names. Profiles are requested with the kubeconfig's identity only.

    `nodes` maps host names to nodes, or is the reason why they are unknown. `unverified_tls` presents the kubeconfig's
    client certificate without verifying the server, and `headers` carry its token.
    """

    servers: ApiServers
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


def build_api_access(servers: ApiServers, kube: Kube, hosts: Sequence[Host]) -> ApiAccess:
    """Raises ConfigError or KubeError if the credentials cannot be used."""
    nodes: Mapping[str, NodeFacts] | str
    try:
        nodes = match_nodes(hosts, kube.list_nodes(deadline_s=LIST_NODES_TIMEOUT_S))
    except KubeError as error:
        nodes = str(error)
    _, credentials = servers.load_identity()
    credential = credentials.source.get_credential(FIRST_FETCH_S)
    unverified_tls = credentials.create_tls_context(credential)
    unverified_tls.check_hostname = False
    unverified_tls.verify_mode = ssl.CERT_NONE
    return ApiAccess(servers, unverified_tls, credentials.list_headers(credential), nodes)


SECURE_PORTS: Mapping[KubeComponent, int] = {KubeComponent.CONTROLLERS: 10257, KubeComponent.SCHEDULER: 10259}
"""The default --secure-port (kubernetes, cmd/kube-controller-manager and cmd/kube-scheduler)."""
LOGIN_TIMEOUT_S = 14.0
LOGIN_TURN_S = 2.0
VERSION_TIMEOUT_S = 5.0
MAX_VERSION_BYTES = 65536
MARGIN_S = 20.0
"""Added to the recording time for handshakes and the transfer of a few hundred KB."""
MAX_OVERHEAD_S = 120.0
"""Added to the recording time for all setup: SSH logins on each route, and reading etcd's certificate."""
_NODE_ROLES = frozenset({Role.CONTROL_PLANE, Role.WORKER})


@dataclass(frozen=True, slots=True)
class ProfileTarget:
    """One component on one host."""

    component: KubeComponent
    host: Host


@dataclass(frozen=True, slots=True)
class RawProfile:
    """A raw profile and the program's version (empty if unknown)."""

    data: bytes = field(repr=False)
    version: str = ""


class _ProfileUnavailable(Exception):
    """Carries a ProfileProblem up to `ProfileRecorder.record_target`."""

    def __init__(self, reason: str, remedy: str = "", *, absent: bool = False) -> None:
        super().__init__(reason)
        self.problem = ProfileProblem(reason, remedy, absent)


def select_targets(
    hosts: Sequence[Host], components: Collection[KubeComponent], names: Collection[str]
) -> tuple[ProfileTarget, ...]:
    """List each component on the hosts where it may run, limited to `names` if given.

    Bystanders belong to other clusters and are never profiled.
    """
    control_plane = [host for host in hosts if Role.CONTROL_PLANE in host.roles]
    hosts_by_component: Mapping[KubeComponent, Sequence[Host]] = {
        KubeComponent.KUBELET: [host for host in hosts if host.roles & _NODE_ROLES],
        KubeComponent.API_SERVER: [host for host in control_plane if host.apiserver_url] or control_plane,
        KubeComponent.ETCD: list_etcd_hosts(hosts),
    }
    return tuple(
        ProfileTarget(component, host)
        for component in KubeComponent
        if component in components
        for host in hosts_by_component.get(component, control_plane)
        if not names or host.name in names
    )


def redirect_to_endpoint(targets: Sequence[ProfileTarget], servers: ApiServers) -> tuple[ProfileTarget, ...]:
    """Replace the API servers that do not accept the kubeconfig's identity with one target, its endpoint.

    The endpoint chooses the server, so the profile cannot be filed under a host.
    """
    names = [t.host.name for t in targets if t.component is KubeComponent.API_SERVER and t.host.apiserver_url]
    redirected = {name for name, access in servers.select_all(names).items() if access.target is None}
    kept = tuple(t for t in targets if not (t.component is KubeComponent.API_SERVER and t.host.name in redirected))
    return (*kept, ProfileTarget(KubeComponent.API_SERVER, Host(API_ENDPOINT_SOURCE, ()))) if redirected else kept


def inspect_etcd_members(targets: Sequence[ProfileTarget], connect: Connect) -> dict[str, MemberFacts]:
    """Find each profiled member's address and certificate, by host. Call this before the load.

    It is a whole diagnosis, with three logins, process scans and reads of the database. On all members at once, that
    takes the CPU that etcd and the API servers need, so the members take turns.
    """
    members = {}
    for target in targets:
        if target.component is KubeComponent.ETCD:
            (members[target.host.name],) = EtcdDiagnoser(connect).collect_facts((target.host,))
    return members


@dataclass(frozen=True, slots=True)
class ProfileRecorder:
    """Records each target for `seconds`.

    If the API is unavailable, `api` is the reason. `ports` are those of the controller manager and scheduler.
    `max_overhead_s` bounds the total extra wait, because a slow peer can exceed the timeouts of single steps.
    `etcd_members` is the result of `inspect_etcd_members`.
    """

    api: ApiAccess | str
    connect: Connect
    seconds: int
    max_overhead_s: float = MAX_OVERHEAD_S
    ports: Mapping[KubeComponent, int] = field(default_factory=lambda: SECURE_PORTS)
    etcd_members: Mapping[str, MemberFacts] = field(default_factory=dict)
    kind: ProfileKind = ProfileKind.CPU
    _login_turn: threading.Lock = field(default_factory=threading.Lock, init=False)

    def record_all(
        self, profile_targets: Sequence[ProfileTarget]
    ) -> Iterator[tuple[ProfileTarget, RawProfile | ProfileProblem]]:
        """Record all targets in parallel, so they see the same load. Yields the results in order."""
        deadline = Deadline.after(self.seconds + self.max_overhead_s)
        futures = [
            _run_in_background(partial(self.record_target, target), str(target.component)) for target in profile_targets
        ]
        for target, future in zip(profile_targets, futures, strict=True):
            try:
                result = future.result(deadline.remaining_s())
            except TimeoutError:
                result = ProfileProblem(f"timed out after {self.seconds + self.max_overhead_s:.0f} s")
            yield target, result

    def record_target(self, target: ProfileTarget) -> RawProfile | ProfileProblem:
        try:
            return self._record_component(target.component, target.host)
        except _ProfileUnavailable as error:
            return error.problem
        except TimeoutError:
            return ProfileProblem(f"no complete response within {self._limit_s:.0f} s")
        except (KubeError, RemoteError) as error:
            return ProfileProblem(str(error))

    def _record_component(self, component: KubeComponent, host: Host) -> RawProfile:
        match component:
            case KubeComponent.KUBELET:
                return self._record_kubelet(self._require_api(), host)
            case KubeComponent.API_SERVER:
                return self._record_api_server(self._require_api(), host)
            case KubeComponent.ETCD:
                return self._record_etcd(host)
            case KubeComponent.CONTROLLERS | KubeComponent.SCHEDULER:
                return self._record_on_secure_port(self._require_api(), component, host)

    @property
    def _request_path(self) -> str:
        if self.kind is ProfileKind.ALLOCATIONS:
            # Go adds allocations to the profile only when it collects garbage.
            return f"{self.kind}?gc=1"
        return f"{self.kind}?seconds={self.seconds}"

    @property
    def _limit_s(self) -> float:
        return self.seconds + MARGIN_S

    def _log_in(self, host: Host) -> Remote:
        """Logins take turns, because each costs the host a burst of CPU. One that hangs holds up no other for long."""
        has_turn = self._login_turn.acquire(timeout=LOGIN_TURN_S)
        try:
            return connect_first_route(self.connect, host, LOGIN_TIMEOUT_S)
        finally:
            if has_turn:
                self._login_turn.release()

    def _require_api(self) -> ApiAccess:
        if isinstance(self.api, str):
            raise _ProfileUnavailable(self.api)
        return self.api

    def _require_body(self, component: KubeComponent, response: HttpResponse | FetchedPage) -> bytes:
        if response.status != 200:
            problem = explain_http_error(component, response.status, response.body, self.kind)
            raise _ProfileUnavailable(problem.reason, problem.remedy)
        return response.body

    def _record_kubelet(self, api: ApiAccess, host: Host) -> RawProfile:
        node = api.find_node(host)
        if node is None:
            reason = api.nodes if isinstance(api.nodes, str) else "this host is not a node of the cluster"
            raise _ProfileUnavailable(reason)
        path = f"/api/v1/nodes/{quote(node.name, safe='')}/proxy{self._request_path}"
        response = self._fetch_profile(api.servers.get_endpoint_target(), path)
        return RawProfile(self._require_body(KubeComponent.KUBELET, response), node.kubelet_version)

    def _record_api_server(self, api: ApiAccess, host: Host) -> RawProfile:
        if host.name == API_ENDPOINT_SOURCE:
            target: ApiTarget | None = api.servers.get_endpoint_target()
        elif host.apiserver_url is None:
            reason = "the inventory has no apiserver_url for this host"
            raise _ProfileUnavailable(reason, "set apiserver_url; see `stressor docs inventory`")
        else:
            target = api.servers.select_access(host.name).target
        if target is None:
            raise _ProfileUnavailable("this server does not accept the kubeconfig's identity")
        data = self._require_body(KubeComponent.API_SERVER, self._fetch_profile(target, self._request_path))
        return RawProfile(data, _fetch_api_version(target))

    def _fetch_profile(self, target: ApiTarget, path: str) -> HttpResponse:
        status, body = fetch_path(target, path, deadline_s=self._limit_s, limit_bytes=MAX_GZIP_BYTES)
        return HttpResponse(status, body, reusable=False)

    def _record_etcd(self, host: Host) -> RawProfile:
        """Authenticate with a client certificate from etcd's host, such as the one for health checks."""
        member = self.etcd_members[host.name]
        files, gateway = member.client_files, member.gateway
        if files is None or gateway is None:
            reason = member.problem or "no client certificate found for etcd"
            raise _ProfileUnavailable(reason, "stressor diagnose")
        with closing(self._log_in(host)) as remote:
            tls = load_client_tls(remote, files)
            if isinstance(tls, str):
                raise _ProfileUnavailable(tls)
            tls_files = TlsFilePaths(*resolve_host_paths(files, member.distro))
            endpoint = HostEndpoint(gateway.address, gateway.port, tls, tls_files)
            response = request_endpoint(remote, endpoint, self._request_path, deadline_s=self._limit_s)
        if isinstance(response, FetchFailed):
            raise _ProfileUnavailable(response.detail)
        if not isinstance(response, FetchedPage):
            raise _build_unreachable_error(response)
        version = member.status[-1].version if member.status else ""
        return RawProfile(self._require_body(KubeComponent.ETCD, response), version)

    def _record_on_secure_port(self, api: ApiAccess, component: KubeComponent, host: Host) -> RawProfile:
        """Profile the controller manager or scheduler.

        Their certificates are self-signed and cannot be verified, so a token is sent only to a port that root owns.
        """
        port = self.ports[component]
        with closing(self._log_in(host)) as remote:
            rows = _list_listeners(remote)
            listener = model.find_port_owner(rows, port)
            if listener is None:
                reason = f"nothing listens on port {port}" if rows else "cannot list the host's listening ports"
                raise _ProfileUnavailable(reason, absent=bool(rows))
            if api.sends_token and listener.uid != 0:
                reason = f"port {port} belongs to uid {listener.uid}, not to root, so the token was not sent"
                raise _ProfileUnavailable(reason, "use a kubeconfig with a client certificate")
            endpoint = HostEndpoint(listener.address, port, api.unverified_tls)
            stream = endpoint.open_tunnel(remote, LOGIN_TIMEOUT_S)
            if isinstance(stream, Unreachable | TimedOut):
                raise _build_unreachable_error(stream)
            # The process may have exited since the first check, and another may have taken its port.
            if api.sends_token and model.find_port_owner(_list_listeners(remote), port) != listener:
                stream.close()
                raise _ProfileUnavailable(f"port {port} changed its owner, so the token was not sent")
            response = self._request_on_stream(api, stream, endpoint)
        return RawProfile(self._require_body(component, response))

    def _request_on_stream(self, api: ApiAccess, stream: Stream, endpoint: HostEndpoint) -> HttpResponse:
        try:
            # The handshake happens with the first write; the certificate is not inspected.
            return http_request(
                TlsStream(stream, api.unverified_tls),
                "GET",
                self._request_path,
                host=endpoint.netloc,
                deadline_s=self._limit_s,
                limit_bytes=MAX_GZIP_BYTES,
                headers=api.headers,
            )
        finally:
            stream.close()


def _list_listeners(remote: Remote) -> str:
    """Return the host's listening sockets as /proc/net/tcp rows."""
    rows = run_query(remote, HostQuery(model.LIST_LISTENERS_ARGV, str), LOGIN_TIMEOUT_S)
    if isinstance(rows, QueryFailure):
        raise _build_unreachable_error(rows.outcome)
    return rows


def _fetch_api_version(target: ApiTarget) -> str:
    """Return the API server's version, or empty if unknown. Any user may read /version."""
    try:
        _, body = fetch_path(target, "/version", deadline_s=VERSION_TIMEOUT_S, limit_bytes=MAX_VERSION_BYTES)
        return str(json.loads(body)["gitVersion"])
    except KubeError, ValueError, KeyError, TypeError:
        return ""


def _build_unreachable_error(outcome: CommandOutcome) -> _ProfileUnavailable:
    if isinstance(outcome, Unreachable):
        return _ProfileUnavailable(f"unreachable: {outcome.reason}: {outcome.detail}")
    return _ProfileUnavailable("SSH timed out")


def _run_in_background(
    work: Callable[[], RawProfile | ProfileProblem], name: str
) -> Future[RawProfile | ProfileProblem]:
    """Run `work` on a daemon thread, so that Ctrl-C does not wait for a profile."""
    future: Future[RawProfile | ProfileProblem] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - re-raised in the waiting thread
            future.set_exception(error)

    threading.Thread(target=run, name=f"profile {name}", daemon=True).start()
    return future
