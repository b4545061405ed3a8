"""A login omits what kubectl omits: credentials for a non-https server, a token if there is a token file, and a key
without a certificate."""

import os
from base64 import b64encode
from collections.abc import Iterator
from importlib.util import find_spec
from typing import Any

from stressor.common import userfile
from stressor.config.kubeconfig import Kubeconfig
from stressor.config.kubeconfig_file import EXEC_EXTENSION, ExecPlugin, Impersonation, KubeconfigCluster, KubeconfigUser
from stressor.errors import ConfigError
from stressor.kube.login import KubeLogin

_ENTRY_NAME = "stressor"


def build_login(kubeconfig: Kubeconfig) -> KubeLogin:
    """Build the login for the selected context.

    Raises ConfigError for an `auth-provider` (kubectl removed the last cloud provider in 1.26), and for a plugin that
    always prompts, because a run cannot answer.
    """
    user = kubeconfig.user
    prefix = f"{user.defined_at}: user `{user.name}`"
    if user.auth_provider is not None:
        raise ConfigError((f"{prefix}: auth-provider is not supported: use an exec plugin",))
    if user.exec is not None and user.exec.interactive_mode == "Always":
        raise ConfigError((f"{prefix}: interactiveMode Always is not supported: use a token",))
    sends_credentials = kubeconfig.sends_credentials
    _check_proxy(kubeconfig.cluster)
    _check_files(kubeconfig)
    context = {"cluster": _ENTRY_NAME, "user": _ENTRY_NAME}
    return KubeLogin(
        document={
            "current-context": _ENTRY_NAME,
            "contexts": [{"name": _ENTRY_NAME, "context": context}],
            "clusters": [{"name": _ENTRY_NAME, "cluster": _render_cluster(kubeconfig.cluster)}],
            "users": [{"name": _ENTRY_NAME, "user": _render_user(user) if sends_credentials else {}}],
        },
        description=f"context {kubeconfig.context.name} of {', '.join(kubeconfig.paths)}",
        headers=tuple(_iter_impersonation_headers(user.impersonation)) if sends_credentials else (),
    )


def _check_proxy(cluster: KubeconfigCluster) -> None:
    if cluster.proxy_url.lower().startswith("socks") and find_spec("socks") is None:
        problem = "proxy-url is a SOCKS proxy, and PySocks is not installed"
        remedy = "pip install PySocks, or use an http:// proxy"
        raise ConfigError((f"{cluster.defined_at}: cluster `{cluster.name}`: {problem}: {remedy}",))


def _check_files(kubeconfig: Kubeconfig) -> None:
    """The Kubernetes client reads these files itself, without a limit on size or time."""
    user = _render_user(kubeconfig.user) if kubeconfig.sends_credentials else {}
    paths = (user.get(key, "") for key in ("client-certificate", "client-key", "tokenFile"))
    for path in (kubeconfig.cluster.ca_path, *paths):
        try:
            if os.path.exists(path):
                userfile.check_regular_file(path)
        except OSError as error:
            raise ConfigError((userfile.describe_error(path, error),)) from error


def _drop_empty(entries: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in entries.items() if value}


def _encode_base64(content: bytes) -> str:
    return b64encode(content).decode("ascii")


def _render_cluster(cluster: KubeconfigCluster) -> dict[str, Any]:
    extensions = [{"name": EXEC_EXTENSION, "extension": cluster.exec_config}]
    return _drop_empty(
        {
            "server": cluster.server,
            "certificate-authority": cluster.ca_path,
            "certificate-authority-data": _encode_base64(cluster.ca_data),
            "tls-server-name": cluster.tls_server_name,
            "insecure-skip-tls-verify": cluster.insecure,
            "proxy-url": cluster.proxy_url,
            "extensions": None if cluster.exec_config is None else extensions,
        }
    )


def _render_user(user: KubeconfigUser) -> dict[str, Any]:
    has_certificate = bool(user.certificate_path or user.certificate_data)
    return _drop_empty(
        {
            "client-certificate": user.certificate_path,
            "client-certificate-data": _encode_base64(user.certificate_data),
            "client-key": user.key_path if has_certificate else "",
            "client-key-data": _encode_base64(user.key_data) if has_certificate else "",
            "token": "" if user.token_path else user.token,
            "tokenFile": user.token_path,
            "username": user.username,
            "password": user.password,
            "exec": None if user.exec is None else _render_exec_plugin(user.exec),
        }
    )


def _render_exec_plugin(plugin: ExecPlugin) -> dict[str, Any]:
    return {
        "apiVersion": plugin.api_version,
        "command": plugin.command,
        "args": list(plugin.args),
        "env": [{"name": name, "value": value} for name, value in plugin.env],
        "provideClusterInfo": plugin.provide_cluster_info,
        "interactiveMode": plugin.interactive_mode,
    }


def _iter_impersonation_headers(impersonation: Impersonation) -> Iterator[tuple[str, str]]:
    """Yield the headers for Kubernetes user impersonation."""
    if not impersonation.user:
        return
    yield "Impersonate-User", impersonation.user
    if impersonation.uid:
        yield "Impersonate-Uid", impersonation.uid
    yield from (("Impersonate-Group", group) for group in impersonation.groups)
    for key, values in impersonation.extra:
        yield from ((f"Impersonate-Extra-{key}", value) for value in values)
