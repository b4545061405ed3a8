"""A run recovers etcd automatically after a breach that loses quorum."""

import json
from collections.abc import Callable

import pytest

from tests.e2e.harness import LabHarness, RunProcess

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(600)]


def test_quorum_loss_after_a_breach_is_recovered_unattended(bed: LabHarness, launch: Callable[..., RunProcess]) -> None:
    run = launch("cpu", hold="120s", deadline="180s", nodes="node1", more="recover: {auto: 3m}\n")
    run.wait_loading()
    for node in ("node2", "node3"):
        broken = bed.stressor("lab", "break", "etcd", node, "--frozen")
        assert broken.returncode == 0, broken.stderr
    assert run.wait_for_exit(420.0) == 99, run.read_output()
    kinds = run.list_kinds()
    begun = kinds.index("note.RecoveryBegun")
    assert "effect.Finish" in kinds[:begun], "it began before the run was over"
    report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
    assert all(proof["state"] in ("CLEAN", "STOPPED") for proof in report["proofs"])
    recovery = report["recovery"]
    # 4: the quorum is back, and a member is slow, as one may be on two processors.
    assert recovery["exit_code"] in (0, 4), run.read_output()
    assert any(level.startswith("R2 ") and level.endswith(": done") for level in recovery["rungs"])
    assert bed.kubectl("get", "nodes", "-o", "name").split()
