"""Choosing the way to each API server, against real TLS servers. The host is this machine."""

import base64
import contextlib
import json
import os
import select
import socket
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from stressor.access.kube import host_credentials
from stressor.access.kube.apiserver import HealthProbe, fetch_path
from stressor.access.kube.client import connect_cluster
from stressor.access.kube.model import KubeLogin, KubeRefused
from stressor.access.ssh.base import LOOPBACK, Unreachable, UnreachableReason
from stressor.access.ssh.local import LocalRemote
from stressor.base.common import concurrency
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Host, Inventory, Transport
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.measure.profiling.collector import ProfileTarget, redirect_to_endpoint
from stressor.measure.profiling.model import KubeComponent
from stressor.safety.cluster import api_servers
from stressor.safety.cluster.api_checks import check_api_servers
from stressor.safety.cluster.api_servers import ApiServers
from tests.support.api_server import ApiServer, Authority, serve_api

CLUSTER_CA, RANCHER_CA = Authority("cluster"), Authority("rancher")
CLOSED_URL = "https://127.0.0.1:1"
PREFIX = "/k8s/clusters/c-1"
WAIT_S = 10.0


def authorize(identity: str, path: str) -> int:
    if identity not in ("operator-token", "scheduler", "admin"):
        return 401
    return 403 if identity == "scheduler" and path != "/readyz" else 200


@pytest.fixture
def api(tmp_path: Path) -> Iterator[ApiServer]:
    with serve_api(CLUSTER_CA, tmp_path, authorize) as server:
        yield server


@pytest.fixture(autouse=True)
def host_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "host"
    folder.mkdir()
    monkeypatch.setattr(host_credentials, "HOST_KUBECONFIGS", (str(folder / "scheduler"), str(folder / "admin")))
    return folder


def write_host_kubeconfig(folder: Path, name: str, trusted: Authority = CLUSTER_CA) -> bytes:
    """The scheduler's refers to files, as on RKE2, and the admin's embeds them, as on kubeadm. Returns the key."""
    certificate, key = CLUSTER_CA.issue(name)
    user = {}
    for entry, content in (("client-certificate", certificate), ("client-key", key)):
        if name == "scheduler":
            (folder / entry).write_bytes(content)
            user[entry] = str(folder / entry)
        else:
            user[f"{entry}-data"] = base64.b64encode(content).decode()
    (folder / name).write_text(json.dumps(trusted.build_login("https://127.0.0.1:6443", user).document))
    return key


class ServerHost(LocalRemote):
    """A host from which every port leads to the API server."""

    def __init__(self, host: Host, port: int, failure: UnreachableReason | None) -> None:
        super().__init__(host)
        self.port, self.failure, self.forwards, self.files_read = port, failure, list[str](), list[str]()

    def forward(self, port, *, deadline_s, address=LOOPBACK):
        self.forwards.append(address)
        if self.failure or address != LOOPBACK:
            return Unreachable(self.host.name, self.failure or UnreachableReason.REFUSED, "no")
        return super().forward(self.port, deadline_s=deadline_s)

    def get(self, path, *, deadline_s):
        self.files_read.append(Path(path).name)
        return super().get(path, deadline_s=deadline_s)


@pytest.fixture
def open_servers(api: ApiServer):
    """Return a function that gives the ApiServers of one host, `cp`, and the list of its SSH logins."""
    with contextlib.ExitStack() as stack:

        def open_for(login: KubeLogin, url: str, failure: UnreachableReason | None = None):
            remotes = list[ServerHost]()

            def connect(host: Host) -> ServerHost:
                remotes.append(ServerHost(host, api.port, failure))
                return remotes[-1]

            inventory = Inventory("c", (Host("cp", (), transport=Transport.LOCAL, apiserver_url=url),))
            return stack.enter_context(contextlib.closing(ApiServers(inventory, login, connect))), remotes

        yield open_for


def check(servers: ApiServers) -> CheckFinding:
    return check_api_servers(servers.probe_all())[0]


OPERATOR = CLUSTER_CA.build_login(CLOSED_URL, {"token": "operator-token"})
RANCHER = RANCHER_CA.build_login(CLOSED_URL + PREFIX, {"token": "rancher-token"})


def test_reachable_and_trusted_server_needs_no_ssh(api, open_servers):
    servers, remotes = open_servers(OPERATOR, api.url)
    (finding,) = check_api_servers(servers.probe_all())
    assert (finding.level, finding.text.endswith("probed directly"), remotes) == (CheckLevel.PASS, True, [])
    servers.probe_all()
    assert api.requests == [("operator-token", "/readyz")]


def test_i10_direct_connection_is_kept_and_reopened_when_the_server_closes_it(api, open_servers):
    probe = open_servers(OPERATOR, api.url)[0].select_access("cp").probe
    assert [probe.fetch_readyz(WAIT_S).status for _ in range(3)] == [200] * 3
    assert len(api.connections) == 1
    api.drop_connections()
    assert (probe.fetch_readyz(WAIT_S).status, len(api.connections)) == (200, 2)


def test_late_readyz_response_is_not_taken_for_the_next_one(api, open_servers):
    probe = open_servers(OPERATOR, api.url)[0].select_access("cp").probe
    timed_out = threading.Event()

    def answer_late(_identity, _path):
        timed_out.wait(WAIT_S)
        return 200

    api.authorize = answer_late
    with pytest.raises(KubeError, match="timed out"):
        probe.fetch_readyz(0.2)
    api.authorize = lambda _identity, _path: 500
    timed_out.set()
    assert probe.fetch_readyz(WAIT_S).status == 500


def test_server_that_refuses_new_connections_is_noticed_when_the_kept_one_expires(api, open_servers, monkeypatch):
    def refuse(_host, _port, _timeout_s):
        raise ConnectionRefusedError

    access = open_servers(OPERATOR, api.url)[0].select_access("cp")
    access.target.dial = refuse
    later_s = concurrency.now_s() + api_servers.DIRECT_KEEP_S
    monkeypatch.setattr(concurrency, "now_s", lambda: later_s)
    assert access.probe.fetch_readyz(WAIT_S).status == 200
    with pytest.raises(KubeError, match="ConnectionRefusedError"):
        access.probe.fetch_readyz(WAIT_S)


def test_closed_port_is_reached_through_ssh_with_the_kubeconfigs_identity(api, open_servers, host_files):
    write_host_kubeconfig(host_files, "admin")
    servers, remotes = open_servers(OPERATOR, CLOSED_URL)
    finding, summary = check_api_servers(servers.probe_all())
    assert (finding.level, summary.text) == (CheckLevel.PASS, "probed through SSH: cp")
    assert fetch_path(servers.get_load_target("cp"), "/api", deadline_s=WAIT_S, limit_bytes=99)[0] == 200
    assert api.requests == [("operator-token", "/readyz"), ("operator-token", "/api")]
    assert (len(remotes), remotes[0].files_read) == (2, [])


def test_dropped_port_costs_a_short_timeout_and_a_floating_ip_falls_back_to_loopback(open_servers, monkeypatch):
    timeouts = []

    def drop(_host, _port, timeout_s):
        timeouts.append(timeout_s)
        raise TimeoutError

    monkeypatch.setattr(api_servers, "dial_directly", drop)
    servers, remotes = open_servers(OPERATOR, "https://192.0.2.1:6443")
    assert check(servers).level is CheckLevel.PASS
    assert (timeouts, remotes[0].forwards[:2]) == ([1.5], ["192.0.2.1", LOOPBACK])


def test_i10_tunnel_is_kept_between_probes_and_reopened_on_the_same_login(api, open_servers):
    servers, remotes = open_servers(OPERATOR, CLOSED_URL)
    probe = servers.select_access("cp").probe
    before = len(remotes[0].forwards)
    for _ in range(3):
        assert (probe.fetch_readyz(WAIT_S).status, list(probe.stream_metrics(WAIT_S))) == (200, [b"up 1"])
    assert len(remotes[0].forwards) == before + 1
    api.drop_connections()
    assert (probe.fetch_readyz(WAIT_S).status, len(remotes)) == (200, 1)


@pytest.mark.parametrize("is_port_open", [True, False])
def test_rancher_token_never_reaches_the_server_and_host_identity_only_probes(
    api, open_servers, host_files, is_port_open
):
    for name in ("scheduler", "admin"):
        write_host_kubeconfig(host_files, name)
    servers, _ = open_servers(RANCHER, api.url if is_port_open else CLOSED_URL)
    assert check(servers).text.endswith(f"through SSH, with the host's {host_files}/admin")
    access = servers.select_access("cp")
    assert list(access.probe.stream_metrics(WAIT_S)) == [b"up 1"]
    assert set(api.requests) == {(name, path) for name in ("scheduler", "admin") for path in ("/readyz", "/metrics")}
    assert (access.target, servers.get_load_target("cp").url) == (None, CLOSED_URL + PREFIX)
    assert {name for name in dir(HealthProbe) if name[0] != "_"} == {
        "fetch_readyz",
        "has_certificate_for",
        "server_certificate",
        "stream_metrics",
        "close",
    }
    (redirected,) = redirect_to_endpoint(
        [ProfileTarget(KubeComponent.API_SERVER, Host("cp", (), apiserver_url=api.url))], servers
    )
    assert redirected.host.name == API_ENDPOINT_SOURCE


@pytest.mark.parametrize("login", [RANCHER, CLUSTER_CA.build_login(CLOSED_URL, {"token": "proxy-token"})])
def test_without_forwarding_the_host_identity_probes_directly(api, open_servers, host_files, login):
    write_host_kubeconfig(host_files, "admin")
    servers, _ = open_servers(login, api.url, UnreachableReason.FORBIDDEN)
    assert check(servers).text.endswith(f"directly, with the host's {host_files}/admin")
    access = servers.select_access("cp")
    assert (list(access.probe.stream_metrics(WAIT_S)), access.target) == ([b"up 1"], None)


def test_without_forwarding_a_server_of_another_ca_stays_untrusted(api, open_servers, host_files):
    write_host_kubeconfig(host_files, "admin", trusted=Authority("other"))
    finding = check(open_servers(RANCHER, api.url, UnreachableReason.FORBIDDEN)[0])
    assert (finding.level, finding.code, api.requests) == (CheckLevel.FAIL, "apiserver-untrusted", [])


def test_admin_kubeconfig_is_not_read_if_the_scheduler_suffices(api, open_servers, host_files):
    api.authorize = lambda identity, _: 200 if identity == "scheduler" else 401
    for name in ("scheduler", "admin"):
        write_host_kubeconfig(host_files, name)
    servers, remotes = open_servers(OPERATOR, api.url)
    assert check(servers).text.endswith("/scheduler")
    assert "admin" not in remotes[0].files_read


def test_identity_that_may_not_read_metrics_still_serves_readyz(api, open_servers, host_files):
    write_host_kubeconfig(host_files, "scheduler")
    probe = open_servers(RANCHER, api.url)[0].select_access("cp").probe
    assert probe.fetch_readyz(WAIT_S).status == 200
    with pytest.raises(KubeRefused, match="403"):
        list(probe.stream_metrics(WAIT_S))


def test_host_identity_is_not_presented_to_a_server_of_another_ca(api, open_servers, host_files):
    write_host_kubeconfig(host_files, "admin", trusted=Authority("other"))
    finding = check(open_servers(RANCHER, api.url)[0])
    assert (finding.level, finding.code, api.requests) == (CheckLevel.FAIL, "apiserver-untrusted", [])


def test_host_key_stays_out_of_files_messages_and_reprs(api, open_servers, host_files, monkeypatch, capfd, caplog):
    key = write_host_kubeconfig(host_files, "admin")
    secrets = (key.splitlines()[1].decode(), base64.b64encode(key).decode()[60:100])
    (host_files / "scheduler").write_text(f"users: [{secrets[0]}\n\t{secrets[1]}")
    monkeypatch.setattr(tempfile, "_get_candidate_names", lambda: pytest.fail("a temporary file was created"))
    caplog.set_level(0)
    descriptors = set(os.listdir("/proc/self/fd"))
    servers, remotes = open_servers(RANCHER, api.url)
    access = servers.select_access("cp")
    with pytest.raises(KubeError, match="scheduler is not a kubeconfig") as raised:
        host_credentials.load_host_probe(remotes[0], str(host_files / "scheduler"), api.url, api_servers.dial_directly)
    shown = repr((access, vars(access.probe), vars(servers), raised.value, capfd.readouterr(), caplog.text))
    assert (access.result.status, raised.value.__suppress_context__) == (200, True)
    assert not [secret for secret in secrets if secret in shown]
    opened = (Path("/proc/self/fd", name) for name in set(os.listdir("/proc/self/fd")) - descriptors)
    assert not [path for path in opened if path.exists() and "memfd" in str(path.readlink())]


@pytest.mark.parametrize(
    ("login", "failure", "code", "remedy"),
    [
        (RANCHER, None, "apiserver-untrusted", "belongs to this cluster"),
        (CLUSTER_CA.build_login(CLOSED_URL, {"token": "old"}), None, "apiserver-unauthorized", "log in again"),
        (OPERATOR, UnreachableReason.FORBIDDEN, "apiserver-tunnel-forbidden", "DisableForwarding no"),
        (OPERATOR, UnreachableReason.REFUSED, "apiserver-unreachable", "crictl"),
    ],
)
def test_each_failure_has_its_own_remedy(open_servers, login, failure, code, remedy):
    finding = check(open_servers(login, CLOSED_URL, failure)[0])
    assert (finding.level, finding.code, remedy in finding.remedy) == (CheckLevel.FAIL, code, True)


def test_unready_server_is_reported_without_reading_host_credentials(api, open_servers):
    api.authorize = lambda *_: 500
    servers, remotes = open_servers(OPERATOR, CLOSED_URL)
    assert (check(servers).code, remotes[0].files_read) == ("apiserver-not-ready", [])


def open_endpoint(login: KubeLogin) -> contextlib.closing[ApiServers]:
    return contextlib.closing(ApiServers(Inventory("c", (Host("worker", ()),), workers_only=True), login))


def test_workers_only_mode_probes_the_endpoint_under_its_path_prefix(api):
    with open_endpoint(CLUSTER_CA.build_login(api.url + PREFIX, {"token": "operator-token"})) as servers:
        assert (servers.sources, check(servers).level) == ((API_ENDPOINT_SOURCE,), CheckLevel.PASS)
        assert servers.get_load_target("worker").url == api.url + PREFIX
    assert api.requests == [("operator-token", f"{PREFIX}/readyz")]


def test_unreachable_endpoint_says_that_kubectl_would_fail_too():
    with open_endpoint(OPERATOR) as servers:
        assert "kubectl would fail too" in check(servers).remedy


@contextlib.contextmanager
def serve_proxy(port: int) -> Iterator[tuple[str, list[bytes]]]:
    """An HTTP proxy that connects every CONNECT to `port`. Yields its URL and the request lines."""
    requests = list[bytes]()

    def relay(client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection((LOOPBACK, port)) as server:
            requests.append(client.recv(4096).split()[1])
            client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            while ready := select.select((client, server), (), (), WAIT_S)[0]:
                if not (data := ready[0].recv(65536)):
                    return
                (server if ready[0] is client else client).sendall(data)

    def accept(listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=relay, args=(listener.accept()[0],), daemon=True).start()

    with socket.create_server((LOOPBACK, 0)) as listener:
        threading.Thread(target=accept, args=(listener,), daemon=True).start()
        yield f"http://{LOOPBACK}:{listener.getsockname()[1]}", requests
        listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.slow
def test_proxy_url_serves_the_client_and_the_endpoint_probe(api, monkeypatch):
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    with serve_proxy(api.port) as (proxy_url, requests):
        login = CLUSTER_CA.build_login(CLOSED_URL, {"token": "operator-token"}, {"proxy-url": proxy_url})
        assert connect_cluster(login).list_nodes(deadline_s=WAIT_S) == ()
        with open_endpoint(login) as servers:
            assert check(servers).level is CheckLevel.PASS
    assert requests == [b"127.0.0.1:1"] * 2
