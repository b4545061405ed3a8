"""Loading the notification file and its secrets."""

from pathlib import Path

import pytest

from stressor.config.notify import Format, Notify, load_notify
from stressor.errors import ConfigError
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

ALWAYS = [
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


def loaded(folder: Path, text: str) -> Notify:
    path = folder / "notify.yaml"
    path.write_text(text)
    return load_notify(path, ENV)


def test_secrets_come_from_where_the_file_says_and_are_never_shown(folder: Path) -> None:
    found = loaded(folder, GOOD)
    slack, tickets = found.webhooks
    assert (slack.format, slack.web.name) == (Format.SLACK, "webhook team-chat")
    assert slack.web.address.path == f"/services/{SECRET}"
    assert slack.web.tls is not None
    assert tickets.web.address.path == "/s3cret?key=s3cret"
    assert found.silence is not None
    assert [str(one) for one in found.silence.matchers] == [
        'cluster="staging"',
        *ALWAYS,
    ]
    assert found.grafana is not None
    assert (found.grafana.token, found.grafana.address.path) == ("s3cret", "/g")
    assert "s3cret" not in repr(found)


def test_who_protects_more_takes_no_protection_away(folder: Path) -> None:
    more = """  protect: ['team="storage"', 'page=~"yes|now"']\n"""
    found = loaded(folder, GOOD.replace("annotations:", f"{more}annotations:"))
    assert found.silence is not None
    assert [str(one) for one in found.silence.matchers[1:]] == [
        *ALWAYS,
        'team!="storage"',
        'page!~"yes|now"',
    ]


def test_every_mistake_is_told_at_once_with_its_line_and_without_a_secret(folder: Path) -> None:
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
        loaded(folder, text)
    said = [one.partition("notify.yaml:")[2] for one in caught.value.problems]
    expected = [
        "3: `format`: must be slack or json",
        "4: `url`: is a secret: write {file: PATH} or {variable: NAME} instead",
        "5: missing `name`",
        "5: unknown key `nam` (did you mean `name`?)",
        "7: `url`: it would be sent unencrypted: use https://",
        "8: `ca_file`: no certificates in PEM: ",
        "11: `url`: the variable is not set, or is not a single word",
        "14: `url`: the variable is not set, or is not a single word",
        "16: `alertmanager`: an address only; use `token` for credentials",
        "17: `matchers`: add an exact matcher",
        "18: item 1 of `protect`: must be text",
        "19: `token`: No such file or directory",
        "21: `grafana`: no address: write it like https://server.example:9090",
        "22: `token`: is a secret: write {file: PATH} or {variable: NAME} instead",
    ]
    assert [one[: len(begin)] for one, begin in zip(said, expected, strict=True)] == expected
    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("tickets", "team-chat", "5: `team-chat` is already defined"),
        (
            """'cluster="staging"'""",
            """'severity="critical"'""",
            '11: `matchers`: severity="critical" is protected',
        ),
        ("9093/", "9093/?a=1", "10: `alertmanager`: must not have a query string"),
        ("https://grafana", "http://grafana", "14: `token`: it would be sent unencrypted"),
    ],
)
def test_what_does_not_fit_together_is_told(folder: Path, old: str, new: str, said: str) -> None:
    with pytest.raises(ConfigError) as caught:
        loaded(folder, GOOD.replace(old, new))
    (mistake,) = caught.value.problems
    assert mistake.partition("notify.yaml:")[2].startswith(said)


def test_a_file_that_tells_nobody_is_a_mistake(folder: Path) -> None:
    with pytest.raises(ConfigError, match="no notification target: add at least one of webhooks, silence"):
        loaded(folder, "webhooks: []")
