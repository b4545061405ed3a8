"""One command restores a lost quorum on real Kubernetes without data loss."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest

from stressor.lab import slow_disk
from stressor.lab.components import Component
from stressor.lab.presets import Flavour
from tests.e2e.conftest import open_launcher
from tests.e2e.harness import LabHarness
from tests.e2e.quorum_loss import (
    RECOVER_LIMIT_S,
    cause_incident,
    etcdctl,
    kill_all_members,
    list_nodes,
    measure_recovery,
    recover_with_rolling_restart,
    recover_with_stressor,
    run_lab,
)
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]
TIMES = 5
LOSSES = {"incident-003": cause_incident, "every etcd dead, units stopped": kill_all_members}


@pytest.fixture
def prepared_lab(bed: LabHarness) -> Iterator[LabHarness]:
    """The lab with a lifeline file, which preflight writes whatever its verdict.

    Teardown waits for the controllers, which recover later than the quorum.
    """
    bed.stressor("preflight", str(ROOT / "phases" / "demo-cpu.yaml"))
    yield bed
    bed.wait_until_ready()


def test_a_quorum_of_dead_members_comes_back(prepared_lab: LabHarness) -> None:
    """The other fault is fixed by R2, which the post-run recovery tests cover."""
    measured = measure_recovery(prepared_lab, kill_all_members, recover_with_stressor, "kept")
    assert measured.quorum_s is not None
    assert measured.rungs == ("R0", "R4")


@pytest.fixture
def any_lab(bed: LabHarness) -> Iterator[LabHarness]:
    """A lab that may be replaced by one of another flavour."""
    yield bed
    _switch_flavour(bed, Flavour.KUBEADM)


def _switch_flavour(before: LabHarness, flavour: Flavour) -> LabHarness:
    """Switch the lab's flavour and rewrite the lifeline file, because etcd's data directory differs."""
    run_lab(before, "up", "--flavour", flavour)
    bed = LabHarness.from_lab()
    bed.stressor("preflight", str(ROOT / "phases" / "demo-cpu.yaml"))
    return bed


@pytest.fixture(scope="module")
def rke2_lab(lab: LabHarness) -> Iterator[LabHarness]:
    """The RKE2 imitation, which takes two minutes to start and is therefore shared."""
    yield _switch_flavour(lab, Flavour.RKE2)
    _switch_flavour(lab, Flavour.KUBEADM)


def test_one_slow_fsync_stops_a_run_although_rke2s_election_timeout_is_5s(rke2_lab: LabHarness, tmp_path: Path) -> None:
    """The incident's longest fsync. Limits derived from the discovered 5 s would let it pass."""
    assert "election-timeout-longer" in rke2_lab.stressor("preflight", "-o", "json").stdout
    rke2_lab.wait_until_ready()
    healthy, slow, _ = list_nodes()
    with open_launcher(rke2_lab, tmp_path) as launch:
        run = launch("cpu", patient=False)
        run.wait_loading()
        assert "effect.StopLoad" not in run.list_kinds(), run.read_output()
        slow_disk.set_flushes_held(slow.paths.slow_disk_delay_file, slow.host.name, True)
        release = threading.Timer(
            1.258, slow_disk.set_flushes_held, (slow.paths.slow_disk_delay_file, slow.host.name, False)
        )
        release.start()
        etcdctl(healthy, "del", "no-such-key")
        release.join()
        assert run.wait_for_exit(60) == 99, run.read_output()
    assert "fsync" in next(line for line in run.read_output().splitlines() if " ABORT " in line)


def test_rke2_imitation_is_recovered_only_when_its_api_servers_answer(rke2_lab: LabHarness) -> None:
    bed, nodes = rke2_lab, list_nodes()
    (etcd,) = nodes[0].find_processes(Component.ETCD)
    assert b"--config-file=" in Path(f"/proc/{etcd.pid}/cmdline").read_bytes()
    anonymous = ("curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}")
    assert bed.ssh("node1", *anonymous, "https://127.0.0.1:6443/readyz") == "401"
    diagnosis = bed.stressor("diagnose", "--cluster", "lab")
    assert diagnosis.returncode == 0, diagnosis.stdout

    assert measure_recovery(bed, kill_all_members, recover_with_stressor, "kept").rungs == ("R0", "R4")

    # No process and no manifest: what RKE2 leaves behind when its start-up is stuck.
    run_lab(bed, "break", "apiserver", "all")
    kill_all_members(bed)
    args = ("recover", "--cluster", "lab", "--confirm", "lab", "--hold", "5", "-o", "json")
    result = json.loads(bed.stressor(*args, timeout_s=RECOVER_LIMIT_S).stdout)
    assert (result["exit_code"], result["verdict"]) == (
        4,
        "etcd is recovered, the API server is not ready on node1, node2, node3",
    )


@pytest.mark.evidence
@pytest.mark.timeout(3600)
def test_evidence_recovery(any_lab: LabHarness, record: Callable[[object], None]) -> None:
    """Each flavour and fault, the incident several times, and once with a rolling playbook."""
    measured = [result for flavour in FLAVOURS for result in _measure_flavour(any_lab, flavour)]
    record({"recoveries": measured})
    by_stressor = [result for result in measured if result["by"] == "recover"]
    assert [result for result in by_stressor if (result["quorum_s"] or RECOVER_LIMIT_S) > TARGET_S] == []


FLAVOURS = (Flavour.KUBEADM, Flavour.RKE2)
TARGET_S = 60.0
"""Both flavours set InitialCorruptCheck: a starting member waits 15 s for each unresponsive peer."""


def _measure_flavour(before: LabHarness, flavour: Flavour) -> Iterator[dict[str, Any]]:
    bed = _switch_flavour(before, flavour)
    for name, lose in LOSSES.items():
        methods = [recover_with_stressor] * (TIMES if lose is cause_incident else 1)
        for end in [*methods, *([recover_with_rolling_restart] if lose is cause_incident else [])]:
            result = measure_recovery(bed, lose, end, f"{flavour}-{time.time_ns()}")
            by = "recover" if end is recover_with_stressor else "playbook"
            print(flavour, name, by, result, flush=True)
            yield {"flavour": flavour.value, "loss": name, "by": by, **asdict(result)}
