"""Parse one kubeconfig file into records with absolute paths.

Follows client-go v0.34 `tools/clientcmd/api/v1` and is tested against kubectl. Error messages never quote a value,
because kubeconfigs contain secrets.
"""

import base64
import binascii
import json
import math
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import yaml

from stressor.access.config.yaml_loader import suggest_syntax_fix
from stressor.base.common import parse_limits, userfile
from stressor.base.errors import ConfigError

# kubectl converts YAML to JSON with Go's YAML 1.1 rules (go.yaml.in/yaml/v2, kubectl v1.34), under which a plain `y`,
# `1e5` or `0o17` is not a string. The last duplicate key wins, unknown keys are ignored, a wrong type is an error, and
# only the first document is read.

Fields = Mapping[str, yaml.Node]

_CORE = "tag:yaml.org,2002:"
_NON_STRING_TAGS = frozenset(f"{_CORE}{kind}" for kind in ("bool", "int", "float"))
_TRUE = frozenset("y Y yes Yes YES true True TRUE on On ON".split())
_FALSE = frozenset("n N no No NO false False FALSE off Off OFF".split())
_NULL = frozenset(("", "~", "null", "Null", "NULL"))
_NOT_FINITE = frozenset(f"{sign}.{word}" for sign in ("", "+", "-") for word in ("inf", "Inf", "INF")) | {
    ".nan",
    ".NaN",
    ".NAN",
}
_INT = re.compile(r"[-+]?(0[xX][0-9a-fA-F]+|0[oO]?[0-7]+|0[bB][01]+|0|[1-9][0-9]*)")
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")


class InvalidNodeError(Exception):
    """A YAML node that kubectl would reject."""

    def __init__(self, node: yaml.Node, message: str) -> None:
        super().__init__(message)
        self.line = node.start_mark.line + 1


class _GoLoader(yaml.SafeLoader):
    """Gives plain scalars the types that Go's YAML reader gives them."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> str:
        if kind is yaml.ScalarNode and implicit[0]:
            return _CORE + _infer_scalar_type(value)
        return super().resolve(kind, value, implicit)


def _infer_scalar_type(value: str) -> str:
    """Return the type of a plain scalar. Dates stay strings, as in Go."""
    if value in _TRUE | _FALSE:
        return "bool"
    if value in _NULL:
        return "null"
    if value == "<<":
        return "merge"
    return "float" if value in _NOT_FINITE or _is_number(value) else "str"


def _is_number(value: str) -> bool:
    """Integers beyond 64 bits and floats beyond a double are strings."""
    if value[0] not in "+-.0123456789":
        return False
    plain = value.replace("_", "")
    if _FLOAT.fullmatch(plain):
        return math.isfinite(float(plain))
    if not _INT.fullmatch(plain):
        return False
    return -(2**63) <= int(plain, 0) < 2**64


def read_text(path: str) -> str:
    """Read a file. Raises FileNotFoundError if it is missing and ConfigError if it is unreadable."""
    try:
        return userfile.decode_text(userfile.read_bytes(path))
    except FileNotFoundError:
        raise
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError((userfile.describe_error(path, error),)) from error


def parse_first_document(path: str, text: str) -> yaml.Node | None:
    """Return the first document's node, or None. Raises ConfigError."""
    text = _normalize_json_tabs(text)
    parse_limits.check_yaml(path, text)
    try:
        return next(yaml.compose_all(text, Loader=_GoLoader), None)
    except yaml.YAMLError as error:
        hint = suggest_syntax_fix(text, _get_error_line(error))
        raise ConfigError((f"{path}:{_get_error_line(error)}: is not valid YAML{hint}",)) from error


def _get_error_line(error: yaml.YAMLError) -> int:
    mark = getattr(error, "problem_mark", None) or getattr(error, "context_mark", None)
    return mark.line + 1 if isinstance(mark, yaml.Mark) else 1


def _normalize_json_tabs(text: str) -> str:
    """Re-serialize tab-indented JSON, which Go accepts and PyYAML does not. All errors then refer to line 1."""
    if "\t" in text and text.lstrip().startswith("{"):
        try:
            return json.dumps(json.loads(text), ensure_ascii=False)
        except ValueError:
            return text
    return text


def is_null(node: yaml.Node | None) -> bool:
    return node is None or node.tag == f"{_CORE}null"


def parse_mapping(node: yaml.Node | None) -> dict[str, yaml.Node]:
    """Return a mapping's values by key. Later keys win, also over an earlier merge key."""
    mapping: dict[str, yaml.Node] = {}
    if node is None or is_null(node):
        return mapping
    if not isinstance(node, yaml.MappingNode):
        raise InvalidNodeError(node, "must be a mapping")
    for key, value in node.value:
        if not isinstance(key, yaml.ScalarNode):
            raise InvalidNodeError(key, "a key must be text")
        if key.tag == f"{_CORE}merge":
            for merged in reversed(value.value) if isinstance(value, yaml.SequenceNode) else (value,):
                mapping.update(parse_mapping(merged))
        else:
            mapping[key.value] = value
    return mapping


def parse_list(node: yaml.Node | None) -> list[yaml.Node]:
    """Return a list's items; empty for a missing or null node."""
    if node is None or is_null(node):
        return []
    if not isinstance(node, yaml.SequenceNode):
        raise InvalidNodeError(node, "must be a list")
    return list(node.value)


def parse_string(node: yaml.Node | None) -> str:
    """Return a string; "" for a missing or null node. Unquoted numbers and booleans are rejected."""
    if node is None or is_null(node):
        return ""
    if not isinstance(node, yaml.ScalarNode):
        raise InvalidNodeError(node, "must be text")
    if node.tag == f"{_CORE}binary":
        return _decode_base64(node, node.value).decode("utf-8", "replace")
    if node.tag in _NON_STRING_TAGS:
        raise InvalidNodeError(node, "must be text: put it in quotes, because YAML reads it as a number or boolean")
    return str(node.value)


def parse_strings(node: yaml.Node | None) -> tuple[str, ...]:
    return tuple(parse_string(item) for item in parse_list(node))


def parse_bool(node: yaml.Node | None) -> bool:
    """Return a boolean; false for a missing or null node."""
    if node is None or is_null(node):
        return False
    if not isinstance(node, yaml.ScalarNode) or node.tag != f"{_CORE}bool":
        raise InvalidNodeError(node, "must be true or false, without quotes")
    return node.value in _TRUE


def convert_to_json(node: yaml.Node | None) -> object:
    """Convert any node to the types that it has in kubectl's JSON."""
    if node is None or is_null(node):
        return None
    if isinstance(node, yaml.MappingNode):
        return {key: convert_to_json(value) for key, value in parse_mapping(node).items()}
    if isinstance(node, yaml.SequenceNode):
        return [convert_to_json(item) for item in node.value]
    if node.tag == f"{_CORE}bool":
        return parse_bool(node)
    return _convert_number(node) if node.tag in _NON_STRING_TAGS else parse_string(node)


def _convert_number(node: yaml.Node) -> float:
    digits = node.value.replace("_", "")
    if not digits or not _is_number(digits):
        raise InvalidNodeError(node, "must be a finite number")
    if not _INT.fullmatch(digits):
        return float(digits)
    return int(digits, 8 if re.fullmatch(r"[-+]?0[0-7]+", digits) else 0)


def parse_bytes(node: yaml.Node | None) -> bytes:
    """Decode a base64 string."""
    return b"" if node is None else _decode_base64(node, parse_string(node))


def _decode_base64(node: yaml.Node, text: str) -> bytes:
    """Decode base64 as Go does: line breaks are ignored, spaces are not."""
    try:
        return base64.b64decode(text.replace("\r", "").replace("\n", ""), validate=True)
    except (binascii.Error, ValueError) as error:
        raise InvalidNodeError(node, "is not base64") from error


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

    def parse_entries[T](self, node: yaml.Node | None, key: str, read: Callable[[str, str, Fields], T]) -> dict[str, T]:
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
