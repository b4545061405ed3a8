"""Real pods on a node with cgroup v2 and the systemd driver. It is emulated, so these judge behaviour, not speed."""

import json
import re
import signal
import time

import pytest

from stressor.lab import faults
from stressor.lab.fault_names import LabFault
from stressor.lab.paths import IMAGE_REPOSITORY, PAUSE_TAG
from tests.e2e.harness import LabHarness, wait_for
from tests.vm.node import CPUS, EVICTION_MIB, NODE, RESERVED_MIB
from tests.vm.workers import MARKS

pytestmark = MARKS

PARAMS = {
    "cpu": {"workers": 1, "load": "20%"},
    "memory": {"bytes": "32MiB", "compare_latency": False},
    "pods_held": {"held_pods": 1},
}
KILL_GUARD = """
read -r pid start <"/run/stressor/$1/guard.pid"
all="$pid $(ps -o pid= --ppid "$pid")"
kill -STOP $all
kill -KILL $all
systemctl stop "stressor-$1.timer"
"""


def kubectl(*argv):
    return LabHarness.from_lab().kubectl(*argv)


def start_pod(name, image, *command):
    placement = json.dumps({"spec": {"nodeName": NODE.name}})
    kubectl("run", name, f"--image={image}", "--restart=Never", f"--overrides={placement}", "--command", "--", *command)
    query = ("get", "pod", name, "-o", "jsonpath={.status.phase}")
    wait_for(lambda: kubectl(*query) == "Running" or None, 60.0, lambda: kubectl("describe", "pod", name))


@pytest.fixture(scope="module")
def neighbour_pid(node):
    start_pod("neighbour", f"{IMAGE_REPOSITORY}/pause:{PAUSE_TAG}", "/pause", "neighbour")
    yield node.run("pgrep", "-xf", "/pause neighbour")
    kubectl("delete", "pod", "neighbour", "--force")


@pytest.fixture
def neighbour(node, neighbour_pid):
    """Another pod on the node, whose process must outlive the test."""
    yield
    assert node.run("pgrep", "-xf", "/pause neighbour") == neighbour_pid


def write_suite(operator, kind="cpu", hold="200s", guard=None, **more):
    phase = {"name": "load", "kind": kind, "placement": {"nodes": [NODE.name]}, "params": PARAMS[kind]}
    phase |= {"hold": hold, "cool_down": "2s", "deadline": "400s", **more}
    suite = {"suite": "node", "baseline": "3s", "guard": guard or {}, "phases": [phase]}
    (operator.folder / "node.yaml").write_text(json.dumps(suite))
    return "node.yaml"


def wait_for_stress(node, run):
    wait_for(lambda: "stress-ng" in " ".join(node.list_load(run)) or None, 30.0, lambda: "no load on the node")


def freeze_api(operator):
    faults.inject_fault(operator.lab, LabFault.APISERVER, "all", None, frozen=True)


def wait_until_dead(node, run):
    wait_for(lambda: not node.list_load(run) or None, 30.0, lambda: " ".join(node.list_load(run)))


def read_guard(report):
    return next(guard for guard in report["guards"] if guard["host"] == NODE.name)


@pytest.mark.usefixtures("neighbour")
def test_armed_guard_kills_with_the_api_frozen(operator, node):
    with operator.start_load(write_suite(operator)) as (process, run):
        wait_for_stress(node, run)
        freeze_api(operator)
        wait_until_dead(node, run)
        faults.heal_faults(operator.lab)
        assert process.wait(120) == 99
    operator.succeed("cleanup", run)
    report = operator.read_report()
    assert report["stop"]["breach"]["signal"].startswith("apiserver")
    assert {"cgroup=v2", "kill=cgroup.kill", "timer=ok"} <= set(read_guard(report)["facts"])
    assert "has_rebooted" not in read_guard(report)


@pytest.mark.usefixtures("neighbour")
def test_cold_abort_kills_with_the_api_frozen(operator, node):
    """The long heartbeat limit keeps the guard from killing the load before the test has removed the guard."""
    with operator.start_load(write_suite(operator, guard={"beat": "30s"})) as (process, run):
        wait_for_stress(node, run)
        process.send_signal(signal.SIGSTOP)
        try:
            node.run("sh", "-c", KILL_GUARD, "sh", run)
        finally:
            process.kill()
        freeze_api(operator)
        wait_for_stress(node, run)
        result = json.loads(operator.succeed("abort", "-o", "json"))
        assert node.list_load(run) == []
    operator.succeed("cleanup", run)
    assert [host["host"] for host in result["hosts"] if host["stopped"]] == [NODE.name]


@pytest.mark.usefixtures("neighbour")
def test_guard_kills_alone_after_sigkill_of_the_controller(operator, node):
    with operator.start_load(write_suite(operator)) as (process, run):
        wait_for_stress(node, run)
        freeze_api(operator)
        process.kill()
        wait_until_dead(node, run)
        tombstone = node.run("cat", f"/run/stressor/{run}/tombstone")
    operator.succeed("cleanup", run)
    assert "eof" in tombstone


@pytest.mark.usefixtures("neighbour")
@pytest.mark.parametrize(("kind", "warm_up"), [("cpu", "2s"), ("memory", "5s"), ("pods_held", "30s")])
def test_load_runs(operator, node, kind, warm_up):
    """Held pods come last. The emulator can need over 20 s for a boot's first pod, and a held pod is given up then."""
    operator.succeed("run", write_suite(operator, kind, "10s", warm_up=warm_up))
    assert {step["verdict"] for step in operator.read_report()["steps"]} == {"pass"}
    assert "stressor" not in node.run("ls", "/sys/fs/cgroup")


def require_no_load_after_boot(node, run):
    node.wait_until_ready()
    until_s = time.monotonic() + 30
    while time.monotonic() < until_s:
        assert node.list_load(run) == []


def test_i2_no_load_runs_after_a_hard_reset_without_a_controller(operator, node):
    """Nothing suspends the Job here, and the reset erases the guard, its timer and its tombstone."""
    node.run("sync")
    with operator.start_load(write_suite(operator, guard={"beat": "30s"})) as (process, run):
        wait_for_stress(node, run)
        process.send_signal(signal.SIGSTOP)
        try:
            assert node.list_load(run)
            node.reset()
        finally:
            process.kill()
        require_no_load_after_boot(node, run)
    operator.succeed("cleanup", run)


def test_i3_no_load_runs_after_a_hard_reset(operator, node):
    node.run("sync")
    with operator.start_load(write_suite(operator)) as (process, run):
        wait_for_stress(node, run)
        node.reset()
        require_no_load_after_boot(node, run)
        assert process.wait(120) in (98, 99)
    operator.succeed("cleanup", run)
    assert f"{NODE.name} rebooted" in operator.succeed("report")


def test_size_and_eviction_threshold_are_read(operator, node):
    suite = write_suite(operator, "memory", params={"bytes": "10%"})
    assert f"memory.available: {EVICTION_MIB}Mi" in operator.succeed("preflight", suite, "--all", "-o", "json")
    plan = " ".join(operator.succeed("plan", suite, "--dry-run=server").split())
    total_mib = int(node.run("cat", "/proc/meminfo").split()[1]) // 1024
    spare_mib = int(re.search(r"100% is (\d+) MiB", plan)[1])
    # stressor keeps 512 MiB free, and the node's pods and caches use a little.
    highest_mib = total_mib - RESERVED_MIB - EVICTION_MIB - 512
    assert highest_mib - 100 <= spare_mib <= highest_mib
    suite = write_suite(operator, params={"cpu": "10%"})
    assert f"100% is {CPUS} cores" in operator.succeed("plan", suite, "--dry-run=server")


def test_growth_of_another_pod_ends_a_memory_phase(operator, node):
    images = node.run("ctr", "-n", "k8s.io", "images", "list", "-q").split()
    grow = "until [ -e /grow ]; do sleep 1; done; exec dd if=/dev/zero of=/dev/null bs=1900M count=1"
    start_pod("grower", next(name for name in images if "stressor-load:" in name), "sh", "-c", grow, "grower")
    steps = [{"bytes": "32MiB"}, {"bytes": "64MiB"}]
    suite = write_suite(operator, "memory", "90s", warm_up="5s", params={"compare_latency": False}, steps=steps)
    try:
        with operator.start_load(suite) as (process, run):
            wait_for_stress(node, run)
            pid = node.run("pgrep", "-of", " grower$").strip()
            node.run("touch", f"/proc/{pid}/root/grow")
            assert process.wait(120) == 7
    finally:
        kubectl("delete", "pod", "grower", "--force")
    report = operator.read_report()
    assert len(report["steps"]) == 1
    assert re.search(r"dd\[\d+\]|default/grower", operator.succeed("report"))


def read_psi_status(operator):
    nodes = json.loads(operator.run("psi", "status", "-o", "json").stdout)["nodes"]
    status = next(status for status in nodes if status["node"] == NODE.name)
    return status["says"], next(fact["says"] for fact in status["facts"] if fact["name"] == "series")


def test_psi_status_follows_the_boot_option(operator, node):
    assert read_psi_status(operator) == ("yes", "yes")
    node.run("sed", "-i", "s/psi=1/psi=0/", "/boot/grub/grub.cfg")
    node.run("sync")
    node.reset()
    node.wait_until_ready()
    assert read_psi_status(operator) == ("no", "no")
    # The source of tests/fixtures/systemd_node/cadvisor-psi-off.txt.
    page = kubectl("get", "--raw", f"/api/v1/nodes/{NODE.name}/proxy/metrics/cadvisor")
    (operator.folder / "cadvisor-psi-off.txt").write_text(page)
