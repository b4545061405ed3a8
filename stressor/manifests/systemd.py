"""A service that starts `stressor nightly` on this machine, and a timer that starts it."""

import re
from dataclasses import dataclass

from stressor.manifests.schedule import DRILL_S, STOP_S, More, whole_s

_PATH = re.compile(r"/[A-Za-z0-9_@+:,./-]*")
_BARE = re.compile(r"[A-Za-z0-9_@+:,./=-]+")


@dataclass(frozen=True, slots=True)
class Service:
    """What is run, by paths that are `usable`, and as whom. `python` is the interpreter that has
    stressor: its script may lie anywhere. `max_duration` is written as for
    `stressor run`, and `max_duration_s` says the same in seconds."""

    python: str
    phases_path: str
    inventory_path: str
    max_duration: str
    max_duration_s: float
    user: str
    more: More


def usable(path: str) -> bool:
    """Whether it is absolute and means the same everywhere in a unit file, without quotes."""
    return _PATH.fullmatch(path) is not None


def _word(text: str) -> str:
    """Printable text as one word of a command line, in which systemd puts nothing in
    (systemd.service(5), "Command lines")."""
    if _BARE.fullmatch(text):
        return text
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'.replace("%", "%%").replace("$", "$$")


def service(told: Service) -> str:
    """The text of a .service file. Never two at a time, and none again by itself: a timer starts
    it, or somebody by hand."""
    words = (told.phases_path, "--max-duration", told.max_duration, *told.more.words)
    return f"""\
[Unit]
Description=stressor nightly {told.phases_path}
Wants=network-online.target
After=network-online.target

[Service]
Type=exec
User={told.user}
Environment=STRESSOR_STATE=%S/stressor
Environment=STRESSOR_INVENTORY={told.inventory_path}
# Whether a drill that failed forbids the run is for the run to say.
ExecStartPre=-{told.python} -m stressor drill
ExecStart={told.python} -m stressor nightly {" ".join(map(_word, words))}

# Exit codes 98 and 99 are for people: nothing may start load again.
Restart=no
TimeoutStartSec={DRILL_S}
# The run refuses what would take longer. This ends one that hangs.
RuntimeMaxSec={whole_s(told.max_duration_s, told.more)}
# Only the night itself is told to stop, and tells its run: that needs its SSH
# connections to prove that the load is dead.
KillMode=mixed
TimeoutStopSec={STOP_S}

StateDirectory=stressor
StateDirectoryMode=0700
UMask=0077
NoNewPrivileges=yes
CapabilityBoundingSet=
ProtectSystem=strict
# Keys and kubeconfigs may lie there. Leave this out where a login needs a cache
# at home, as those of aws and gcloud do.
ProtectHome=read-only
# Ansible, which reads some inventories, does not start without such a folder.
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


def timer(on_calendar: str) -> str:
    """The text of a .timer file for the service of the same name."""
    return f"""\
[Unit]
Description=when stressor runs

[Timer]
OnCalendar={on_calendar}
# A night that was missed stays missed: load must not start at nine in the
# morning because this machine did.
Persistent=false

[Install]
WantedBy=timers.target
"""
