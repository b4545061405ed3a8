"""A soak's churn on an emulated node with cgroup v2 and the systemd driver: a healthy control and planted leftovers."""

import json
from contextlib import contextmanager

from tests.e2e.test_churn import LEAVE_NAMESPACES, LEAVE_SLICES, list_texts
from tests.vm.node import NODE
from tests.vm.workers import MARKS

pytestmark = MARKS

CHURN_PER_S, HOLD_S = 0.05, 300
"""A start takes the emulator 6 s. At twice this rate its tasks wait for a CPU half of the time, and it falls behind
whenever this machine is slower. In this hold, about ten ended pods become old enough to count."""
STOP_FILE = "/run/stop-planting"


def run_churn(operator):
    """Return the exit code and the phase of a soak that is checked for leftovers."""
    params = {"workers": 1, "load": "10%", "bytes": "32MiB", "churn_per_s": CHURN_PER_S}
    phase = {"name": "soak", "kind": "soak", "placement": {"nodes": [NODE.name]}, "params": params}
    phase |= {"warm_up": "5s", "hold": f"{HOLD_S}s", "cool_down": "3s", "deadline": "520s"}
    (operator.folder / "churn.yaml").write_text(json.dumps({"suite": "churn", "baseline": "5s", "phases": [phase]}))
    exit_code = operator.run("run", "churn.yaml").returncode
    (result,) = operator.read_report()["phases"]
    return exit_code, result


@contextmanager
def plant_leftovers(node):
    """The kubelet removes every orphan below kubepods.slice, so the planted slices are beside it."""
    node.run("systemd-run", "--unit=leave-slices", "python3", "-c", LEAVE_SLICES, STOP_FILE, "/sys/fs/cgroup/planted")
    node.run("systemd-run", "--unit=leave-netns", "python3", "-c", LEAVE_NAMESPACES, STOP_FILE, "/sys/fs/cgroup")
    try:
        yield
    finally:
        node.run("touch", STOP_FILE)


def test_churn_leaves_nothing_on_a_healthy_node(operator, node):
    exit_code, phase = run_churn(operator)
    assert exit_code == 0
    # A soak that was too short to look passes too, but has no counts.
    (counts,) = list_texts(phase, "pod-leftovers")
    assert counts.endswith(": 0 shims, 0 pod cgroups, 0 mounts"), counts


def test_planted_pod_slices_and_network_namespaces_fail_the_soak(operator, node):
    with plant_leftovers(node):
        exit_code, phase = run_churn(operator)
    failures = [finding for finding in phase["findings"] if finding["severity"] != "pass"]
    assert exit_code == 7
    assert [(finding["code"], finding["severity"]) for finding in failures] == [("pod-leftovers-growing", "fail")] * 2
    slices, namespaces = list_texts(phase, "pod-leftovers-growing")
    assert "besteffort-pod" in slices
    assert "/netns/cni-" in namespaces
