"""Output, refusals and verdicts of `stressor etcd`."""

import json
import sys
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from stressor.base.errors import ExitCode, NoSnapshot
from stressor.base.model.hosts import Host
from stressor.safety.etcd.maintenance import service
from stressor.safety.etcd.maintenance.planner import MaintenanceOperation, plan_maintenance, preview_maintenance
from stressor.safety.etcd.maintenance.render import render_maintenance_plans, render_status_json, render_status_text
from stressor.safety.etcd.maintenance.service import MaintenanceResult, evaluate_maintenance
from stressor.safety.etcd.maintenance.snapshot import EtcdSnapshot
from stressor.safety.etcd.model.facts import DatabaseSummary
from stressor.safety.etcd.model.readings import FilesystemSpace
from stressor.safety.etcd.recover.executor import PlanResult
from stressor.safety.etcd.recover.model import NoActionNeeded, RecoveryDecision, RecoveryPlan
from stressor.safety.etcd.recover.target import EtcdTarget
from tests.support import etcd_clusters
from tests.support.child_process import run_isolated
from tests.support.etcd_members import make_counters
from tests.support.line_width import find_wide_lines

HEAVY = "kubernetes ansible ansible_runner rich pydantic sqlalchemy jinja2"
HEALTHY = tuple(etcd_clusters.healthy(host, storage=FilesystemSpace(free_bytes=2**30)) for host in etcd_clusters.HOSTS)
HOSTS = tuple(Host(name, ()) for name in etcd_clusters.HOSTS)
PLANS = preview_maintenance(
    MaintenanceOperation.DEFRAG, HEALTHY, etcd_clusters.diagnose_facts(*HEALTHY), etcd_clusters.OPTIONS
)


def run_etcd(state: Path, *args: str) -> tuple[int, str, str]:
    done = run_isolated(sys.executable, "-m", "stressor", "etcd", *args, state=state)
    return done.returncode, done.stdout, done.stderr


@pytest.mark.slow
def test_unreachable_cluster_refuses_snapshot_and_defrag(state: Path) -> None:
    code, out, stderr = run_etcd(state, "snapshot")
    assert (code, out) == (3, "")
    assert "REFUSED: no member to take a snapshot from" in stderr
    code, out, _ = run_etcd(state, "defrag", "--confirm", "c", "-o", "json")
    answer = json.loads(out)
    assert (code, answer["exit_code"], answer["verdict"]) == (3, 3, "refused, nothing was done")
    assert answer["decision"]["Refusal"]["code"] == "cluster-unhealthy"
    assert (run_etcd(state, "status")[0], list((state / "snapshots").glob("*/*"))) == (6, [])


def test_snapshot_json_keeps_the_released_verdict(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    out = tmp_path / "etcd.db"
    diagnoser = SimpleNamespace(diagnose=lambda _: (etcd_clusters.diagnose_facts(*HEALTHY), HEALTHY))
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setattr(service, "create_diagnoser", lambda *_: diagnoser)
    monkeypatch.setattr(service, "_download_snapshot", lambda *_: EtcdSnapshot(str(out), "n2", 1.0, 4128, "ab", 7))
    assert service.save_snapshot(EtcdTarget("c", HOSTS, ()), out, as_json=True) is ExitCode.PASS
    assert json.loads(capsys.readouterr().out)["verdict"] == "taken and proven"


@pytest.mark.parametrize(
    ("database", "is_recorded"),
    [
        (DatabaseSummary(7, cluster_uid="known"), True),
        (DatabaseSummary(7), True),
        (DatabaseSummary(7, cluster_uid="new"), False),
        (DatabaseSummary(7, lacks_namespace=True), False),
        (DatabaseSummary(0), False),
    ],
)
def test_snapshot_of_other_data_is_not_recorded(tmp_path, monkeypatch, database, is_recorded):
    downloaded = EtcdSnapshot(str(tmp_path / "etcd.db"), "n2", 1.0, 0, "ab", database.revision)
    Path(downloaded.path).touch()
    diagnoser = SimpleNamespace(diagnose=lambda _: (etcd_clusters.diagnose_facts(*HEALTHY), HEALTHY))
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setattr(service, "create_diagnoser", lambda *_: diagnoser)
    monkeypatch.setattr(service, "_download_snapshot", lambda *_: downloaded)
    monkeypatch.setattr(service, "read_local_database", lambda *_, **__: database)
    with nullcontext() if is_recorded else pytest.raises(NoSnapshot, match="--replace-cluster"):
        service.save_snapshot(EtcdTarget("c", HOSTS, (), cluster_uid="known"), None, as_json=True)
    assert any(tmp_path.glob("snapshots/c/*.json")) is is_recorded


def test_confirm_with_wrong_cluster_name_exits_2(state: Path) -> None:
    code, _, stderr = run_etcd(state, "compact", "--confirm", "d")
    assert (code, stderr) == (2, "stressor: --confirm d does not match the cluster name, c\n")


def test_error_suggests_a_command_with_the_full_subcommand(tmp_path: Path) -> None:
    _, _, stderr = run_etcd(tmp_path, "status", "--host", "192.0.2.9", "--key", "/k")
    assert "  stressor etcd status --host 192.0.2.9" in stderr


def test_i6_etcd_commands_import_nothing_heavy(state: Path) -> None:
    code = f"""
import sys
import stressor.main, stressor.safety.etcd.cli.maintenance, stressor.safety.etcd.maintenance.service
print(sorted(set(sys.modules) & set({HEAVY!r}.split())))
"""
    assert run_isolated(sys.executable, "-c", code, state=state).stdout == "[]\n"


def test_status_shows_db_usage_in_text_and_json() -> None:
    full = replace(HEALTHY[1], counters=(make_counters(0.0, db_size_bytes=2**31, db_in_use_bytes=2**30),))
    unreachable = etcd_clusters.unreachable("n3")
    facts = (HEALTHY[0], full, unreachable)
    diagnosis = etcd_clusters.diagnose_facts(*facts)
    output = render_status_text(diagnosis, facts, "prod")
    assert find_wide_lines(output) == []
    assert "n1  healthy  leader\n    db 16.0 MiB, use unknown; 1% of its quota" in output
    assert "    ! writes stop at the quota" in output
    assert "db size unknown" in output
    members = json.loads(render_status_json(diagnosis, facts, "prod"))["members"]
    assert [member["db_size_bytes"] for member in members] == [2**24, 2**31, None]
    assert members[2]["revision"] is None


def test_a_plan_for_each_member_fits_a_terminal() -> None:
    lines = list(render_maintenance_plans(PLANS))
    assert find_wide_lines(lines) == []
    assert [line[5:] for line in lines if line.startswith("  1. ")] == [
        "defragment n2",
        "defragment n3",
        "defragment n1",
    ]


def make_result(decision: RecoveryDecision, *completed: bool) -> MaintenanceResult:
    plans = [member_plan for member_plan in PLANS if isinstance(member_plan, RecoveryPlan)]
    plan_results = tuple(PlanResult(member_plan, (), ok) for member_plan, ok in zip(plans, completed, strict=False))
    return MaintenanceResult(decision, plan_results, HEALTHY, HEALTHY)


REFUSAL = plan_maintenance(
    MaintenanceOperation.DEFRAG,
    UNHEALTHY := (*HEALTHY[:2], etcd_clusters.stopped("n3")),
    etcd_clusters.diagnose_facts(*UNHEALTHY),
    etcd_clusters.OPTIONS,
)


@pytest.mark.parametrize(
    ("result", "code", "verdict"),
    [
        (make_result(NoActionNeeded("all"), True, True, True), ExitCode.PASS, "all: n2, n3, n1"),
        (make_result(REFUSAL), ExitCode.REFUSED, "refused, nothing was done"),
        (
            make_result(REFUSAL, True),
            ExitCode.UNVERIFIED_HOSTS,
            "stopped before completion; done: n2; not done: n1, n3",
        ),
        (
            make_result(PLANS[0], False),
            ExitCode.UNVERIFIED_HOSTS,
            "stopped before completion; done: none; not done: n1, n2, n3",
        ),
    ],
)
def test_verdict_counts_only_confirmed_members(result: MaintenanceResult, code: ExitCode, verdict: str) -> None:
    assert evaluate_maintenance(result, HOSTS, MaintenanceOperation.DEFRAG) == (code, verdict)
