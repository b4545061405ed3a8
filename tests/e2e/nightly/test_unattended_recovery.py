"""etcd loses its quorum under a night's load: the load is proven dead, etcd is recovered, and a webhook is notified.

The loss is injected by freezing two members while the load runs, because the gates stop real load earlier.
"""

import json
import signal
from pathlib import Path

import pytest

from stressor.lab.components import Component
from stressor.lab.launch import signal_process
from tests.e2e.harness import LabHarness
from tests.e2e.nightly.nights import LOAD_NODE, get_node, read_document, render_cpu_suite, start_command
from tests.e2e.quorum_loss import can_read, run_lab
from tests.support.http_recorder import serve_recorder

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(900, func_only=True)]

SURVIVOR, FROZEN = "cp-a", ("cp-b", "cp-c")


def freeze_members(lab: LabHarness) -> None:
    """Freeze both at once, or the run could end after the first with a quorum. `lab break` lets `lab heal` undo it."""
    members = [process for name in FROZEN for process in get_node(name).find_processes(Component.ETCD)]
    assert len(members) == len(FROZEN)
    for process in members:
        signal_process(process, signal.SIGSTOP)
    try:
        for name in FROZEN:
            run_lab(lab, "break", "etcd", name, "--frozen")
    except BaseException:
        for process in members:
            signal_process(process, signal.SIGCONT)
        raise


def test_lost_quorum_is_recovered_and_notified(stock_lab: LabHarness, runner: LabHarness, tmp_path: Path) -> None:
    suite, notify = tmp_path / "night.yaml", tmp_path / "notify.yaml"
    suite.write_text(render_cpu_suite("100s", recover={"auto": "3m"}))
    with serve_recorder() as webhook:
        (tmp_path / "url").write_text(webhook.url)
        hook = {"name": "on-call", "format": "json", "url": {"file": str(tmp_path / "url")}}
        notify.write_text(json.dumps({"webhooks": [hook]}))
        with start_command(runner, tmp_path, "nightly", str(suite), "--notify", str(notify)) as night:
            try:
                night.wait_loading()
                freeze_members(stock_lab)
                night.wait_gone([LOAD_NODE], 30.0)
                assert not can_read(get_node(SURVIVOR)), "etcd, and so the API, must be down when the load is gone"
                assert night.wait_for_exit(420.0) == 99, night.read_output()
                assert can_read(get_node(SURVIVOR)), night.read_output()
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
