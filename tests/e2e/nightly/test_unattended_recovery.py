"""A night's load costs etcd its quorum: the load is proven dead, etcd is recovered, and a webhook is notified.

The gates stop load before it harms a healthy etcd, so the cluster first gets two faults that leave it serving: a slow
disk, and log pipes that nothing reads. Under load, etcd then logs late heartbeats and slow requests, blocks on the
pipe, and stays blocked after the load is dead.
"""

import json
import signal
from pathlib import Path

import pytest

from tests.e2e.harness import LabHarness
from tests.e2e.nightly.nights import LOAD_NODE, build_phase, get_node, read_document, start_command
from tests.e2e.quorum_loss import can_read, run_lab
from tests.support.http_recorder import serve_recorder

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(900, func_only=True)]

MEMBERS = ("cp-a", "cp-b", "cp-c")
FLUSH_MS, FIO_JOBS = 5, 64
"""The disk serves one flush at a time, so etcd's waits about 0.3 s behind those of the load."""


def render_disk_suite() -> str:
    params = {"host_path": "/var/lib/stressor-scratch", "jobs": FIO_JOBS, "block": "4KiB", "size": "16MiB"}
    phase = build_phase("disk", "disk", "60s", params=params, gates=[])
    return json.dumps({"suite": "night", "baseline": "20s", "phases": [phase], "recover": {"auto": "5m"}})


def has_quorum() -> bool:
    return any(can_read(get_node(name)) for name in MEMBERS)


def test_lost_quorum_is_recovered_and_notified(stock_lab: LabHarness, runner: LabHarness, tmp_path: Path) -> None:
    suite, notify = tmp_path / "night.yaml", tmp_path / "notify.yaml"
    suite.write_text(render_disk_suite())
    with serve_recorder() as webhook:
        (tmp_path / "url").write_text(webhook.url)
        hook = {"name": "on-call", "format": "json", "url": {"file": str(tmp_path / "url")}}
        notify.write_text(json.dumps({"webhooks": [hook]}))
        with start_command(runner, tmp_path, "nightly", str(suite), "--notify", str(notify)) as night:
            try:
                night.wait_kind("event.GuardArmed", 60.0)
                run_lab(stock_lab, "break", "spindle", "--ms", str(FLUSH_MS))
                run_lab(stock_lab, "break", "logpipe", "all")
                night.wait_kind("event.LoadCreated", 60.0)
                assert all(can_read(get_node(name)) for name in MEMBERS), "the faults alone must not cost the quorum"
                night.wait_kind("effect.Finish", 120.0)
                assert not stock_lab.list_marked_processes(LOAD_NODE, night.name)
                assert not has_quorum(), f"etcd must be down when the load is proven dead:\n{night.read_output()}"
                assert night.wait_for_exit(480.0) == 99, night.read_output()
                assert has_quorum(), night.read_output()
            finally:
                if night.process.poll() is None:
                    night.signal(signal.SIGTERM)
                    night.wait_for_exit(240.0)
                stock_lab.heal()
    assert read_document(tmp_path)["run"] == night.name
    report = json.loads(runner.stressor("report", night.name, "-o", "json").stdout)
    assert all(proof["state"] in ("CLEAN", "STOPPED") for proof in report["proofs"])
    # 4: the quorum is back, and a member is slow, as one may be on two processors.
    assert report["recovery"]["exit_code"] in (0, 4), night.read_output()
    (message,) = (request.json for request in webhook.requests)
    print(message["text"])
    assert (message["title"], message["exit_code"]) == ("Nightly run was stopped", 99)
    assert f"stopped: {report['stop']['detail']}" in message["text"]
    assert f"load proven dead over SSH on all {len(report['proofs'])} hosts" in message["text"]
    assert report["recovery"]["why"] in message["text"]
    assert report["recovery"]["verdict"] in message["text"]
    assert any(level.endswith(": done") and level in message["text"] for level in report["recovery"]["rungs"])
