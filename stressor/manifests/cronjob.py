"""Schedule `stressor nightly` with a Kubernetes CronJob (in another cluster) or with systemd units."""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.errors import ExitCode
from stressor.manifests.rbac import Manifest
from stressor.manifests.schedule import DRILL_S, STOP_S, More, whole_s

FILES = ("inventory.yaml", "phases.yaml", "kubeconfig", "id_ed25519", "known_hosts")
"""The keys of the Secret. The inventory refers to the last three by file name only."""
_NAME = "stressor"
_CONFIG, _STATE, _TMP = "/etc/stressor", "/var/lib/stressor", "/tmp"
_UID = 1000
_LATE_S = 600
"""A run that starts later than this has missed its window and is skipped."""
_FINAL = (ExitCode.NOT_PROVEN_DEAD, ExitCode.BREACH, ExitCode.REGRESSION)
"""One rule per code, so that the rule index in the Job's condition identifies the exit code."""


@dataclass(frozen=True, slots=True)
class Nightly:
    """Options for the CronJob.

    `why_in_pod` states why the tested cluster cannot kill this pod; a run in a pod is refused without it.
    `max_duration` is the literal for `stressor run`, and `max_duration_s` the same in seconds.
    """

    image: str
    schedule: str
    time_zone: str
    namespace: str
    why_in_pod: str
    max_duration: str
    max_duration_s: float
    more: More


def cronjob(told: Nightly) -> tuple[Manifest, ...]:
    """Build the PVC for the state directory and the CronJob, in apply order."""
    metadata = {"name": _NAME, "namespace": told.namespace}
    claim = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": metadata,
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}},
    }
    spec = {
        "schedule": told.schedule,
        "timeZone": told.time_zone,
        "concurrencyPolicy": "Forbid",
        "startingDeadlineSeconds": _LATE_S,
        "jobTemplate": {"spec": _job(told)},
    }
    return claim, {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec}


def _job(told: Nightly) -> Manifest:
    """Build the Job spec. It is never retried, whatever ended it."""
    return {
        "backoffLimit": 0,
        "activeDeadlineSeconds": DRILL_S + whole_s(told.max_duration_s, told.more),
        "podFailurePolicy": {"rules": [_fails(code) for code in _FINAL]},
        "template": {"spec": _pod(told)},
    }


def _fails(code: ExitCode) -> Manifest:
    codes = {"containerName": "run", "operator": "In", "values": [int(code)]}
    return {"action": "FailJob", "onExitCodes": codes}


def _pod(told: Nightly) -> Manifest:
    own = ("--max-duration", told.max_duration, "--accept", f"orchestrator={told.why_in_pod}")
    words = ("stressor", "nightly", f"{_CONFIG}/phases.yaml", *own, *told.more.words)
    # Kubernetes expands $(NAME) in a command; $$ escapes $.
    run = [word.replace("$", "$$") for word in words]
    return {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": STOP_S,
        # Otherwise `nightly` is PID 1 and ignores SIGTERM until its run begins (signal(7): PID 1 has no default
        # handlers). It would start the load and then be killed with the load alive.
        "shareProcessNamespace": True,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": _UID,
            "runAsGroup": _UID,
            "fsGroup": _UID,
            # Otherwise each start makes the lifeline file accessible to the group.
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        # The run decides whether a failed drill blocks it.
        "initContainers": [_container("drill", told.image, ["sh", "-c", "stressor drill || true"])],
        "containers": [_container("run", told.image, run)],
        "volumes": [
            # Kubernetes adds group read permission to 0400. ssh accepts such a key.
            {"name": "config", "secret": {"secretName": _NAME, "defaultMode": 0o400}},
            {"name": "state", "persistentVolumeClaim": {"claimName": _NAME}},
            {"name": "tmp", "emptyDir": {}},
        ],
    }


def _container(name: str, image: str, command: list[str]) -> Manifest:
    return {
        "name": name,
        "image": image,
        "command": command,
        "env": [
            *({"name": key, "value": value} for key, value in _ENV.items()),
            *(_of_secret(variable, key) for variable, key in _STORE.items()),
        ],
        "resources": {
            "requests": {"cpu": "500m", "memory": "256Mi"},
            "limits": {"cpu": "2", "memory": "1Gi"},
        },
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
        },
        "volumeMounts": [
            {"name": "config", "mountPath": _CONFIG, "readOnly": True},
            {"name": "state", "mountPath": _STATE},
            {"name": "tmp", "mountPath": _TMP},
        ],
    }


def _of_secret(variable: str, key: str) -> Manifest:
    found = {"name": _NAME, "key": key, "optional": True}
    return {"name": variable, "valueFrom": {"secretKeyRef": found}}


_STORE: Mapping[str, str] = {"STRESSOR_HISTORY": "history", "PGPASSWORD": "history-password"}
"""Optional Secret keys by environment variable. Without them the history is kept on the state volume."""
_ENV: Mapping[str, str] = {
    "HOME": _TMP,
    "STRESSOR_INVENTORY": f"{_CONFIG}/inventory.yaml",
    "STRESSOR_STATE": _STATE,
}
