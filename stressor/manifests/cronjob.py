"""A CronJob that starts `stressor nightly` in a pod of another cluster than the tested one."""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.errors import ExitCode
from stressor.manifests.rbac import Manifest
from stressor.manifests.schedule import DRILL_S, STOP_S, More, whole_s

FILES = ("inventory.yaml", "phases.yaml", "kubeconfig", "id_ed25519", "known_hosts")
"""What the Secret holds. The inventory names the last three without a folder."""
_NAME = "stressor"
_CONFIG, _STATE, _TMP = "/etc/stressor", "/var/lib/stressor", "/tmp"
_UID = 1000
_LATE_S = 600
"""A run that could not start for so long is left out, as its time of the day is over."""
_FINAL = (ExitCode.NOT_PROVEN_DEAD, ExitCode.BREACH, ExitCode.REGRESSION)
"""One rule each, so that the Job's condition says by the rule's index which it was."""


@dataclass(frozen=True, slots=True)
class Nightly:
    """`image` has stressor in it. `schedule` goes by the clocks of `time_zone`. `why_in_pod`: why
    the tested cluster cannot end this pod; a run in a pod is refused without. `max_duration` is
    written as for `stressor run`, and `max_duration_s` says the same in seconds."""

    image: str
    schedule: str
    time_zone: str
    namespace: str
    why_in_pod: str
    max_duration: str
    max_duration_s: float
    more: More


def cronjob(told: Nightly) -> tuple[Manifest, ...]:
    """The claim for the state folder and the CronJob, in the order in which they can be applied."""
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
    """Never tried twice, whatever ended it."""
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
    # Kubernetes puts variables into a command where it reads $(NAME); $$ stands for $.
    run = [word.replace("$", "$$") for word in words]
    return {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": STOP_S,
        # Else the night is process 1, which SIGTERM does not end before its run begins (signal(7)
        # has no default there): it would go on, start its load, and be killed with that alive.
        "shareProcessNamespace": True,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": _UID,
            "runAsGroup": _UID,
            "fsGroup": _UID,
            # Else each start opens the lifeline file to the group.
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        # Whether a drill that failed forbids the run is for the run to say.
        "initContainers": [_container("drill", told.image, ["sh", "-c", "stressor drill || true"])],
        "containers": [_container("run", told.image, run)],
        "volumes": [
            # 0400 and the group's right to read, which Kubernetes adds: ssh takes such a key.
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
"""Keys that the Secret may have, by variable. Without them the history is on the state's volume."""
_ENV: Mapping[str, str] = {
    "HOME": _TMP,
    "STRESSOR_INVENTORY": f"{_CONFIG}/inventory.yaml",
    "STRESSOR_STATE": _STATE,
}
