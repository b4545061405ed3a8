"""A proxy's reload and a credential's renewal count against no server. A real failure still does."""

import json
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from stressor.access.kube.apiserver import HealthProbe
from stressor.access.kube.client import PoolTransport
from stressor.access.kube.connection import ApiServerCredentials, ApiTarget
from stressor.access.kube.credentials import CredentialSource, RefreshingSource, StaticSource
from stressor.access.kube.kubeconfig import load_kubeconfig
from stressor.access.kube.model import Credential
from stressor.access.kube.transport import KubeRequest
from stressor.access.net.http import TlsError
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import KubeError
from stressor.base.model.signals import ProbeVerb
from stressor.load.preflight.api_credentials import check_api_credentials
from stressor.measure.probe.connection import ProbeConnection
from stressor.measure.probe.engine import ProbeEngine, ProbeServer, ProbeSettings, read_boot_time_s
from stressor.measure.probe.messages import Grant, ProbeRoute
from stressor.measure.probe.pool import WARM_CONNECTIONS, ConnectionPool
from stressor.measure.probe.process import ProbeProcess
from stressor.measure.workloads.api.client import HttpsApiConnection
from tests.access.kube.test_credentials import CA, VERSION, WAIT_S, build_plugin_login
from tests.measure.probe.api_server import wait_until
from tests.support.api_server import ApiServer, serve_api

TOKEN = StaticSource(Credential("Bearer t"))
CLIENTS = ("readyz", "metrics", "load", "api-client")
RENEWAL_S = 0.6


@pytest.fixture
def api(tmp_path: Path) -> Iterator[ApiServer]:
    with serve_api(CA, tmp_path, lambda *_: 200) as server:
        yield server


def build_target(api: ApiServer, source: CredentialSource = TOKEN) -> ApiTarget:
    return ApiTarget(api.url, ApiServerCredentials(source, CA.pem, "127.0.0.1"))


@pytest.fixture
def open_client(request, api):
    """Return a function that opens a client. Calling the client sends a request and says whether it succeeded."""

    def open_named_client(name: str, source: CredentialSource) -> Callable[[], bool]:
        if name == "api-client":
            transport = PoolTransport(CA.build_login(api.url, {}), source)
            return lambda: transport.send(KubeRequest("GET", "/"), deadline_s=WAIT_S).status == 200
        if name == "load":
            connection = HttpsApiConnection(build_target(api, source))
            request.addfinalizer(connection.close)
            return lambda: connection.send(KubeRequest("GET", "/"), WAIT_S).status == 200
        probe = HealthProbe(build_target(api, source), keep_s=600.0)
        request.addfinalizer(probe.close)
        if name == "readyz":
            return lambda: probe.fetch_readyz(WAIT_S).status == 200
        return lambda: list(probe.stream_metrics(WAIT_S)) == [b"up 1"]

    return open_named_client


@pytest.mark.parametrize("client", CLIENTS)
def test_closed_idle_connection_is_replaced_but_a_cut_request_fails(api, open_client, client):
    send = open_client(client, TOKEN)
    assert [send(), send()] == [True, True]
    api.drop_connections()
    assert send()
    assert (len(api.connections), len(api.requests)) == (2, 3)
    api.authorize = lambda *_: api.drop_connections() or 200
    with pytest.raises(KubeError):
        send()


@pytest.mark.slow
@pytest.mark.parametrize("is_down", [False, True])
def test_probe_counts_errors_after_a_reload_only_if_the_server_is_down(api, is_down):
    target, windows = build_target(api), []
    engine = ProbeEngine([ProbeServer("cp", target, "ns", ["object"])], ProbeSettings(20.0, (ProbeVerb.GET,)))
    engine.warm_up()
    api.drop_connections()
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        if is_down:
            target.url = f"https://127.0.0.1:{closed_port.getsockname()[1]}"
        engine.grant = Grant(read_boot_time_s() + 60.0, may_write=False)
        threading.Thread(target=engine.run, args=(windows.extend,), daemon=True).start()
        try:
            wait_until(lambda: len(windows) >= 2)
        finally:
            engine.stop()
    assert any(window.errors for window in windows) is is_down
    assert any(window.counts for window in windows) is not is_down


def test_i10_pool_replaces_closed_connections_without_a_request_once_a_second(api):
    now_s = 0.0
    with closing(ConnectionPool(build_target(api), 24, lambda: now_s)) as pool:
        for _ in range(7):
            pool.open_warm_connections()
            pool.wait_until_warm()
            api.drop_connections()
            now_s += 0.25
    assert (len(api.connections), api.requests) == (3 * WARM_CONNECTIONS, [])


@pytest.mark.slow
def test_pool_closes_the_connections_that_a_slow_moment_added(api):
    now_s, connections, slow_moment = 0.0, [], threading.Barrier(7)

    def hold_connection(connection):
        connection.connect(WAIT_S)
        connections.append(connection)
        slow_moment.wait(WAIT_S)

    open_counts = []
    with closing(ConnectionPool(build_target(api), 24, lambda: now_s)) as pool:
        for _ in range(6):
            pool.submit_task(hold_connection)
        slow_moment.wait(WAIT_S)
        wait_until(lambda: len(pool._idle) == 6)
        for _ in range(6):
            pool.open_warm_connections()
            wait_until(lambda: len(pool._idle) == 6)
            open_counts.append(sum(connection.is_open() for connection in connections))
            now_s += 5.0
    assert open_counts == [6, 6, 5, 5, WARM_CONNECTIONS, WARM_CONNECTIONS]


def open_caching_plugin(lifetime_s: float, exit_s: float = 0.0) -> RefreshingSource:
    """Like kubelogin, it renews its token only after the expiry. A call that reads the cache takes `exit_s`."""
    expiries = list[float]()

    def fetch(is_first: bool) -> Credential:
        if is_first:
            expiries.append(time.time() + lifetime_s)
        elif time.time() < expiries[-1]:
            time.sleep(exit_s)
        else:
            time.sleep(RENEWAL_S)
            expiries.append(time.time() + 3600.0)
        return Credential(f"Bearer {expiries[-1]}", expires_unix_s=expiries[-1])

    return RefreshingSource("plugin", fetch, uses_timer=True)


def authorize_after_delay(token: str, _path: str) -> int:
    time.sleep(0.05)
    return 200 if time.time() < float(token) else 401


@pytest.mark.slow
@pytest.mark.serial
@pytest.mark.parametrize("client", CLIENTS)
def test_no_request_fails_while_a_cached_token_is_renewed(api, open_client, client):
    api.authorize = authorize_after_delay
    send = open_client(client, open_caching_plugin(0.6))
    for _ in range(15):
        assert send()


@pytest.mark.slow
def test_plugin_that_read_its_cache_just_before_the_expiry_is_called_again():
    source = open_caching_plugin(1.2, exit_s=0.4)
    first = source.get_credential(WAIT_S)
    time.sleep(1.25)
    assert source.get_credential(WAIT_S) != first


@pytest.mark.slow
def test_readyz_latency_excludes_the_wait_for_a_credential(api):
    source = open_caching_plugin(0.05)
    source.get_credential(WAIT_S)
    time.sleep(0.05)
    assert HealthProbe(build_target(api, source)).fetch_readyz(WAIT_S).took_s < RENEWAL_S / 2


@pytest.mark.slow
def test_probe_reports_no_problem_while_a_cached_token_is_renewed(api):
    api.authorize, windows, problems = authorize_after_delay, [], []
    credentials, route = build_target(api, open_caching_plugin(4.0)).credentials, ProbeRoute("cp", api.url)
    renewed_s = read_boot_time_s() + 4.0 + RENEWAL_S
    with closing(ProbeProcess([route], credentials, "ns", 10.0, windows.extend, problems.append)) as probe:
        probe.grant(renewed_s + 60.0, may_write=False)
        wait_until(lambda: any(window.counts and window.from_s > renewed_s for window in windows))
    assert (sum(window.errors for window in windows), problems) == (0, [])


@pytest.mark.parametrize("has_expired", [False, True])
def test_probe_excuses_and_drops_a_client_certificate_only_after_its_expiry(api, has_expired):
    expiry = time.time() + (-1.0 if has_expired else 3600.0)
    target = build_target(api, StaticSource(Credential("", b"".join(CA.issue("old")), expiry)))
    alert, error = ssl.SSLError(), TlsError("rejected")
    alert.reason, error.__cause__ = "SSLV3_ALERT_CERTIFICATE_EXPIRED", alert
    with closing(ProbeConnection(target, read_boot_time_s)) as connection:
        connection.connect(read_boot_time_s() + WAIT_S)
        assert connection.is_expired_certificate_error(error) is has_expired
        assert not connection.is_expired_certificate_error(ConnectionRefusedError())
        target.credentials.source = StaticSource(Credential("", b"".join(CA.issue("new"))))
        connection.discard_if_unusable()
        assert connection.is_open() is not has_expired


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lifetimes_s", "warning"),
    [((2400, 2400), "did not extend it"), ((2400,), "sh failed"), ((900, 901), ""), ((86400,), "")],
    ids=["session-ends", "second-call-fails", "renews", "outlasts-the-run"],
)
def test_preflight_warns_unless_a_plugins_credential_outlasts_the_run_or_is_extended(tmp_path, lifetimes_s, warning):
    outputs, config, now_unix_s = tmp_path / "outputs", tmp_path / "config", time.time()
    with outputs.open("w") as file:
        for index, lifetime_s in enumerate(lifetimes_s):
            expiry = time.strftime("%FT%TZ", time.gmtime(now_unix_s + lifetime_s))
            status = {"token": f"t{index}", "expirationTimestamp": expiry}
            print(json.dumps({"apiVersion": VERSION, "status": status}), file=file)
    login = build_plugin_login("https://127.0.0.1:1", 'head -n 1 "$0"; sed -i 1d "$0"', str(outputs))
    login.user["exec"]["interactiveMode"] = "Never"
    config.write_text(json.dumps(login.document))
    (finding,) = check_api_credentials(load_kubeconfig(str(config), {}), 8 * 3600.0)
    assert finding.level is (CheckLevel.WARN if warning else CheckLevel.PASS)
    if warning:
        assert warning in finding.text
        assert "expires in 40 min" in finding.text
