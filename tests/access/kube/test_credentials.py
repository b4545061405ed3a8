"""Credential plugins, token files and the service account: refreshed in time, and never replaced by anonymity."""

import json
import queue
import threading
import time
from pathlib import Path

import pytest

from stressor.access.kube import credentials, exec_plugin, kubeconfig
from stressor.access.kube.apiserver import HealthProbe
from stressor.access.kube.client import connect_cluster
from stressor.access.kube.connection import ApiTarget, load_credentials
from stressor.access.kube.credentials import RefreshingSource, open_credential_source
from stressor.access.kube.exec_plugin import parse_exec_credential
from stressor.access.kube.kubeconfig import build_login, load_kubeconfig
from stressor.access.kube.model import Credential, CredentialError, KubeLogin
from stressor.base.errors import ConfigError, KubeError
from stressor.load.preflight.api_credentials import check_api_credentials
from stressor.safety.cluster.api_checks import explain_client_error
from tests.support.api_server import Authority, serve_api

CA = Authority("cluster")
VERSION = "client.authentication.k8s.io/v1"
WAIT_S = 10.0


@pytest.fixture(autouse=True)
def isolate_sources(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credentials, "MIN_REFRESH_PERIOD_S", 0.0)
    monkeypatch.setattr(credentials, "_PLUGIN_SOURCES", {})


class ManualPlugin:
    """A source on a manual clock, whose fetches block until the test supplies a result."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s, self.results = 0.0, queue.SimpleQueue[str | CredentialError]()
        monkeypatch.setattr(credentials, "now_s", lambda: self.now_s)
        self.source = RefreshingSource("plugin p", self._fetch)
        self.results.put("first")
        self.first = self.source.get_credential(WAIT_S)

    def _fetch(self, _is_first: bool) -> Credential:
        result = self.results.get(timeout=WAIT_S)
        if isinstance(result, CredentialError):
            raise result
        return Credential(result, expires_unix_s=time.time() + 20.0)

    def finish_refresh(self, result: str | CredentialError) -> None:
        running = [thread for thread in threading.enumerate() if thread.name == "credential-refresh"]
        self.results.put(result)
        for thread in running:
            thread.join(WAIT_S)


def test_refresh_starts_at_half_the_lifetime_and_blocks_no_request(monkeypatch):
    plugin = ManualPlugin(monkeypatch)
    plugin.now_s = 11.0
    assert plugin.source.get_credential(0.0) == plugin.first
    plugin.finish_refresh("second")
    assert plugin.source.get_credential(0.0).authorization == "second"


def test_i11_failed_refresh_keeps_the_credential_until_it_expires(monkeypatch):
    plugin = ManualPlugin(monkeypatch)
    monkeypatch.setattr(credentials, "MIN_REFRESH_PERIOD_S", 60.0)
    plugin.now_s = 11.0
    plugin.source.get_credential(0.0)
    plugin.finish_refresh(CredentialError("plugin p failed"))
    assert plugin.source.get_credential(0.0) == plugin.first
    plugin.now_s = 21.0
    with pytest.raises(CredentialError, match="plugin p failed"):
        plugin.source.get_credential(WAIT_S)


def test_hung_refresh_of_an_expired_credential_fails_at_the_callers_deadline(monkeypatch):
    plugin = ManualPlugin(monkeypatch)
    plugin.now_s = 21.0
    with pytest.raises(CredentialError, match=r"plugin p has not returned a credential within 0\.01 s"):
        plugin.source.get_credential(0.01)
    plugin.finish_refresh("late")


def test_timer_refreshes_without_a_request():
    calls = queue.SimpleQueue[bool]()

    def fetch(is_first: bool) -> Credential:
        calls.put(is_first)
        return Credential("t", expires_unix_s=time.time() + 0.2 if is_first else None)

    source = RefreshingSource("plugin p", fetch, uses_timer=True)
    source.get_credential(WAIT_S)
    assert [calls.get(timeout=WAIT_S) for _ in range(2)] == [True, False]


@pytest.mark.parametrize(
    ("status", "message"),
    [
        ({}, "neither a token nor"),
        ({"token": ["hush"]}, "status.token is not a string"),
        ({"token": "hush\r\nX: y"}, "HTTP header"),
        ({"clientKeyData": "hush"}, "only one of"),
        ({"token": "hush", "expirationTimestamp": "hush"}, "RFC 3339"),
        ("hush", "not an ExecCredential"),
    ],
)
def test_invalid_plugin_output_is_rejected_without_quoting_it(status, message):
    with pytest.raises(ValueError, match=message) as raised:
        parse_exec_credential(json.dumps({"apiVersion": VERSION, "status": status}).encode(), VERSION)
    assert "hush" not in str(raised.value)


def test_expiry_is_read_with_nanoseconds():
    status = {"token": "t", "expirationTimestamp": "1970-01-01T00:01:00.500000000Z"}
    output = json.dumps({"apiVersion": VERSION, "status": status}).encode()
    assert parse_exec_credential(output, VERSION) == Credential("Bearer t", expires_unix_s=60.5)


def build_plugin_login(url: str, script: str, *args: str) -> KubeLogin:
    return CA.build_login(url, {"exec": {"apiVersion": VERSION, "command": "sh", "args": ["-c", script, *args]}})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "deadline_s", "message"),
    [
        ("echo hush; echo session expired >&2; exit 3", WAIT_S, "exit code 3: session expired$"),
        (f"echo invalid token {'a1' * 27} >&2; exit 1", WAIT_S, r"exit code 1: invalid token \*\*\*$"),
        ("echo hush", WAIT_S, "its output is not JSON$"),
        ("exec sleep 30", 0.2, r"it did not finish within 0\.2 s"),
    ],
)
def test_failed_or_hung_plugin_is_named_and_no_client_is_created(script, deadline_s, message, monkeypatch):
    monkeypatch.setattr(exec_plugin, "PLUGIN_DEADLINE_S", deadline_s)
    with pytest.raises(CredentialError, match=f"^credential plugin sh failed: {message}"):
        connect_cluster(build_plugin_login("https://127.0.0.1:1", script))


def test_secrets_in_a_plugins_error_message_are_masked():
    plugin = {
        "args": ["get-token", "prod", "--client-secret=hush1", "--password", "hush2", "--region", "eu-west-1"],
        "env": [{"name": "AWS_SECRET_ACCESS_KEY", "value": "hush3"}, {"name": "AWS_PROFILE", "value": "oncall"}],
    }
    message = "prod eu-west-1 oncall: hush1 hush2 hush3 eyJhbGciOiJub25lIn0.e30.c2ln"
    assert exec_plugin.mask_secrets(message, plugin) == "prod eu-west-1 oncall: *** *** *** ***"


def write_plugin_output(path: Path, kind: str, name: str) -> None:
    certificate, key = (pem.decode() for pem in CA.issue(name))
    status = {"token": name} if kind == "token" else {"clientCertificateData": certificate, "clientKeyData": key}
    path.write_text(json.dumps({"apiVersion": VERSION, "kind": "ExecCredential", "status": status}))


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["token", "certificate"])
def test_client_and_probe_share_the_credential_and_replace_it_after_a_401(kind, tmp_path):
    output, valid = tmp_path / "output", {"first"}
    write_plugin_output(output, kind, "first")
    with serve_api(CA, tmp_path, lambda identity, _: 200 if identity in valid else 401) as api:
        login = build_plugin_login(api.url, 'cat "$0"', str(output))
        kube = connect_cluster(login)
        write_plugin_output(output, kind, "second")
        probe = HealthProbe(ApiTarget(api.url, load_credentials(login)), keep_s=600.0)
        assert probe.fetch_readyz(WAIT_S).status == 200
        valid = {"second"}
        assert (kube.list_nodes(deadline_s=WAIT_S), probe.fetch_readyz(WAIT_S).status) == ((), 200)
        output.unlink()
        valid = set()
        with pytest.raises(CredentialError, match="credential plugin sh failed"):
            kube.list_nodes(deadline_s=WAIT_S)
        probe.close()
    assert [identity for identity, _ in api.requests] == ["first", "first", "second", "second", "second"]


@pytest.mark.slow
def test_endpoint_of_another_ca_gets_no_token_and_its_own_remedy(tmp_path):
    with serve_api(Authority("other"), tmp_path, lambda *_: 200) as api, pytest.raises(KubeError) as raised:
        connect_cluster(CA.build_login(api.url, {"token": "t"})).list_nodes(deadline_s=WAIT_S)
    assert (explain_client_error(raised.value)[0], api.requests) == ("api-untrusted", [])


def test_empty_token_file_is_an_error(tmp_path):
    (tmp_path / "token").touch()
    with pytest.raises(CredentialError, match="token cannot be used: it is empty"):
        open_credential_source(CA.build_login("https://127.0.0.1:1", {"tokenFile": str(tmp_path / "token")}))


@pytest.fixture
def pod_env(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    monkeypatch.setattr(kubeconfig, "SERVICE_ACCOUNT_DIR", str(tmp_path))
    (tmp_path / "ca.crt").write_bytes(CA.pem)
    (tmp_path / "token").write_text("first")
    return {"HOME": str(tmp_path), "KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": "1"}


def test_service_account_is_used_in_a_pod_and_a_401_reloads_its_token(pod_env, tmp_path):
    with serve_api(CA, tmp_path, lambda identity, _: 200 if identity == "second" else 401) as api:
        config = load_kubeconfig(None, pod_env | {"KUBERNETES_SERVICE_PORT": str(api.port)})
        probe = HealthProbe(ApiTarget(config.cluster.server, load_credentials(build_login(config))))
        (tmp_path / "token").write_text("second")
        assert probe.fetch_readyz(WAIT_S).status == 401
        assert any(probe.fetch_readyz(WAIT_S).status == 200 for _ in range(200))
    assert "kubelet rotates" in check_api_credentials(config, 86400.0)[0].text


def test_service_account_does_not_replace_a_named_kubeconfig_or_context(pod_env, tmp_path):
    assert load_kubeconfig(None, pod_env, context="in-cluster").is_in_cluster
    for path, context in ((str(tmp_path / "missing"), None), (None, "production")):
        with pytest.raises(ConfigError, match="kubeconfig"):
            load_kubeconfig(path, pod_env, context=context)
