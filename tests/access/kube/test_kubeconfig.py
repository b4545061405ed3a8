"""Kubeconfig loading: file and context selection, error messages and credential expiry."""

import base64
import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from stressor.access.kube.kubeconfig import (
    CredentialExpiry,
    Kubeconfig,
    list_credential_expiries,
    load_kubeconfig,
    parse_certificate_expiry,
    parse_token_expiry,
)
from stressor.base.errors import ConfigError

GOOD = """\
current-context: one
unheard-of: {x: 1}
clusters:
- name: c
  cluster: {server: "https://10.0.0.1:6443", tls-server-name: api, certificate-authority: ca.crt}
users:
- name: u
  user: {token: s3cret, as: ops, as-groups: [g]}
contexts:
- {name: two, context: {cluster: c, user: u}}
- {name: one, context: {cluster: c, user: u, namespace: load}}
"""
EXEC = """\
current-context: x
clusters: [{name: c, cluster: {server: "https://10.0.0.1"}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
users: [{name: u, user: {exec: {apiVersion: client.authentication.k8s.io/VERSION, command: CMD}}}]
"""
END = 1_900_000_000


def write_config(folder: Path, text: str, name: str = "config") -> str:
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "ca.crt").write_text("")
    (folder / name).write_text(text)
    return str(folder / name)


def load_text(folder: Path, text: str, context: str | None = None) -> Kubeconfig:
    return load_kubeconfig(write_config(folder, text), {}, context=context)


def list_errors(path: str | None, env: dict[str, str] | None = None, context: str | None = None) -> list[str]:
    with pytest.raises(ConfigError) as raised:
        load_kubeconfig(path, env or {}, context=context)
    return list(raised.value.problems)


def make_jwt(claims: object) -> str:
    body = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip("=")
    return f"e30.{body}.c2ln"


def make_certificate() -> bytes:
    key = ec.generate_private_key(ec.SECP256R1())
    end = datetime.fromtimestamp(END, UTC)
    built = x509.CertificateBuilder(x509.Name([]), x509.Name([]), key.public_key(), 7)
    built = built.not_valid_before(datetime(2026, 1, 1, tzinfo=UTC)).not_valid_after(end)
    return built.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def test_current_context_is_loaded_with_cluster_and_user(tmp_path: Path) -> None:
    kubeconfig = load_text(tmp_path, GOOD)
    assert (kubeconfig.context.name, kubeconfig.context.namespace) == ("one", "load")
    assert (kubeconfig.cluster.server, kubeconfig.cluster.tls_server_name) == ("https://10.0.0.1:6443", "api")
    assert kubeconfig.cluster.ca_path == f"{tmp_path}/ca.crt"
    assert (kubeconfig.user.token, kubeconfig.user.impersonation.user) == ("s3cret", "ops")
    assert kubeconfig.user.impersonation.groups == ("g",)
    assert "s3cret" not in repr(kubeconfig)


def test_flag_selects_context(tmp_path: Path) -> None:
    kubeconfig = load_text(tmp_path, GOOD, context="two")
    assert kubeconfig.context.name == "two"


def test_first_definition_wins_and_paths_are_relative_to_its_file(tmp_path: Path) -> None:
    first = write_config(tmp_path / "1", "users: [{name: u, user: {username: ops, password: p}}]\n")
    second = write_config(tmp_path / "2", GOOD)
    missing = str(tmp_path / "none")
    listed = f":{missing}:{first}:{first}:{second}:"
    kubeconfig = load_kubeconfig(None, {"KUBECONFIG": listed})
    assert (kubeconfig.user.username, kubeconfig.user.token) == ("ops", "")
    assert kubeconfig.cluster.ca_path == f"{tmp_path}/2/ca.crt"
    assert kubeconfig.paths == (first, second)


def test_the_first_current_context_wins_and_an_empty_one_does_not(tmp_path: Path) -> None:
    paths = [
        write_config(tmp_path / str(n), f"current-context: {name}\n") for n, name in enumerate(('""', "two", "gone"))
    ]
    last = write_config(tmp_path, GOOD)
    assert load_kubeconfig(None, {"KUBECONFIG": ":".join((*paths, last))}).context.name == "two"


@pytest.mark.parametrize("env", [{}, {"KUBECONFIG": ""}])
def test_home_config_is_used_without_kubeconfig_variable(tmp_path: Path, env: dict[str, str]) -> None:
    path = write_config(tmp_path / ".kube", GOOD)
    assert load_kubeconfig(None, {"HOME": str(tmp_path), **env}).paths == (path,)
    assert load_kubeconfig("", {"HOME": str(tmp_path), **env}).paths == (path,)


def test_legacy_path_is_read_only_if_config_is_missing(tmp_path: Path) -> None:
    old = write_config(tmp_path / ".kube", GOOD, name=".kubeconfig")
    assert load_kubeconfig(None, {"HOME": str(tmp_path)}).paths == (old,)
    new = write_config(tmp_path / ".kube", GOOD)
    assert load_kubeconfig(None, {"HOME": str(tmp_path)}).paths == (new,)


def test_a_kubeconfig_of_separators_does_not_mean_home(tmp_path: Path) -> None:
    write_config(tmp_path / ".kube", GOOD)
    (error,) = list_errors(None, {"HOME": str(tmp_path), "KUBECONFIG": ":"})
    assert error.startswith("no kubeconfig: $KUBECONFIG lists no files")


def test_missing_kubeconfig_is_an_error(tmp_path: Path) -> None:
    (error,) = list_errors(None, {"HOME": str(tmp_path)})
    assert error.startswith(f"no kubeconfig: {tmp_path}/.kube/config: specify one with --kubeconfig")


def test_explicit_file_must_exist_and_overrides_the_variable(tmp_path: Path) -> None:
    other = write_config(tmp_path, GOOD)
    missing = f"{tmp_path}/none"
    assert list_errors(missing, {"KUBECONFIG": other}) == [f"{missing}:1: kubeconfig not found"]


def test_every_unreadable_file_is_reported(tmp_path: Path) -> None:
    paths = [
        write_config(tmp_path / "1", "a: [\n"),
        write_config(tmp_path / "2", "clusters:\n- name: 7\n"),
        write_config(tmp_path / "3", GOOD),
        str(tmp_path / "1"),
    ]
    errors = list_errors(None, {"KUBECONFIG": ":".join(paths)})
    assert errors[0] == f"{paths[0]}:2: is not valid YAML"
    assert errors[1].startswith(f"{paths[1]}:2: must be text: put it in quotes")
    assert errors[2] == f"{paths[3]}:1: cannot be read: Is a directory"


def test_undefined_context_cluster_or_user_is_an_error(tmp_path: Path) -> None:
    path = write_config(tmp_path, GOOD.replace("current-context: one", "current-context: ona"))
    assert list_errors(path) == [
        f"{path}: current-context: context `ona` not found (did you mean `one`?) (contexts: one, two)"
    ]
    assert list_errors(path, context="x")[0].startswith("--context: context `x` not found (contexts")
    path = write_config(tmp_path, GOOD.replace("{cluster: c, user: u}", "{cluster: d, user: u}"))
    assert list_errors(path, context="two") == [f"{path}:10: context `two` refers to the undefined cluster `d`"]
    path = write_config(tmp_path, GOOD.replace("{cluster: c, user: u}", "{cluster: c, user: v}"))
    assert list_errors(path, context="two") == [f"{path}:10: context `two` refers to the undefined user `v`"]


def test_missing_current_context_is_an_error(tmp_path: Path) -> None:
    path = write_config(tmp_path, GOOD.replace("current-context: one", ""))
    assert list_errors(path) == [f"{path}: no current-context: choose one with --context (contexts: one, two)"]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("ca.crt", "no.crt", ":4: cluster `c`: certificate-authority {0}/no.crt cannot be read: No"),
        ("ca.crt", "ca.crt, proxy-url: 'ftp://x'", ":4: cluster `c`: proxy-url must begin with"),
        ("ca.crt", "ca.crt, insecure-skip-tls-verify: true", ":4: cluster `c`: insecure-skip-"),
        ("ca.crt", "ca.crt, certificate-authority-data: eA==", ":4: cluster `c`: certificate-auth"),
        ('"https://10.0.0.1:6443"', '""', ":4: cluster `c` has no server"),
        ("token: s3cret", "token: s3cret, username: ops", ":7: user `u`: token and username"),
        ("token: s3cret", "tokenFile: gone", ":7: user `u`: tokenFile {0}/gone cannot be read"),
        ("as: ops, ", "", ":7: user `u`: as-uid, as-groups and as-user-extra need `as`"),
        ("token: s3cret", "client-certificate: ca.crt", ":7: user `u`: a client certificate needs"),
        ("token: s3cret", "client-certificate-data: '%'", ":8: is not base64"),
        ("token: s3cret", "token: 1e5", ":8: must be text"),
        ("name: two", "name: one", ":11: context `one` is defined twice in this file"),
        ("users:", "kind: Pod\nusers:", ":6: `kind` must be Config"),
    ],
)
def test_config_that_kubectl_rejects_is_an_error(tmp_path: Path, old: str, new: str, expected: str) -> None:
    path = write_config(tmp_path, GOOD.replace(old, new, 1))
    (actual,) = list_errors(path)
    assert actual.startswith(path + expected.format(tmp_path))
    assert "s3cret" not in actual


@pytest.mark.parametrize(
    ("written", "command"), [("aws", "aws"), ("./bin/login", "{0}/bin/login"), ("../x", "{1}/x"), ("/opt/x", "/opt/x")]
)
def test_plugin_path_with_a_slash_is_relative_to_the_file(tmp_path: Path, written: str, command: str) -> None:
    kubeconfig = load_text(tmp_path, EXEC.replace("CMD", written).replace("VERSION", "v1beta1"))
    assert kubeconfig.user.exec is not None
    assert kubeconfig.user.exec.command == command.format(tmp_path, tmp_path.parent)
    assert kubeconfig.user.exec.interactive_mode == "IfAvailable"


def test_a_plugin_of_version_1_must_say_whether_it_prompts(tmp_path: Path) -> None:
    path = write_config(tmp_path, EXEC.replace("CMD", "aws").replace("VERSION", "v1"))
    (error,) = list_errors(path)
    assert error.endswith("interactiveMode of exec must be one of Never, IfAvailable, Always")


@pytest.mark.parametrize(
    ("token", "end"),
    [
        (make_jwt({"exp": END}), float(END)),
        (make_jwt({"exp": END + 0.5}), END + 0.5),
        (make_jwt({"exp": True}), None),
        (make_jwt({"exp": "soon"}), None),
        (make_jwt({"exp": 10**400}), None),
        (make_jwt({}), None),
        (make_jwt([]), None),
        ("s3cret", None),
        ("a.b.c", None),
        ("a.é.c", None),
    ],
)
def test_token_expiry_is_the_jwt_exp_claim(token: str, end: float | None) -> None:
    assert parse_token_expiry(token) == end


def test_certificate_expiry_is_not_after() -> None:
    assert parse_certificate_expiry(make_certificate()) == END
    assert parse_certificate_expiry(b"nothing of the kind") is None


def test_each_credential_has_an_expiry_and_token_file_overrides_token(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(make_jwt({"exp": END - 60}) + "\n")
    pem = base64.b64encode(make_certificate()).decode()
    user = f"client-certificate-data: {pem}, client-key-data: eA==, tokenFile: token"
    kubeconfig = load_text(tmp_path, GOOD.replace("token: s3cret", f"{user}, token: {make_jwt({'exp': 5})}"))
    assert list_credential_expiries(kubeconfig) == (
        CredentialExpiry("certificate", END),
        CredentialExpiry("token", END - 60),
    )


def test_opaque_token_has_unknown_expiry(tmp_path: Path) -> None:
    kubeconfig = load_text(tmp_path, GOOD)
    assert list_credential_expiries(kubeconfig) == (CredentialExpiry("token", None),)


def test_without_https_no_credential_is_sent(tmp_path: Path) -> None:
    for server in ("http://10.0.0.1", "10.0.0.1:6443"):
        kubeconfig = load_text(tmp_path, GOOD.replace("https://10.0.0.1:6443", server))
        assert (kubeconfig.sends_credentials, list_credential_expiries(kubeconfig)) == (False, ())
    assert load_text(tmp_path, GOOD).sends_credentials
