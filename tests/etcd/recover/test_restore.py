"""When a restore procedure is printed, and its content."""

import pytest

from stressor.etcd.model import Distro, FilesystemSpace
from stressor.etcd.recover.model import NoActionNeeded, RecoveryLevel
from stressor.etcd.recover.render import WIDTH, render_decisions
from tests.support import etcd_clusters
from tests.support.etcd_members import make_status

REQUESTED = {"confirmed_cluster": "prod", "majority_gone": True}
DESTRUCTIVE = ("restore.sh", "--recover-from", "--cluster-reset", "force-new-cluster", "etcdutl")
LOST = (etcd_clusters.unreachable("n2"), etcd_clusters.unreachable("n3"))


def is_destructive(decisions):
    return any(word in str(decisions) for word in DESTRUCTIVE)


def get_commands(*facts):
    return [step.command for step in etcd_clusters.decide(*facts, **REQUESTED)[-1].manual_steps]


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
    assert max(map(len, render_decisions(decisions).splitlines())) <= WIDTH


@pytest.mark.parametrize("distro", [Distro.OPENSHIFT, Distro.TALOS])
def test_load_is_stopped_before_vendor_commands_are_printed(distro):
    facts = (etcd_clusters.leaderless("n1", distro), *LOST)
    assert etcd_clusters.decide(*facts, abort=("stressor", "abort"), **REQUESTED)[0].level is RecoveryLevel.ABORT


def test_rke2_is_reset_on_the_survivor_before_any_snapshot():
    facts = (
        etcd_clusters.unreachable("n1"),
        etcd_clusters.leaderless("n2", Distro.RKE2, addresses=("10.0.0.2",)),
        etcd_clusters.unreachable("n3"),
    )
    steps = etcd_clusters.decide(*facts, **REQUESTED)[-1].manual_steps
    db, config = "/var/lib/rancher/rke2/server/db", "/etc/rancher/rke2/config.yaml"
    assert [step.command for step in steps] == [
        f"ls {config}.d/50-rancher.yaml",
        "systemctl stop rke2-server.service",
        "rke2-killall.sh",
        f"cp -a {db} {db}.stressor-r1",
        rf"grep -rlsE '(^|[{{,])\W*server\W*:' {config} {config}.d",
        "rke2 server --cluster-reset",
        "rke2 server --cluster-reset --cluster-reset-restore-path=SNAPSHOT --etcd-s3=false",
        "systemctl start rke2-server.service",
        "server: https://10.0.0.2:9345",
        f"mv {db} {db}.stressor-r1",
        "systemctl start rke2-server.service",
    ]
    assert all(step.where.startswith("n2: ") for step in steps[3:8])


def test_k3s_is_reset_in_its_own_data_directory():
    survivor = etcd_clusters.leaderless("n1", Distro.K3S, data_dir="/opt/k/server/db/etcd", api_port=7443)
    commands = get_commands(survivor, *LOST)
    assert "k3s server --cluster-reset --data-dir=/opt/k" in commands
    assert "server: https://n1:7443" in commands


def test_the_survivor_with_the_newest_data_is_chosen():
    behind = etcd_clusters.leaderless("n1", Distro.RKE2, status=(make_status("n1", leader=None, raft_term=99),))
    ahead = etcd_clusters.leaderless("n2", Distro.RKE2, status=(make_status("n2", leader=None, raft_index=7000),))
    refusal = etcd_clusters.decide(behind, ahead, *map(etcd_clusters.unreachable, ("n3", "n4", "n5")), **REQUESTED)[-1]
    assert refusal.reasons[-1].startswith("n2 has the newest data")


def test_a_stopped_member_with_data_is_a_survivor_and_one_without_is_not():
    reset = "rke2 server --cluster-reset"
    assert reset in get_commands(etcd_clusters.down("n1", Distro.RKE2), *LOST)
    for unusable in (etcd_clusters.down("n1", Distro.RKE2, has_db=False), etcd_clusters.damaged("n1", Distro.RKE2)):
        commands = get_commands(unusable, *LOST)
        assert reset not in commands
        assert f"{reset} --cluster-reset-restore-path=SNAPSHOT --etcd-s3=false" in commands


def test_no_prose_is_printed_outside_a_shell_comment():
    (refusal,) = etcd_clusters.decide(etcd_clusters.down("n1", Distro.RKE2), *LOST, **REQUESTED)[-1:]
    _, _, block = render_decisions((refusal,)).partition("before you run it:\n")
    lines = [" ".join(line.split()) for line in block.replace("\\\n", "").splitlines()]
    commands = [line for line in lines if not line.startswith("#")]
    assert commands == [step.command for step in refusal.manual_steps]
