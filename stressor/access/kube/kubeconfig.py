"""Load and validate kubeconfigs as kubectl does, and derive the login and its expiry.

This module sends no requests, runs no plugins and writes no files. The rules follow client-go v0.34 `tools/clientcmd`
and are tested against kubectl.
"""

import base64
import json
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from importlib.util import find_spec
from typing import Any
from urllib.parse import urlsplit

from stressor.access.config.yaml_loader import did_you_mean
from stressor.access.kube.kubeconfig_parse import (
    EXEC_EXTENSION,
    ExecPlugin,
    Impersonation,
    KubeconfigCluster,
    KubeconfigContext,
    KubeconfigFile,
    KubeconfigUser,
    read_kubeconfig_file,
)
from stressor.access.kube.model import KubeLogin
from stressor.base.common import userfile
from stressor.base.common.installation import format_install_command
from stressor.base.errors import ConfigError

_INTERACTIVE_MODES = ("Never", "IfAvailable", "Always")
_PROXY_SCHEMES = ("http", "https", "socks5")
SERVICE_ACCOUNT_DIR = "/var/run/secrets/kubernetes.io/serviceaccount"
IN_CLUSTER_CONTEXT = "in-cluster"


@dataclass(frozen=True, slots=True)
class Kubeconfig:
    """The selected context with its cluster and user. `paths` are the files read, in order of precedence."""

    context: KubeconfigContext
    cluster: KubeconfigCluster
    user: KubeconfigUser
    paths: tuple[str, ...]

    @property
    def sends_credentials(self) -> bool:
        """False if the server is not https, in which case kubectl drops all credentials."""
        return _is_https(self.cluster.server)

    @property
    def is_in_cluster(self) -> bool:
        """Whether this is a pod's service account, and not a file."""
        return not self.paths


def load_kubeconfig(explicit_path: str | None, env: Mapping[str, str], *, context: str | None = None) -> Kubeconfig:
    """Load what kubectl would use with `--kubeconfig explicit_path --context context` in `env`.

    An explicit path must exist. Otherwise the files in KUBECONFIG are merged (the first definition wins), or
    ~/.kube/config is read. "" is treated as None. Raises ConfigError (`file:line: message`) for anything that kubectl
    would reject, and for a missing server, where kubectl would try localhost:8080. In a pod without any kubeconfig,
    the service account is used.
    """
    paths = _list_kubeconfig_paths(explicit_path, env)
    files, missing = _read_all(paths, must_exist=bool(explicit_path))
    if not files and context in (None, "", IN_CLUSTER_CONTEXT) and (in_cluster := _load_service_account(env)):
        return in_cluster
    if not files:
        tried = ", ".join(missing) or "$KUBECONFIG lists no files"
        raise ConfigError((f"no kubeconfig: {tried}: specify one with --kubeconfig or $KUBECONFIG",))
    contexts = _merge_entries([file.contexts for file in files])
    chosen = _select_context(contexts, context, files)
    cluster = _merge_entries([file.clusters for file in files]).get(chosen.cluster)
    user = _resolve_user(chosen, _merge_entries([file.users for file in files]))
    if cluster is None:
        raise ConfigError((_describe_bad_reference(chosen, "cluster", chosen.cluster),))
    errors = (*_validate_cluster(cluster), *_validate_user(user, _is_https(cluster.server)))
    if errors:
        raise ConfigError(errors)
    return Kubeconfig(chosen, cluster, user, paths=tuple(file.path for file in files))


def _load_service_account(env: Mapping[str, str]) -> Kubeconfig | None:
    """Return the in-cluster configuration, or None outside a pod or without a mounted token."""
    host, port = env.get("KUBERNETES_SERVICE_HOST"), env.get("KUBERNETES_SERVICE_PORT")
    token_path, ca_path = (os.path.join(SERVICE_ACCOUNT_DIR, name) for name in ("token", "ca.crt"))
    if not (host and port and os.path.isfile(token_path)):
        return None
    name, server = IN_CLUSTER_CONTEXT, f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"
    cluster = KubeconfigCluster(name, SERVICE_ACCOUNT_DIR, server=server, ca_path=ca_path)
    user = KubeconfigUser(name, SERVICE_ACCOUNT_DIR, token_path=token_path)
    if errors := (*_validate_cluster(cluster), *_validate_user(user, https=True)):
        raise ConfigError(errors)
    context = KubeconfigContext(name, SERVICE_ACCOUNT_DIR, name, name)
    return Kubeconfig(context, cluster, user, paths=())


def _list_kubeconfig_paths(explicit_path: str | None, env: Mapping[str, str]) -> tuple[str, ...]:
    """List the files to read. As in kubectl, `~` is not expanded, and a KUBECONFIG of only separators means none."""
    if explicit_path:
        return (_make_absolute(explicit_path),)
    listed = env.get("KUBECONFIG", "")
    if listed:
        return tuple(_make_absolute(path) for path in dict.fromkeys(listed.split(os.pathsep)) if path)
    return (_find_default_path(env.get("HOME", "")),)


def _make_absolute(path: str) -> str:
    """Make a path absolute without normalizing it, so that `..` after a symbolic link keeps its meaning."""
    return os.path.join(os.getcwd(), path)


def _find_default_path(home: str) -> str:
    """Return ~/.kube/config, or the legacy ~/.kube/.kubeconfig, which kubectl would copy there."""
    current, legacy = (_make_absolute(os.path.join(home, ".kube", name)) for name in ("config", ".kubeconfig"))
    return legacy if not os.path.exists(current) and os.path.isfile(legacy) else current


def _read_all(paths: tuple[str, ...], *, must_exist: bool) -> tuple[list[KubeconfigFile], tuple[str, ...]]:
    """Return the parsed files and the missing paths. Raises one ConfigError with all errors."""
    files: list[KubeconfigFile] = []
    missing: list[str] = []
    errors: list[str] = []
    for path in paths:
        try:
            files.append(read_kubeconfig_file(path))
        except FileNotFoundError:
            missing.append(path)
        except ConfigError as error:
            errors += error.problems
    if must_exist:
        errors += [f"{path}:1: kubeconfig not found" for path in missing]
    if errors:
        raise ConfigError(tuple(errors))
    return files, tuple(missing)


def _merge_entries[T](parts: list[Mapping[str, T]]) -> dict[str, T]:
    """Merge entries by name. The first definition wins as a whole."""
    return {name: entry for part in reversed(parts) for name, entry in part.items()}


def _select_context(
    contexts: Mapping[str, KubeconfigContext], flag: str | None, files: list[KubeconfigFile]
) -> KubeconfigContext:
    current = next((file for file in files if file.current_context), None)
    name = flag or (current.current_context if current else "")
    available = f"contexts: {', '.join(sorted(contexts)) or 'none'}"
    if not name:
        paths = ", ".join(file.path for file in files)
        raise ConfigError((f"{paths}: no current-context: choose one with --context ({available})",))
    if name not in contexts:
        origin = "--context" if flag or not current else f"{current.path}: current-context"
        raise ConfigError((f"{origin}: context `{name}` not found{did_you_mean(name, contexts)} ({available})",))
    return contexts[name]


def _resolve_user(context: KubeconfigContext, users: Mapping[str, KubeconfigUser]) -> KubeconfigUser:
    """Return the context's user. No user means anonymous; an undefined user is an error."""
    if context.user and context.user not in users:
        raise ConfigError((_describe_bad_reference(context, "user", context.user),))
    return users.get(context.user, KubeconfigUser("", context.defined_at))


def _describe_bad_reference(context: KubeconfigContext, kind: str, name: str) -> str:
    problem = f"refers to the undefined {kind} `{name}`" if name else f"has no {kind}"
    return f"{context.defined_at}: context `{context.name}` {problem}"


def _is_https(server: str) -> bool:
    """A server without a scheme is plain HTTP to kubectl, whatever its port."""
    return server.lower().startswith("https://")


def _validate_cluster(cluster: KubeconfigCluster) -> Iterator[str]:
    prefix = f"{cluster.defined_at}: cluster `{cluster.name}`"
    if not cluster.server:
        yield f"{prefix} has no server"
    if cluster.proxy_url and _parse_scheme(cluster.proxy_url) not in _PROXY_SCHEMES:
        yield f"{prefix}: proxy-url must begin with http://, https:// or socks5://"
    if cluster.ca_path and cluster.ca_data:
        yield f"{prefix}: certificate-authority and certificate-authority-data are both set: remove one"
    if (cluster.ca_path or cluster.ca_data) and cluster.insecure and _is_https(cluster.server):
        yield f"{prefix}: insecure-skip-tls-verify and a certificate authority are both set: remove one"
    yield from _check_readable(prefix, "certificate-authority", cluster.ca_path)


def _validate_user(user: KubeconfigUser, https: bool) -> Iterator[str]:
    prefix = f"{user.defined_at}: user `{user.name}`"
    yield from _validate_certificate(prefix, user)
    if user.token and (user.username or user.password):
        yield f"{prefix}: token and username are both set: remove one"
    if https and not user.token:
        yield from _check_readable(prefix, "tokenFile", user.token_path)
    if user.exec:
        yield from _validate_exec_plugin(prefix, user.exec)
        if user.auth_provider is not None:
            yield f"{prefix}: exec and auth-provider are both set: remove one"
    impersonation = user.impersonation
    if (impersonation.uid or impersonation.groups or impersonation.extra) and not impersonation.user:
        yield f"{prefix}: as-uid, as-groups and as-user-extra need `as`"


def _validate_certificate(prefix: str, user: KubeconfigUser) -> Iterator[str]:
    """A key without a certificate is ignored, even if it is unreadable."""
    if not (user.certificate_path or user.certificate_data):
        return
    if user.certificate_path and user.certificate_data:
        yield f"{prefix}: client-certificate and client-certificate-data are both set: remove one"
    if user.key_path and user.key_data:
        yield f"{prefix}: client-key and client-key-data are both set: remove one"
    if not (user.key_path or user.key_data):
        yield f"{prefix}: a client certificate needs client-key or client-key-data"
    yield from _check_readable(prefix, "client-certificate", user.certificate_path)
    yield from _check_readable(prefix, "client-key", user.key_path)


def _validate_exec_plugin(prefix: str, plugin: ExecPlugin) -> Iterator[str]:
    if not plugin.command:
        yield f"{prefix}: exec needs a command"
    if not plugin.api_version:
        yield f"{prefix}: exec needs apiVersion"
    if any(not name for name, _ in plugin.env):
        yield f"{prefix}: a variable in env of exec needs a name"
    if plugin.interactive_mode not in _INTERACTIVE_MODES:
        yield f"{prefix}: interactiveMode of exec must be one of {', '.join(_INTERACTIVE_MODES)}"


def _check_readable(prefix: str, key: str, path: str) -> Iterator[str]:
    if not path:
        return
    try:
        # O_NONBLOCK avoids hanging on a FIFO without a writer.
        os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        yield f"{prefix}: {key} {path} cannot be read: {error.strerror}"


def _parse_scheme(url: str) -> str:
    try:
        return urlsplit(url).scheme
    except ValueError:
        return ""


# A login omits what kubectl omits: credentials for a non-https server, a token if there is a token file, and a key
# without a certificate.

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
        description=f"context {kubeconfig.context.name} of {', '.join(kubeconfig.paths) or SERVICE_ACCOUNT_DIR}",
        headers=tuple(_iter_impersonation_headers(user.impersonation)) if sends_credentials else (),
    )


def read_pem(entry: Mapping[str, Any], key: str) -> bytes | None:
    """Return the inline value of `key` in a login's cluster or user, or else the content of the file that it names.

    Raises OSError or ValueError.
    """
    if entry.get(f"{key}-data"):
        return base64.b64decode(entry[f"{key}-data"])
    return userfile.read_bytes(entry[key]) if entry.get(key) else None


def _check_proxy(cluster: KubeconfigCluster) -> None:
    if cluster.proxy_url.lower().startswith("socks") and find_spec("socks") is None:
        problem = "proxy-url is a SOCKS proxy, and PySocks is not installed"
        remedy = f"use an http:// proxy, or run: {format_install_command('PySocks')}"
        raise ConfigError((f"{cluster.defined_at}: cluster `{cluster.name}`: {problem}: {remedy}",))


def _check_files(kubeconfig: Kubeconfig) -> None:
    """The Kubernetes client reads the CA without a limit on size or time, and the others are read repeatedly."""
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
    return base64.b64encode(content).decode("ascii")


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


# Preflight compares credential expiry with the plan's worst-case end. Signatures are not verified here.

_MAX_EXPIRY_S = 253402300800.0
"""Start of the year 10000. A later or infinite expiry is treated as unknown."""


@dataclass(frozen=True, slots=True)
class CredentialExpiry:
    """`kind` is certificate, token, exec, auth-provider or password. `at_s` is Unix time, or None if unknown."""

    kind: str
    at_s: float | None


def list_credential_expiries(kubeconfig: Kubeconfig) -> tuple[CredentialExpiry, ...]:
    """Return the expiry of each credential that is sent; none for an anonymous user or without https.

    A token file overrides a token, as in kubectl, and may be renewed before it expires.
    """
    if not kubeconfig.sends_credentials:
        return ()
    user = kubeconfig.user
    expiries: list[CredentialExpiry] = []
    if user.certificate_path or user.certificate_data:
        pem = user.certificate_data or _read_or_empty(user.certificate_path)
        expiries.append(CredentialExpiry("certificate", parse_certificate_expiry(pem)))
    if user.token or user.token_path:
        text = _read_or_empty(user.token_path).decode("ascii", "replace").strip() or user.token
        expiries.append(CredentialExpiry("token", parse_token_expiry(text)))
    if user.exec:
        expiries.append(CredentialExpiry("exec", None))
    if user.auth_provider is not None:
        expiries.append(CredentialExpiry("auth-provider", None))
    if user.username or user.password:
        expiries.append(CredentialExpiry("password", None))
    return tuple(expiries)


def parse_certificate_expiry(pem: bytes) -> float | None:
    """Return `notAfter` of the first certificate in `pem`, which is the one that the client presents."""
    # Imported here to keep startup fast.
    from cryptography import x509

    try:
        return x509.load_pem_x509_certificate(pem).not_valid_after_utc.timestamp()
    except ValueError, x509.InvalidVersion:
        return None


def parse_token_expiry(token: str) -> float | None:
    """Return the `exp` claim of a JWT (RFC 7519, section 4.1.4), or None for any other token."""
    parts = token.split(".")
    if len(parts) != 3:
        return None
    try:
        claims = json.loads(base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4)))
    except ValueError, RecursionError:
        return None
    expiry = claims.get("exp") if isinstance(claims, dict) else None
    if isinstance(expiry, bool) or not isinstance(expiry, int | float):
        return None
    return float(expiry) if abs(expiry) < _MAX_EXPIRY_S else None


def _read_or_empty(path: str) -> bytes:
    """Read a file, or return b"" if it is unreadable."""
    if not path:
        return b""
    try:
        return userfile.read_bytes(path)
    except OSError:
        return b""
