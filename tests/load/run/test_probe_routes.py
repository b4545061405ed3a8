"""The probe on each way to an API server."""

import os
import signal
from contextlib import closing, suppress
from itertools import chain, repeat
from types import SimpleNamespace

import pytest

from stressor.access.kube.connection import ApiTarget, load_credentials
from stressor.access.kube.model import Credential
from stressor.access.ssh.base import Unreachable, UnreachableReason
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host, Inventory, Role, Route, Transport
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.load.run.latency_probe import select_probe_routes
from stressor.measure.probe import child
from stressor.measure.probe.engine import ProbeServer, ProbeSettings, read_boot_time_s
from stressor.measure.probe.messages import ProbeConfig, ProbeRoute, decode_config, encode_config
from stressor.measure.probe.process import ProbeProcess
from stressor.safety.cluster.api_servers import ApiServers
from tests.contract.kube.test_readyz import GOOD, login, serve_tls
from tests.measure.probe.api_server import RecordingServer, wait_until
from tests.support.probe_runs import measure_latency
from tests.support.sshd import running_sshd

ENDPOINT = "https://127.0.0.1:8443/k8s/clusters/c"
HOSTS = tuple(Host(f"cp{n}", (Route("127.0.0.1"),), apiserver_url=f"https://127.0.0.1:644{n}") for n in (1, 2))


def select_routes(monkeypatch, inventory: Inventory, tunnels: dict[str, str | None]) -> tuple[ProbeRoute, ...]:
    """`tunnels` has each host's tunnel address, "" if it is reached directly, or None if only with its own identity."""

    def select_all(_self, names):
        return {
            name: SimpleNamespace(
                target=None if tunnels[name] is None else SimpleNamespace(url=inventory.get_host(name).apiserver_url),
                tunnel_address=tunnels[name],
            )
            for name in names
        }

    monkeypatch.setattr(ApiServers, "select_all", select_all)
    monkeypatch.setattr("stressor.load.run.latency_probe.find_proxy_url", lambda _: "http://127.0.0.1:3128")
    return select_probe_routes(inventory, ApiServers(inventory, login(GOOD, server=ENDPOINT)))


def test_servers_are_probed_directly_or_through_their_host_but_a_bystander_is_not(monkeypatch):
    bystander = Host("other", (), frozenset({Role.BYSTANDER}), apiserver_url="https://127.0.0.1:1")
    assert select_routes(monkeypatch, Inventory("c", (*HOSTS, bystander)), {"cp1": "", "cp2": "127.0.0.1"}) == (
        ProbeRoute("cp1", "https://127.0.0.1:6441"),
        ProbeRoute("cp2", "https://127.0.0.1:6442", None, HOSTS[1], "127.0.0.1"),
    )


@pytest.mark.parametrize("inventory", [Inventory("c", HOSTS), Inventory("c", (), workers_only=True)])
def test_endpoint_is_probed_once_where_no_server_takes_the_kubeconfigs_identity(monkeypatch, inventory):
    assert select_routes(monkeypatch, inventory, {"cp1": None, "cp2": None}) == (
        ProbeRoute(API_ENDPOINT_SOURCE, ENDPOINT, "http://127.0.0.1:3128"),
    )


def test_configuration_reaches_the_process_unchanged():
    route = Route("127.0.0.1", jumps=(Route("127.0.0.2"),), agent_socket="/agent", is_agent_optional=True)
    host = Host("cp", (route,), frozenset({Role.CONTROL_PLANE}), transport=Transport.OPENSSH)
    routes = (ProbeRoute("cp", ENDPOINT, None, host, "127.0.0.1"), ProbeRoute("e", ENDPOINT, "http://127.0.0.1:3128"))
    headers = (("Impersonate-Group", "a"), ("Impersonate-Group", "b"))
    config = ProbeConfig(routes, "ns", 2.5, Credential("Bearer t", b"key\n"), b"ca\n", "name", True, headers)
    assert decode_config(encode_config(config)) == config


class BrokenRemote:
    """Fails to open a tunnel for the first reason, and for the second ever after."""

    def __init__(self, first: UnreachableReason, later: UnreachableReason) -> None:
        self.reasons = chain([first], repeat(later))

    def forward(self, port, deadline_s, address):
        return Unreachable("cp", next(self.reasons), "no tunnel")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "later", "outcome"),
    [
        pytest.param(UnreachableReason.AUTH, UnreachableReason.SILENT, "skipped", id="key rejected"),
        pytest.param(UnreachableReason.REFUSED, UnreachableReason.REFUSED, "errors", id="API server down"),
        pytest.param(UnreachableReason.LOST, UnreachableReason.LOST, "skipped", id="SSH connection lost"),
        pytest.param(UnreachableReason.LOST, UnreachableReason.REFUSED, "errors", id="API server down after that"),
        pytest.param(UnreachableReason.NO_ROUTE, UnreachableReason.NO_ROUTE, "timeouts", id="link down"),
    ],
)
def test_request_is_unknown_if_sshd_denies_or_drops_its_tunnel(first, later, outcome):
    route = ProbeRoute("cp", ENDPOINT, None, HOSTS[0], "127.0.0.1")
    dial = child._select_dialer(route, BrokenRemote(first, later))
    target = ApiTarget(ENDPOINT, load_credentials(login(GOOD, server=ENDPOINT)), dial)
    windows = measure_latency([ProbeServer("cp", target, "ns", ["object"])], ProbeSettings(10.0), 0.6)
    assert any(window.errors for window in windows) is (outcome == "errors")
    assert any(window.timeouts for window in windows) is (outcome == "timeouts")
    assert not any(window.counts for window in windows)
    assert any(getattr(window, outcome) and "no tunnel" in window.first_error for window in windows)


def test_api_server_is_blamed_again_once_a_tunnel_has_opened():
    stream = object()
    denied, refused = (Unreachable("cp", reason, "") for reason in (UnreachableReason.AUTH, UnreachableReason.REFUSED))
    outcomes = iter([denied, stream, refused])
    remote = SimpleNamespace(forward=lambda *_, **__: next(outcomes))
    dial = child._select_dialer(ProbeRoute("cp", ENDPOINT, None, HOSTS[0], "127.0.0.1"), remote)
    with pytest.raises(RemoteError) as first:
        dial("cp", 6443, 1.0)
    assert dial("cp", 6443, 1.0) is stream
    with pytest.raises(RemoteError) as last:
        dial("cp", 6443, 1.0)
    assert not isinstance(last.value, first.type)


@pytest.mark.ssh
@pytest.mark.parametrize("transport", [Transport.PARAMIKO, Transport.OPENSSH])
def test_probe_measures_through_an_ssh_tunnel(tmp_path, transport):
    api, windows, problems = RecordingServer(), [], []
    with serve_tls(GOOD, tmp_path, api.serve) as url, running_sshd(tmp_path) as sshd:
        route = ProbeRoute("cp", url, None, sshd.host(transport), "127.0.0.1")
        credentials = load_credentials(login(GOOD, server=url))
        with closing(ProbeProcess([route], credentials, "ns", 10.0, windows.extend, problems.append)) as probe:
            probe.wait_until_ready()
            assert sshd.list_sessions()
            probe.grant(read_boot_time_s() + 30.0, may_write=True)
            wait_until(lambda: sum(count for window in windows for _, count in window.counts) >= 15)
        wait_until(lambda: not any(thread.is_alive() for thread in api.connections))
    assert problems == []
    assert len(api.connections) < len(api.requests)


@pytest.mark.ssh
@pytest.mark.parametrize("transport", [Transport.PARAMIKO, Transport.OPENSSH])
def test_probe_logs_in_again_after_its_tunnel_broke(tmp_path, transport):
    api, windows = RecordingServer(), []
    with serve_tls(GOOD, tmp_path, api.serve) as url, running_sshd(tmp_path) as sshd:
        route = ProbeRoute("cp", url, None, sshd.host(transport), "127.0.0.1")
        credentials = load_credentials(login(GOOD, server=url))
        with closing(ProbeProcess([route], credentials, "ns", 10.0, windows.extend, print)) as probe:
            probe.wait_until_ready()
            probe.grant(read_boot_time_s() + 60.0, may_write=True)
            wait_until(lambda: api.requests)
            sessions = sshd.list_sessions()
            assert sessions
            for session in sessions:
                with suppress(ProcessLookupError):
                    os.kill(session.pid, signal.SIGKILL)
            broken_s = read_boot_time_s()
            wait_until(lambda: any(window.counts and window.from_s > broken_s + 1.0 for window in windows))
            assert {session.pid for session in sshd.list_sessions()} - {session.pid for session in sessions}
