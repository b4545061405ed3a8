"""On the `report-003` lab profile, the phases find the bottlenecks of the production cluster that it models."""

import json
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from stressor.lab.places import SCRATCH
from tests.lab.bed import LabHarness, RunProcess, wait_for
from tests.lab.recovery import run_lab as verb
from tests.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(1200)]

SERIES = ROOT / "phases" / "report-003.yaml"
OPTIONS = ("--election-timeout", "5", "--accept", "snapshot=this lab is rebuilt, not restored")
BUSY_FLUSH_MS = "24"
"""At 20 ms etcd may just sustain the writes. At 30 ms /readyz nearly times out, which usually stops the run before
etcdctl reports."""


@pytest.fixture(scope="module")
def replica(lab: LabHarness) -> Iterator[LabHarness]:
    """Switch the lab to the `report-003` profile, and back afterwards."""
    try:
        verb(lab, "profile", "report-003")
        bed = LabHarness.from_lab()
        drilled = bed.stressor("drill")
        assert drilled.returncode == 0, drilled.stdout
        yield bed
    finally:
        verb(lab, "up", "--profile", "plain")


def judged(
    bed: LabHarness,
    folder: Path,
    phase: str,
    meanwhile: Callable[[RunProcess], None] = lambda _: None,
    series: Path = SERIES,
) -> dict[str, Any]:
    """Run one phase of the suite and return its result."""
    run = bed.start(series, "--phases", phase, *OPTIONS, log=folder / f"{phase}.log")
    try:
        meanwhile(run)
        run.wait_for_exit(600)
    finally:
        bed.heal()
        run.clean_up()
    report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
    print(phase, json.dumps(report["phases"], indent=1), flush=True)
    (found,) = (one for one in report["phases"] if one["phase"] == phase)
    assert isinstance(found, dict)
    return found


def figures(found: Mapping[str, Any]) -> dict[str, Any]:
    return {one["name"]: one["value"] for one in found["figures"]}


def findings(found: Mapping[str, Any], severity: str) -> str:
    return "\n".join(one["text"] for one in found["findings"] if one["severity"] == severity)


def test_what_is_wrong_at_rest_is_said_before_any_load(replica: LabHarness) -> None:
    done = replica.stressor("preflight", "-o", "json")
    said: dict[str, list[str]] = {}
    for one in json.loads(done.stdout)["findings"]:
        said.setdefault(one["check"], []).append(f"{one['level']} {one['text']}")
    assert any("no StorageClass exists" in one for one in said["storage-class"]), said
    assert any("on compute1: losing it loses quorum" in one for one in said["failure-domain"]), said
    assert any("no memory.available" in one for one in said["node-config"]), said


def test_a_phase_that_wants_a_volume_is_refused_and_does_not_hang(replica: LabHarness, tmp_path: Path) -> None:
    path = tmp_path / "volume.yaml"
    path.write_text(
        "suite: volume\nphases:\n  - {name: volume, kind: disk, placement: {nodes: [node1]},"
        " hold: 5s, deadline: 60s, params: {storage_class: standard}}\n"
    )
    reason = ("--accept-unknown-storage", "this lab may be broken")
    done = replica.stressor("run", str(path), *OPTIONS, *reason)
    assert done.returncode == 3, done.stderr
    assert "no StorageClass standard" in done.stdout + done.stderr


def test_the_disk_part_of_a_soak_is_refused(replica: LabHarness, tmp_path: Path) -> None:
    """The cluster is not disposable, and no accepted reason overrides that."""
    inventory, path = tmp_path / "inventory.yaml", tmp_path / "soak.yaml"
    written = replica.inventory_path.read_text()
    inventory.write_text(written.replace("disposable: true", "disposable: false"))
    soak = SERIES.with_name("soak.yaml").read_text().replace("kind: soak", "kind: soak_disk")
    path.write_text(soak.replace("params: {", f"params: {{host_path: {SCRATCH}, "))
    reason = ("--accept-unknown-storage", "it is another pool")
    done = replica.stressor("run", str(path), *OPTIONS, *reason, "--inventory", str(inventory))
    print(done.stdout, done.stderr)
    assert done.returncode == 3
    assert "shared" in done.stdout + done.stderr


def test_an_api_server_that_flaps_under_the_burst_is_named(replica: LabHarness, tmp_path: Path) -> None:
    """Two dozen pods do not stall this etcd's disk, so the test holds it for a few seconds while they start."""

    def stall(run: RunProcess) -> None:
        run.wait_loading(120.0)
        verb(replica, "break", "diskhang", "node3")
        time.sleep(3.0)
        verb(replica, "heal")

    found = judged(replica, tmp_path, "density", stall)
    flaps = [one["text"] for one in found["findings"] if one["text"].startswith("API servers")]
    assert found["verdict"] != "pass"
    assert any("node3" in text for text in flaps), found


def test_load_beside_the_leader_is_compared_with_its_interval(replica: LabHarness, tmp_path: Path) -> None:
    """Nodes that share cores, and only three blocks, cannot show a difference."""
    path = tmp_path / "placement.yaml"
    written = SERIES.with_name("cpu-placement.yaml").read_text().replace("turns: 6", "turns: 3")
    path.write_text(written + "    gates: [{signal: etcd_wal_fsync_p99_s, above: 256ms, hold: 10s}]")
    found = judged(replica, tmp_path, "cpu-placement", series=path)
    (ratio,) = (one for one in found["figures"] if one["name"] == "leader_against_spread_ratio")
    assert ratio["low"] < ratio["value"] < ratio["high"]
    assert found["verdict"] == "unknown"
    assert "6 are needed" in " ".join(found["reasons"])


def test_the_control_plane_is_storage_bound(replica: LabHarness, tmp_path: Path) -> None:
    found = judged(replica, tmp_path, "fsync")
    assert found["verdict"] == "fail"
    assert "the control plane is storage-bound" in findings(found, "fail")
    # The report's disk made 23; etcd's makers want 50.
    assert 10 < figures(found)["fsyncs_per_s"] < 50


def test_a_node_without_memory_is_left_to_the_kernel(replica: LabHarness, tmp_path: Path) -> None:
    found = judged(replica, tmp_path, "memory")
    assert "no memory.available" in findings(found, "fail")


def test_the_tunnel_costs_most_of_the_network_and_the_fabric_was_not_measured(
    replica: LabHarness, tmp_path: Path
) -> None:
    found = judged(replica, tmp_path, "network")
    assert (found["verdict"], found["binds"]) == ("fail", "offload")
    assert figures(found)["pod_of_host_tcp_1_ratio"] < 0.45
    assert "fabric not measured" in findings(found, "unknown")


def test_etcd_takes_less_than_the_least_and_gives_its_room_back(replica: LabHarness, tmp_path: Path) -> None:
    def busy(run: RunProcess) -> None:
        """Slow the disk only during load, because a slow etcd is not defragmented."""
        verb(replica, "break", "spindle", "--ms", BUSY_FLUSH_MS)
        ends = {"event.LoadFinished", "effect.StopLoad"}
        wait_for(lambda: ends & {*run.list_kinds()} or None, 400.0, run.read_output)
        verb(replica, "heal")

    found = judged(replica, tmp_path, "etcd-writes", busy)
    assert found["verdict"] == "fail"
    assert "etcd did not sustain 150 writes/s" in findings(found, "fail")
    assert found["binds"].startswith("etcd's disk")
    assert figures(found)["etcd_db_given_back_bytes"] > 0


def test_pods_wait_for_the_kubelet_not_for_the_scheduler(replica: LabHarness, tmp_path: Path) -> None:
    found = judged(replica, tmp_path, "density")
    assert found["verdict"] == "fail"
    assert "kubelet, runtime and network: p50" in findings(found, "fail")
    known = figures(found)
    assert known["scheduler_p50_s"] <= 5 < known["kubelet_p50_s"]
    assert found["binds"].startswith("CPU requests")
