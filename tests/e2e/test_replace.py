"""`recover --yes` on the lab's real kubeadm nodes: a member with a damaged raft log is replaced."""

import json

import pytest

from tests.e2e.harness import LabHarness, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(900)]

NODE, DATA, OLD = "node3", "/var/lib/etcd/member", "/var/lib/etcd/member.test"


def get_voters(bed: LabHarness) -> dict[str, str]:
    """Return the voters' ids by name, from a healthy member."""
    done = bed.stressor("diagnose", "--cluster", bed.inventory.cluster, "-o", "json")
    facts = json.loads(done.stdout)["members"][0]["facts"]
    return {item["name"]: item["member_id"] for item in facts["members"] if not item["is_learner"]}


def break_etcd(bed: LabHarness) -> None:
    assert bed.stressor("lab", "break", "etcd", NODE).returncode == 0


def detect_damaged_log(bed: LabHarness) -> str | None:
    """Return "damaged" once the diagnosis reports a bad raft log."""
    done = bed.stressor("diagnose", "--cluster", bed.inventory.cluster, "-o", "json")
    states = [item["state"] for item in json.loads(done.stdout)["members"]]
    return "damaged" if "bad raft log" in states else None


def test_member_with_a_damaged_log_is_replaced(bed: LabHarness) -> None:
    """The member gets an older copy of its data, behind what the leader has recorded."""
    before = get_voters(bed)
    break_etcd(bed)
    bed.ssh(NODE, "cp", "-a", DATA, OLD, deadline_s=60.0)
    bed.heal()
    for number in range(20):
        bed.kubectl("create", "configmap", f"kept-{number}", "-n", "default")
    break_etcd(bed)
    bed.ssh(NODE, "mv", DATA, f"{OLD}.lost")
    bed.ssh(NODE, "mv", OLD, DATA)
    assert bed.stressor("lab", "heal").returncode == 0
    wait_for(lambda: detect_damaged_log(bed), 180.0, lambda: "no damaged log")
    name = bed.inventory.cluster
    args = ("recover", "--cluster", name, "--yes", "--confirm", name, "--hold", "30")
    done = bed.stressor(*args, timeout_s=600.0)
    assert done.returncode == 0, done.stdout + done.stderr
    after = get_voters(bed)
    assert after.keys() == before.keys()
    assert {host for host in after if after[host] != before[host]} == {NODE}
    assert "member.stressor-" in bed.ssh(NODE, "ls", "/var/lib/etcd")
    configmaps = bed.kubectl("get", "configmaps", "-n", "default", "-o", "name").splitlines()
    assert sum("/kept-" in item for item in configmaps) == 20
    bed.kubectl("delete", "configmap", "-n", "default", *(f"kept-{n}" for n in range(20)))
    # The lab's storage is memory.
    bed.ssh(NODE, "sh", "-c", f"rm -r {DATA}.*")
