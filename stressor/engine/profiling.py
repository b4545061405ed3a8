"""Recording CPU profiles of a cluster's own programs, all at the same time.

Kubelets and API servers are asked over the API; etcd, controllers and scheduler over SSH, because
they listen on their own host only. Who cannot be profiled says why, and keeps nobody from the rest.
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

from stressor.core.quorum import etcd_hosts
from stressor.engine.api_page import Api, page
from stressor.engine.diagnose import Diagnoser
from stressor.engine.etcd_tls import client_tls, resolve_host_paths
from stressor.errors import KubeError, RemoteError
from stressor.framing import host_port
from stressor.model import Host, Role
from stressor.probes import port_owner
from stressor.profiles.components import Component, Problem, refusal
from stressor.profiles.wire import MOST_GZIP_BYTES
from stressor.remote.base import Completed, Outcome, Remote, Stream, TimedOut, Unreachable
from stressor.remote.deadline import Deadline
from stressor.remote.endpoint import Endpoint, Files, ask
from stressor.remote.http import HttpAnswer, get
from stressor.remote.scrape import NoPage, Page
from stressor.remote.tls import TlsStream

PATH = "/debug/pprof/profile"
PORTS: Mapping[Component, int] = {Component.CONTROLLERS: 10257, Component.SCHEDULER: 10259}
"""--secure-port of each, by default (kubernetes, cmd/kube-controller-manager,
cmd/kube-scheduler)."""
LOGIN_S = 14.0
VERSION_S = 5.0
VERSION_BYTES = 65536
MARGIN_S = 20.0
"""Beside the recording itself: handshakes, and the way back of some hundred KB."""
MOST_S = 120.0
"""Beside the recording, for all that is done on the way to it: logins by each route, and the search
for etcd's certificate."""
_ANYWHERE = frozenset({Role.CONTROL_PLANE, Role.WORKER})

Connect = Callable[[Host, int], Remote]


@dataclass(frozen=True, slots=True)
class Target:
    """One component on one host."""

    component: Component
    host: Host


@dataclass(frozen=True, slots=True)
class Profiled:
    """A profile as it came, and the version of the program; empty: not known."""

    data: bytes = field(repr=False)
    version: str = ""


class _NoProfile(Exception):
    """Carries a Problem from where it is found to `Recorder.one`."""

    def __init__(self, problem: Problem) -> None:
        super().__init__(problem.why)
        self.problem = problem


def targets(hosts: Sequence[Host], components: Collection[Component], names: Collection[str]) -> tuple[Target, ...]:
    """What is profiled: each of `components` where it may run, on the hosts of these `names`
    (empty: on all). Bystanders belong to other clusters."""
    plane = [host for host in hosts if Role.CONTROL_PLANE in host.roles]
    places: Mapping[Component, Sequence[Host]] = {
        Component.KUBELET: [host for host in hosts if host.roles & _ANYWHERE],
        Component.ETCD: etcd_hosts(hosts),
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
    """Records each for `seconds`. `api` is a text where there is none: why. `ports` are those of
    controllers and scheduler. Nobody is waited for longer than `most_s` beside that: each step has
    a time of its own, but a peer that trickles may pass it."""

    api: Api | str
    connect: Connect
    seconds: int
    most_s: float = MOST_S
    ports: Mapping[Component, int] = field(default_factory=lambda: PORTS)

    def all(self, wanted: Sequence[Target]) -> Iterator[tuple[Target, Profiled | Problem]]:
        """Each with what came of it, in the order of `wanted`. All are recorded at once: they see
        the same load, and it takes no longer than one."""
        deadline = Deadline.after(self.seconds + self.most_s)
        begun = [_begin(partial(self.one, target), str(target.component)) for target in wanted]
        for target, future in zip(wanted, begun, strict=True):
            try:
                found = future.result(deadline.remaining_s())
            except TimeoutError:
                found = Problem(f"no end within {self.seconds + self.most_s:.0f} s")
            yield target, found

    def one(self, target: Target) -> Profiled | Problem:
        """Record one."""
        try:
            return self._recorded(target.component, target.host)
        except _NoProfile as error:
            return error.problem
        except TimeoutError:
            return Problem(f"no whole answer within {self._limit_s:.0f} s")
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
            told = api.nodes if isinstance(api.nodes, str) else "no node of the cluster is this host"
            raise _NoProfile(Problem(told))
        path = f"/api/v1/nodes/{quote(node.name, safe='')}/proxy{self._asked}"
        found = self._page(api, api.url, path)
        return Profiled(_profile(Component.KUBELET, found.status, found.body), node.kubelet_version)

    def _api_server(self, api: Api, host: Host) -> Profiled:
        if host.apiserver_url is None:
            why = "the inventory does not say where it listens"
            raise _NoProfile(Problem(why, "apiserver_url: docs/inventory.md"))
        found = self._page(api, host.apiserver_url, self._asked)
        data = _profile(Component.API_SERVER, found.status, found.body)
        return Profiled(data, _version(api, host.apiserver_url))

    def _page(self, api: Api, url: str, path: str) -> HttpAnswer:
        return page(api, url, path, deadline_s=self._limit_s, limit_bytes=MOST_GZIP_BYTES)

    def _etcd(self, host: Host) -> Profiled:
        """By a certificate that lies on its own host, as that for health checks."""
        (own,) = Diagnoser(self.connect).ask((host,))
        files, gateway = own.client_files, own.gateway
        if files is None or gateway is None:
            why = own.problem or "not known which certificate it accepts"
            raise _NoProfile(Problem(why, "stressor diagnose"))
        with self._inside(host, ("true",)) as (remote, _):
            tls = client_tls(remote, files)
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
        """Controllers and scheduler make their certificates themselves, so that nobody can vouch
        for them: a token is shown to a program of root's alone."""
        port = self.ports[component]
        with self._inside(host, port_owner.ARGV) as (remote, outcome):
            rows = _rows(outcome)
            found = port_owner.owner(rows, port)
            if found is None:
                why = f"nobody listens on port {port}" if rows else "who listens there is not known"
                raise _NoProfile(Problem(why, absent=bool(rows)))
            if api.shows_token and found.uid != 0:
                why = f"port {port} belongs to uid {found.uid}, not to root: it is shown no token"
                raise _NoProfile(Problem(why, "a kubeconfig with a client certificate"))
            at = Endpoint(found.address, port, api.unproven)
            stream = at.opened_by(remote, LOGIN_S)
            if isinstance(stream, Unreachable | TimedOut):
                raise _unreached(stream)
            # It may have ended after the first look, and anybody have taken its port.
            again = remote.run(port_owner.ARGV, deadline_s=LOGIN_S) if api.shows_token else outcome
            if port_owner.owner(_rows(again), port) != found:
                stream.close()
                raise _NoProfile(Problem(f"port {port} changed hands: it is shown no token"))
            answer = self._spoken(api, stream, at)
        return Profiled(_profile(component, answer.status, answer.body))

    def _spoken(self, api: Api, stream: Stream, at: Endpoint) -> HttpAnswer:
        try:
            # The handshake comes with the first byte: nothing is to be read off the certificate.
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
    def _inside(self, host: Host, argv: Sequence[str]) -> Iterator[tuple[Remote, Outcome]]:
        """The first route that leads there, with what `argv` said; else the last one."""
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


def _rows(outcome: Outcome) -> str:
    """What the kernel says of a host's listeners."""
    if not isinstance(outcome, Completed):
        raise _unreached(outcome)
    return outcome.stdout.decode("ascii", "replace")


def _version(api: Api, url: str) -> str:
    """Of an API server. Every login may ask for it; without an answer it is not known."""
    try:
        found = page(api, url, "/version", deadline_s=VERSION_S, limit_bytes=VERSION_BYTES)
        return str(json.loads(found.body)["gitVersion"])
    except (KubeError, ValueError, KeyError, TypeError):
        return ""


def _profile(component: Component, status: int, body: bytes) -> bytes:
    if status != 200:
        raise _NoProfile(refusal(component, status, body))
    return body


def _unreached(outcome: Outcome) -> _NoProfile:
    if isinstance(outcome, Unreachable):
        return _NoProfile(Problem(f"not reached: {outcome.reason}: {outcome.detail}"))
    return _NoProfile(Problem("no answer over SSH"))


def _begin(work: Callable[[], Profiled | Problem], name: str) -> Future[Profiled | Problem]:
    """Do `work` in a thread that keeps no process from ending: Ctrl-C waits for no profile."""
    future: Future[Profiled | Problem] = Future()

    def do() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - raised again by the thread that waits
            future.set_exception(error)

    threading.Thread(target=do, name=f"profile {name}", daemon=True).start()
    return future
