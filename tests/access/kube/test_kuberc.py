"""kubectl's policy for credential plugins also binds stressor."""

import pytest

from stressor.access.kube.exec_plugin import describe_plugin_denial, run_plugin
from stressor.access.kube.model import CredentialError, KubeLogin

HEADER = "apiVersion: kubectl.config.k8s.io/v1beta1\nkind: Preference\n"
DENY_ALL = f"{HEADER}credentialPluginPolicy: DenyAll\n"
ALLOWLIST = f"{HEADER}credentialPluginPolicy: Allowlist\ncredentialPluginAllowlist: "


@pytest.fixture
def env(tmp_path):
    (tmp_path / ".kube").mkdir()
    (tmp_path / "login").write_text('#!/bin/sh\n: >"$0.ran"\n')
    (tmp_path / "login").chmod(0o755)
    return {"HOME": str(tmp_path), "PATH": str(tmp_path)}


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", ""),
        (HEADER, ""),
        (f"{HEADER}credentialPluginPolicy: AllowAll", ""),
        (ALLOWLIST + "[{command: other}, {name: login}]", ""),
        (ALLOWLIST + "[{command: HOME/login}]", ""),
        (ALLOWLIST + "[{command: /elsewhere/login}]", "does not allow it"),
        (DENY_ALL, "does not allow it"),
        (f"kind: Other\n---\n{DENY_ALL}", "does not allow it"),
        (ALLOWLIST + "[]", "at least one command"),
        (ALLOWLIST + "[login]", "entry 1"),
        (f"{HEADER}credentialPluginPolicy: denyall", "must be"),
        (f"{HEADER}credentialPluginAllowlist: [{{command: login}}]", "needs credentialPluginPolicy"),
        ("credentialPluginPolicy: DenyAll", "kind: Preference"),
        (f"{DENY_ALL}\t[", "not valid YAML"),
    ],
)
def test_policy(env, tmp_path, text, problem):
    (tmp_path / ".kube/kuberc").write_text(text.replace("HOME", str(tmp_path)))
    denial = describe_plugin_denial("login", env)
    assert problem in denial
    assert bool(denial) is bool(problem)


def test_variables_choose_the_file_as_for_kubectl(env, tmp_path):
    assert not describe_plugin_denial("login", env)
    assert "missing" in describe_plugin_denial("login", {**env, "KUBERC": str(tmp_path / "missing")})
    (tmp_path / ".kube/kuberc").write_text(DENY_ALL)
    assert not describe_plugin_denial("login", {**env, "KUBERC": "off"})
    assert not describe_plugin_denial("login", {**env, "KUBECTL_KUBERC": "false"})


def test_denied_plugin_never_starts(env, tmp_path, monkeypatch):
    (tmp_path / "rules").write_text(DENY_ALL)
    monkeypatch.setenv("KUBERC", str(tmp_path / "rules"))
    plugin = {"command": str(tmp_path / "login"), "apiVersion": "client.authentication.k8s.io/v1"}
    login = KubeLogin({"clusters": [{"cluster": {}}], "users": [{"user": {"exec": plugin}}]}, "test")
    with pytest.raises(CredentialError, match="kuberc"):
        run_plugin(login, may_prompt=False)
    assert not (tmp_path / "login.ran").exists()
