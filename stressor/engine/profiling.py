"""Record CPU profiles of a cluster's components in parallel.

Kubelets and API servers are reached through the API. etcd, the controller manager and the scheduler listen only on
their host and are reached over SSH. A failure is reported and does not affect the others.
"""

import json
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import assert_never
from urllib.parse import quote

from stressor.core.quorum import list_etcd_hosts
from stressor.engine.api_page import Api, page
from stressor.engine.diagnose import EtcdDiagnoser
from stressor.engine.etcd_tls import load_client_tls, resolve_host_paths
from stressor.errors import KubeError, RemoteError
from stressor.framing import host_port
from stressor.model import Host, Role
from stressor.probes import port_owner
from stressor.profiles.components import Component, Problem, refusal
from stressor.profiles.wire import MOST_GZIP_BYTES
from stressor.remote.base import CommandOutcome, Completed, Remote, Stream, TimedOut, Unreachable
from stressor.remote.deadline import Deadline
from stressor.remote.endpoint import Endpoint, Files, ask
from stressor.remote.http import HttpAnswer, get
from stressor.remote.scrape import NoPage, Page
from stressor.remote.tls import TlsStream

PATH = "/debug/pprof/profile"
PORTS: Mapping[Component, int] = {Component.CONTROLLERS: 10257, Component.SCHEDULER: 10259}
"""The default --secure-port (kubernetes, cmd/kube-controller-manager and cmd/kube-scheduler)."""
LOGIN_S = 14.0
VERSION_S = 5.0
VERSION_BYTES = 65536
MARGIN_S = 20.0
"""Added to the recording time for handshakes and the transfer of a few hundred KB."""
MOST_S = 120.0
"""Added to the recording time for all setup: SSH logins on each route, and finding etcd's certificate."""
_ANYWHERE = frozenset({Role.CONTROL_PLANE, Role.WORKER})

Connect = Callable[[Host, int], Remote]


@dataclass(frozen=True, slots=True)
class Target:
    """One component on one host."""

    component: Component
    host: Host


@dataclass(frozen=True, slots=True)
class Profiled:
    """A raw profile and the program's version (empty if unknown)."""

    data: bytes = field(repr=False)
    version: str = ""


class _NoProfile(Exception):
    """Carries a ProfileProblem up to `ProfileRecorder.record_target`."""

    def __init__(self, problem: Problem) -> None:
        super().__init__(problem.why)
        self.problem = problem


def targets(hosts: Sequence[Host], components: Collection[Component], names: Collection[str]) -> tuple[Target, ...]:
    """List each component on the hosts where it may run, limited to `names` if given.

    Bystanders belong to other clusters and are never profiled.
    """
    plane = [host for host in hosts if Role.CONTROL_PLANE in host.roles]
    places: Mapping[Component, Sequence[Host]] = {
        Component.KUBELET: [host for host in hosts if host.roles & _ANYWHERE],
        Component.ETCD: list_etcd_hosts(hosts),
    }
    return tuple(
        Target(component, host)
        for component in Component
        if component in components
        for host in places.get(component, plane)
        if not names or host.name in names
    )


@dataclass(frozen=True, slots=True)
class Recorder:
    """Records each target for `seconds`.

    If the API is unavailable, `api` is the reason. `ports` are those of the controller manager and scheduler.
    `max_overhead_s` bounds the total extra wait, because a slow peer can exceed the timeouts of single steps.
    """

    api: Api | str
    connect: Connect
    seconds: int
    most_s: float = MOST_S
    ports: Mapping[Component, int] = field(default_factory=lambda: PORTS)

    def all(self, wanted: Sequence[Target]) -> Iterator[tuple[Target, Profiled | Problem]]:
        """Record all targets in parallel, so they see the same load. Yields the results in order."""
        deadline = Deadline.after(self.seconds + self.most_s)
        begun = [_begin(partial(self.one, target), str(target.component)) for target in wanted]
        for target, future in zip(wanted, begun, strict=True):
            try:
                found = future.result(deadline.remaining_s())
            except TimeoutError:
                found = Problem(f"timed out after {self.seconds + self.most_s:.0f} s")
            yield target, found

    def one(self, target: Target) -> Profiled | Problem:
        try:
            return self._recorded(target.component, target.host)
        except _NoProfile as error:
            return error.problem
        except TimeoutError:
            return Problem(f"no complete response within {self._limit_s:.0f} s")
        except (KubeError, RemoteError) as error:
            return Problem(str(error))

    def _recorded(self, component: Component, host: Host) -> Profiled:
        match component:
            case Component.KUBELET:
                return self._kubelet(self._api(), host)
            case Component.API_SERVER:
                return self._api_server(self._api(), host)
            case Component.ETCD:
                return self._etcd(host)
            case Component.CONTROLLERS | Component.SCHEDULER:
                return self._beside(self._api(), component, host)
            case _:
                assert_never(component)

    @property
    def _asked(self) -> str:
        return f"{PATH}?seconds={self.seconds}"

    @property
    def _limit_s(self) -> float:
        return self.seconds + MARGIN_S

    def _api(self) -> Api:
        if isinstance(self.api, str):
            raise _NoProfile(Problem(self.api))
        return self.api

    def _kubelet(self, api: Api, host: Host) -> Profiled:
        node = api.node(host)
        if node is None:
            told = api.nodes if isinstance(api.nodes, str) else "this host is not a node of the cluster"
            raise _NoProfile(Problem(told))
        path = f"/api/v1/nodes/{quote(node.name, safe='')}/proxy{self._asked}"
        found = self._page(api, api.url, path)
        return Profiled(_profile(Component.KUBELET, found.status, found.body), node.kubelet_version)

    def _api_server(self, api: Api, host: Host) -> Profiled:
        if host.apiserver_url is None:
            why = "the inventory has no apiserver_url for this host"
            raise _NoProfile(Problem(why, "set apiserver_url; see docs/inventory.md"))
        found = self._page(api, host.apiserver_url, self._asked)
        data = _profile(Component.API_SERVER, found.status, found.body)
        return Profiled(data, _version(api, host.apiserver_url))

    def _page(self, api: Api, url: str, path: str) -> HttpAnswer:
        return page(api, url, path, deadline_s=self._limit_s, limit_bytes=MOST_GZIP_BYTES)

    def _etcd(self, host: Host) -> Profiled:
        """Authenticate with a client certificate from etcd's host, such as the one for health checks."""
        (own,) = EtcdDiagnoser(self.connect).collect_facts((host,))
        files, gateway = own.client_files, own.gateway
        if files is None or gateway is None:
            why = own.problem or "no client certificate found for etcd"
            raise _NoProfile(Problem(why, "stressor diagnose"))
        with self._inside(host, ("true",)) as (remote, _):
            tls = load_client_tls(remote, files)
            if isinstance(tls, str):
                raise _NoProfile(Problem(tls))
            papers = Files(*resolve_host_paths(files, own.distro))
            at = Endpoint(gateway.address, gateway.port, tls, papers)
            found = ask(remote, at, self._asked, deadline_s=self._limit_s)
        if isinstance(found, NoPage):
            raise _NoProfile(Problem(found.detail))
        if not isinstance(found, Page):
            raise _unreached(found)
        version = own.status[-1].version if own.status else ""
        return Profiled(_profile(Component.ETCD, found.status, found.body), version)

    def _beside(self, api: Api, component: Component, host: Host) -> Profiled:
        """Profile the controller manager or scheduler.

        Their certificates are self-signed and cannot be verified, so a token is sent only to a port that root owns.
        """
        port = self.ports[component]
        with self._inside(host, port_owner.ARGV) as (remote, outcome):
            rows = _rows(outcome)
            found = port_owner.owner(rows, port)
            if found is None:
                why = f"nothing listens on port {port}" if rows else "cannot list the host's listening ports"
                raise _NoProfile(Problem(why, absent=bool(rows)))
            if api.shows_token and found.uid != 0:
                why = f"port {port} belongs to uid {found.uid}, not to root, so the token was not sent"
                raise _NoProfile(Problem(why, "use a kubeconfig with a client certificate"))
            at = Endpoint(found.address, port, api.unproven)
            stream = at.opened_by(remote, LOGIN_S)
            if isinstance(stream, Unreachable | TimedOut):
                raise _unreached(stream)
            # The process may have exited since the first check, and another may have taken its port.
            again = remote.run(port_owner.ARGV, deadline_s=LOGIN_S) if api.shows_token else outcome
            if port_owner.owner(_rows(again), port) != found:
                stream.close()
                raise _NoProfile(Problem(f"port {port} changed its owner, so the token was not sent"))
            answer = self._spoken(api, stream, at)
        return Profiled(_profile(component, answer.status, answer.body))

    def _spoken(self, api: Api, stream: Stream, at: Endpoint) -> HttpAnswer:
        try:
            # The handshake happens with the first write; the certificate is not inspected.
            return get(
                TlsStream(stream, api.unproven),
                self._asked,
                host=host_port(at.here, at.port),
                deadline_s=self._limit_s,
                limit_bytes=MOST_GZIP_BYTES,
                headers=api.headers,
            )
        finally:
            stream.close()

    @contextmanager
    def _inside(self, host: Host, argv: Sequence[str]) -> Iterator[tuple[Remote, CommandOutcome]]:
        """Connect on the first route that works, or else the last one, and yield the outcome of `argv`."""
        remote = self.connect(host, 0)
        outcome = remote.run(argv, deadline_s=LOGIN_S)
        for route in range(1, len(host.routes)):
            if isinstance(outcome, Completed):
                break
            remote.close()
            remote = self.connect(host, route)
            outcome = remote.run(argv, deadline_s=LOGIN_S)
        try:
            yield remote, outcome
        finally:
            remote.close()


def _rows(outcome: CommandOutcome) -> str:
    """Return the host's listening sockets as /proc/net/tcp rows."""
    if not isinstance(outcome, Completed):
        raise _unreached(outcome)
    return outcome.stdout.decode("ascii", "replace")


def _version(api: Api, url: str) -> str:
    """Return the API server's version, or empty if unknown. Any user may read /version."""
    try:
        found = page(api, url, "/version", deadline_s=VERSION_S, limit_bytes=VERSION_BYTES)
        return str(json.loads(found.body)["gitVersion"])
    except (KubeError, ValueError, KeyError, TypeError):
        return ""


def _profile(component: Component, status: int, body: bytes) -> bytes:
    if status != 200:
        raise _NoProfile(refusal(component, status, body))
    return body


def _unreached(outcome: CommandOutcome) -> _NoProfile:
    if isinstance(outcome, Unreachable):
        return _NoProfile(Problem(f"unreachable: {outcome.reason}: {outcome.detail}"))
    return _NoProfile(Problem("SSH timed out"))


def _begin(work: Callable[[], Profiled | Problem], name: str) -> Future[Profiled | Problem]:
    """Run `work` on a daemon thread, so that Ctrl-C does not wait for a profile."""
    future: Future[Profiled | Problem] = Future()

    def do() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - re-raised in the waiting thread
            future.set_exception(error)

    threading.Thread(target=do, name=f"profile {name}", daemon=True).start()
    return future
