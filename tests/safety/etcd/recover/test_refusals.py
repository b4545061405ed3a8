"""The planner uses the diagnosis's causes: no useless restart, and no suggestion that loops back to itself."""

from dataclasses import replace
from itertools import product

import pytest

from stressor.safety.etcd.model.readings import Alarm, Distro, FilesystemSpace, ListedMember
from stressor.safety.etcd.recover.cluster_view import resolve_exclusions
from stressor.safety.etcd.recover.model import RecoveryLevel, RecoveryPlan, RecoveryRefusal
from tests.support import etcd_clusters
from tests.support.etcd_members import MEMBER_LIST, make_status

BIG_ID, BIG_HEX = "10501334649042878790", "91bc3c398fb3c146"
UNSTARTED = ListedMember(BIG_ID, "", ("https://10.0.0.99:2380",))
REMOVED = "the member has been permanently removed from the cluster"
START_FAILURES = {
    "removed": {"log_tail": (REMOVED,)},
    "empty data directory": {"has_db": False},
    "disk full": {"log_tail": ("no space left on device",), "storage": FilesystemSpace(0)},
    "damaged data": {"log_tail": ("walpb: crc mismatch",)},
    "bad flag": {"log_tail": ("flag provided but not defined: -x",)},
}


def get_commands(refusal):
    return [step.command for step in refusal.manual_steps]


@pytest.mark.parametrize("unit_state", ["failed", "activating"])
@pytest.mark.parametrize("cause", START_FAILURES)
def test_a_member_that_would_fail_again_is_neither_restarted_nor_waited_for(cause, unit_state):
    dead = etcd_clusters.down("n3", unit_state=unit_state, **START_FAILURES[cause])
    (refusal,) = etcd_clusters.decide(etcd_clusters.healthy("n1"), etcd_clusters.healthy("n2"), dead)
    if cause in ("empty data directory", "damaged data"):
        assert refusal.reasons[0].endswith("it has to be replaced")
    else:
        assert "n3 is not restarted: a restart cannot help" in refusal.reasons
    assert "n3" in refusal.next_command
    assert "stressor recover" not in refusal.next_command


@pytest.mark.parametrize("cause", ["empty data directory", "disk full", "damaged data"])
def test_a_full_restart_leaves_out_the_member_that_it_cannot_help(cause):
    plan = etcd_clusters.decide(
        etcd_clusters.down("n1"), etcd_clusters.down("n2"), etcd_clusters.down("n3", **START_FAILURES[cause])
    )[0]
    assert (plan.level, plan.hosts) == (RecoveryLevel.RESTART_ALL, ("n1", "n2"))


def test_a_removed_host_does_not_raise_the_quorum():
    facts = (
        etcd_clusters.down("n1"),
        etcd_clusters.leaderless("n2"),
        etcd_clusters.unreachable("n3"),
        etcd_clusters.down("n4", log_tail=(REMOVED,)),
    )
    plan = etcd_clusters.decide(*facts, without=frozenset({"n3"}))[0]
    assert (plan.level, plan.hosts) == (RecoveryLevel.RESTART_ALL, ("n1",))


def test_removed_k3s_server_gets_join_steps_without_a_second_removal():
    peers = [
        etcd_clusters.healthy(host, Distro.K3S, members=MEMBER_LIST[:2], addresses=("10.0.0.1",))
        for host in ("n1", "n2")
    ]
    (refusal,) = etcd_clusters.decide(*peers, etcd_clusters.down("n3", Distro.K3S, log_tail=(REMOVED,)))
    db = "/var/lib/rancher/k3s/server/db/etcd"
    assert get_commands(refusal) == [
        "systemctl stop k3s.service",
        f"mkdir -m 0700 {db}.stressor-r1 && find {db}/ -mindepth 1 -maxdepth 1 -not -name lost+found "
        f"-exec mv --backup=numbered -t {db}.stressor-r1 '{{}}' +",
        "server: https://10.0.0.1:6443",
        "systemctl start --no-block k3s.service",
    ]


@pytest.mark.parametrize("with_empty_host", [False, True])
@pytest.mark.parametrize(
    ("distro", "reset"), [(Distro.KUBEADM, "--force-new-cluster"), (Distro.RKE2, "rke2 server --cluster-reset")]
)
def test_member_add_that_took_the_quorum_prints_two_options(distro, reset, with_empty_host):
    facts = [etcd_clusters.leaderless("n1", distro, members=(MEMBER_LIST[0], UNSTARTED))]
    if with_empty_host:
        facts.append(etcd_clusters.down("n2", distro, has_db=False, addresses=("10.0.0.99",)))
    (refusal,) = etcd_clusters.decide(*facts)
    assert refusal.code == "unstarted-voter"
    assert any("no restart can help" in reason for reason in refusal.reasons)
    start, *others = get_commands(refusal)
    assert f"--initial-cluster=n1=https://10.0.0.1:2380,new-{BIG_HEX}=https://10.0.0.99:" in start
    assert any(reset in command for command in others)
    assert not any("SNAPSHOT" in command for command in others)
    assert "stressor recover" not in refusal.next_command


def test_i11_no_defragmentation_pauses_one_of_the_last_two_voters():
    full = {"alarms": (("11", Alarm.NOSPACE),), "members": (*MEMBER_LIST[:2], UNSTARTED)}
    (refusal,) = etcd_clusters.decide(
        etcd_clusters.with_certificate("n1", **full), etcd_clusters.with_certificate("n2", **full), yes=True
    )
    assert refusal.code == "pause-breaks-quorum"


@pytest.mark.parametrize("options", [{}, {"yes": True, "prove": True}])
def test_no_refusal_suggests_the_command_that_refused(options):
    makers = (
        etcd_clusters.healthy,
        etcd_clusters.down,
        etcd_clusters.stopped,
        etcd_clusters.leaderless,
        etcd_clusters.unresponsive,
        etcd_clusters.damaged,
        etcd_clusters.unreachable,
    )
    for first, second in product(makers, repeat=2):
        last = etcd_clusters.decide(first("n1"), second("n2"), etcd_clusters.leaderless("n3"), **options)[-1]
        assert isinstance(last, RecoveryRefusal)
        assert last.code
        _, is_recover, flags = last.next_command.partition("stressor recover")
        new_flags = set(flags.split()) - {f"--{name}" for name in options}
        assert new_flags or not is_recover, (first, second, last)


@pytest.mark.parametrize("name", [BIG_ID, BIG_HEX, BIG_HEX.upper(), f"0x{BIG_HEX}"])
def test_without_accepts_hex_and_decimal_ids(name):
    members = (*MEMBER_LIST[:2], replace(MEMBER_LIST[2], member_id=BIG_ID))
    facts = (
        etcd_clusters.stopped("n1"),
        etcd_clusters.leaderless("n2", members=members),
        etcd_clusters.unreachable("n3"),
    )
    decisions = etcd_clusters.decide(*facts, without=frozenset({name}))
    assert RecoveryLevel.RESTART_ALL in [plan.level for plan in decisions if isinstance(plan, RecoveryPlan)]


def test_an_id_that_fits_two_members_is_refused():
    members = (MEMBER_LIST[0], replace(MEMBER_LIST[1], member_id="17"), MEMBER_LIST[2])
    facts = (
        etcd_clusters.leaderless("n1", members=members),
        etcd_clusters.unreachable("n2"),
        etcd_clusters.unreachable("n3"),
    )
    assert resolve_exclusions(facts, ["11"]).errors == ("--without 11 matches 2 members: write 0x11 or 0xb",)
    assert resolve_exclusions(facts, ["0x11"]).hosts == {"n2"}


@pytest.mark.parametrize("identity", [{"member_name": "n3-1f2e3d4c"}, {"addresses": ("10.0.0.3",)}])
def test_a_manual_replacement_names_the_member_by_its_hex_id(identity):
    members = (*MEMBER_LIST[:2], replace(MEMBER_LIST[2], member_id=BIG_ID, name="n3-1f2e3d4c"))
    peers = [etcd_clusters.with_certificate(host, Distro.RKE2, members=members) for host in ("n1", "n2")]
    refusal = etcd_clusters.decide(
        *peers, etcd_clusters.damaged("n3", Distro.RKE2, **identity), **etcd_clusters.REPLACE_OPTIONS
    )[-1]
    assert f"etcdctl member remove {BIG_HEX}" in get_commands(refusal)


def test_a_healthy_cluster_names_a_rejected_client():
    line = (
        '{"msg":"rejected connection on client endpoint","remote-addr":"10.0.0.7:4711",'
        '"error":"tls: failed to verify certificate: x509: certificate has expired"}'
    )
    facts = (etcd_clusters.healthy("n1", log_tail=(line,)), etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3"))
    assert "client 10.0.0.7 is rejected" in etcd_clusters.decide(*facts)[0].reasons


def test_a_partitioned_member_is_not_restarted():
    leader = etcd_clusters.healthy("n1", status=(make_status("n1"),) * 2)
    isolated = etcd_clusters.leaderless("n3", status=(make_status("n3", leader=None),) * 2)
    (refusal,) = etcd_clusters.decide(leader, etcd_clusters.healthy("n2"), isolated)
    assert "between n1 and n3" in str(refusal.reasons)
    assert "no restart helps" in refusal.next_command


def test_a_partition_without_a_quorum_is_named_at_once():
    leader = etcd_clusters.healthy("n1", status=(make_status("n1"),) * 2, linearizable=(), health=None)
    isolated = [etcd_clusters.leaderless(host, status=(make_status(host, leader=None),) * 2) for host in ("n2", "n3")]
    (refusal,) = etcd_clusters.decide(leader, *isolated)
    assert "no restart helps" in refusal.next_command
