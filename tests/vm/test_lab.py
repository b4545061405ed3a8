"""A whole lab on a machine that has only cgroup v2, as Debian 12 has by default. It judges behaviour, not speed."""

import json

import pytest

from tests.support.kernel_settings import READ_SETTINGS, find_changed_settings, parse_settings
from tests.vm.lab_machine import LIFE_S, run_lab_machine
from tests.vm.workers import MARKS

pytestmark = MARKS

MEMORY_MIB = 64
PHASE = {"placement": {"nodes": ["node1"]}, "warm_up": "5s", "cool_down": "1s", "deadline": "400s"}
CPU_PARAMS = {"workers": 1, "load": "10%"}
MEMORY_PARAMS = {"bytes": f"{MEMORY_MIB}MiB", "compare_latency": False}
SUITE = {
    "suite": "vm",
    "baseline": "3s",
    "phases": [
        {**PHASE, "name": "cpu", "kind": "cpu", "hold": "5s", "params": CPU_PARAMS},
        {**PHASE, "name": "memory", "kind": "memory", "hold": "300s", "params": MEMORY_PARAMS},
    ],
}
INOTIFY_INSTANCES = "/proc/sys/fs/inotify/max_user_instances"
RAISED_SETTINGS = {
    INOTIFY_INSTANCES,
    "/proc/sys/fs/inotify/max_user_watches",
    # The kernel's second names for those two.
    "/proc/sys/user/max_inotify_instances",
    "/proc/sys/user/max_inotify_watches",
    "root controllers",
}

# Argument: bytes. Waits until a container of stress-ng holds that much, and prints its memory files.
WAIT_FOR_MEMORY = """
for _ in $(seq 60); do
    sleep 3
    pid=$(pgrep -n stress-ng) || continue
    cd "/sys/fs/cgroup$(cut -d: -f3 "/proc/$pid/cgroup")" || continue
    if [ "$(sed -n 's/^anon //p' memory.stat)" -ge "$1" ]; then
        exec grep -H '' memory.max memory.high memory.current
    fi
done
exit 1
"""
WAIT_FOR_END_OF_RUN = "timeout 120 sh -c 'while pgrep -f \"^/mnt/python.* run \"; do sleep 2; done' >/dev/null"
LIST_LOAD = "pgrep -l stress-ng; true"
COUNT_CROWD = "pgrep -cxf 'sleep 3600'; true"
LIST_LEFTOVERS = """
ls /run/netns
ls -d /sys/fs/cgroup/stressor-lab /sys/class/net/stressor0 2>/dev/null
grep /mnt/state /proc/self/mountinfo
pgrep -l 'nspawn|kube|etcd|containerd'
true
"""


def read_settings(terminal):
    return parse_settings(terminal.run(READ_SETTINGS))


def run_and_abort(terminal):
    """Run a CPU load to its end, and abort the memory load after it. Return the memory files of that load."""
    terminal.run('printf %s "$1" >suite.yaml', json.dumps(SUITE))
    terminal.run_stressor("drill")
    terminal.run_stressor("run", "suite.yaml", "--detach")
    memory_files = terminal.run(WAIT_FOR_MEMORY, str(MEMORY_MIB << 20))
    assert terminal.run(LIST_LOAD)
    result = json.loads(terminal.run_stressor("abort", "-o", "json"))
    assert terminal.run(LIST_LOAD) == ""
    assert {host["host"] for host in result["hosts"]} == {"node1", "bystander"}
    terminal.run(WAIT_FOR_END_OF_RUN)
    report = json.loads(terminal.run_stressor("report", "-o", "json"))
    assert report["steps"][0]["verdict"] == "pass"
    return dict(line.split(":") for line in memory_files.splitlines())


def crowd_node(terminal):
    """With `nsdelegate`, a host's systemd cannot take in a process from outside its cgroup namespace."""
    terminal.run_stressor("lab", "break", "crowd", "node1", "--processes", "5", "--mounts", "3")
    assert int(terminal.run(COUNT_CROWD)) == 5
    terminal.run_stressor("lab", "heal")
    assert int(terminal.run(COUNT_CROWD)) == 0


@pytest.mark.timeout(LIFE_S)
def test_evidence_cgroup2_lab(tmp_path, record):
    with run_lab_machine(tmp_path) as terminal:
        (cgroup_mount,) = terminal.run("findmnt -rn -t cgroup,cgroup2 -o FSTYPE,OPTIONS").splitlines()
        assert cgroup_mount.startswith("cgroup2 ")
        assert "nsdelegate" in cgroup_mount
        before = read_settings(terminal)
        assert before[INOTIFY_INSTANCES] == ["128"]

        terminal.run_stressor("lab", "up", "--nodes", "1")
        changed_while_up = find_changed_settings(before, read_settings(terminal))
        memory_files = run_and_abort(terminal)
        crowd_node(terminal)
        terminal.run_stressor("lab", "down")

        assert terminal.run(LIST_LEFTOVERS) == ""
        assert set(changed_while_up) == RAISED_SETTINGS
        assert find_changed_settings(before, read_settings(terminal)) == {}
        kernel, kernel_options = terminal.run("uname -r; cat /proc/cmdline").splitlines()
    record(
        {
            "kernel": kernel,
            "kernel_options": kernel_options,
            "cgroup_mount": cgroup_mount,
            "commands": terminal.transcript,
            "memory_load": {"held_mib": MEMORY_MIB, **memory_files},
            "settings_compared": len(before),
            "settings_changed_while_up": changed_while_up,
        }
    )
