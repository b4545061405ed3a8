"""The printed restore procedure, pasted into a shell, on real etcd members whose data directories are mount points."""

import contextlib
import signal
import subprocess
from dataclasses import replace

import pytest

from stressor.access.ssh.connect import connect
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.render import render_decisions
from stressor.safety.etcd.recover.restore_steps.model import REVISION_BUMP
from tests.support import etcd_clusters
from tests.support.recovery_cluster import RecoveryCluster
from tests.support.restore_cluster import (
    ETCD_UID,
    assert_old_member_is_rejected,
    put_key,
    read_keys,
    save_snapshot,
    start_cluster,
)
from tests.support.restore_hosts import parse_printed_steps

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(240)]

FLAG_FACTS = ("member_name", "data_dir", "peer_urls", "client_urls", "wal_dir", "server_files")


@pytest.fixture
def stack():
    with contextlib.ExitStack() as exit_stack:
        yield exit_stack


def print_procedure(hosts, **states):
    """Return the steps for members with their real flags and the given states. The other hosts are unreachable."""
    diagnoser = EtcdDiagnoser(lambda host, route: connect(host, route=route), budget_s=60)
    facts = {name: etcd_clusters.unreachable(name) for name in etcd_clusters.HOSTS}
    for real in diagnoser.collect_facts([RecoveryCluster.build_host(member) for member in hosts.etcds.members]):
        if real.host in states:
            flags = {name: getattr(real, name) for name in FLAG_FACTS}
            facts[real.host] = states[real.host](real.host, hosts.distro, client_files=None, **flags)
    decisions = etcd_clusters.decide(
        *facts.values(), confirmed_cluster="prod", majority_gone=True, control_plane_hosts=etcd_clusters.HOSTS
    )
    return parse_printed_steps(render_decisions(decisions[-1:]))


def find_step(steps, text):
    return next(step for step in steps if text in step.text)


@pytest.mark.parametrize(
    ("distro", "first_state", "keys"),
    [
        pytest.param(Distro.KUBEADM, etcd_clusters.down, [b"early", b"late"], id="survivor"),
        pytest.param(Distro.SYSTEMD, etcd_clusters.damaged, [b"early"], id="snapshot"),
    ],
)
def test_restored_members_agree_and_reject_an_old_member(stack, tmp_path, distro, first_state, keys):
    etcds, hosts = start_cluster(stack, tmp_path, distro)
    steps = print_procedure(hosts, n1=first_state, n2=etcd_clusters.damaged, n3=etcd_clusters.damaged)
    running = hosts.list_running("n1")
    put_key(etcds, b"early")
    save_snapshot(etcds, hosts.snapshot)
    before = put_key(etcds, b"late")
    for member in etcds.members[1:]:
        member.signal(signal.SIGKILL)

    hosts.run_required_steps(steps)

    assert read_keys(etcds) == keys
    after = put_key(etcds, b"new")
    assert int(after["revision"]) > REVISION_BUMP
    for member in etcds.members:
        assert (member.data / "member/snap/db").stat().st_uid == ETCD_UID
        assert hosts.list_running(member.name) == running
    with pytest.raises(subprocess.CalledProcessError):
        hosts.run_step(find_step(steps, "move the old data aside"))
    assert_old_member_is_rejected(etcds, etcds.members[2])
    assert after["cluster_id"] != before["cluster_id"]
    first = etcds.members[0]
    first.signal(signal.SIGKILL)
    with etcds.restarted(first):
        assert read_keys(replace(etcds, members=etcds.members[:2])) == [*keys, b"new"]
        assert len(etcds.request(first, "/v3/cluster/member/list", {})["members"]) == 3


def test_lone_survivor_serves_again_and_adds_a_lost_member_as_a_learner(stack, tmp_path):
    etcds, hosts = start_cluster(stack, tmp_path, Distro.SYSTEMD)
    steps = print_procedure(hosts, n1=etcd_clusters.down)
    put_key(etcds, b"late")
    for member in etcds.members[1:]:
        member.signal(signal.SIGKILL)

    hosts.run_required_steps(steps)
    rejoin = find_step(steps, "bring n2 back")
    peer_url = f"https://127.0.0.1:{etcds.members[1].peer_port}"
    hosts.run_step(replace(rejoin, text=rejoin.text.replace("PEER_URL_OF_n2", peer_url)))

    assert read_keys(replace(etcds, members=etcds.members[:1])) == [b"late"]
    listed = etcds.request(etcds.members[0], "/v3/cluster/member/list", {})["members"]
    assert sorted(entry.get("isLearner", False) for entry in listed) == [False, True]


def test_write_that_is_only_in_a_separate_wal_directory_survives(stack, tmp_path):
    options = (f"--wal-dir={tmp_path}/wal", "--backend-batch-interval=1h")
    etcds, hosts = start_cluster(stack, tmp_path, Distro.SYSTEMD, *options, names=("n1",))
    steps = print_procedure(hosts, n1=etcd_clusters.down)
    before = put_key(etcds, b"only-in-the-wal")
    put_key(etcds, b"records-the-commit")
    etcds.members[0].signal(signal.SIGKILL)
    assert b"only-in-the-wal" not in (etcds.members[0].data / "member/snap/db").read_bytes()

    hosts.run_required_steps(steps)

    assert b"only-in-the-wal" in read_keys(etcds)
    assert put_key(etcds, b"new")["cluster_id"] != before["cluster_id"]


def test_damaged_snapshot_is_never_swapped_in_and_a_good_one_can_follow(stack, tmp_path):
    etcds, hosts = start_cluster(stack, tmp_path, Distro.KUBEADM, names=("n1",))
    steps = print_procedure(hosts, n1=etcd_clusters.damaged)
    put_key(etcds, b"early")
    save_snapshot(etcds, hosts.snapshot)
    put_key(etcds, b"late")
    intact = hosts.snapshot.read_bytes()
    hosts.snapshot.write_bytes(intact.replace(b"early", b"wrong"))

    with pytest.raises(subprocess.CalledProcessError, match="beside the old data"):
        hosts.run_required_steps(steps)
    with pytest.raises(subprocess.CalledProcessError):
        hosts.run_step(find_step(steps, "move the old data aside"))
    assert read_keys(etcds) == [b"early", b"late"]

    hosts.snapshot.write_bytes(intact)
    hosts.run_required_steps(steps)
    assert read_keys(etcds) == [b"early"]
