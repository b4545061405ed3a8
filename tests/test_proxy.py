"""Clients that opt in to the environment's proxy. The proxy is an imitation, except in the experiment `proxy`."""

import os
import shutil
import ssl
import subprocess

import pytest

from stressor.access.inventory.health_checks import parse_health_checks
from stressor.access.prometheus.client import create_prometheus_client
from stressor.base.common.polling import poll_while
from stressor.base.errors import ConfigError, RemoteError
from stressor.engine.signals.health_reader import build_health_reader
from stressor.measure.notify.config import load_notify_config
from stressor.measure.notify.sender import PostBatch, deliver_batches
from tests.support.certificates import write_certificate
from tests.support.http_recorder import build_response, serve_recorder
from tests.support.sshd import free_port

PASSWORD = "hunter2"


@pytest.fixture(autouse=True)
def no_inherited_proxy(monkeypatch):
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)


def add_login(url):
    return url.replace("//", f"//ops:{PASSWORD}@")


def load_webhook(folder, url, **entry):
    entry = {"name": "chat", "format": "json", "url": {"variable": "URL"}, **entry}
    (folder / "notify.yaml").write_text(f"webhooks: [{entry}]")
    return load_notify_config(folder / "notify.yaml", {"URL": url}).webhooks[0].web


def test_plain_request_goes_to_the_proxy_with_its_whole_url(monkeypatch):
    with serve_recorder() as proxy:
        monkeypatch.setenv("http_proxy", proxy.url)
        (check,) = parse_health_checks(
            {"shop": {"url": "http://shop.invalid/healthz", "proxy": True}}, (), lambda _: None
        )
        assert build_health_reader(check, {}).read(0.0)[0].value == 1.0
        create_prometheus_client("http://prometheus.invalid:9090", uses_proxy=True).request("/q", {"a": "1"}, 5.0)
    paths = [request.path for request in proxy.requests]
    assert paths == ["http://shop.invalid/healthz", "http://prometheus.invalid:9090/q?a=1"]


def test_token_for_this_machine_never_goes_to_a_proxy_in_plain_text(monkeypatch, tmp_path):
    with serve_recorder() as proxy, serve_recorder() as server:
        monkeypatch.setenv("http_proxy", proxy.url)
        load_webhook(tmp_path, f"{server.url}/secret", proxy=True).post("", b"{}", 5.0)
    assert (len(proxy.requests), len(server.requests)) == (0, 1)


def test_nothing_is_rerouted_without_the_setting_and_a_failure_suggests_it(monkeypatch, tmp_path):
    url = f"https://127.0.0.1:{free_port()}/secret"
    monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{free_port()}")
    with pytest.raises(RemoteError, match="refused; to use https_proxy, add `proxy: true`"):
        load_webhook(tmp_path, url).post("", b"{}", 5.0)
    monkeypatch.setenv("no_proxy", ".example,127.0.0.1")
    with pytest.raises(RemoteError, match=r"Connection refused$"):
        load_webhook(tmp_path, url, proxy=True).post("", b"{}", 5.0)


def test_invalid_variable_is_blamed_on_the_option_that_uses_it(monkeypatch):
    monkeypatch.setenv("http_proxy", "socks5://127.0.0.1:1")
    with pytest.raises(ConfigError, match=r"^--prometheus-proxy: "):
        create_prometheus_client("http://prometheus.invalid", uses_proxy=True)


@pytest.mark.parametrize("status", [407, 502])
def test_failing_proxy_is_named_without_its_password(monkeypatch, status):
    with serve_recorder(lambda *_: build_response(status)) as proxy:
        for proxy_url in (proxy.url, f"http://127.0.0.1:{free_port()}"):
            for scheme in ("http", "https"):
                monkeypatch.setenv(f"{scheme}_proxy", add_login(proxy_url))
                client = create_prometheus_client(f"{scheme}://prometheus.invalid", uses_proxy=True)
                with pytest.raises(RemoteError, match=f"the proxy {proxy_url.removeprefix('http://')}") as caught:
                    client.request("/", {}, 5.0)
                assert PASSWORD not in f"{caught.value} {client!r}"


@pytest.mark.parametrize("url", [f"socks5://ops:{PASSWORD}@proxy", f"http://ops:{PASSWORD}/x@proxy:3128", "http://:1"])
def test_invalid_variable_is_an_error_only_for_those_who_opted_in(monkeypatch, tmp_path, url):
    monkeypatch.setenv("https_proxy", url)
    assert load_webhook(tmp_path, "https://chat.invalid/secret").proxy is None
    with pytest.raises(ConfigError, match="https_proxy must look like") as caught:
        load_webhook(tmp_path, "https://chat.invalid/secret", proxy=True)
    assert PASSWORD not in str(caught.value)


@pytest.fixture
def tinyproxy(tmp_path):
    """Yield the URL of a real proxy that wants a login, and its log."""
    port, log = free_port(), tmp_path / "tinyproxy.log"
    (tmp_path / "tinyproxy.conf").write_text(f"Port {port}\nListen 127.0.0.1\nBasicAuth ops {PASSWORD}\n")
    argv = ("stdbuf", "-oL", shutil.which("tinyproxy"), "-d", "-c", tmp_path / "tinyproxy.conf")
    with log.open("w") as output, subprocess.Popen(argv, stdout=output, stderr=output) as process:
        try:
            assert not poll_while(lambda: "Accepting connections" not in log.read_text(), 10.0, 0.05)
            yield f"http://127.0.0.1:{port}", log
        finally:
            process.terminate()


@pytest.mark.evidence
def test_evidence_proxy(tinyproxy, tmp_path, monkeypatch, record):
    (proxy_url, log), pem = tinyproxy, str(write_certificate(tmp_path / "server.pem", "CN=chat", 3600))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pem)
    result = {}
    with serve_recorder(tls=tls) as server:
        cases = {
            "proxied": (add_login(proxy_url), ""),
            "bypassed": (proxy_url, "127.0.0.1"),
            "no_login": (proxy_url, ""),
        }
        for name, (url, no_proxy) in cases.items():
            monkeypatch.setenv("https_proxy", url)
            monkeypatch.setenv("no_proxy", no_proxy)
            web = load_webhook(tmp_path, f"{server.url}/secret", proxy=True, ca_file=pem)
            before = (len(server.requests), log.read_text().count("CONNECT 127.0.0.1"))
            problems = tuple(failure.text for failure in deliver_batches([PostBatch(web, "", lambda: [b"{}"])], 10.0))
            result[name] = {
                "arrived": len(server.requests) - before[0],
                "tunnels": log.read_text().count("CONNECT 127.0.0.1") - before[1],
                "is_login_named": any("HTTP 407" in problem for problem in problems),
            }
    record(result)
    assert [tuple(case.values()) for case in result.values()] == [(1, 1, False), (1, 0, False), (0, 1, True)]
