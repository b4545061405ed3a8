"""`stressor diagnose` on the lab's kubeadm nodes, as a non-root user."""

import json
import random

import pytest

from tests.e2e.harness import LabHarness
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def test_kubeadm_members_are_healthy_and_fully_identified(bed: LabHarness) -> None:
    done = bed.stressor("diagnose", "--cluster", bed.inventory.cluster, "-o", "json")
    document = json.loads(done.stdout)
    assert (done.returncode, document["verdict"]) == (0, "pass"), done.stdout
    assert [finding["host"] for finding in document["members"]] == ["node1", "node2", "node3"]
    for member in document["members"]:
        facts = member["facts"]
        assert (facts["distro"], facts["unit"]) == ("kubeadm", "kubelet.service")
        assert facts["lock_owner"] == facts["processes"][0]["pid"]
        assert facts["shim"]["exe"].rpartition("/")[2].startswith("containerd-shim")
        assert facts["runtime_socket"] == {"path": "/run/containerd/containerd.sock", "served": True}
        assert facts["client_files"]["cert"].endswith("/healthcheck-client.crt")
    assert len({str(member["facts"]["hashes"]) for member in document["members"]}) == 1


EXPECTED_STATES = {
    "diskhang": {"wedged: disk hangs", "wedged, not yet proven"},
    "logpipe": {"wedged: log pipe", "log pipe full, not yet wedged"},
    "nospace": {"no space: quota reached"},
    "certificate": {"certificate expired"},
    "twin": {"leftover twin"},
    "lock": {"blocked: db is locked"},
    "partition": {"partitioned"},
}
"""The accepted states for each fault (docs/etcd-diagnosis.md)."""
SAMPLED = random.Random(20261217).sample(sorted(EXPECTED_STATES), 1)
"""The faults that `make test-all` runs. `make experiment NAME=diagnosis` runs all."""


@pytest.mark.parametrize(
    "fault",
    [pytest.param(name, marks=() if name in SAMPLED else pytest.mark.evidence) for name in sorted(EXPECTED_STATES)],
)
def test_a_broken_member_is_named_and_its_peers_are_not(bed: LabHarness, fault: str) -> None:
    bed.stressor("preflight", str(ROOT / "phases" / "demo-cpu.yaml"))
    broken = bed.stressor("lab", "break", fault, "node2")
    assert broken.returncode == 0, broken.stderr
    done = bed.stressor("diagnose", "--cluster", bed.inventory.cluster)
    assert done.returncode == 7, done.stdout
    states = dict(line.split("  ")[:2] for line in done.stdout.splitlines() if line[:4] == "node")
    assert states["node2"] in EXPECTED_STATES[fault], done.stdout
    assert {states["node1"], states["node3"]} <= {"healthy", "slow"}, done.stdout
