"""Choose, once for each API server, how it is reached and with which identity. All requests to it start here.

In order of preference: directly with the kubeconfig's identity, through the host's SSH connection with that identity,
and with a certificate from the host: through SSH, or directly if sshd forbids forwarding. That certificate serves only
health probes, so other requests then go to the kubeconfig's endpoint.
"""

import math
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from urllib.parse import urlsplit

from stressor.access.kube.apiserver import ACCESS_DENIED_STATUSES, HealthProbe
from stressor.access.kube.connection import ApiServerCredentials, ApiTarget, build_endpoint_target, load_credentials
from stressor.access.kube.dialers import dial_directly, dial_through_ssh
from stressor.access.kube.host_credentials import list_host_kubeconfigs, load_host_probe
from stressor.access.kube.model import CredentialError, KubeLogin, KubeRefused, UntrustedServerError
from stressor.access.ssh.base import LOOPBACK, Remote, Stream, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.errors import ConfigError, KubeError, RemoteError
from stressor.base.model.hosts import Host, Inventory, Transport
from stressor.base.model.plans import Plan
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.rate_limit import is_apiserver_load
from stressor.engine.controller.traits import TraitsByKind
from stressor.safety.cluster.api_checks import THROUGH_SSH, ApiProblem, ReadyzResult
from stressor.safety.cluster.connect import API_DEADLINE_S, load_inventory_credentials

DIRECT_CONNECT_S = 1.5
"""How long a dropped port delays the choice. It allows for one lost SYN, which is repeated after 1 s."""
DIRECT_KEEP_S = 10.0
"""A direct connection is replaced after this time, to notice a server that answers but accepts no new clients.
Other connections stay: a new tunnel costs the host too much, and a load balancer would choose another server."""
FORWARD_CONNECT_S = 3.0
LOGIN_S = 14.0
MAX_CONCURRENT_SELECTIONS = 16
_IDENTITY_PROBLEMS = (ApiProblem.UNTRUSTED, ApiProblem.REJECTED)
"""The port answered, but the kubeconfig's CA or credential does not belong to the server."""


@dataclass(frozen=True, slots=True)
class ApiServerAccess:
    """The chosen way to one API server, and the /readyz result that decided it.

    `target` is for requests with the kubeconfig's identity, and None if the server does not take them.
    `tunnel_address` is the server's address as seen from its host, and empty without a tunnel.
    """

    result: ReadyzResult
    probe: HealthProbe
    target: ApiTarget | None = None
    tunnel_address: str = ""


class ApiServers:
    """The API servers of an inventory. It connects on first use and keeps its SSH logins until `close`. Thread-safe.

    Without `login`, the inventory's kubeconfig is loaded. Methods that need it raise ConfigError or KubeError.
    """

    def __init__(
        self,
        inventory: Inventory,
        login: KubeLogin | None = None,
        connect: Callable[[Host], Remote] = connect_with_fallback,
    ) -> None:
        self._hosts = {host.name: host for host in inventory.hosts if host.apiserver_url}
        self.sources = (API_ENDPOINT_SOURCE, *self._hosts) if inventory.workers_only else tuple(self._hosts)
        """The names under which the servers report signals."""
        self._inventory, self._login, self._connect = inventory, login, connect
        self._credentials: ApiServerCredentials | None = None
        self._login_lock = threading.Lock()
        self._locks = {source: threading.Lock() for source in (API_ENDPOINT_SOURCE, *self._hosts)}
        self._selected: dict[str, ApiServerAccess] = {}
        self._load_targets: dict[str, ApiTarget] = {}
        self._remotes: list[Remote] = []

    def load_identity(self) -> tuple[KubeLogin, ApiServerCredentials]:
        """Return the kubeconfig's login and credentials, loading them once."""
        with self._login_lock:
            self._login = self._login or load_inventory_credentials(self._inventory)
            self._credentials = self._credentials or load_credentials(self._login)
            return self._login, self._credentials

    def get_endpoint_target(self) -> ApiTarget:
        """Return the target for the kubeconfig's own server."""
        return build_endpoint_target(*self.load_identity())

    def select_access(self, source: str) -> ApiServerAccess:
        """Return the access to one of `sources`. If no way works, its result says why."""
        with self._locks[source]:
            if source not in self._selected:
                host = self._hosts.get(source)
                self._selected[source] = self._probe_endpoint() if host is None else self._select_for_host(host)
            return self._selected[source]

    def select_all(self, sources: Iterable[str]) -> dict[str, ApiServerAccess]:
        """Select the access to several servers concurrently."""
        names = tuple(sources)
        with ThreadPoolExecutor(MAX_CONCURRENT_SELECTIONS, thread_name_prefix="api-access") as pool:
            list(pool.map(self.select_access, [name for name in names if name not in self._selected]))
        return {name: self._selected[name] for name in names}

    def probe_all(self) -> tuple[ReadyzResult, ...]:
        """Return each server's /readyz result. An unusable kubeconfig becomes a result too."""
        try:
            return tuple(access.result for access in self.select_all(self.sources).values())
        except (ConfigError, KubeError) as error:
            kind = ApiProblem.CREDENTIAL if isinstance(error, CredentialError) else ApiProblem.KUBECONFIG
            return tuple(ReadyzResult(source, None, problem=str(error), kind=kind) for source in self.sources)

    def get_probes(self, plan: Plan) -> dict[str, HealthProbe]:
        """Return the probes of the servers that `plan` monitors, by source."""
        sources = (source for source in self.sources if source in (API_ENDPOINT_SOURCE, *plan.guarded))
        return {source: access.probe for source, access in self.select_all(sources).items()}

    def get_load_source(self, node: str) -> str:
        """Return the source that takes the API load of a step's node. In workers-only mode the node has no server."""
        return node if node in self._hosts else API_ENDPOINT_SOURCE

    def get_load_target(self, node: str) -> ApiTarget:
        """Return the target for the API load of a step's node, which may be the kubeconfig's endpoint."""
        source = self.get_load_source(node)
        if source not in self._load_targets:
            self._load_targets[source] = self._open_load_target(source)
        return self._load_targets[source]

    def prepare(self, plan: Plan, traits: TraitsByKind) -> None:
        """Make every choice and SSH login that `plan` needs, so that none happens during the run."""
        self.get_probes(plan)
        api_steps = [step for step in expand_parts(plan.steps) if is_apiserver_load(step, traits)]
        for node in {node for step in api_steps for node in step.nodes}:
            self.get_load_target(node)

    def close(self) -> None:
        for access in tuple(self._selected.values()):
            access.probe.close()
        while self._remotes:
            self._remotes.pop().close()

    def _open_load_target(self, source: str) -> ApiTarget:
        """Load in a tunnel gets a separate SSH connection, so that it cannot delay the health probes."""
        access = self.select_access(source)
        if access.target is None:
            return self.get_endpoint_target()
        if not access.tunnel_address:
            return access.target
        remote = self._open_remote(self._hosts[source])
        # Log in now, while an SSH agent is known to work. A failure shows in the requests.
        remote.run(("true",), deadline_s=LOGIN_S)
        return replace(access.target, dial=partial(dial_through_ssh, remote, access.tunnel_address))

    def _open_remote(self, host: Host) -> Remote:
        remote = self._connect(host)
        self._remotes.append(remote)
        return remote

    def _probe_endpoint(self) -> ApiServerAccess:
        target = self.get_endpoint_target()
        way = f"through the kubeconfig's endpoint {target.url}"
        return _try_identity(API_ENDPOINT_SOURCE, target, way, keep_s=math.inf)

    def _select_for_host(self, host: Host) -> ApiServerAccess:
        target = ApiTarget(host.apiserver_url or "", self.load_identity()[1], _dial_briefly)
        direct = _try_identity(host.name, target, "directly", keep_s=DIRECT_KEEP_S)
        target.dial = dial_directly
        has_ssh = bool(host.routes) or host.transport is Transport.LOCAL
        if _is_usable(direct.result) or direct.result.kind is ApiProblem.CREDENTIAL or not has_ssh:
            return direct
        direct.probe.close()
        try:
            return self._select_with_ssh(host, target, direct.result)
        except (KubeError, RemoteError) as error:
            problem = f"{_describe_failure(direct.result)}; through SSH: {error}"
            kind = ApiProblem.FORWARDING if isinstance(error, _ForwardingForbidden) else direct.result.kind
            return replace(direct, result=replace(direct.result, problem=problem, kind=kind))

    def _select_with_ssh(self, host: Host, direct: ApiTarget, direct_result: ReadyzResult) -> ApiServerAccess:
        remote = self._open_remote(host)
        try:
            address = _find_listen_address(remote, direct.url)
        except _ForwardingForbidden:
            if direct_result.kind not in _IDENTITY_PROBLEMS:
                raise
            # The server is verified against the host's CA, so no other server is shown the host's certificate.
            return _select_host_identity(remote, direct, "directly", keep_s=DIRECT_KEEP_S)
        access = _select_tunnel(remote, address, direct, direct_result)
        return replace(access, result=replace(access.result, is_tunnelled=True))


def _select_tunnel(remote: Remote, address: str, direct: ApiTarget, direct_result: ReadyzResult) -> ApiServerAccess:
    target = replace(direct, dial=partial(dial_through_ssh, remote, address))
    result = direct_result
    if result.status is None:
        access = _try_identity(remote.host.name, target, THROUGH_SSH, keep_s=math.inf)
        result = access.result
        if result.kind not in _IDENTITY_PROBLEMS:
            return replace(access, tunnel_address=address)
        access.probe.close()
    try:
        return _select_host_identity(remote, target, THROUGH_SSH, keep_s=math.inf)
    except KubeError as error:
        problem = f"{_describe_failure(result)}; {error}"
        return ApiServerAccess(replace(result, problem=problem), HealthProbe(target))


class _ForwardingForbidden(RemoteError):
    """sshd does not allow TCP forwarding."""


def _dial_briefly(host: str, port: int, timeout_s: float) -> Stream:
    return dial_directly(host, port, min(timeout_s, DIRECT_CONNECT_S))


def _is_usable(result: ReadyzResult) -> bool:
    """An unready server is usable: it answered, and accepted the identity."""
    return result.status is not None and result.status not in ACCESS_DENIED_STATUSES


def _describe_failure(result: ReadyzResult) -> str:
    return result.problem or f"the kubeconfig's identity got HTTP {result.status}"


def _fetch_result(source: str, probe: HealthProbe, way: str) -> ReadyzResult:
    try:
        status, _, took_s = probe.fetch_readyz(API_DEADLINE_S)
    except KubeError as error:
        kinds = {CredentialError: ApiProblem.CREDENTIAL, UntrustedServerError: ApiProblem.UNTRUSTED}
        return ReadyzResult(source, None, None, str(error), kinds.get(type(error)), way)
    kind = ApiProblem.REJECTED if status in ACCESS_DENIED_STATUSES else None
    return ReadyzResult(source, status, took_s, "", kind, way, certificate=probe.server_certificate)


def _try_identity(source: str, target: ApiTarget, way: str, *, keep_s: float) -> ApiServerAccess:
    """Probe with the kubeconfig's identity. After a 401, try once more if a refresh gives another credential."""
    probe, credential_source = HealthProbe(target, keep_s=keep_s), target.credentials.source
    sent = credential_source.get_credential(API_DEADLINE_S)
    result = _fetch_result(source, probe, way)
    if result.status == HTTPStatus.UNAUTHORIZED and credential_source.replace_rejected(sent, API_DEADLINE_S):
        result = _fetch_result(source, probe, way)
    return ApiServerAccess(result, probe, target)


def _find_listen_address(remote: Remote, url: str) -> str:
    """Return the URL's address, or loopback if the host cannot reach it (a floating IP). Raises RemoteError."""
    parts = urlsplit(url)
    outcome: object = remote.run(("true",), deadline_s=LOGIN_S)
    addresses = () if isinstance(outcome, Unreachable | TimedOut) else (parts.hostname or LOOPBACK, LOOPBACK)
    for address in dict.fromkeys(addresses):
        outcome = stream = remote.forward(parts.port or 443, deadline_s=FORWARD_CONNECT_S, address=address)
        if not isinstance(stream, Unreachable | TimedOut):
            stream.close()
            return address
    if not isinstance(outcome, Unreachable):
        raise RemoteError("timed out")
    error_type = _ForwardingForbidden if outcome.reason is UnreachableReason.FORBIDDEN else RemoteError
    raise error_type(f"{outcome.reason}: {outcome.detail}")


def _select_host_identity(remote: Remote, target: ApiTarget, way: str, *, keep_s: float) -> ApiServerAccess:
    """Use the first of the host's kubeconfigs that may read both paths, or else the first that may read /readyz.

    A more powerful one is read only if those before it fall short. Raises KubeError if none works.
    """
    paths, problems = list_host_kubeconfigs(remote), list[str]()
    selected: ApiServerAccess | None = None
    for path in paths:
        try:
            probe = load_host_probe(remote, path, target.url, target.dial, keep_s=keep_s)
        except KubeError as error:
            problems.append(str(error))
            continue
        result = _fetch_result(remote.host.name, probe, f"{way}, with the host's {path}")
        if not _is_usable(result):
            problems.append(f"{path}: {result.problem or f'HTTP {result.status}'}")
        elif not _is_metrics_denied(probe):
            if selected is not None:
                selected.probe.close()
            return ApiServerAccess(result, probe)
        elif selected is None:
            selected = ApiServerAccess(result, probe)
            continue
        probe.close()
    if selected is None:
        raise KubeError("; ".join(problems) or "the host has no readable kubeconfig at a known path")
    return selected


def _is_metrics_denied(probe: HealthProbe) -> bool:
    """Read only the first line. Another failure is no reason to use a more powerful identity."""
    with suppress(KubeError), closing(probe.stream_metrics(API_DEADLINE_S)) as lines:
        try:
            next(lines, None)
        except KubeRefused as error:
            return error.status in ACCESS_DENIED_STATUSES
    return False
