"""Read every writable setting of a kernel, independently of the lab's own list."""

import subprocess

READ_SETTINGS = """
find /proc/sys /sys/module/*/parameters /sys/kernel/mm -type f -perm -u+rw -exec grep -asH '' {} + 2>/dev/null
echo "root controllers:$(cat /sys/fs/cgroup/cgroup.subtree_control 2>/dev/null)"
"""
_CHANGED_BY_THE_KERNEL = (
    "/proc/sys/kernel/ns_last_pid",
    "/proc/sys/kernel/perf_event_max_sample_rate",
    "/proc/sys/kernel/hung_task_warnings",
)


def parse_settings(output):
    settings = {}
    for line in output.splitlines():
        path, _, value = line.partition(":")
        if path not in _CHANGED_BY_THE_KERNEL:
            settings.setdefault(path, []).append(value)
    assert "/proc/sys/kernel/panic_on_oops" in settings, output
    return settings


def read_settings():
    result = subprocess.run(("sh", "-c", READ_SETTINGS), capture_output=True, text=True, errors="replace", check=True)
    return parse_settings(result.stdout)


def find_changed_settings(before, after):
    """Return the old and new values by path. Settings that appear, with a module or an interface, do not count."""
    return {path: (value, after.get(path)) for path, value in before.items() if after.get(path) != value}
