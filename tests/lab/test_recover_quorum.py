"""A quorum that is lost on real Kubernetes comes back by one command, and nothing is lost."""

import json
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest

from stressor.lab.components import Component
from stressor.lab.flavours import Flavour
from tests.lab.bed import Bed
from tests.lab.recovery import (
    RECOVER_LIMIT_S,
    all_dead,
    by_playbook,
    by_recover,
    incident,
    lab,
    played,
    sites,
)
from tests.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]
TIMES = 5
LOSSES = {"incident-003": incident, "every etcd dead, units stopped": all_dead}


@pytest.fixture
def known(bed: Bed) -> Iterator[Bed]:
    """The lab, whose lifeline file is written: preflight does it, whatever it says. Its controllers
    come back later than its quorum, and the next test may start a run at once."""
    bed.stressor("preflight", str(ROOT / "phases" / "demo-cpu.yaml"))
    yield bed
    bed.settle()


@pytest.mark.ci
def test_a_quorum_of_dead_members_comes_back(known: Bed) -> None:
    """The other loss ends by R2, which `test_aftercare` sees at work."""
    seen = played(known, all_dead, by_recover, "kept")
    assert seen.quorum_s is not None
    assert seen.rungs == ("R4",)


@pytest.fixture
def any_lab(bed: Bed) -> Iterator[Bed]:
    """A lab that may be replaced by one of another flavour."""
    yield bed
    _become(bed, Flavour.KUBEADM)


def _become(before: Bed, flavour: Flavour) -> Bed:
    """The lifeline file, too: it says where etcd has its data, which is elsewhere in each."""
    lab(before, "up", "--flavour", flavour)
    bed = Bed.of_lab()
    bed.stressor("preflight", str(ROOT / "phases" / "demo-cpu.yaml"))
    return bed


def test_rke2_imitation_is_recovered_only_when_its_api_servers_answer(any_lab: Bed) -> None:
    bed = _become(any_lab, Flavour.RKE2)
    nodes = sites()
    (etcd,) = nodes[0].processes(Component.ETCD)
    assert b"--config-file=" in Path(f"/proc/{etcd.pid}/cmdline").read_bytes()
    anonymous = ("curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}")
    assert bed.ssh("node1", *anonymous, "https://127.0.0.1:6443/readyz") == "401"
    diagnosis = bed.stressor("diagnose", "--cluster", "lab")
    assert diagnosis.returncode == 0, diagnosis.stdout

    assert played(bed, all_dead, by_recover, "kept").rungs == ("R4",)

    # No process and no manifest: what RKE2 leaves behind when its start-up is stuck.
    lab(bed, "break", "apiserver", "all")
    all_dead(bed)
    words = ("recover", "--cluster", "lab", "--confirm", "lab", "--hold", "5", "-o", "json")
    result = json.loads(bed.stressor(*words, timeout_s=RECOVER_LIMIT_S).stdout)
    assert (result["exit_code"], result["verdict"]) == (
        4,
        "etcd is recovered, the API server is not ready on node1, node2, node3",
    )


@pytest.mark.evidence
@pytest.mark.timeout(3600)
def test_evidence_recovery(any_lab: Bed, record: Callable[[object], None]) -> None:
    """Each flavour, each loss, the incident several times; and once as a playbook does it."""
    seen = [one for flavour in FLAVOURS for one in _flavour(any_lab, flavour)]
    record({"recoveries": seen})
    ours = [one for one in seen if one["by"] == "recover"]
    assert [one for one in ours if (one["quorum_s"] or RECOVER_LIMIT_S) > TARGET_S] == []


FLAVOURS = (Flavour.KUBEADM, Flavour.RKE2)
TARGET_S = 60.0
"""Both set InitialCorruptCheck: a member that starts waits 15 s for each silent peer."""


def _flavour(before: Bed, flavour: Flavour) -> Iterator[dict[str, Any]]:
    bed = _become(before, flavour)
    for name, lose in LOSSES.items():
        ways = [by_recover] * (TIMES if lose is incident else 1)
        for end in [*ways, *([by_playbook] if lose is incident else [])]:
            one = played(bed, lose, end, f"{flavour}-{time.time_ns()}")
            by = "recover" if end is by_recover else "playbook"
            print(flavour, name, by, one, flush=True)
            yield {"flavour": flavour.value, "loss": name, "by": by, **asdict(one)}
