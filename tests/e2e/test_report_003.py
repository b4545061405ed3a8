"""On the `storage-bound` lab profile, the phases find the bottlenecks of the production cluster that it models."""

import json
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from stressor.lab.paths import SCRATCH_DIR
from tests.e2e.harness import LabHarness, RunProcess, wait_for
from tests.e2e.quorum_loss import run_lab as verb
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(1200)]

SERIES = ROOT / "phases" / "storage-bound.yaml"
OPTIONS = ("--election-timeout", "5", "--accept", "snapshot=this lab is rebuilt, not restored")
BUSY_FLUSH_MS = "24"
"""At 20 ms etcd may just sustain the writes. At 30 ms /readyz nearly times out, which usually stops the run before
etcdctl reports."""


@pytest.fixture(scope="module")
def replica(lab: LabHarness) -> Iterator[LabHarness]:
    """Switch the lab to the `storage-bound` profile, and back afterwards."""
    try:
        verb(lab, "profile", "storage-bound")
        bed = LabHarness.from_lab()
        drilled = bed.stressor("drill")
        assert drilled.returncode == 0, drilled.stdout
        yield bed
    finally:
        verb(lab, "up", "--profile", "plain")


def run_phase(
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
    (phase_result,) = (item for item in report["phases"] if item["phase"] == phase)
    assert isinstance(phase_result, dict)
    return phase_result


def index_measurements(phase_result: Mapping[str, Any]) -> dict[str, Any]:
    return {item["name"]: item["value"] for item in phase_result["figures"]}


def join_findings(phase_result: Mapping[str, Any], severity: str) -> str:
    return "\n".join(item["text"] for item in phase_result["findings"] if item["severity"] == severity)


def test_preflight_reports_problems_before_any_load(replica: LabHarness) -> None:
    result = replica.stressor("preflight", "-o", "json")
    texts_by_check: dict[str, list[str]] = {}
    for item in json.loads(result.stdout)["findings"]:
        texts_by_check.setdefault(item["check"], []).append(f"{item['level']} {item['text']}")
    assert any("no StorageClass exists" in item for item in texts_by_check["storage-class"]), texts_by_check
    assert any("on compute1: losing it loses quorum" in item for item in texts_by_check["failure-domain"]), (
        texts_by_check
    )
    assert any("no memory.available" in item for item in texts_by_check["node-config"]), texts_by_check


def test_a_phase_that_wants_a_volume_is_refused_and_does_not_hang(replica: LabHarness, tmp_path: Path) -> None:
    path = tmp_path / "volume.yaml"
    path.write_text(
        "suite: volume\nphases:\n  - {name: volume, kind: disk, placement: {nodes: [node1]},"
        " hold: 5s, deadline: 60s, params: {storage_class: standard}}\n"
    )
    reason = ("--accept-unknown-storage", "this lab may be broken")
    result = replica.stressor("run", str(path), *OPTIONS, *reason)
    assert result.returncode == 3, result.stderr
    assert "no StorageClass standard" in result.stdout + result.stderr


def test_the_disk_part_of_a_soak_is_refused(replica: LabHarness, tmp_path: Path) -> None:
    """The cluster is not disposable, and no accepted reason overrides that."""
    inventory, path = tmp_path / "inventory.yaml", tmp_path / "soak.yaml"
    written = replica.inventory_path.read_text()
    inventory.write_text(written.replace("disposable: true", "disposable: false"))
    soak = SERIES.with_name("soak.yaml").read_text().replace("kind: soak", "kind: soak_disk")
    path.write_text(soak.replace("params: {", f"params: {{host_path: {SCRATCH_DIR}, "))
    reason = ("--accept-unknown-storage", "it is another pool")
    result = replica.stressor("run", str(path), *OPTIONS, *reason, "--inventory", str(inventory))
    print(result.stdout, result.stderr)
    assert result.returncode == 3
    assert "shared" in result.stdout + result.stderr


def test_an_api_server_that_flaps_under_the_burst_is_named(replica: LabHarness, tmp_path: Path) -> None:
    """Two dozen pods do not stall this etcd's disk, so the test holds it for a few seconds while they start."""

    def stall(run: RunProcess) -> None:
        run.wait_loading(120.0)
        verb(replica, "break", "diskhang", "node3")
        time.sleep(3.0)
        verb(replica, "heal")

    phase_result = run_phase(replica, tmp_path, "density", stall)
    flaps = [item["text"] for item in phase_result["findings"] if item["text"].startswith("API servers")]
    assert phase_result["verdict"] != "pass"
    assert any("node3" in text for text in flaps), phase_result


def test_load_beside_the_leader_is_compared_with_its_interval(replica: LabHarness, tmp_path: Path) -> None:
    """Nodes that share cores, and only three blocks, cannot show a difference."""
    path = tmp_path / "placement.yaml"
    written = SERIES.with_name("cpu-placement.yaml").read_text()
    written = written.replace("turns: 2, spread: false", "turns: 3").replace("cpu: 100%", "workers: 15, load: 6%")
    path.write_text(written + "    gates: [{signal: etcd_wal_fsync_p99_s, above: 256ms, hold: 10s}]")
    phase_result = run_phase(replica, tmp_path, "cpu-placement", series=path)
    (ratio,) = (item for item in phase_result["figures"] if item["name"] == "leader_against_spread_ratio")
    assert ratio["low"] < ratio["value"] < ratio["high"]
    assert phase_result["verdict"] == "unknown"
    assert "6 are needed" in " ".join(phase_result["reasons"])


def test_the_control_plane_is_storage_bound(replica: LabHarness, tmp_path: Path) -> None:
    phase_result = run_phase(replica, tmp_path, "fsync")
    assert phase_result["verdict"] == "fail"
    assert "the control plane is storage-bound" in join_findings(phase_result, "fail")
    # The report's disk made 23; etcd's makers want 50.
    assert 10 < index_measurements(phase_result)["fsyncs_per_s"] < 50


def test_a_node_without_memory_is_left_to_the_kernel(replica: LabHarness, tmp_path: Path) -> None:
    phase_result = run_phase(replica, tmp_path, "memory")
    assert "no memory.available" in join_findings(phase_result, "fail")


def test_the_tunnel_costs_most_of_the_network_and_the_fabric_was_not_measured(
    replica: LabHarness, tmp_path: Path
) -> None:
    phase_result = run_phase(replica, tmp_path, "network")
    assert (phase_result["verdict"], phase_result["binds"]) == ("fail", "offload")
    assert index_measurements(phase_result)["pod_of_host_tcp_1_ratio"] < 0.45
    assert "fabric not measured" in join_findings(phase_result, "pass")


def test_etcd_takes_less_than_the_least_and_gives_its_room_back(replica: LabHarness, tmp_path: Path) -> None:
    def busy(run: RunProcess) -> None:
        """Slow the disk only during load, because a slow etcd is not defragmented."""
        verb(replica, "break", "spindle", "--ms", BUSY_FLUSH_MS)
        ends = {"event.LoadFinished", "effect.StopLoad"}
        wait_for(lambda: ends & {*run.list_kinds()} or None, 400.0, run.read_output)
        verb(replica, "heal")

    phase_result = run_phase(replica, tmp_path, "etcd-writes", busy)
    assert phase_result["verdict"] == "fail"
    assert "etcd did not sustain 150 writes/s" in join_findings(phase_result, "fail")
    assert phase_result["binds"].startswith("etcd's disk")
    assert index_measurements(phase_result)["etcd_db_given_back_bytes"] > 0


def test_pods_wait_for_the_kubelet_not_for_the_scheduler(replica: LabHarness, tmp_path: Path) -> None:
    phase_result = run_phase(replica, tmp_path, "density")
    assert phase_result["verdict"] == "fail"
    assert "kubelet, runtime and network: p50" in join_findings(phase_result, "fail")
    values = index_measurements(phase_result)
    assert values["scheduler_p50_s"] <= 5 < values["kubelet_p50_s"]
    assert phase_result["binds"] == "kubelet, runtime and network"
