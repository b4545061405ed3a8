"""Profiling over real TLS on loopback: kubelets, API servers, and components on a host's secure port."""

import re
import socket
import ssl
import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from stressor.access.ssh.base import CommandOutcome, Completed
from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host, Inventory, Role, Route, Transport
from stressor.measure.profiling.collector import (
    ApiAccess,
    ProfileRecorder,
    ProfileTarget,
    RawProfile,
    build_api_access,
    select_targets,
)
from stressor.measure.profiling.model import RBAC_COMMAND, KubeComponent, ProfileKind, ProfileProblem
from stressor.safety.cluster.api_servers import ApiServers
from tests.contract.kube.test_kube_client import read_request
from tests.contract.kube.test_readyz import GOOD, LOOPBACK, login, make_key_pair, serve_tls
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.support.pprof_fixtures import FIXTURES
from tests.support.sshd import free_port

PROFILE = (FIXTURES / "before.pb.gz").read_bytes()
PPROF_PATH = "/debug/pprof/profile?seconds=1"
KUBELET_PATH = f"/api/v1/nodes/w-1/proxy{PPROF_PATH}"
HOST = Host("w-1", (Route("10.0.0.1"),), frozenset({Role.CONTROL_PLANE, Role.WORKER}), transport=Transport.LOCAL)
SELF_SIGNED = make_key_pair(LOOPBACK)
"""A self-signed certificate."""


def build_response(status: int, body: bytes) -> bytes:
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n" % (status, len(body)) + body


@dataclass
class FakePages:
    """Serves responses by path and records the requests."""

    pages: Mapping[str, bytes]
    requests: list[bytes] = field(default_factory=list)

    def __call__(self, stream: ssl.SSLSocket) -> None:
        self.requests.append(read_request(stream))
        path = self.requests[-1].split(b" ")[1].decode()
        stream.sendall(self.pages.get(path, build_response(404, b"404 page not found\n")))

    @property
    def paths(self) -> list[str]:
        return [request.split(b" ")[1].decode() for request in self.requests]


class LocalHostWithUids(LocalRemote):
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


OPEN_SERVERS = []


@pytest.fixture(autouse=True)
def close_servers():
    yield
    while OPEN_SERVERS:
        OPEN_SERVERS.pop().close()


def build_access(url: str, **user: str) -> ApiAccess:
    memory = MemoryApi()
    memory.add_node("w-1")
    servers = ApiServers(Inventory("c", (replace(HOST, apiserver_url=url),)), login(GOOD, server=url, user=user))
    OPEN_SERVERS.append(servers)
    return build_api_access(servers, FakeKube(memory), (HOST,))


def build_recorder(access: ApiAccess | str, uid: int = 0, port: int = 1) -> ProfileRecorder:
    ports = dict.fromkeys((KubeComponent.CONTROLLERS, KubeComponent.SCHEDULER), port)
    return ProfileRecorder(access, lambda host, _: LocalHostWithUids(host, uid), 1, ports=ports)


def get_problem_reason(result: RawProfile | ProfileProblem) -> str:
    assert isinstance(result, ProfileProblem), result
    return result.reason


def test_kubelet_is_profiled_via_proxy_and_api_server_directly(tmp_path: Path) -> None:
    version = b'{"gitVersion": "v1.36.2"}'
    pages = FakePages(
        {
            KUBELET_PATH: build_response(200, PROFILE),
            PPROF_PATH: build_response(200, PROFILE),
            "/version": build_response(200, version),
        }
    )
    with serve_tls(GOOD, tmp_path, pages) as url:
        record = build_recorder(build_access(url, token="open"))
        kubelet = record.record_target(ProfileTarget(KubeComponent.KUBELET, HOST))
        api_server = record.record_target(ProfileTarget(KubeComponent.API_SERVER, replace(HOST, apiserver_url=url)))
    assert kubelet == RawProfile(PROFILE, "v1.36.0")
    assert api_server == RawProfile(PROFILE, "v1.36.2")
    assert pages.paths == [KUBELET_PATH, "/readyz", PPROF_PATH, "/version"]
    assert all(b"Bearer open\r\n" in request for request in pages.requests)


def test_forbidden_target_gets_rbac_hint_and_others_continue(tmp_path: Path) -> None:
    pages = FakePages({KUBELET_PATH: build_response(403, b"{}"), PPROF_PATH: build_response(200, PROFILE)})
    with serve_tls(GOOD, tmp_path, pages) as url:
        host = replace(HOST, apiserver_url=url)
        wanted = select_targets((host,), (KubeComponent.KUBELET, KubeComponent.API_SERVER), ())
        results = dict(build_recorder(build_access(url)).record_all(wanted))
    assert results[wanted[0]] == ProfileProblem("forbidden: these credentials may not get nodes/proxy", RBAC_COMMAND)
    assert results[wanted[1]] == RawProfile(PROFILE)


def test_allocations_are_requested_after_a_garbage_collection_and_a_refusal_names_their_path(tmp_path: Path) -> None:
    path = "/debug/pprof/allocs?gc=1"
    pages = {f"/api/v1/nodes/w-1/proxy{path}": build_response(200, PROFILE), path: build_response(403, b"{}")}
    with serve_tls(GOOD, tmp_path, FakePages(pages)) as url:
        record = replace(build_recorder(build_access(url)), kind=ProfileKind.ALLOCATIONS)
        kubelet = record.record_target(ProfileTarget(KubeComponent.KUBELET, HOST))
        api_server = record.record_target(ProfileTarget(KubeComponent.API_SERVER, replace(HOST, apiserver_url=url)))
    assert kubelet == RawProfile(PROFILE, "v1.36.0")
    assert get_problem_reason(api_server) == "forbidden: these credentials may not get /debug/pprof/allocs"


def test_oversized_response_is_rejected(tmp_path: Path) -> None:
    def send_oversized_body(stream: ssl.SSLSocket) -> None:
        read_request(stream)
        stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n")
        for _ in range(99):
            stream.sendall(b"x" * 2**20)

    with serve_tls(GOOD, tmp_path, send_oversized_body) as url:
        result = build_recorder(build_access(url)).record_target(ProfileTarget(KubeComponent.KUBELET, HOST))
    assert "longer than 8388608 bytes" in get_problem_reason(result)


@pytest.fixture
def controllers(tmp_path: Path) -> Iterator[tuple[FakePages, int]]:
    """A server with a self-signed certificate, and its port."""
    pages = FakePages({PPROF_PATH: build_response(200, PROFILE)})
    with serve_tls(SELF_SIGNED, tmp_path, pages) as url:
        yield pages, int(url.rpartition(":")[2])


def test_controller_manager_is_profiled_on_its_loopback(controllers: tuple[FakePages, int]) -> None:
    pages, port = controllers
    record = build_recorder(build_access("https://127.0.0.1:1", token="open"), port=port)
    assert record.record_target(ProfileTarget(KubeComponent.CONTROLLERS, HOST)) == RawProfile(PROFILE)
    assert b"Bearer open\r\n" in pages.requests[0]


def test_token_is_sent_only_to_a_port_owned_by_root(controllers: tuple[FakePages, int]) -> None:
    """The certificate cannot be verified, and any user can take the port while the scheduler is down."""
    pages, port = controllers
    with_token = build_recorder(build_access("https://127.0.0.1:1", token="open"), uid=1000, port=port)
    assert "belongs to uid 1000" in get_problem_reason(
        with_token.record_target(ProfileTarget(KubeComponent.SCHEDULER, HOST))
    )
    assert pages.requests == []
    without = build_recorder(build_access("https://127.0.0.1:1"), uid=1000, port=port)
    assert without.record_target(ProfileTarget(KubeComponent.SCHEDULER, HOST)) == RawProfile(PROFILE)


def test_token_is_not_sent_if_the_port_owner_changes(controllers: tuple[FakePages, int]) -> None:
    """The controller manager exits, and another user takes its port."""
    pages, port = controllers
    ports = {KubeComponent.CONTROLLERS: port}
    record = ProfileRecorder(
        build_access("https://127.0.0.1:1", token="open"), connect_with_changing_owner, 1, ports=ports
    )
    assert "changed its owner" in get_problem_reason(
        record.record_target(ProfileTarget(KubeComponent.CONTROLLERS, HOST))
    )
    assert pages.requests == []


def connect_with_changing_owner(host: Host, _: int) -> LocalHostWithUids:
    return LocalHostWithUids(host, 0, 1000)


def test_hung_target_times_out() -> None:
    class Hung(LocalRemote):
        def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
            threading.Event().wait(5.0)
            raise AssertionError("must not be waited for")

    record = ProfileRecorder(build_access("https://127.0.0.1:1"), lambda host, _: Hung(host), 0, max_overhead_s=0.1)
    ((_, result),) = record.record_all((ProfileTarget(KubeComponent.SCHEDULER, HOST),))
    assert get_problem_reason(result) == "timed out after 0 s"


def test_client_certificate_is_presented(tmp_path: Path) -> None:
    """kubeadm's admin kubeconfig has one."""
    names = {"own": SELF_SIGNED.certificate + SELF_SIGNED.key, "cert": GOOD.certificate, "key": GOOD.key}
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
            FakePages({PPROF_PATH: build_response(200, PROFILE)})(stream)

    user = {"client-certificate": str(files["cert"]), "client-key": str(files["key"])}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, args=(listener,))
        thread.start()
        record = build_recorder(build_access("https://127.0.0.1:1", **user), port=listener.getsockname()[1])
        assert record.record_target(ProfileTarget(KubeComponent.CONTROLLERS, HOST)) == RawProfile(PROFILE)
        thread.join()


def test_component_without_a_listener_is_absent() -> None:
    result = build_recorder(build_access("https://127.0.0.1:1"), port=free_port()).record_target(
        ProfileTarget(KubeComponent.SCHEDULER, HOST)
    )
    assert isinstance(result, ProfileProblem)
    assert result.absent


def test_missing_api_reports_its_reason() -> None:
    assert (
        get_problem_reason(build_recorder("no kubeconfig").record_target(ProfileTarget(KubeComponent.KUBELET, HOST)))
        == "no kubeconfig"
    )


def test_refused_connection_is_reported() -> None:
    result = build_recorder(build_access(f"https://127.0.0.1:{free_port()}")).record_target(
        ProfileTarget(KubeComponent.KUBELET, HOST)
    )
    assert "refused" in get_problem_reason(result)


def test_targets_follow_host_roles() -> None:
    worker = Host("w-2", (Route("10.0.0.2"),), frozenset({Role.WORKER}))
    other = Host("b-1", (Route("10.0.0.3"),), frozenset({Role.BYSTANDER}))
    selected = select_targets((HOST, worker, other), tuple(KubeComponent), ())
    assert [(target.component, target.host.name) for target in selected] == [
        (KubeComponent.KUBELET, "w-1"),
        (KubeComponent.KUBELET, "w-2"),
        (KubeComponent.API_SERVER, "w-1"),
        (KubeComponent.ETCD, "w-1"),
        (KubeComponent.CONTROLLERS, "w-1"),
        (KubeComponent.SCHEDULER, "w-1"),
    ]
    assert select_targets((HOST, worker, other), tuple(KubeComponent), ("w-2",)) == (selected[1],)
