"""The post-run diagnosis of a real three-member etcd without quorum, on loopback."""

import signal
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Route, Transport
from stressor.lab.paths import resolve_lab_paths
from stressor.load.run.subcommand import run_subcommand
from tests.load.run.test_post_run_recovery import PLANE, RecoveryHarness, run_until_breach
from tests.support.etcd_cluster import find_etcd_binary, running_etcds

HERE = (Route("127.0.0.1"),)
pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]


def test_real_diagnosis_prints_the_recovery_plan(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcds") as etcds:
        hosts = tuple(
            Host(member_process.name, HERE, PLANE, transport=Transport.LOCAL, etcd_data_dir=str(member_process.data))
            for member_process in etcds.members
        )
        lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, hosts))
        for member in etcds.members[1:]:
            member.signal(signal.SIGSTOP)
        scenario, harness = run_until_breach(), RecoveryHarness()
        finish = scenario.finish_run()
        fact = harness.check_quorum(scenario.report_leaders(0.0), finish, run_child=run_subcommand)
    assert fact is not None, harness.screen
    stopped = [f"{member_process.name}: wedged: stopped" for member_process in etcds.members[1:]]
    assert set(stopped) <= set(fact.members), harness.screen
    assert fact.verdict == "plan for R2, nothing was done"
    assert fact.next_command == "stressor recover --cluster c --confirm c"
    assert "R2  revive members without a restart" in harness.screen[-1]
