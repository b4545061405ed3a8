"""Profiling over real TLS on loopback: kubelets, API servers, and components on a host's secure port."""

import re
import socket
import ssl
import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from stressor.engine.api_page import Api, api_of
from stressor.engine.profiling import Profiled, Recorder, Target, targets
from stressor.model import Host, Role, Route, Transport
from stressor.profiles.components import ROLE, Component, Problem
from stressor.remote.base import CommandOutcome, Completed
from stressor.remote.local import LocalRemote
from stressor.testing.kube import FakeKube, MemoryApi
from tests.contract.kube.test_kube_client import read_request
from tests.contract.kube.test_readyz import GOOD, LOOPBACK, login, make_key_pair, serve_tls
from tests.profiles.recorded import FIXTURES
from tests.sshd import free_port

PROFILE = (FIXTURES / "before.pb.gz").read_bytes()
ASKED = "/debug/pprof/profile?seconds=1"
KUBELETS = f"/api/v1/nodes/w-1/proxy{ASKED}"
HOST = Host(
    "w-1",
    (Route("10.0.0.1"),),
    frozenset({Role.CONTROL_PLANE, Role.WORKER}),
    transport=Transport.LOCAL,
)
OWN = make_key_pair(LOOPBACK)
"""A self-signed certificate."""


def said(status: int, body: bytes) -> bytes:
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n" % (status, len(body)) + body


@dataclass
class Pages:
    """Serves responses by path and records the requests."""

    pages: Mapping[str, bytes]
    heard: list[bytes] = field(default_factory=list)

    def __call__(self, stream: ssl.SSLSocket) -> None:
        self.heard.append(read_request(stream))
        path = self.heard[-1].split(b" ")[1].decode()
        stream.sendall(self.pages.get(path, said(404, b"404 page not found\n")))

    @property
    def paths(self) -> list[str]:
        return [one.split(b" ")[1].decode() for one in self.heard]


class Here(LocalRemote):
    """This machine, with the owner of every listening socket replaced by a given uid."""

    def __init__(self, host: Host, *uids: int) -> None:
        """`uids` are used one per call; the last one repeats."""
        super().__init__(host)
        self._uids = list(uids)

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        outcome = super().run(argv, deadline_s=deadline_s, stdin=stdin)
        assert isinstance(outcome, Completed)
        uid = self._uids.pop(0) if len(self._uids) > 1 else self._uids[0]
        rows = re.sub(rb"( 0A (?:\S+ +){3})\d+", rb"\g<1>%d" % uid, outcome.stdout)
        return replace(outcome, stdout=rows)


def api(url: str, **user: str) -> Api:
    memory = MemoryApi()
    memory.add_node("w-1")
    return api_of(login(GOOD, server=url, user=user), FakeKube(memory), (HOST,))


def recorder(own: Api | str, uid: int = 0, port: int = 1) -> Recorder:
    ports = dict.fromkeys((Component.CONTROLLERS, Component.SCHEDULER), port)
    return Recorder(own, lambda host, _: Here(host, uid), 1, ports=ports)


def why(found: Profiled | Problem) -> str:
    assert isinstance(found, Problem), found
    return found.why


def test_a_kubelet_is_asked_through_the_api_and_an_api_server_itself(tmp_path: Path) -> None:
    version = b'{"gitVersion": "v1.36.2"}'
    pages = Pages({KUBELETS: said(200, PROFILE), ASKED: said(200, PROFILE), "/version": said(200, version)})
    with serve_tls(GOOD, tmp_path, pages) as url:
        record = recorder(api(url, token="open"))
        kubelet = record.one(Target(Component.KUBELET, HOST))
        itself = record.one(Target(Component.API_SERVER, replace(HOST, apiserver_url=url)))
    assert kubelet == Profiled(PROFILE, "v1.36.0")
    assert itself == Profiled(PROFILE, "v1.36.2")
    assert pages.paths == [KUBELETS, ASKED, "/version"]
    assert all(b"Bearer open\r\n" in one for one in pages.heard)


def test_who_may_not_is_told_the_role_and_the_others_go_on(tmp_path: Path) -> None:
    pages = Pages({KUBELETS: said(403, b"{}"), ASKED: said(200, PROFILE)})
    with serve_tls(GOOD, tmp_path, pages) as url:
        host = replace(HOST, apiserver_url=url)
        wanted = targets((host,), (Component.KUBELET, Component.API_SERVER), ())
        found = dict(recorder(api(url)).all(wanted))
    assert found[wanted[0]] == Problem("forbidden: these credentials may not get nodes/proxy", ROLE)
    assert found[wanted[1]] == Profiled(PROFILE)


def test_a_page_without_an_end_is_given_up(tmp_path: Path) -> None:
    def pour(stream: ssl.SSLSocket) -> None:
        read_request(stream)
        stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n")
        for _ in range(99):
            stream.sendall(b"x" * 2**20)

    with serve_tls(GOOD, tmp_path, pour) as url:
        found = recorder(api(url)).one(Target(Component.KUBELET, HOST))
    assert "longer than 8388608 bytes" in why(found)


@pytest.fixture
def controllers(tmp_path: Path) -> Iterator[tuple[Pages, int]]:
    """A server with a self-signed certificate, and its port."""
    pages = Pages({ASKED: said(200, PROFILE)})
    with serve_tls(OWN, tmp_path, pages) as url:
        yield pages, int(url.rpartition(":")[2])


def test_controllers_are_found_on_their_hosts_loopback(controllers: tuple[Pages, int]) -> None:
    pages, port = controllers
    record = recorder(api("https://127.0.0.1:1", token="open"), port=port)
    assert record.one(Target(Component.CONTROLLERS, HOST)) == Profiled(PROFILE)
    assert b"Bearer open\r\n" in pages.heard[0]


def test_a_token_is_shown_to_no_program_but_roots(controllers: tuple[Pages, int]) -> None:
    """The certificate cannot be verified, and any user can take the port while the scheduler is down."""
    pages, port = controllers
    with_token = recorder(api("https://127.0.0.1:1", token="open"), uid=1000, port=port)
    assert "belongs to uid 1000" in why(with_token.one(Target(Component.SCHEDULER, HOST)))
    assert pages.heard == []
    without = recorder(api("https://127.0.0.1:1"), uid=1000, port=port)
    assert without.one(Target(Component.SCHEDULER, HOST)) == Profiled(PROFILE)


def test_a_port_that_changes_hands_meanwhile_hears_no_token(controllers: tuple[Pages, int]) -> None:
    """The controller manager exits, and another user takes its port."""
    pages, port = controllers
    ports = {Component.CONTROLLERS: port}
    record = Recorder(api("https://127.0.0.1:1", token="open"), swapped, 1, ports=ports)
    assert "changed its owner" in why(record.one(Target(Component.CONTROLLERS, HOST)))
    assert pages.heard == []


def swapped(host: Host, _: int) -> Here:
    return Here(host, 0, 1000)


def test_nobody_is_waited_for_without_an_end() -> None:
    class Hung(LocalRemote):
        def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
            threading.Event().wait(5.0)
            raise AssertionError("must not be waited for")

    record = Recorder(api("https://127.0.0.1:1"), lambda host, _: Hung(host), 0, most_s=0.1)
    ((_, found),) = record.all((Target(Component.SCHEDULER, HOST),))
    assert why(found) == "timed out after 0 s"


def test_a_client_certificate_is_shown(tmp_path: Path) -> None:
    """kubeadm's admin kubeconfig has one."""
    names = {"own": OWN.certificate + OWN.key, "cert": GOOD.certificate, "key": GOOD.key}
    files = {name: tmp_path / name for name in names}
    for name, text in names.items():
        files[name].write_bytes(text)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files["own"])
    context.load_verify_locations(files["cert"])
    context.verify_mode = ssl.CERT_REQUIRED

    def serve(listener: socket.socket) -> None:
        plain, _ = listener.accept()
        with context.wrap_socket(plain, server_side=True) as stream:
            Pages({ASKED: said(200, PROFILE)})(stream)

    user = {"client-certificate": str(files["cert"]), "client-key": str(files["key"])}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, args=(listener,))
        thread.start()
        record = recorder(api("https://127.0.0.1:1", **user), port=listener.getsockname()[1])
        assert record.one(Target(Component.CONTROLLERS, HOST)) == Profiled(PROFILE)
        thread.join()


def test_what_runs_nowhere_is_absent_and_not_a_failure() -> None:
    found = recorder(api("https://127.0.0.1:1"), port=free_port()).one(Target(Component.SCHEDULER, HOST))
    assert isinstance(found, Problem)
    assert found.absent


def test_without_an_api_its_reason_is_told() -> None:
    assert why(recorder("no kubeconfig").one(Target(Component.KUBELET, HOST))) == "no kubeconfig"


def test_a_server_that_is_away_is_told_as_such() -> None:
    found = recorder(api(f"https://127.0.0.1:{free_port()}")).one(Target(Component.KUBELET, HOST))
    assert "refused" in why(found)


def test_components_are_sought_where_they_run() -> None:
    worker = Host("w-2", (Route("10.0.0.2"),), frozenset({Role.WORKER}))
    other = Host("b-1", (Route("10.0.0.3"),), frozenset({Role.BYSTANDER}))
    found = targets((HOST, worker, other), tuple(Component), ())
    assert [(one.component, one.host.name) for one in found] == [
        (Component.KUBELET, "w-1"),
        (Component.KUBELET, "w-2"),
        (Component.API_SERVER, "w-1"),
        (Component.ETCD, "w-1"),
        (Component.CONTROLLERS, "w-1"),
        (Component.SCHEDULER, "w-1"),
    ]
    assert targets((HOST, worker, other), tuple(Component), ("w-2",)) == (found[1],)
