"""Extensions, SOCKS proxies and oversized input in a kubeconfig."""

import os

import pytest

from stressor.access.kube import kubeconfig
from stressor.access.kube.credentials import open_credential_source
from stressor.access.kube.kubeconfig import load_kubeconfig
from stressor.base.errors import ConfigError
from tests.base.common.test_userfile import nest_aliases

KUBECONFIG = """\
current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: 'https://127.0.0.1:1', %s}}]
users: [{name: u, user: {%s}}]
"""
EXTENSIONS = """extensions: [{name: other, extension: {a: 1}},
  {name: client.authentication.k8s.io/exec, extension: {shoot: blue, ids: [017, 1.5, yes, ~]}}]"""
PLUGIN = """\
#!/bin/sh
case $KUBERNETES_EXEC_INFO in *'"config": {"shoot": "blue", "ids": [15, 1.5, true, null]}'*)
  echo '{"apiVersion": "v1", "kind": "ExecCredential", "status": {"token": "'$1'"}}'
esac
"""


def load_login(folder, cluster="", user="", more=""):
    (folder / "config").write_text(KUBECONFIG % (cluster, user) + more)
    return kubeconfig.build_login(load_kubeconfig(str(folder / "config"), {}))


@pytest.mark.slow
def test_credential_plugin_gets_the_exec_extension(tmp_path):
    (tmp_path / "plugin").write_text(PLUGIN)
    (tmp_path / "plugin").chmod(0o700)
    user = """exec: {apiVersion: v1, command: ./plugin, args: [good], interactiveMode: Never,
      provideClusterInfo: true}"""
    headers = dict(open_credential_source(load_login(tmp_path, EXTENSIONS, user)).get_credential(0.0).headers)
    assert list(headers.values()) == ["Bearer good"]


def test_socks_proxy_needs_pysocks(tmp_path, monkeypatch):
    proxy = "proxy-url: 'socks5://127.0.0.1:1'"
    monkeypatch.setattr(kubeconfig, "find_spec", lambda _name: None)
    with pytest.raises(ConfigError, match=r"config:3: cluster `c`: proxy-url .* PySocks"):
        load_login(tmp_path, proxy)
    monkeypatch.setattr(kubeconfig, "find_spec", lambda _name: object())
    assert load_login(tmp_path, proxy).cluster["proxy-url"] == "socks5://127.0.0.1:1"


def test_nested_aliases_are_refused(tmp_path):
    with pytest.raises(ConfigError, match="limit is 500,000"):
        load_login(tmp_path, more=nest_aliases(10))


def test_endless_kubeconfig_is_refused():
    with pytest.raises(ConfigError, match="is larger than 16 MiB"):
        load_kubeconfig("/dev/zero", {})


@pytest.mark.parametrize(("cluster", "user"), [("certificate-authority: /dev/zero", ""), ("", "tokenFile: pipe")])
def test_credential_file_must_be_a_regular_file(tmp_path, cluster, user):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(ConfigError, match="is not a regular file"):
        load_login(tmp_path, cluster, user)
