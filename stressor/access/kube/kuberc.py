"""Apply the policy for credential plugins that the operator has set for kubectl.

The rules are those of kubectl 0.37 (`pkg/kuberc`) and client-go (`plugin/pkg/client/auth/exec`), with one difference.
kubectl ignores a default file that it cannot parse. Here no plugin runs then, because the file may forbid it (I11).
"""

import os
import shutil
from collections.abc import Mapping
from typing import Any

import yaml

from stressor.base.common import userfile
from stressor.base.errors import ConfigError

_POLICY, _ALLOWLIST = "credentialPluginPolicy", "credentialPluginAllowlist"


def describe_plugin_denial(command: str, env: Mapping[str, str]) -> str:
    """Return why kubectl would not run the credential plugin `command`, or an empty string."""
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
