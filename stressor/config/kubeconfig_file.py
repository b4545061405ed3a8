"""Parse one kubeconfig file into records with absolute paths.

Follows client-go v0.34 `tools/clientcmd/api/v1` and is tested against kubectl. Error messages never quote a value,
because kubeconfigs contain secrets.
"""

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TypeVar

import yaml

from stressor.config.kubeconfig_yaml import (
    Fields,
    InvalidNodeError,
    convert_to_json,
    is_null,
    parse_bool,
    parse_bytes,
    parse_first_document,
    parse_list,
    parse_mapping,
    parse_string,
    parse_strings,
    read_text,
)
from stressor.errors import ConfigError

T = TypeVar("T")
EXEC_EXTENSION = "client.authentication.k8s.io/exec"
_OLD_EXEC_VERSIONS = frozenset(f"client.authentication.k8s.io/{version}" for version in ("v1alpha1", "v1beta1"))


@dataclass(frozen=True, slots=True)
class ExecPlugin:
    """A credential plugin.

    `command` is absolute if it has a slash, otherwise it is looked up in PATH. `interactive_mode` is "" if neither the
    file nor kubectl's default for old API versions sets it.
    """

    command: str
    api_version: str
    interactive_mode: str
    args: tuple[str, ...] = field(default=(), repr=False)
    env: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    install_hint: str = ""
    provide_cluster_info: bool = False


@dataclass(frozen=True, slots=True)
class Impersonation:
    """Impersonation settings: `as`, `as-uid`, `as-groups` and `as-user-extra`."""

    user: str
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()


@dataclass(frozen=True, slots=True)
class KubeconfigCluster:
    """A cluster entry. `defined_at` is `file:line`. Only `load_kubeconfig` validates it, if it is selected."""

    name: str
    defined_at: str
    server: str = ""
    ca_path: str = ""
    ca_data: bytes = b""
    tls_server_name: str = ""
    insecure: bool = False
    proxy_url: str = ""
    disable_compression: bool = False
    exec_config: object = field(default=None, repr=False, hash=False)
    """The extension EXEC_EXTENSION: a credential plugin gets it as `spec.cluster.config`."""


@dataclass(frozen=True, slots=True)
class KubeconfigUser:
    """A user entry. Secrets are omitted from the repr."""

    name: str
    defined_at: str
    certificate_path: str = ""
    certificate_data: bytes = field(default=b"", repr=False)
    key_path: str = ""
    key_data: bytes = field(default=b"", repr=False)
    token: str = field(default="", repr=False)
    token_path: str = ""
    username: str = ""
    password: str = field(default="", repr=False)
    auth_provider: str | None = None
    exec: ExecPlugin | None = None
    impersonation: Impersonation = Impersonation("")


@dataclass(frozen=True, slots=True)
class KubeconfigContext:
    """A context entry. Unset fields are ""."""

    name: str
    defined_at: str
    cluster: str = ""
    user: str = ""
    namespace: str = ""


@dataclass(frozen=True, slots=True)
class KubeconfigFile:
    """The entries of one file, by name."""

    path: str
    current_context: str
    clusters: Mapping[str, KubeconfigCluster]
    users: Mapping[str, KubeconfigUser]
    contexts: Mapping[str, KubeconfigContext]


def read_kubeconfig_file(path: str) -> KubeconfigFile:
    """Parse a kubeconfig, which may be empty. Raises FileNotFoundError, or ConfigError if it is invalid."""
    try:
        return _decode_file(path, parse_first_document(path, read_text(path)))
    except InvalidNodeError as error:
        raise ConfigError((f"{path}:{error.line}: {error}",)) from error
    except RecursionError as error:
        raise ConfigError((f"{path}:1: nested too deeply to be read",)) from error


def _decode_file(path: str, root: yaml.Node | None) -> KubeconfigFile:
    mapping = parse_mapping(root)
    for key, expected in (("kind", "Config"), ("apiVersion", "v1")):
        if parse_string(mapping.get(key)) not in ("", expected):
            raise InvalidNodeError(mapping[key], f"`{key}` must be {expected}: this file is not a kubeconfig")
    parser = _EntryParser(path)
    return KubeconfigFile(
        path,
        parse_string(mapping.get("current-context")),
        parser.parse_entries(mapping.get("clusters"), "cluster", parser.parse_cluster),
        parser.parse_entries(mapping.get("users"), "user", parser.parse_user),
        parser.parse_entries(mapping.get("contexts"), "context", parser.parse_context),
    )


@dataclass(frozen=True, slots=True)
class _EntryParser:
    """Parses the named entries of the file at `path`."""

    path: str

    def parse_entries(self, node: yaml.Node | None, key: str, read: Callable[[str, str, Fields], T]) -> dict[str, T]:
        entries: dict[str, T] = {}
        for item in parse_list(node):
            mapping = parse_mapping(item)
            name = parse_string(mapping.get("name"))
            if name in entries:
                raise InvalidNodeError(item, f"{key} `{name}` is defined twice in this file")
            defined_at = f"{self.path}:{item.start_mark.line + 1}"
            entries[name] = read(name, defined_at, parse_mapping(mapping.get(key)))
        return entries

    def parse_cluster(self, name: str, defined_at: str, mapping: Fields) -> KubeconfigCluster:
        return KubeconfigCluster(
            name,
            defined_at,
            server=parse_string(mapping.get("server")),
            ca_path=self._resolve_path(mapping.get("certificate-authority")),
            ca_data=parse_bytes(mapping.get("certificate-authority-data")),
            tls_server_name=parse_string(mapping.get("tls-server-name")),
            insecure=parse_bool(mapping.get("insecure-skip-tls-verify")),
            proxy_url=parse_string(mapping.get("proxy-url")),
            disable_compression=parse_bool(mapping.get("disable-compression")),
            exec_config=_read_exec_config(mapping.get("extensions")),
        )

    def parse_user(self, name: str, defined_at: str, mapping: Fields) -> KubeconfigUser:
        return KubeconfigUser(
            name,
            defined_at,
            certificate_path=self._resolve_path(mapping.get("client-certificate")),
            certificate_data=parse_bytes(mapping.get("client-certificate-data")),
            key_path=self._resolve_path(mapping.get("client-key")),
            key_data=parse_bytes(mapping.get("client-key-data")),
            token=parse_string(mapping.get("token")),
            token_path=self._resolve_path(mapping.get("tokenFile")),
            username=parse_string(mapping.get("username")),
            password=parse_string(mapping.get("password")),
            auth_provider=_parse_auth_provider(mapping.get("auth-provider")),
            exec=self._parse_exec(mapping.get("exec")),
            impersonation=_parse_impersonation(mapping),
        )

    def parse_context(self, name: str, defined_at: str, mapping: Fields) -> KubeconfigContext:
        names = (parse_string(mapping.get(key)) for key in ("cluster", "user", "namespace"))
        return KubeconfigContext(name, defined_at, *names)

    def _parse_exec(self, node: yaml.Node | None) -> ExecPlugin | None:
        if is_null(node):
            return None
        mapping = parse_mapping(node)
        version = parse_string(mapping.get("apiVersion"))
        mode = parse_string(mapping.get("interactiveMode"))
        command = mapping.get("command")
        return ExecPlugin(
            # A name without a slash is looked up in PATH.
            command=self._resolve_path(command) if "/" in parse_string(command) else parse_string(command),
            api_version=version,
            interactive_mode=mode or ("IfAvailable" if version in _OLD_EXEC_VERSIONS else ""),
            args=parse_strings(mapping.get("args")),
            env=tuple(_parse_env_variable(item) for item in parse_list(mapping.get("env"))),
            install_hint=parse_string(mapping.get("installHint")),
            provide_cluster_info=parse_bool(mapping.get("provideClusterInfo")),
        )

    def _resolve_path(self, node: yaml.Node | None) -> str:
        """Resolve a relative path against the file's directory."""
        written = parse_string(node)
        if not written or written.startswith("/"):
            return written
        folder = os.path.dirname(os.path.abspath(self.path))
        return "/" + os.path.normpath(f"{folder}/{written}").lstrip("/")


def _read_exec_config(extensions: yaml.Node | None) -> object:
    for extension in map(parse_mapping, parse_list(extensions)):
        if parse_string(extension.get("name")) == EXEC_EXTENSION:
            return convert_to_json(extension.get("extension"))
    return None


def _parse_auth_provider(node: yaml.Node | None) -> str | None:
    return None if is_null(node) else parse_string(parse_mapping(node).get("name"))


def _parse_env_variable(node: yaml.Node) -> tuple[str, str]:
    mapping = parse_mapping(node)
    return parse_string(mapping.get("name")), parse_string(mapping.get("value"))


def _parse_impersonation(mapping: Fields) -> Impersonation:
    extra = parse_mapping(mapping.get("as-user-extra"))
    return Impersonation(
        user=parse_string(mapping.get("as")),
        uid=parse_string(mapping.get("as-uid")),
        groups=parse_strings(mapping.get("as-groups")),
        extra=tuple((key, parse_strings(extra[key])) for key in sorted(extra)),
    )
