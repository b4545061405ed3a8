"""How a restore runs a step on a host, and what it concludes from its checks."""

import hashlib
import json
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor.access.ssh.local import LocalRemote
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.restore_steps import services
from stressor.safety.etcd.recover.restore_steps.commands import build_shell_command
from stressor.safety.etcd.recover.restore_steps.model import (
    FileLocation,
    RestoreAction,
    RestoreInputs,
    RestoreMember,
    RestoreStep,
)
from stressor.safety.etcd.recover.restore_steps.planner import build_restore_steps
from stressor.safety.etcd.recover.step_runner import LOCAL_HOST
from stressor.safety.etcd.restore import executor, host_checks, verification
from stressor.safety.etcd.restore.inspection import build_inspection_command, parse_inspection
from stressor.safety.etcd.restore.model import (
    DatabaseSummary,
    HostInspection,
    InstalledTool,
    RestoreChoice,
    RestorePlan,
    RestoreSource,
)

GIB = 2**30
MEMBER = RestoreMember(
    "n1", "n1", Distro.KUBEADM, "n1", ("http://n1:2380",), "http://n1:2380", "http://n1:2379", "/data"
)
INPUTS = RestoreInputs("stressor-r1", (MEMBER,), (), (), (), True, None, (), (), None, ("abort",), ("verify",))
SURVIVOR = RestoreSource(FileLocation("n1", "/data/member/snap/db"), True, 8 * GIB, 0.0, DatabaseSummary(5, "3.6.0"))
INSPECTION = HostInspection(
    tools={name: InstalledTool(name, "3.6.5", True) for name in ("etcd", "etcdctl", "etcdutl")},
    image="example.test/etcd@sha256:5a5a",
    has_data_dir=True,
    is_data_dir_in_manifest=True,
    free_bytes=10 * GIB,
    data_bytes=8 * GIB,
    copy_free_bytes=20 * GIB,
)


@pytest.fixture
def run_step(tmp_path, monkeypatch):
    """Runs a step on this machine, with short limits and a private state directory."""
    monkeypatch.setattr(executor, "PROGRESS_INTERVAL_S", 0.1)
    monkeypatch.setattr(executor, "STALL_LIMIT_S", 1.5)

    def run_command(_host, argv, limit_s):
        moved = [arg.replace("/run/stressor", str(tmp_path)) for arg in argv]
        return LocalRemote(LOCAL_HOST).run(moved, deadline_s=limit_s)

    def run(command, background=()):
        step = RestoreStep(RestoreAction.SAVE_SNAPSHOT, ("n1",), "", (command,), background=background)
        return executor.run_step(SimpleNamespace(run=run_command), step, "n1")

    return run


@pytest.mark.slow
def test_step_that_makes_progress_outlasts_the_limit_and_runs_once(run_step, tmp_path):
    script = 'echo started >>"$1"; for n in $(seq 25); do head -c 2M /dev/zero >/dev/null; sleep 0.1; done; cat "$1"'
    result = run_step(build_shell_command(script, str(tmp_path / "starts")))
    assert (result.problem, result.output) == ("", "started\n")


@pytest.mark.slow
def test_stalled_server_is_ended_so_that_the_next_step_runs(run_step):
    assert "no progress" in run_step(("sleep", "20"), background=("sleep", "20")).problem
    assert run_step(("sleep", "0.2"), background=("sleep", "20")).problem == ""


def test_i4_step_is_not_confirmed_by_an_earlier_success(run_step):
    assert run_step(("true",)).problem == ""
    assert run_step(("false",)).problem == "n1: false exited with 1"


def test_repeated_pod_start_clears_the_back_off(tmp_path, monkeypatch):
    monkeypatch.setattr(services, "MANIFEST_DIR", str(tmp_path))
    monkeypatch.setattr(services, "PARKED_DIR", str(tmp_path))
    (tmp_path / "r1").mkdir()
    (tmp_path / "r1/etcd.yaml").touch()
    (tmp_path / "systemctl").symlink_to("/bin/echo")
    for expected in ("start kubelet.service\n", "stop kubelet.service\nstart kubelet.service\n"):
        output = ""
        for command in services.build_pod_start("r1", ("etcd",)):
            output += subprocess.check_output(command, env={"PATH": f"{tmp_path}:/bin"}, text=True)
        assert output == expected


def test_crashed_server_ends_the_step_with_its_error(run_step):
    server = build_shell_command("echo 'panic: removed all voters' >&2; seq 30 >&2; exit 2")
    assert "exited: panic: removed all voters" in run_step(("sleep", "20"), background=server).problem


@pytest.mark.parametrize(
    ("listing", "problem"),
    [
        ("lease NAME NOW", None),
        ("lease NAME old", "no instance renews"),
        ("", "no instance renews"),
        ("lease NAME old\npod NAME ready=True\nprocess NAME 99 NAME", "no instance renews"),
        ("pod NAME ready=True", "no instance renews"),
        ("lease NAME old\npod NAME ready=True\nprocess NAME 99 NAME --leader-elect=false", None),
        ("process NAME 99 NAME --config=/scheduler.yaml", None),
        ("lease NAME old\nprocess NAME 99 NAME --leader-elect=False", None),
        ("lease NAME old\nprocess NAME 99 NAME --leader-elect-resource-namespace=other", None),
        ("lease NAME old\nlease own NOW\nprocess NAME 99 NAME --leader-elect-resource-name own", None),
        ("lease own old\nprocess NAME 99 NAME --leader-elect-resource-name=own", "no instance renews"),
        ("process NAME 99 NAME --leader-elect=true", "no instance renews"),
        ("process NAME 2 NAME --leader-elect=false", "has run for 2 s"),
        ("pod NAME ready=False\nprocess NAME 99 NAME --leader-elect=false", "not Ready"),
    ],
)
def test_i12_scheduler_passes_only_on_evidence_from_after_the_restore(listing, problem):
    watch = verification.ControllerWatch()
    output = "lease kube-controller-manager NOW\n" + listing.replace("NAME", "kube-scheduler")
    for now in "123":
        watch.observe(output.replace("NOW", now))
    if problem is None:
        assert watch.list_problems() == []
    else:
        (message,) = watch.list_problems()
        assert problem in message


@pytest.mark.parametrize(("second_hash", "problems"), [(1, []), (2, ["the members' hashes differ at revision 12"])])
def test_members_at_different_revisions_are_compared_at_the_highest(second_hash, problems):
    inputs = replace(INPUTS, members=(MEMBER, replace(MEMBER, name="n2")), revision_bump=5)
    hashes = []
    for revision, value in ((10, 1), (12, second_hash)):
        header = {"cluster_id": 7, "member_id": revision, "revision": revision}
        hashes.append({"HashKV": {"header": header, "hash": value}})
    output = json.dumps({"members": [{"name": "n1"}, {"name": "n2"}]}) + "\n" + json.dumps(hashes)
    plan = RestorePlan(RestoreChoice(), inputs, 5, "", "", ())
    assert verification.choose_hash_revision(output) == 12
    assert verification.find_member_problems(output, plan, 12) == problems


@pytest.mark.parametrize(
    ("copy_dir", "changes", "text"),
    [
        ("", {}, "With --copy-dir DIR"),
        ("/copies", {"is_copy_dir_on_data_disk": True}, "on another file system"),
        ("/copies", {"copy_free_bytes": 19 * GIB}, "/copies has 19456 MiB free"),
        ("/copies", {"copy_free_bytes": None}, "could not be read"),
        ("/copies", {"free_bytes": 9 * GIB}, "/data has 9216 MiB free"),
        ("/data/member", {}, "is inside etcd's /data"),
    ],
)
def test_large_survivor_needs_space_on_each_file_system(copy_dir, changes, text):
    assert list(host_checks.list_member_problems(MEMBER, INSPECTION, SURVIVOR, "/copies")) == []
    (problem,) = host_checks.list_member_problems(MEMBER, replace(INSPECTION, **changes), SURVIVOR, copy_dir)
    assert text in problem


def test_database_version_chooses_the_tools_only_if_the_image_cannot():
    assert host_checks.choose_tools(INSPECTION, "3.6.0").etcdutl == "etcdutl"
    assert host_checks.choose_tools(INSPECTION, "3.5.0") is None
    assert host_checks.choose_tools(replace(INSPECTION, image="etcd:3.5.21-0"), "3.6.0") is None
    assert host_checks.choose_tools(replace(INSPECTION, is_image_cached=True), "3.6.0").image == INSPECTION.image


@pytest.mark.parametrize(("key", "has_token"), [("token", True), ("token-file", True), ("agent-token", False)])
def test_server_token_in_the_configuration_counts_and_stays_on_the_host(tmp_path, key, has_token):
    (tmp_path / "k3s").mkdir()
    (tmp_path / "k3s/config.yaml").write_text(f"{key}: invented\n")
    command = build_inspection_command(Distro.K3S, MemberFacts("n1", data_dir=f"{tmp_path}/server/db/etcd"))
    output = subprocess.check_output([arg.replace("/etc/rancher", str(tmp_path)) for arg in command], text=True)
    assert parse_inspection(output).has_server_token is has_token
    assert "invented" not in output


def run_k3s_copy_steps(root, **changes):
    member = replace(MEMBER, distro=Distro.K3S, data_dir=f"{root}/server/db/etcd")
    steps = build_restore_steps(replace(INPUTS, members=(member,), **changes))
    for step in steps:
        if step.action in (RestoreAction.COPY_DATA, RestoreAction.SAVE_SNAPSHOT):
            for command in step.commands:
                subprocess.run(command, check=True)
    return steps


@pytest.mark.parametrize("folders", [["etcd"], []])
def test_k3s_copies_only_the_data_of_etcd_if_there_is_any(tmp_path, folders):
    for name in (*folders, "snapshots"):
        (tmp_path / "server/db" / name).mkdir(parents=True)
    run_k3s_copy_steps(tmp_path)
    assert [path.name for path in (tmp_path / "server/db.stressor-r1").iterdir()] == folders


def test_k3s_restores_a_database_alone_as_a_snapshot_with_a_checksum(tmp_path):
    database = tmp_path / "server/db/etcd/member/snap/db"
    database.parent.mkdir(parents=True)
    database.write_bytes(b"pages")
    steps = run_k3s_copy_steps(tmp_path, is_database_only=True)
    snapshot = tmp_path / "server/db.stressor-r1/snapshot.db"
    assert snapshot.read_bytes() == b"pages" + hashlib.sha256(b"pages").digest()
    (reset,) = (step for step in steps if step.action is RestoreAction.RESET)
    assert f"--cluster-reset-restore-path={snapshot}" in reset.commands[-1]
