"""Loading the notification file and its secrets."""

from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from stressor.measure.notify.config import NotifyConfig, WebhookFormat, load_notify_config
from tests.contract.kube.test_readyz import GOOD as CERTIFICATE

SECRET = "T0000/B0000/s3cret"
HOOK = f"https://hooks.example/services/{SECRET}"
ENV = {"SLACK_URL": HOOK, "OPEN_URL": "http://192.0.2.1/s3cret", "TWO": "s3cret s3cret"}
GOOD = """\
webhooks:
  - name: team-chat
    format: slack
    url: {variable: SLACK_URL}
  - name: tickets
    format: json
    url: {file: hook.url}
    ca_file: ca.pem
silence:
  alertmanager: http://alertmanager.example:9093/
  matchers: ['cluster="staging"']
annotations:
  grafana: https://grafana.example/g
  token: {file: grafana.token}
"""

PROTECTED_MATCHERS = [
    'alertname!~"(?is:(etcd|stressor|watchdog|dead.?man|ceph|rook|odf|longhorn'
    '|(kube)?persistentvolume|openebs|portworx|linstor|drbd|cinder).*)"',
    'job!~"(?is:.*(etcd|ceph).*)"',
    'type!="ceph_default"',
    'severity!="critical"',
]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "hook.url").write_text("http://127.0.0.1:8080/s3cret?key=s3cret\n")
    (tmp_path / "grafana.token").write_text("s3cret\n")
    (tmp_path / "ca.pem").write_bytes(CERTIFICATE.certificate)
    return tmp_path


def load_config(folder: Path, text: str) -> NotifyConfig:
    path = folder / "notify.yaml"
    path.write_text(text)
    return load_notify_config(path, ENV)


def test_secrets_are_loaded_and_hidden_from_repr(folder: Path) -> None:
    config = load_config(folder, GOOD)
    slack, tickets = config.webhooks
    assert (slack.format, slack.web.name) == (WebhookFormat.SLACK, "webhook team-chat")
    assert slack.web.address.path == f"/services/{SECRET}"
    assert slack.web.tls is not None
    assert tickets.web.address.path == "/s3cret?key=s3cret"
    assert config.silence is not None
    assert [str(item) for item in config.silence.matchers] == ['cluster="staging"', *PROTECTED_MATCHERS]
    assert config.grafana is not None
    assert (config.grafana.token, config.grafana.address.path) == ("s3cret", "/g")
    assert "s3cret" not in repr(config)


def test_protect_adds_to_builtin_protection(folder: Path) -> None:
    more = """  protect: ['team="storage"', 'page=~"yes|now"']\n"""
    config = load_config(folder, GOOD.replace("annotations:", f"{more}annotations:"))
    assert config.silence is not None
    assert [str(item) for item in config.silence.matchers[1:]] == [
        *PROTECTED_MATCHERS,
        'team!="storage"',
        'page!~"yes|now"',
    ]


def test_all_errors_are_reported_with_lines_and_without_secrets(folder: Path) -> None:
    text = f"""\
webhooks:
  - name: team-chat
    format: teams
    url: {HOOK}
  - nam: b
    format: json
    url: {{variable: OPEN_URL}}
    ca_file: hook.url
  - name: c
    format: json
    url: {{variable: TWO}}
  - name: d
    format: json
    url: {{variable: {HOOK}}}
silence:
  alertmanager: https://me:s3cret@alertmanager.example
  matchers: ['cluster=~".+"']
  protect: [7]
  token: {{file: ~nobody-here/s3cret}}
annotations:
  grafana: grafana.example
  token: s3cret
"""
    with pytest.raises(ConfigError) as caught:
        load_config(folder, text)
    messages = [item.partition("notify.yaml:")[2] for item in caught.value.problems]
    expected = [
        "3: `format`: must be slack or json",
        "4: `url`: is a secret: write {file: PATH} or {variable: NAME} instead",
        "5: missing `name`",
        "5: unknown key `nam` (did you mean `name`?)",
        "7: `url`: it would be sent unencrypted: use https://",
        "8: `ca_file`: cannot load PEM certificates",
        "11: `url`: the variable is not set, or is not a single word",
        "14: `url`: the variable is not set, or is not a single word",
        "16: `alertmanager`: the URL must not contain credentials or a fragment; use `token` for credentials",
        "17: `matchers`: add an exact matcher",
        "18: item 1 of `protect`: must be text",
        "19: `token`: No such file or directory",
        "21: `grafana`: not a valid URL: write it like https://server.example:9090",
        "22: `token`: is a secret: write {file: PATH} or {variable: NAME} instead",
    ]
    assert [item[: len(begin)] for item, begin in zip(messages, expected, strict=True)] == expected
    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("tickets", "team-chat", "5: `team-chat` is already defined"),
        ("""'cluster="staging"'""", """'severity="critical"'""", '11: `matchers`: severity="critical" is protected'),
        ("9093/", "9093/?a=1", "10: `alertmanager`: must not have a query string"),
        ("https://grafana", "http://grafana", "14: `token`: it would be sent unencrypted"),
    ],
)
def test_inconsistent_sections_are_rejected(folder: Path, old: str, new: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_config(folder, GOOD.replace(old, new))
    (error,) = caught.value.problems
    assert error.partition("notify.yaml:")[2].startswith(message)


def test_file_without_targets_is_rejected(folder: Path) -> None:
    with pytest.raises(ConfigError, match="no notification target: add at least one of webhooks, silence"):
        load_config(folder, "webhooks: []")
