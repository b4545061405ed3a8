"""Schedule `stressor nightly` with a Kubernetes CronJob (in another cluster) or with systemd units."""

import math
import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from stressor.access.config.load_image import split_secret_reference
from stressor.base.common.run_options import INPUT_FILES, OUTPUT_FILES, RunOptions
from stressor.base.common.text import COMMAND_VARIABLE
from stressor.base.common.units import parse_duration
from stressor.base.errors import ConfigError, ExitCode
from stressor.engine.controller.stop import ABORT_BUDGET_S, CLEANING_LIMIT_S, START_BY_S
from stressor.track.manifests.rbac import Manifest

# Time limits for schedulers. The load ends at its own deadlines, long before these.

DRILL_TIMEOUT_S = 900
"""Three abort routes of at most 3 minutes each (docs/abort.md), plus setup and teardown."""
STOP_GRACE_S = math.ceil(START_BY_S + ABORT_BUDGET_S + CLEANING_LIMIT_S) + 30
"""Time from the stop signal until the load is proven dead and cleaned up. An earlier kill leaves no proof."""
RUN_OVERHEAD_S = 5400
"""Preflight, plus work after the load that must not be interrupted: etcd recovery after a breach (a phase file may
allow an hour) or defragmentation."""


CONFIG_DIR, _STATE_DIR, _TMP_DIR = "/etc/stressor", "/var/lib/stressor", "/tmp"


def resolve_nightly_paths(options: RunOptions, input_dir: str) -> RunOptions:
    """Make each file absolute. Outputs go to the state directory, where the schedule may write."""
    paths: dict[str, Any] = {}
    for name in (*INPUT_FILES, *OUTPUT_FILES, "store"):
        value = getattr(options, name)
        if value is None or "://" in value or (name == "pull_secret" and split_secret_reference(value)):
            continue
        paths[name] = os.path.normpath(os.path.join(input_dir if name in INPUT_FILES else _STATE_DIR, value))
    return replace(options, **paths)


def list_output_files(options: RunOptions) -> list[str]:
    values = [getattr(options, name) for name in (*OUTPUT_FILES, "store")]
    return [value for value in values if value is not None and "://" not in value]


def compute_job_timeout_s(max_duration_s: float, nightly: RunOptions) -> int:
    """Return the time limit for a whole nightly job whose first run has load for at most `max_duration_s`.

    A run that completes needs no recovery, which leaves time to query Prometheus and evaluate the results.
    """
    rerun_s = None if nightly.confirm_within is None else parse_duration(nightly.confirm_within)
    loads_s = (max_duration_s,) if rerun_s is None else (max_duration_s, rerun_s)
    return sum(math.ceil(load_s) + RUN_OVERHEAD_S for load_s in loads_s)


SECRET_FILES = ("inventory.yaml", "kubeconfig", "id_ed25519", "known_hosts")
"""The required keys of the Secret. The inventory refers to the last three by file name only."""
_RESOURCE_NAME = "stressor"
_LABELS = {"app.kubernetes.io/name": _RESOURCE_NAME}
_PHASE_FILE = f"{CONFIG_DIR}/phases.yaml"
_NIGHTLY_SCRIPT = f'if [ -e {_PHASE_FILE} ]; then set -- {_PHASE_FILE} "$@"; fi; exec stressor nightly "$@"'
"""A phase file in the Secret replaces the default suite, so that a regenerated CronJob starts the same load."""
_UID = 1000
_STARTING_DEADLINE_S = 600
"""A run that starts later than this has missed its window and is skipped."""
_FAIL_JOB_CODES = (ExitCode.NOT_PROVEN_DEAD, ExitCode.BREACH, ExitCode.REGRESSION)
"""One rule per code, so that the rule index in the Job's condition identifies the exit code."""


@dataclass(frozen=True, slots=True)
class CronJobOptions:
    """Options for the CronJob.

    `why_in_pod` states why the tested cluster cannot kill this pod; a run in a pod is refused without it.
    `nightly` has the options of the scheduled command, and `max_duration_s` is its --max-duration. With
    `openshift`, the pods name no user or group: their SCC assigns both from the namespace's range.
    """

    image: str
    schedule: str
    time_zone: str
    namespace: str
    why_in_pod: str
    max_duration_s: float
    nightly: RunOptions
    openshift: bool


def build_cronjob_manifests(options: CronJobOptions) -> tuple[Manifest, ...]:
    """Build the PVC for the state directory, the CronJob, and the Deployment for the operator's commands."""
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
    cronjob = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec}
    shell = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": _build_shell_spec(options)}
    return claim, cronjob, shell


def _build_shell_spec(options: CronJobOptions) -> Manifest:
    """Build an idle pod for `kubectl exec`: the Job's pod has ended when the operator reads its commands."""
    labels = {**_LABELS, "app.kubernetes.io/component": "shell"}
    container = _build_container("shell", options, ["sleep", "infinity"], cpu="10m")
    pod = {**_build_shared_pod_spec(options), "containers": [container]}
    return {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}


def _build_job_spec(options: CronJobOptions) -> Manifest:
    """Build the Job spec. It is never retried, whatever ended it."""
    return {
        "backoffLimit": 0,
        "activeDeadlineSeconds": DRILL_TIMEOUT_S + compute_job_timeout_s(options.max_duration_s, options.nightly),
        "podFailurePolicy": {"rules": [_build_failure_rule(code) for code in _FAIL_JOB_CODES]},
        "template": {"metadata": {"labels": _LABELS}, "spec": _build_pod_spec(options)},
    }


def _build_failure_rule(code: ExitCode) -> Manifest:
    codes = {"containerName": "run", "operator": "In", "values": [int(code)]}
    return {"action": "FailJob", "onExitCodes": codes}


def _build_pod_spec(options: CronJobOptions) -> Manifest:
    nightly = replace(options.nightly, accept=(f"orchestrator={options.why_in_pod}", *options.nightly.accept))
    args = ("sh", "-c", _NIGHTLY_SCRIPT, "sh", *nightly.list_arguments("nightly"))
    # Kubernetes expands $(NAME) in a command; $$ escapes $.
    command = [arg.replace("$", "$$") for arg in args]
    return {
        **_build_shared_pod_spec(options),
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": STOP_GRACE_S,
        # The run decides whether a failed drill blocks it.
        "initContainers": [_build_container("drill", options, ["sh", "-c", "stressor drill || true"])],
        "containers": [_build_container("run", options, command)],
    }


def _build_shared_pod_spec(options: CronJobOptions) -> Manifest:
    ids = {} if options.openshift else dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), _UID)
    # The volume attaches to one node. A pod that matches its own term is also scheduled if no other does.
    same_node = {"labelSelector": {"matchLabels": _LABELS}, "topologyKey": "kubernetes.io/hostname"}
    return {
        "affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [same_node]}},
        # Otherwise `nightly` is PID 1 and ignores SIGTERM until its run begins (signal(7): PID 1 has no default
        # handlers). It would start the load and then be killed with the load alive.
        "shareProcessNamespace": True,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": {
            "runAsNonRoot": True,
            **ids,
            # Otherwise each start makes the lifeline file accessible to the group.
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "volumes": [
            # Kubernetes adds group read permission to 0400. ssh accepts such a key.
            {"name": "config", "secret": {"secretName": _RESOURCE_NAME, "defaultMode": 0o400}},
            {"name": "state", "persistentVolumeClaim": {"claimName": _RESOURCE_NAME}},
            {"name": "tmp", "emptyDir": {}},
        ],
    }


def _build_container(name: str, options: CronJobOptions, command: list[str], cpu: str = "500m") -> Manifest:
    operator_command = f"kubectl exec --namespace {options.namespace} deployment/{_RESOURCE_NAME} -- stressor"
    return {
        "name": name,
        "image": options.image,
        "command": command,
        "env": [
            *({"name": key, "value": value} for key, value in _ENV.items()),
            {"name": COMMAND_VARIABLE, "value": operator_command},
            *(_build_secret_env_var(variable, key) for variable, key in _HISTORY_SECRET_KEYS.items()),
        ],
        "resources": {"requests": {"cpu": cpu, "memory": "256Mi"}, "limits": {"cpu": "2", "memory": "1Gi"}},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
        },
        "volumeMounts": [
            {"name": "config", "mountPath": CONFIG_DIR, "readOnly": True},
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
    "STRESSOR_INVENTORY": f"{CONFIG_DIR}/inventory.yaml",
    "STRESSOR_STATE": _STATE_DIR,
}


_SAFE_PATH = re.compile(r"/[A-Za-z0-9_@+:,./-]*")
_USER = re.compile(r"[A-Za-z_][A-Za-z0-9_-]*")
_SAFE_ARGUMENT = re.compile(r"[A-Za-z0-9_@+:,./=-]+")


@dataclass(frozen=True, slots=True)
class SystemdServiceOptions:
    """Options for the systemd service. Paths and user must pass `validate_unit_values`.

    `python` is the interpreter that has stressor installed; its console script may be anywhere. `nightly` has the
    options of the scheduled command, and `max_duration_s` is its --max-duration.
    """

    python: str
    inventory_path: str
    max_duration_s: float
    user: str
    nightly: RunOptions


def validate_unit_values(paths: Iterable[str], user: str) -> None:
    """Raise ConfigError unless `user` and the absolute `paths` need no quoting anywhere in a unit file."""
    problem = "systemd would misread this path. Use only letters, digits and `_@+:,./-`"
    errors = [f"{path!a}: {problem}" for path in paths if not _SAFE_PATH.fullmatch(path)]
    if not _USER.fullmatch(user):
        errors.append(f"--user {user!a}: is not a valid user name")
    if errors:
        raise ConfigError(tuple(errors))


def _quote_unit_argument(text: str) -> str:
    """Quote printable text as one argument that systemd does not expand (systemd.service(5), "Command lines")."""
    if _SAFE_ARGUMENT.fullmatch(text):
        return text
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'.replace("%", "%%").replace("$", "$$")


def render_service_unit(options: SystemdServiceOptions) -> str:
    """Render the .service file. Only a timer or an operator starts it, and it never restarts."""
    suite_args = () if options.nightly.phasefile is None else (options.nightly.phasefile,)
    args = options.nightly.list_arguments("nightly")
    variables = f"STRESSOR_STATE={_STATE_DIR} STRESSOR_INVENTORY={options.inventory_path}"
    # The service's user may not read the operator's directory, and must not use a stressor.yaml there.
    operator_command = f"sudo -u {options.user} env -C / {variables} {options.python} -m stressor"
    writable_dirs = dict.fromkeys((_STATE_DIR, *map(os.path.dirname, list_output_files(options.nightly))))
    return f"""\
[Unit]
Description={" ".join(("stressor nightly", *suite_args))}
Wants=network-online.target
After=network-online.target

[Service]
Type=exec
User={options.user}
Environment=STRESSOR_STATE={_STATE_DIR}
Environment=STRESSOR_INVENTORY={options.inventory_path}
# Printed commands begin with this, so that they work in an operator's shell.
Environment="{COMMAND_VARIABLE}={operator_command}"
# The run decides whether a failed drill blocks it.
ExecStartPre=-{options.python} -m stressor drill
ExecStart={options.python} -m stressor nightly {" ".join(map(_quote_unit_argument, args))}

# Exit codes 98 and 99 need an operator: never restart the load automatically.
Restart=no
TimeoutStartSec={DRILL_TIMEOUT_S}
# The run refuses a plan that takes longer. This limit stops a run that hangs.
RuntimeMaxSec={compute_job_timeout_s(options.max_duration_s, options.nightly)}
# Send SIGTERM to the main process only, which stops the run. The run needs its
# SSH connections to prove that the load is dead.
KillMode=mixed
TimeoutStopSec={STOP_GRACE_S}

StateDirectory=stressor
StateDirectoryMode=0700
UMask=0077
NoNewPrivileges=yes
CapabilityBoundingSet=
ProtectSystem=strict
ReadWritePaths={" ".join(f"-{path}" for path in writable_dirs)}
# Keys and kubeconfigs may be in a home directory. Remove this line if a
# credential plugin, such as aws or gcloud, writes a cache there.
ProtectHome=read-only
# Ansible, which reads some inventories, needs a writable temporary directory.
Environment=ANSIBLE_LOCAL_TEMP=/tmp
PrivateTmp=yes
PrivateDevices=yes
ProtectClock=yes
ProtectHostname=yes
ProtectControlGroups=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
SystemCallArchitectures=native
"""


def render_timer_unit(on_calendar: str) -> str:
    """Render the .timer file for the service of the same name."""
    return f"""\
[Unit]
Description=Schedule for stressor nightly

[Timer]
OnCalendar={on_calendar}
AccuracySec=1s
# Skip a missed run: load must not start during working hours just because
# this machine booted then.
Persistent=false

[Install]
WantedBy=timers.target
"""
