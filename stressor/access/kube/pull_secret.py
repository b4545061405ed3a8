"""The image pull Secret in a run's namespace. Its contents appear in no message."""

import base64
import copy
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from stressor.access.kube.images import DEFAULT_REGISTRY, parse_reference
from stressor.access.kube.job import RUN_LABEL, Manifest, validate_run_id

SECRET_NAME = "stressor-pull"
_DOCKER_CONFIG_TYPE = "kubernetes.io/dockerconfigjson"
_DATA_KEYS = {_DOCKER_CONFIG_TYPE: ".dockerconfigjson", "kubernetes.io/dockercfg": ".dockercfg"}
_DOCKER_HUB_HOSTS = ("index.docker.io", "registry-1.docker.io")


@dataclass(frozen=True, slots=True)
class PullSecret:
    """Registry credentials. `encoded` is the base64 value of the Secret's only key."""

    secret_type: str
    encoded: str = field(repr=False)

    def build_manifest(self, run: str, namespace: str) -> Manifest:
        labels = {"app.kubernetes.io/name": "stressor", RUN_LABEL: validate_run_id(run)}
        return {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": SECRET_NAME, "namespace": namespace, "labels": labels},
            "type": self.secret_type,
            "data": {_DATA_KEYS[self.secret_type]: self.encoded},
        }


def add_pull_secret(job: Mapping[str, Any]) -> Manifest:
    """Return a copy of `job` whose pods use the Secret."""
    changed = copy.deepcopy(dict(job))
    changed["spec"]["template"]["spec"]["imagePullSecrets"] = [{"name": SECRET_NAME}]
    return changed


def parse_secret(secret: Mapping[str, Any]) -> PullSecret:
    """Take the credentials from a Secret object. Raises ValueError."""
    secret_type = str(secret.get("type"))
    if secret_type not in _DATA_KEYS:
        raise ValueError(f"its type is {secret_type}: create it with `kubectl create secret docker-registry`")
    encoded = (secret.get("data") or {}).get(_DATA_KEYS[secret_type])
    if not encoded:
        raise ValueError(f"it has no key {_DATA_KEYS[secret_type]}")
    return PullSecret(secret_type, str(encoded))


def parse_docker_config(text: str, image: str) -> PullSecret:
    """Take only the logins for the image's registry, so that no other reaches the cluster. Raises ValueError."""
    try:
        config = json.loads(text)
    except ValueError, RecursionError:
        raise ValueError("not a docker config file: invalid JSON") from None
    auths = config.get("auths", {}) if isinstance(config, dict) else None
    if not isinstance(auths, dict):
        raise ValueError('not a docker config file: expected {"auths": {...}}')
    registry = parse_reference(image).registry
    logins = {key: entry for key, entry in auths.items() if _matches_registry(key, registry) and _has_password(entry)}
    if not logins:
        has_helper = config.get("credsStore") or config.get("credHelpers")
        reason = " (a kubelet cannot use its credential helper)" if has_helper else ""
        raise ValueError(f"no password for {registry}{reason}: add one with `podman login --authfile FILE {registry}`")
    return PullSecret(_DOCKER_CONFIG_TYPE, base64.b64encode(json.dumps({"auths": logins}).encode()).decode())


def _matches_registry(key: str, registry: str) -> bool:
    """A key may have a scheme, a path and wildcards."""
    host = re.sub(r"^https?://", "", key).partition("/")[0]
    is_docker_hub = registry == DEFAULT_REGISTRY and host in _DOCKER_HUB_HOSTS
    return host == registry or is_docker_hub or fnmatchcase(registry, host)


def _has_password(entry: object) -> bool:
    return isinstance(entry, dict) and bool(entry.get("auth") or entry.get("password"))
