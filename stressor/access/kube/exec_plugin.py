"""Run a kubeconfig's credential plugin with a deadline, and parse its ExecCredential.

The protocol is client-go's (`plugin/pkg/client/auth/exec`). No message quotes the plugin's standard output, arguments
or environment, because they may contain secrets. Its standard error is quoted with likely secrets masked.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from itertools import pairwise
from typing import IO, Any

import yaml

from stressor.access.kube.kubeconfig import read_pem
from stressor.access.kube.model import Credential, CredentialError, KubeLogin
from stressor.base.common import userfile
from stressor.base.common.concurrency import Deadline
from stressor.base.common.fs import create_memory_file
from stressor.base.common.supervisor import CANNOT_START, build_prefix
from stressor.base.errors import ConfigError

PLUGIN_DEADLINE_S = 30.0
LOGIN_DEADLINE_S = 180.0
"""At a terminal, where the plugin may wait for a password or a browser."""
_MAX_OUTPUT_BYTES = 2**20
_POLL_S = 0.05
_SECRET_NAME = re.compile(r"secret|token|passw|key", re.IGNORECASE)
_TOKEN_LIKE = re.compile(r"eyJ[\w.-]{16,}|[\w+=-]{40,}")
"""A JWT, or a word as long as an opaque token."""
_POLICY, _ALLOWLIST = "credentialPluginPolicy", "credentialPluginAllowlist"


def describe_plugin(login: KubeLogin) -> str:
    return f"credential plugin {login.user['exec']['command']}"


def run_plugin(login: KubeLogin, *, may_prompt: bool) -> Credential:
    """Run the plugin of `login`. With `may_prompt` it may use the terminal, if there is one. Raises CredentialError."""
    if denial := describe_plugin_denial(login.user["exec"]["command"], os.environ):
        raise CredentialError(f"{describe_plugin(login)} was not run: {denial}")
    try:
        return parse_exec_credential(_read_plugin_output(login, may_prompt), login.user["exec"]["apiVersion"])
    except (OSError, ValueError) as error:
        message = f"{describe_plugin(login)} failed: {error}"
        raise CredentialError(message, is_plugin_missing=isinstance(error, FileNotFoundError)) from None


def parse_exec_credential(output: bytes, api_version: str) -> Credential:
    """Parse a plugin's output. Raises ValueError, also if it contains no credential."""
    try:
        document = json.loads(output)
    except ValueError, RecursionError:
        raise ValueError("its output is not JSON") from None
    if not isinstance(document, dict) or not isinstance(status := document.get("status"), dict):
        raise ValueError("its output is not an ExecCredential with a status")
    if document.get("apiVersion") != api_version:
        raise ValueError(f"its output does not have the kubeconfig's apiVersion, {api_version}")
    token, certificate, key, expiry = (
        _get_text(status, name) for name in ("token", "clientCertificateData", "clientKeyData", "expirationTimestamp")
    )
    if bool(certificate) != bool(key):
        raise ValueError("it returned only one of clientCertificateData and clientKeyData")
    if not (token or certificate):
        raise ValueError("it returned neither a token nor a client certificate")
    return Credential(
        authorization=f"Bearer {token}" if token else "",
        client_pem=f"{certificate}\n{key}\n".encode() if certificate else b"",
        expires_unix_s=_parse_timestamp(expiry) if expiry else None,
    )


def _get_text(status: Mapping[str, object], name: str) -> str:
    value = status.get(name) or ""
    if not isinstance(value, str):
        raise ValueError(f"status.{name} is not a string")
    return value.strip()


def _parse_timestamp(text: str) -> float:
    try:
        return datetime.fromisoformat(text).timestamp()
    except ValueError, OverflowError:
        raise ValueError("status.expirationTimestamp is not an RFC 3339 time") from None


def _read_plugin_output(login: KubeLogin, may_prompt: bool) -> bytes:
    plugin = login.user["exec"]
    at_terminal = may_prompt and all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr))
    is_interactive = at_terminal and plugin.get("interactiveMode") != "Never"
    env = {
        **os.environ,
        **{variable["name"]: variable["value"] for variable in plugin.get("env") or ()},
        "KUBERNETES_EXEC_INFO": _build_exec_info(login, is_interactive),
    }
    # At a terminal the plugin may open the user's browser, which must stay open and would keep a pipe open too.
    argv = (*build_prefix(keep_on_success=at_terminal), plugin["command"], *(plugin.get("args") or ()))
    with open(create_memory_file("stdout"), "w+b") as stdout, open(create_memory_file("stderr"), "w+b") as stderr:
        process = subprocess.Popen(
            argv,
            env=env,
            stdin=None if is_interactive else subprocess.DEVNULL,
            stdout=stdout,
            stderr=None if at_terminal else stderr,
        )
        try:
            code = _wait_for_exit(process, (stdout, stderr), LOGIN_DEADLINE_S if at_terminal else PLUGIN_DEADLINE_S)
        finally:
            process.kill()
            process.wait()
        if code != 0:
            message = " ".join(os.pread(stderr.fileno(), _MAX_OUTPUT_BYTES, 0).decode(errors="replace").split())
            problem = f"exit code {code}: {mask_secrets(message, plugin)[-300:]}".removesuffix(": ")
            raise FileNotFoundError(problem) if code == CANNOT_START else ValueError(problem)
        return os.pread(stdout.fileno(), _MAX_OUTPUT_BYTES, 0)


def mask_secrets(message: str, plugin: Mapping[str, Any]) -> str:
    """Mask tokens, and the values of the plugin's secret options and variables. The message may reach the journal."""
    args = plugin.get("args") or ()
    named_values = (
        *((variable["name"], variable["value"]) for variable in plugin.get("env") or ()),
        *(arg.partition("=")[::2] for arg in args),
        *((arg, value) for arg, value in pairwise(args) if arg.startswith("-") and "=" not in arg),
    )
    for name, value in named_values:
        if value and _SECRET_NAME.search(name):
            message = message.replace(value, "***")
    return _TOKEN_LIKE.sub("***", message)


def _wait_for_exit(process: subprocess.Popen[bytes], outputs: tuple[IO[bytes], ...], deadline_s: float) -> int:
    deadline = Deadline.after(deadline_s)
    while not deadline.is_expired():
        with suppress(subprocess.TimeoutExpired):
            return process.wait(_POLL_S)
        if any(os.fstat(output.fileno()).st_size > _MAX_OUTPUT_BYTES for output in outputs):
            raise ValueError(f"it printed more than {_MAX_OUTPUT_BYTES} bytes")
    raise TimeoutError(f"it did not finish within {deadline_s:g} s and was killed")


def _build_exec_info(login: KubeLogin, is_interactive: bool) -> str:
    plugin, cluster = login.user["exec"], login.cluster
    spec: dict[str, Any] = {"interactive": is_interactive}
    if plugin.get("provideClusterInfo"):
        names = ("server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url")
        spec["cluster"] = {name: cluster[name] for name in names if name in cluster}
        if authority := read_pem(cluster, "certificate-authority"):
            spec["cluster"]["certificate-authority-data"] = base64.b64encode(authority).decode()
        for extension in cluster.get("extensions") or ():
            spec["cluster"]["config"] = extension["extension"]
    return json.dumps({"apiVersion": plugin["apiVersion"], "kind": "ExecCredential", "spec": spec})


def describe_plugin_denial(command: str, env: Mapping[str, str]) -> str:
    """Return why kubectl would not run the credential plugin `command`, or an empty string.

    The rules are those of kubectl 0.37 (`pkg/kuberc`) and client-go (`plugin/pkg/client/auth/exec`), with one
    difference. kubectl ignores a default file that it cannot parse. Here no plugin runs then, because the file may
    forbid it (I11).
    """
    named_path = env.get("KUBERC", "")
    if named_path == "off" or env.get("KUBECTL_KUBERC", "").lower() == "false":
        return ""
    path = named_path or os.path.join(env.get("HOME") or os.path.expanduser("~"), ".kube", "kuberc")
    if not named_path and not os.path.exists(path):
        return ""
    try:
        preference = _read_preference(path)
        if _is_allowed(command, preference, env.get("PATH")):
            return ""
    except ConfigError as error:
        return f"kuberc {error}. Correct the file, or set KUBERC=off"
    except ValueError as error:
        return f"kuberc {path}: {error}. Correct the file, or set KUBERC=off"
    return (
        f"kuberc {path} has {_POLICY}: {preference[_POLICY]}, which does not allow it. "
        f"To run it, use the policy Allowlist and add `- command: {command}` to {_ALLOWLIST}"
    )


def _read_preference(path: str) -> Mapping[str, Any]:
    """Return the file's first Preference. Raises ConfigError and ValueError."""
    try:
        documents = [document for document in yaml.safe_load_all(userfile.load_text(path)) if document is not None]
    except yaml.YAMLError, RecursionError:
        raise ValueError("it is not valid YAML") from None
    for document in documents:
        if isinstance(document, dict) and document.get("kind") == "Preference":
            return document
    if documents:
        raise ValueError("it has no document with `kind: Preference`")
    return {}


def _is_allowed(command: str, preference: Mapping[str, Any], search_path: str | None) -> bool:
    """Raises ValueError for a policy that kubectl rejects."""
    policy, allowlist = preference.get(_POLICY) or "AllowAll", preference.get(_ALLOWLIST)
    if policy not in ("AllowAll", "DenyAll", "Allowlist"):
        raise ValueError(f"{_POLICY} must be AllowAll, DenyAll or Allowlist")
    if policy != "Allowlist":
        if allowlist is not None:
            raise ValueError(f"{_ALLOWLIST} needs {_POLICY}: Allowlist")
        return policy == "AllowAll"
    allowed_commands = _parse_allowlist(allowlist)
    if command in allowed_commands:
        return True
    program = shutil.which(command, path=search_path)
    return program is not None and any(shutil.which(entry, path=search_path) == program for entry in allowed_commands)


def _parse_allowlist(allowlist: object) -> list[str]:
    if not isinstance(allowlist, list) or not allowlist:
        raise ValueError(f"{_ALLOWLIST} must list at least one command")
    commands = []
    for number, entry in enumerate(allowlist, 1):
        # `name` is the older key.
        command = (entry.get("command") or entry.get("name")) if isinstance(entry, dict) else None
        if not isinstance(command, str):
            raise ValueError(f"entry {number} of {_ALLOWLIST} has no `command`")
        commands.append(command)
    return commands
