"""When a restore procedure is printed, and its content."""

import shlex
import subprocess
from dataclasses import replace
from itertools import groupby

import pytest

from stressor.access.kube.job import RUN_LABEL
from stressor.safety.etcd.model.readings import Distro, FilesystemSpace
from stressor.safety.etcd.recover.model import NoActionNeeded, RecoveryLevel
from stressor.safety.etcd.recover.planner import build_cluster_view
from stressor.safety.etcd.recover.render import render_decisions
from stressor.safety.etcd.recover.restore_steps import control_plane
from stressor.safety.etcd.recover.restore_steps.planner import choose_survivor, plan_restore
from tests.support import etcd_clusters
from tests.support.etcd_members import make_status
from tests.support.line_width import find_wide_lines

REQUESTED = {"confirmed_cluster": "prod", "majority_gone": True}
DESTRUCTIVE = ("restore.sh", "--recover-from", "--cluster-reset", "force-new-cluster", "etcdutl")
LOST = (etcd_clusters.unreachable("n2"), etcd_clusters.unreachable("n3"))


def is_destructive(decisions):
    return any(word in str(decisions) for word in DESTRUCTIVE)


def get_commands(*facts):
    return [step.command for step in etcd_clusters.decide(*facts, **REQUESTED)[-1].manual_steps]


def plan_steps(*facts):
    view = build_cluster_view(facts, etcd_clusters.diagnose_facts(*facts), etcd_clusters.OPTIONS)
    return plan_restore(view, choose_survivor(view))


def list_actions(steps):
    return " ".join(action for action, _ in groupby(step.action for step in steps if step.condition is None))


def list_resets(*facts):
    return [shlex.join(step.commands[-1]) for step in plan_steps(*facts) if step.action == "reset"]


def make_damaged_majority(distro, **changes):
    survivor = etcd_clusters.leaderless("n2", distro, addresses=("10.0.0.2",), **changes)
    return etcd_clusters.damaged("n1", distro, **changes), survivor, etcd_clusters.damaged("n3", distro, **changes)


@pytest.mark.parametrize("distro", Distro)
def test_i11_a_healthy_cluster_needs_nothing_whatever_is_requested(distro):
    facts = [etcd_clusters.healthy(host, distro) for host in etcd_clusters.HOSTS]
    assert etcd_clusters.decide(*facts, **REQUESTED) == (NoActionNeeded("every member is healthy"),)


@pytest.mark.parametrize("distro", Distro)
def test_i11_no_restore_is_printed_while_a_quorum_holds_or_can_form(distro):
    degraded = (
        etcd_clusters.healthy("n1", distro),
        etcd_clusters.healthy("n2", distro),
        etcd_clusters.down("n3", distro),
    )
    electing = [etcd_clusters.leaderless(host, distro) for host in etcd_clusters.HOSTS]
    unread = [etcd_clusters.healthy(host, distro, linearizable=(), health=None) for host in etcd_clusters.HOSTS]
    full = {"log_tail": ("no space left on device",), "storage": FilesystemSpace(0)}
    disks_full = [etcd_clusters.down(host, distro, **full) for host in etcd_clusters.HOSTS]
    for facts in (degraded, electing, unread, disks_full):
        assert not is_destructive(etcd_clusters.decide(*facts, **REQUESTED))


@pytest.mark.parametrize("distro", Distro)
def test_the_restore_needs_both_flags_and_deletes_nothing(distro):
    facts = (etcd_clusters.leaderless("n1", distro), *LOST)
    for options in ({}, {"majority_gone": True}, {"confirmed_cluster": "prod"}):
        decisions = etcd_clusters.decide(*facts, **options)
        assert not is_destructive(decisions)
        assert "--majority-gone --confirm prod" in decisions[-1].reasons[-1]
    decisions = etcd_clusters.decide(*facts, **REQUESTED)
    assert is_destructive(decisions)
    assert not any("rm" in command.split() for command in get_commands(*facts))
    reasons, _, steps = render_decisions(decisions).partition("before you run it:\n")
    comments = [line for line in steps.splitlines() if line.startswith("    #")]
    assert find_wide_lines([*reasons.splitlines(), *comments]) == []


@pytest.mark.parametrize("distro", [Distro.OPENSHIFT, Distro.TALOS])
def test_load_is_stopped_before_vendor_commands_are_printed(distro):
    facts = (etcd_clusters.leaderless("n1", distro), *LOST)
    assert etcd_clusters.decide(*facts, abort=("stressor", "abort"), **REQUESTED)[0].level is RecoveryLevel.ABORT


@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.SYSTEMD])
def test_api_servers_stop_first_and_all_members_are_staged_before_a_swap(distro):
    steps = plan_steps(*make_damaged_majority(distro))
    assert list_actions(steps) == (
        "stop_load claim check_host cancel_timers stop_control_plane stop_etcd copy_data save_snapshot copy_snapshot "
        "check_snapshot stage swap start_etcd verify start_api_servers suspend_jobs start_controllers restart_kubelets "
        "release check_write "
        "check_secrets check_ready check_nodes check_controllers"
    )
    restores = {step.hosts: step.commands[2] for step in steps if step.action == "stage"}
    assert restores["n3",][5:] == (
        "--name=n3",
        "--initial-advertise-peer-urls=https://10.0.0.3:2380",
        "--initial-cluster=n2=https://10.0.0.2:2380,n1=https://10.0.0.1:2380,n3=https://10.0.0.3:2380",
        "--initial-cluster-token=stressor-r1",
        "--bump-revision=1000000000",
        "--mark-compacted",
    )


def test_lost_hosts_are_powered_off_and_get_no_vote():
    steps = plan_steps(etcd_clusters.leaderless("n1"), etcd_clusters.unreachable("n2"))
    assert "keep them off: n2, the host of member n3." in steps[1].description
    (stage,) = (step for step in steps if step.action == "stage")
    assert "--initial-cluster=n1=https://10.0.0.1:2380" in stage.commands[2]


@pytest.mark.parametrize("distro", [Distro.SYSTEMD, Distro.RKE2])
def test_api_servers_on_hosts_without_etcd_are_stopped(distro):
    facts = (etcd_clusters.leaderless("n1", distro), *LOST)
    refusal = etcd_clusters.decide(*facts, control_plane_hosts=("cp1", "n2"), **REQUESTED)[-1]
    assert any(". cp1: stop the" in step.where for step in refusal.manual_steps)


def test_restored_jobs_are_found_by_the_label_that_runs_set():
    assert control_plane.RUN_LABEL == RUN_LABEL


@pytest.mark.parametrize("distro", [Distro.RKE2, Distro.K3S])
def test_survivor_is_reset_before_any_snapshot_and_the_others_join_singly(distro):
    facts = make_damaged_majority(distro)
    steps, reset = plan_steps(*facts), f"{distro} server --cluster-reset"
    assert list_actions(steps) == (
        "stop_load check_host cancel_timers stop_etcd copy_data configure reset start_etcd suspend_jobs rejoin "
        "restart_kubelets verify"
    )
    assert list_resets(*facts) == [reset, f"{reset} --cluster-reset-restore-path=SNAPSHOT --etcd-s3=false"]
    hosts = [step.hosts for step in steps if step.action in ("reset", "rejoin")]
    assert hosts == [("n2",), ("n2",), ("n1",), ("n3",)]


def test_reset_flag_and_old_data_are_moved_aside_and_snapshots_stay(tmp_path):
    db = tmp_path / "server/db"
    for name in ("etcd/name", "snapshots/daily"):
        (db / name).parent.mkdir(parents=True)
        (db / name).touch()
    for step in plan_steps(*make_damaged_majority(Distro.K3S, data_dir=f"{db}/etcd")):
        if step.action not in ("copy_data", "reset", "rejoin"):
            continue
        for argv in step.commands:
            if argv[0] == "k3s":  # An imitation of the reset.
                (db / "reset-flag").touch(exist_ok=False)
            elif argv[0] not in ("systemctl", "grep"):
                subprocess.run(argv, check=True)
    assert list((db / "etcd").iterdir()) == []
    assert (db / "snapshots/daily").exists()
    assert (tmp_path / "server/etcd.stressor-r1/name").exists()


def test_k3s_is_reset_in_its_own_data_directory():
    survivor = etcd_clusters.leaderless("n1", Distro.K3S, data_dir="/opt/k/server/db/etcd", api_port=7443)
    assert "k3s server --cluster-reset --data-dir=/opt/k" in list_resets(survivor, *LOST)
    assert get_commands(survivor, *LOST)[-1].startswith("grep -Fx 'server: https://n1:7443' ")


def test_the_survivor_with_the_newest_data_is_chosen():
    behind = etcd_clusters.leaderless("n1", Distro.RKE2, status=(make_status("n1", leader=None, raft_term=99),))
    ahead = etcd_clusters.leaderless("n2", Distro.RKE2, status=(make_status("n2", leader=None, raft_index=7000),))
    refusal = etcd_clusters.decide(behind, ahead, *map(etcd_clusters.unreachable, ("n3", "n4", "n5")), **REQUESTED)[-1]
    assert refusal.reasons[-2].startswith("n2 has the newest data")


def test_a_stopped_member_with_data_is_a_survivor_and_one_without_is_not():
    reset = "rke2 server --cluster-reset"
    assert reset in list_resets(etcd_clusters.down("n1", Distro.RKE2), *LOST)
    for unusable in (etcd_clusters.down("n1", Distro.RKE2, has_db=False), etcd_clusters.damaged("n1", Distro.RKE2)):
        commands = list_resets(unusable, *LOST)
        assert reset not in commands
        assert f"{reset} --cluster-reset-restore-path=SNAPSHOT --etcd-s3=false" in commands


@pytest.mark.parametrize("distro", Distro)
def test_printed_steps_keep_every_argument_and_have_no_prose_outside_comments(distro):
    facts = make_damaged_majority(distro, data_dir="/mnt/it's  a $(long) path with spaces; and more/server/db/etcd")
    refusal = etcd_clusters.decide(*facts, **REQUESTED)[-1]
    _, _, block = render_decisions((refusal,)).partition("before you run it:\n")
    subprocess.run(("sh", "-n"), input=block, text=True, check=True)
    lines = block.replace("\\\n", "").splitlines()
    commands = [shlex.split(line) for line in lines if not line.startswith("    #")]
    assert commands == [shlex.split(step.command) for step in refusal.manual_steps if step.command]


@pytest.mark.parametrize("is_unread", [False, True])
def test_no_procedure_leaves_out_a_host_that_was_not_read_in_time(is_unread):
    emptied = [etcd_clusters.down(host, has_db=False) for host in etcd_clusters.HOSTS]
    emptied[2] = replace(emptied[2], distro=None, is_installation_unread=is_unread)
    assert is_destructive(etcd_clusters.decide(*emptied, **REQUESTED)) is not is_unread
