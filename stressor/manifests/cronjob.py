"""Schedule `stressor nightly` with a Kubernetes CronJob (in another cluster) or with systemd units."""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.errors import ExitCode
from stressor.manifests.rbac import Manifest
from stressor.manifests.schedule import DRILL_TIMEOUT_S, STOP_GRACE_S, NightlyArgs, compute_job_timeout_s

SECRET_FILES = ("inventory.yaml", "phases.yaml", "kubeconfig", "id_ed25519", "known_hosts")
"""The keys of the Secret. The inventory refers to the last three by file name only."""
_RESOURCE_NAME = "stressor"
_CONFIG_DIR, _STATE_DIR, _TMP_DIR = "/etc/stressor", "/var/lib/stressor", "/tmp"
_UID = 1000
_STARTING_DEADLINE_S = 600
"""A run that starts later than this has missed its window and is skipped."""
_FAIL_JOB_CODES = (ExitCode.NOT_PROVEN_DEAD, ExitCode.BREACH, ExitCode.REGRESSION)
"""One rule per code, so that the rule index in the Job's condition identifies the exit code."""


@dataclass(frozen=True, slots=True)
class CronJobOptions:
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
    nightly_args: NightlyArgs


def build_cronjob_manifests(options: CronJobOptions) -> tuple[Manifest, ...]:
    """Build the PVC for the state directory and the CronJob, in apply order."""
    metadata = {"name": _RESOURCE_NAME, "namespace": options.namespace}
    claim = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": metadata,
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}},
    }
    spec = {
        "schedule": options.schedule,
        "timeZone": options.time_zone,
        "concurrencyPolicy": "Forbid",
        "startingDeadlineSeconds": _STARTING_DEADLINE_S,
        "jobTemplate": {"spec": _build_job_spec(options)},
    }
    return claim, {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec}


def _build_job_spec(options: CronJobOptions) -> Manifest:
    """Build the Job spec. It is never retried, whatever ended it."""
    return {
        "backoffLimit": 0,
        "activeDeadlineSeconds": DRILL_TIMEOUT_S + compute_job_timeout_s(options.max_duration_s, options.nightly_args),
        "podFailurePolicy": {"rules": [_build_failure_rule(code) for code in _FAIL_JOB_CODES]},
        "template": {"spec": _build_pod_spec(options)},
    }


def _build_failure_rule(code: ExitCode) -> Manifest:
    codes = {"containerName": "run", "operator": "In", "values": [int(code)]}
    return {"action": "FailJob", "onExitCodes": codes}


def _build_pod_spec(options: CronJobOptions) -> Manifest:
    fixed_args = ("--max-duration", options.max_duration, "--accept", f"orchestrator={options.why_in_pod}")
    args = ("stressor", "nightly", f"{_CONFIG_DIR}/phases.yaml", *fixed_args, *options.nightly_args.args)
    # Kubernetes expands $(NAME) in a command; $$ escapes $.
    command = [arg.replace("$", "$$") for arg in args]
    return {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": STOP_GRACE_S,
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
        "initContainers": [_build_container("drill", options.image, ["sh", "-c", "stressor drill || true"])],
        "containers": [_build_container("run", options.image, command)],
        "volumes": [
            # Kubernetes adds group read permission to 0400. ssh accepts such a key.
            {"name": "config", "secret": {"secretName": _RESOURCE_NAME, "defaultMode": 0o400}},
            {"name": "state", "persistentVolumeClaim": {"claimName": _RESOURCE_NAME}},
            {"name": "tmp", "emptyDir": {}},
        ],
    }


def _build_container(name: str, image: str, command: list[str]) -> Manifest:
    return {
        "name": name,
        "image": image,
        "command": command,
        "env": [
            *({"name": key, "value": value} for key, value in _ENV.items()),
            *(_build_secret_env_var(variable, key) for variable, key in _HISTORY_SECRET_KEYS.items()),
        ],
        "resources": {"requests": {"cpu": "500m", "memory": "256Mi"}, "limits": {"cpu": "2", "memory": "1Gi"}},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
        },
        "volumeMounts": [
            {"name": "config", "mountPath": _CONFIG_DIR, "readOnly": True},
            {"name": "state", "mountPath": _STATE_DIR},
            {"name": "tmp", "mountPath": _TMP_DIR},
        ],
    }


def _build_secret_env_var(variable: str, key: str) -> Manifest:
    reference = {"name": _RESOURCE_NAME, "key": key, "optional": True}
    return {"name": variable, "valueFrom": {"secretKeyRef": reference}}


_HISTORY_SECRET_KEYS: Mapping[str, str] = {"STRESSOR_HISTORY": "history", "PGPASSWORD": "history-password"}
"""Optional Secret keys by environment variable. Without them the history is kept on the state volume."""
_ENV: Mapping[str, str] = {
    "HOME": _TMP_DIR,
    "STRESSOR_INVENTORY": f"{_CONFIG_DIR}/inventory.yaml",
    "STRESSOR_STATE": _STATE_DIR,
}
