"""`recover --yes` on the lab's real kubeadm nodes: a member with a damaged raft log is replaced."""

import json

import pytest

from tests.lab.bed import LabHarness, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(900)]

NODE, DATA, OLD = "node3", "/var/lib/etcd/member", "/var/lib/etcd/member.test"


def voters(bed: LabHarness) -> dict[str, str]:
    """Return the voters' ids by name, from a healthy member."""
    done = bed.stressor("diagnose", "--cluster", bed.inventory.cluster, "-o", "json")
    facts = json.loads(done.stdout)["members"][0]["facts"]
    return {one["name"]: one["member_id"] for one in facts["members"] if not one["is_learner"]}


def break_etcd(bed: LabHarness) -> None:
    assert bed.stressor("lab", "break", "etcd", NODE).returncode == 0


def says(bed: LabHarness) -> str | None:
    """Return "damaged" once the diagnosis reports a bad raft log."""
    done = bed.stressor("diagnose", "--cluster", bed.inventory.cluster, "-o", "json")
    states = [one["state"] for one in json.loads(done.stdout)["members"]]
    return "damaged" if "bad raft log" in states else None


def test_a_member_with_a_damaged_log_makes_way_for_a_new_one(bed: LabHarness) -> None:
    """The member gets an older copy of its data, behind what the leader has recorded."""
    before = voters(bed)
    break_etcd(bed)
    bed.ssh(NODE, "cp", "-a", DATA, OLD, deadline_s=60.0)
    bed.heal()
    for number in range(20):
        bed.kubectl("create", "configmap", f"kept-{number}", "-n", "default")
    break_etcd(bed)
    bed.ssh(NODE, "mv", DATA, f"{OLD}.lost")
    bed.ssh(NODE, "mv", OLD, DATA)
    assert bed.stressor("lab", "heal").returncode == 0
    wait_for(lambda: says(bed), 180.0, lambda: "no damaged log")
    name = bed.inventory.cluster
    words = ("recover", "--cluster", name, "--yes", "--confirm", name, "--hold", "30")
    done = bed.stressor(*words, timeout_s=600.0)
    assert done.returncode == 0, done.stdout + done.stderr
    after = voters(bed)
    assert after.keys() == before.keys()
    assert {host for host in after if after[host] != before[host]} == {NODE}
    assert "member.stressor-" in bed.ssh(NODE, "ls", "/var/lib/etcd")
    kept = bed.kubectl("get", "configmaps", "-n", "default", "-o", "name").splitlines()
    assert sum("/kept-" in one for one in kept) == 20
    bed.kubectl("delete", "configmap", "-n", "default", *(f"kept-{n}" for n in range(20)))
    # The lab's storage is memory.
    bed.ssh(NODE, "sh", "-c", f"rm -r {DATA}.*")
