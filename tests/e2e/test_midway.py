"""Abort each workload kind in mid-step: `make experiment NAME=midway`."""

import json
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

from stressor.lab.paths import SCRATCH_DIR, resolve_lab_paths
from stressor.lab.state import LabState
from stressor.measure.registry import WORKLOADS
from tests.e2e.harness import LabHarness, RunProcess, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(400)]
LIGHT = {"workers": 1, "load": "20%"}
PHASE_OVERRIDES: Mapping[str, Mapping[str, object]] = {
    "cpu": {"params": LIGHT},
    "memory": {"params": {"bytes": "64MiB"}},
    "disk": {"params": {"host_path": SCRATCH_DIR, "size": "8MiB", "rate_iops": 20}},
    "isolation": {"params": {"host_path": SCRATCH_DIR, "arm": "pulse"}},
    "network": {"placement": {"nodes": ["node1", "node2"]}},
    "api": {"params": {"requests_per_s": 5}},
    # An etcdctl step takes a minute, so the first one is aborted.
    "control_plane": {"hold": "60s", "steps": [{}]},
    "density": {"params": {"pods": 2}},
    "pods_held": {"params": {"held_pods": 2}},
    "pod_rate": {"params": {"starts_per_s": 0.5}},
    "soak": {"params": {**LIGHT, "bytes": "64MiB"}},
    "soak_disk": {"params": {**LIGHT, "bytes": "64MiB", "host_path": SCRATCH_DIR}},
}


def build_suite(kind: str) -> str:
    lenient_gate = {"signal": "etcd_wal_fsync_slow_count", "above": 20}
    phase = {"name": "p", "kind": kind, "placement": {"nodes": ["node1"]}, "gates": [lenient_gate]}
    times = {"hold": "7s", "deadline": "150s", "steps": [{}, {}]}
    return json.dumps({"suite": "s", "phases": [{**phase, **times, **PHASE_OVERRIDES[kind]}]})


@contextmanager
def run_and_abort(bed: LabHarness, path: Path, step: int) -> Iterator[RunProcess]:
    """Start a run, abort it a second after the load of `step` is seen, and clean up afterwards."""
    run = bed.start(path, log=path.with_suffix(".log"))
    try:
        wait_for(lambda: run.read_output().count(" LOAD ") > step or run.process.poll(), 120.0, run.read_output)
        time.sleep(1.0)
        assert bed.stressor("abort", "--run", run.name).returncode == 0
        assert (run.wait_for_exit(120.0), "aborted_elsewhere" in run.read_output()) == (99, True), run.read_output()
        assert not bed.list_marked_processes("node1", run.name) + bed.list_marked_processes("node2", run.name)
        yield run
    finally:
        run.clean_up()


@pytest.mark.parametrize("kind", [entry.kind for entry in WORKLOADS if entry.kind != "service_traffic"])
def test_aborted_run_keeps_results_leaves_nothing_and_can_rerun(bed: LabHarness, tmp_path: Path, kind: str) -> None:
    (path := tmp_path / "phases.yaml").write_text(build_suite(kind))
    before, last = _list_leftovers(bed), 0 if kind == "control_plane" else 1
    with run_and_abort(bed, path, last) as run:
        report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
    assert [step["verdict"] for step in report["steps"]] == [*["pass"] * last, "unknown"]
    assert all(step["results"] for step in report["steps"][:last])
    assert report["signals"]
    assert "load was stopped" in json.dumps(report["phases"])
    assert _list_leftovers(bed) == before
    with run_and_abort(bed, path, 0):
        pass


def _list_leftovers(bed: LabHarness) -> tuple[str, ...]:
    """List run objects, load files, and etcd keys that are not Kubernetes'."""
    ledger = LabState.load(resolve_lab_paths().state_file)
    assert ledger is not None
    keys = bed.ssh("node1", *ledger.layout.etcdctl, "get", "/", "--prefix", "--keys-only").split()
    assert keys
    return (
        bed.kubectl("get", "namespaces,jobs,pods", "-A", "-l", "stressor.dev/run", "-o", "name"),
        bed.ssh("node1", "ls", "-A", SCRATCH_DIR),
        *(key for key in keys if not key.startswith("/registry/")),
    )
