import re
from dataclasses import dataclass

from stressor.manifests.schedule import DRILL_TIMEOUT_S, STOP_GRACE_S, NightlyArgs, compute_job_timeout_s

_SAFE_PATH = re.compile(r"/[A-Za-z0-9_@+:,./-]*")
_SAFE_ARGUMENT = re.compile(r"[A-Za-z0-9_@+:,./=-]+")


@dataclass(frozen=True, slots=True)
class SystemdServiceOptions:
    """Options for the systemd service. Paths must pass `is_safe_unit_path`.

    `python` is the interpreter that has stressor installed; its console script may be anywhere. `max_duration` is the
    literal for `stressor run`, and `max_duration_s` the same in seconds.
    """

    python: str
    phases_path: str
    inventory_path: str
    max_duration: str
    max_duration_s: float
    user: str
    nightly_args: NightlyArgs


def is_safe_unit_path(path: str) -> bool:
    """Return whether `path` is absolute and needs no quoting anywhere in a unit file."""
    return _SAFE_PATH.fullmatch(path) is not None


def _quote_unit_argument(text: str) -> str:
    """Quote printable text as one argument that systemd does not expand (systemd.service(5), "Command lines")."""
    if _SAFE_ARGUMENT.fullmatch(text):
        return text
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'.replace("%", "%%").replace("$", "$$")


def render_service_unit(options: SystemdServiceOptions) -> str:
    """Render the .service file. Only a timer or an operator starts it, and it never restarts."""
    args = (options.phases_path, "--max-duration", options.max_duration, *options.nightly_args.args)
    return f"""\
[Unit]
Description=stressor nightly {options.phases_path}
Wants=network-online.target
After=network-online.target

[Service]
Type=exec
User={options.user}
Environment=STRESSOR_STATE=%S/stressor
Environment=STRESSOR_INVENTORY={options.inventory_path}
# The run decides whether a failed drill blocks it.
ExecStartPre=-{options.python} -m stressor drill
ExecStart={options.python} -m stressor nightly {" ".join(map(_quote_unit_argument, args))}

# Exit codes 98 and 99 need an operator: never restart the load automatically.
Restart=no
TimeoutStartSec={DRILL_TIMEOUT_S}
# The run refuses a plan that takes longer. This limit stops a run that hangs.
RuntimeMaxSec={compute_job_timeout_s(options.max_duration_s, options.nightly_args)}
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
# Skip a missed run: load must not start during working hours just because
# this machine booted then.
Persistent=false

[Install]
WantedBy=timers.target
"""
