"""Commands that stop a static pod or a systemd unit so that not even a reboot starts it, and that start it again."""

import re
from collections.abc import Sequence

from stressor.safety.etcd.recover.restore_steps.commands import build_move_aside, build_shell_command
from stressor.safety.etcd.recover.restore_steps.model import Argv

MANIFEST_DIR = "/etc/kubernetes/manifests"
PARKED_DIR = "/etc/kubernetes/parked"
"""Outside the manifest directory, in which the kubelet also reads renamed files."""
DROP_IN = "stressor-restore.conf"
KUBELET_UNIT = "kubelet.service"

_MOVE_FILES = 'from=$1 to=$2; shift 2; for file; do [ ! -e "$from/$file" ] || mv -n "$from/$file" "$to" || exit; done'
_STOP_PROCESSES = (
    # Only the host's network namespace: a pod may run another cluster's control plane.
    'filter="--ns $$ --nslist net -f" began=$(date +%s); pkill --signal "$1" $filter "$2"; '
    # Only exit code 1 means that no process matches. A missing pgrep must not look like a stopped server.
    'until pgrep $filter "$2" >/dev/null; [ $? = 1 ]; do waited=$(($(date +%s) - began)); '
    '[ $waited -lt 10 ] || pkill --signal KILL $filter "$2"; '
    '[ $waited -lt 60 ] || { echo "a process has survived SIGKILL: check its disk" >&2; exit 1; }; sleep 0.2; done'
)


def build_pod_stop(restore_id: str, components: Sequence[str]) -> list[Argv]:
    """Return the commands after which nothing starts these static pods. Only the first one must exist.

    Their processes keep running. A kubelet that has started without an API server ignores a removed manifest, so the
    caller ends them itself.
    """
    parked_dir = f"{PARKED_DIR}/{restore_id}"
    manifests = [f"{component}.yaml" for component in components]
    return [
        ("systemctl", "stop", KUBELET_UNIT),
        ("mkdir", "-p", parked_dir),
        build_shell_command(_MOVE_FILES, MANIFEST_DIR, parked_dir, *manifests),
        ("test", "!", "-e", f"{MANIFEST_DIR}/{manifests[0]}"),
        ("sync", "-f", f"{parked_dir}/{manifests[0]}"),
    ]


def build_pod_start(restore_id: str, components: Sequence[str]) -> list[Argv]:
    """Return the commands that undo `build_pod_stop`. A new kubelet has forgotten the pods' restart back-off."""
    manifests = [f"{component}.yaml" for component in components]
    move = build_shell_command(_MOVE_FILES, f"{PARKED_DIR}/{restore_id}", MANIFEST_DIR, *manifests)
    # If the step is repeated, the kubelet already runs, and may wait 5 minutes before it tries the pod again.
    stop = build_shell_command('[ ! -e "$1" ] || systemctl stop "$2"', f"{MANIFEST_DIR}/{manifests[0]}", KUBELET_UNIT)
    return [stop, move, ("systemctl", "start", KUBELET_UNIT)]


def build_process_kill(programs: Sequence[str]) -> Argv:
    """Return the command that kills these stateless programs, and waits until they are gone."""
    return build_shell_command(_STOP_PROCESSES, "KILL", f"^([^ ]*/)?({'|'.join(programs)})( |$)")


def build_etcd_process_stop(peer_url: str) -> Argv:
    """Return the command that ends the etcd with this peer URL: SIGTERM, and SIGKILL after 10 s."""
    literal_url = re.sub(r"([][.()*+?{}|^$\\])", r"\\\1", peer_url)
    pattern = f"^([^ ]*/)?etcd .*--initial-advertise-peer-urls={literal_url}([, ]|$)"
    return build_shell_command(_STOP_PROCESSES, "TERM", pattern)


def build_unit_stop(units: Sequence[str]) -> list[Argv]:
    """Return the commands that stop the units and block their start."""
    # `systemctl mask` refuses a unit file in /etc/systemd/system, so an assertion that always fails blocks it.
    script = r'mkdir -p "${1%/*}" && printf "[Unit]\nAssertPathExists=!/\n" >"$1" && sync -f "$1"'
    commands = [build_shell_command(script, _get_drop_in_path(unit)) for unit in units]
    return [*commands, ("systemctl", "daemon-reload"), ("systemctl", "stop", *units)]


def build_unit_start(units: Sequence[str]) -> list[Argv]:
    """Return the commands that undo `build_unit_stop`."""
    commands = []
    for unit in units:
        commands.append(build_move_aside(_get_drop_in_path(unit), f"{_get_drop_in_path(unit)}.done"))
    # systemd refuses a unit that has failed too often. And no member is ready before a majority has started.
    start = build_shell_command('systemctl reset-failed "$@"; systemctl start --no-block "$@"', *units)
    return [*commands, ("systemctl", "daemon-reload"), start]


def _get_drop_in_path(unit: str) -> str:
    return f"/etc/systemd/system/{unit}.d/{DROP_IN}"
