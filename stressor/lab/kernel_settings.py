"""The machine's kernel settings, which all lab hosts share: raise the limits that pods need, and restore them.

A host cannot change the others by itself: `host_files` gives each kubelet private copies of the settings that it sets,
and masks the units that would apply the host's own.

An original value is in lab.json before it is changed, so `lab down` finds it however `lab up` ended.
"""

from collections.abc import Callable
from pathlib import Path

from stressor.lab.errors import LabError
from stressor.lab.state import LabState

SYSCTL_DIR = Path("/proc/sys")
NEEDED_LIMITS = {
    # On cgroup v2, containerd takes one for each container, so two for a pod. All hosts share root's, by default 128.
    "fs.inotify.max_user_instances": 8192,
    # The value in kind's known issues.
    "fs.inotify.max_user_watches": 524_288,
    # Each host's systemd sets this value as it starts, before any unit could prevent it.
    "fs.file-max": 2**63 - 1,
}


def _get_sysctl_path(name: str) -> Path:
    return SYSCTL_DIR / name.replace(".", "/")


def raise_limits(state: LabState, progress: Callable[[str], None]) -> None:
    """Raise each limit that is below the lab's need, and report it. Raises LabError."""
    for name, needed in NEEDED_LIMITS.items():
        path = _get_sysctl_path(name)
        try:
            original = int(path.read_text())
            if original >= needed:
                continue
            state.update(original_limits={**state.record.original_limits, name: original})
            path.write_text(f"{needed}\n")
        except OSError as error:
            raise LabError(
                f"could not raise {name} to {needed}: {error.strerror}; run `sysctl -w {name}={needed}` on the machine"
            ) from error
        progress(f"raised this machine's {name} from {original} to {needed}, until `lab down`")


def restore_limits(state: LabState, progress: Callable[[str], None]) -> None:
    """Give each raised limit its original value, and report it. Raises LabError."""
    for name, original in state.record.original_limits.items():
        path = _get_sysctl_path(name)
        try:
            # Any other value is not the lab's: the user has set it since, or the raise never happened.
            if int(path.read_text()) != NEEDED_LIMITS[name]:
                continue
            path.write_text(f"{original}\n")
        except OSError as error:
            raise LabError(
                f"could not restore {name} to {original}: {error.strerror}; run `stressor lab down` again"
            ) from error
        progress(f"restored this machine's {name} to {original}")
    state.update(original_limits={})
