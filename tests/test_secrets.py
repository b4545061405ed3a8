"""No message has a secret that the operator typed in the wrong place, or that a server quotes."""

import json
from pathlib import Path
from urllib.parse import quote

import pytest

from stressor.access.config.settings import load_settings
from stressor.access.net.client import WebClient, parse_server_url
from stressor.access.net.proxy import parse_proxy_url
from stressor.access.prometheus.client import create_prometheus_client
from stressor.access.prometheus.query import parse_query_response
from stressor.base.errors import ConfigError
from stressor.measure.notify.config import load_notify_config
from tests.load.plan.test_cli import INVENTORY
from tests.support.http_recorder import build_response, serve_recorder
from tests.support.inventories import load_inventory

SECRET = "4f9c1d7e2b8a"
HOOK = f"https://hooks.example/services/{SECRET}"
TOKEN = f"tok/+&{SECRET}=="


def read_error(load, *args):
    with pytest.raises(ConfigError) as raised:
        load(*args)
    assert SECRET not in str(raised.value)
    return str(raised.value)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"webhooks: [{{name: chat, format: slack, url:{HOOK}}}]", "unknown key `url:...` (did you mean `url`?)"),
        (f"webhooks: [{{name: chat, format: slack, url={HOOK}}}]", "unknown key `url=...`"),
        (f"webhooks: [{{name: chat, format: slack, {HOOK}}}]", "unknown key `https:...`"),
        (f"annotations: {{grafana: 'https://g.example', token:{SECRET}}}", "unknown key `token:...`"),
        (f"silence: {{alertmanager: 'https://a.example', token {SECRET}}}", "unknown key `...`"),
        (f"silence: {{alertmanager: 'https://a.example', glsa_{SECRET}}}", "unknown key `...`"),
    ],
)
def test_mistyped_notification_file(tmp_path, text, expected):
    (tmp_path / "notify.yaml").write_text(text)
    assert expected in read_error(load_notify_config, tmp_path / "notify.yaml", {})


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        (f"stressor_health_checks: {{shop: {{url:{HOOK}}}}}", "`shop`: `url:...`"),
        (f"stressor_health_checks: {{shop:{HOOK}}}", "`shop:...`"),
        (f"stressor_health_checks: {{shop: {{'{HOOK}': 2s}}}}", "`shop`: unknown key `https:...`"),
        (f"stressor_health_checks: {{shop: {{headers: {{X-Key: {SECRET}}}}}}}", "`shop`: `headers`"),
        (f"stressor_health_checks:{HOOK}:", "unknown variable `stressor_health_checks:...`"),
        (f"etcd_metrics_url: htps://ops:{SECRET}@192.0.2.1/metrics", "`etcd_metrics_url`: must look like"),
        (f"etcd_metrics_url: https://ops:{SECRET}@{{{{ host }}}}/metrics", "Jinja template"),
        (f"stressor_pull_secret: {{password: {SECRET}}}", "`stressor_pull_secret`: the value must be text"),
    ],
)
def test_mistyped_inventory(tmp_path, variables, expected):
    (tmp_path / "inventory.yaml").write_text(INVENTORY.replace("  children:", f"    {variables}\n  children:", 1))
    assert expected in read_error(load_inventory, tmp_path / "inventory.yaml")


def test_mistyped_settings(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("stressor.yaml").write_text(f"{{history:postgresql://ops:{SECRET}@db.example/runs}}")
    assert "unknown key `history:...`" in read_error(load_settings, {"HOME": str(tmp_path)})


def test_secret_in_the_place_of_its_file():
    assert "not a webhook's URL" in read_error(load_notify_config, Path(HOOK), {})
    assert "--token-file: No such file" in read_error(create_prometheus_client, "http://127.0.0.1", Path(SECRET))


@pytest.mark.parametrize("spelling", [TOKEN, quote(TOKEN, safe="")])
@pytest.mark.parametrize("escapes", [{}, {"/": "\\/", "&": "\\u0026"}])
def test_prometheus_that_quotes_the_token(tmp_path, spelling, escapes):
    def query(code, **document):
        body = json.dumps(document).translate(str.maketrans(escapes)).encode()
        with serve_recorder(lambda *_: build_response(code, body)) as server:
            response = create_prometheus_client(server.url, tmp_path / "token").request("/", {}, 10.0)
        return parse_query_response(response.status, response.body)

    (tmp_path / "token").write_text(TOKEN)
    with pytest.raises(ValueError, match=r"^Prometheus error: invalid token \*\*\*$"):
        query(401, status="error", error=f"invalid token {spelling}")
    data = {"resultType": "vector", "result": []}
    assert query(200, status="success", data=data, warnings=[f"{spelling} expires"]).warnings == ("*** expires",)


def test_token_that_is_a_word_does_not_change_a_result():
    with serve_recorder(lambda *_: build_response(200, b"job=prometheus")) as server:
        client = WebClient("Prometheus", parse_server_url(server.url, ""), token="prometheus")
        assert client.get("/", 10.0).body == b"job=prometheus"


def test_proxy_that_quotes_its_login():
    with serve_recorder(lambda *_: build_response(400, proxy.authorization.encode())) as server:
        proxy = parse_proxy_url(server.url.replace("//", f"//ops:{SECRET}@"), "http_proxy")
        client = WebClient("Alertmanager", parse_server_url("http://alertmanager.invalid", ""), proxy=proxy)
        assert client.post("/", b"{}", 10.0).body == b"Basic ***"
