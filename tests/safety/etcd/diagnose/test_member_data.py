"""What each member holds, and the advice that follows from it."""

from dataclasses import replace

import pytest

from stressor.safety.etcd.diagnose.coverage import evaluate_coverage
from stressor.safety.etcd.diagnose.member_data import classify_members
from stressor.safety.etcd.diagnose.next_step import add_restore_condition
from stressor.safety.etcd.diagnose.render import format_diagnosis_next_step
from stressor.safety.etcd.maintenance.planner import choose_snapshot_source
from stressor.safety.etcd.model.diagnosis import CauseKind, ClusterState, MemberState
from stressor.safety.etcd.model.facts import DataDecision, DataKind, DataRemedy, MemberData
from stressor.safety.etcd.model.readings import Alarm, Distro, KeyValueHash, ListedMember
from tests.support.etcd_clusters import HOSTS, diagnose_facts, down, healthy, leaderless, unreachable, unresponsive
from tests.support.etcd_members import MEMBER_LIST

UID = "known-uid"
INTACT = MemberData(revision=500, cluster_uid=UID, has_wal=True)
NO_KEYS = MemberData(revision=0, lacks_namespace=True, has_wal=True)
ONLY_LEASES = replace(NO_KEYS, revision=8)
REBUILT = replace(INTACT, revision=900, cluster_uid="new-uid")
NO_WAL = replace(INTACT, has_wal=False)
CANNOT_JOIN = ("fatal: error validating peerURLs: member count is unequal",)


def make_wiped(host):
    return down(host, has_db=True, data=MemberData(revision=0, has_wal=False), log_tail=CANNOT_JOIN)


def make_reborn(data):
    """Return a first kubeadm member that has started a cluster of one, with its old IDs."""
    return healthy("n1", members=MEMBER_LIST[:1], data=data)


def examine(*members, uid=UID):
    facts = classify_members(members, uid)
    return facts, diagnose_facts(*facts)


@pytest.mark.parametrize(
    ("member", "kind"),
    [
        (healthy("n1", data=INTACT), DataKind.THIS_CLUSTER),
        (down("n1", data=INTACT), DataKind.THIS_CLUSTER),
        (make_wiped("n1"), DataKind.EMPTY),
        (make_reborn(NO_KEYS), DataKind.EMPTY),
        (make_reborn(ONLY_LEASES), DataKind.OTHER_CLUSTER),
        (down("n1", data=REBUILT), DataKind.OTHER_CLUSTER),
        (down("n1", data=MemberData(is_db_damaged=True)), DataKind.DAMAGED),
        (down("n1", has_db=False, data=MemberData(has_wal=True)), DataKind.DAMAGED),
        (down("n1", data=INTACT, log_tail=("walpb: crc mismatch",)), DataKind.DAMAGED),
        (down("n1", data=NO_WAL, manifest="/etcd.yaml"), DataKind.DAMAGED),
        (down("n1", Distro.SYSTEMD, data=NO_WAL, log_tail=CANNOT_JOIN), DataKind.DAMAGED),
        pytest.param(down("n1", Distro.SYSTEMD, data=NO_WAL), DataKind.THIS_CLUSTER, id="unit may set --wal-dir"),
        pytest.param(healthy("n1", data=MemberData(revision=500)), DataKind.UNKNOWN, id="encrypted"),
        (down("n1", has_db=False, data_dir="default.etcd"), DataKind.UNKNOWN),
        (down("n1", log_tail=("invalid database: no space left on device",)), DataKind.UNKNOWN),
        (unreachable("n1"), DataKind.UNKNOWN),
    ],
)
def test_data_is_lost_only_on_evidence(member, kind):
    assert classify_members((member,), UID)[0].data.kind is kind


@pytest.mark.parametrize(("uid", "is_checked"), [(UID, True), (None, False)])
def test_intact_cluster_is_healthy_and_names_an_unchecked_origin(uid, is_checked):
    facts, diagnosis = examine(*(healthy(host, data=INTACT) for host in HOSTS), uid=uid)
    assert diagnosis.cluster is ClusterState.HEALTHY
    assert diagnosis.data == DataDecision(newest_host="n1", is_majority_intact=True)
    assert ("origin" not in str(evaluate_coverage(diagnosis, facts).scope)) is is_checked


@pytest.mark.parametrize("data", [NO_KEYS, ONLY_LEASES])
@pytest.mark.parametrize("changes", [{"serves_api": False}, {"api_etcd_urls": ("https://127.0.0.1:4001",)}])
def test_stand_alone_or_events_etcd_is_healthy_without_a_namespace(data, changes):
    _, diagnosis = examine(*(healthy(host, data=data, **changes) for host in HOSTS), uid=None)
    assert diagnosis.cluster is ClusterState.HEALTHY


def test_one_wiped_member_is_replaced_and_its_flags_are_not_blamed():
    _, diagnosis = examine(healthy("n1", data=INTACT), make_wiped("n2"), healthy("n3", data=INTACT))
    assert [cause.kind for cause in diagnosis.cause_details] == [CauseKind.EMPTY_DATA_DIR]
    assert diagnosis.next_command == "stressor recover --yes --set-aside n2"


@pytest.mark.parametrize("data", [NO_KEYS, ONLY_LEASES, REBUILT])
def test_reborn_member_beside_a_quorum_is_replaced(data):
    _, diagnosis = examine(make_reborn(data), healthy("n2", data=INTACT), healthy("n3", data=INTACT))
    assert diagnosis.members[0].state is MemberState.OTHER_DATA
    assert diagnosis.next_command == "stressor recover --yes --set-aside n1"


@pytest.mark.parametrize("make_survivor", [leaderless, down, healthy])
def test_lost_majority_is_restored_from_the_survivor(make_survivor):
    _, diagnosis = examine(make_reborn(REBUILT), make_wiped("n2"), make_survivor("n3", data=INTACT))
    assert diagnosis.data == DataDecision(DataRemedy.RESTORE, ("n1", "n2"), ("n1",), "n3")
    assert diagnosis.next_command == "stressor etcd restore --set-aside n1 --set-aside n2"


def test_wiped_cluster_has_no_quorum_and_no_snapshot_source():
    facts, diagnosis = examine(make_reborn(ONLY_LEASES), make_wiped("n2"), make_wiped("n3"))
    assert (diagnosis.cluster, diagnosis.data.remedy) == (ClusterState.NO_QUORUM, DataRemedy.RESTORE)
    assert "--replace-cluster" in diagnosis.causes[0]
    assert "--replace-cluster" in choose_snapshot_source(facts, diagnosis).reasons[-1]
    assert "If the cluster has no other members" in add_restore_condition(diagnosis).next_command


def test_i11_unreachable_members_count_against_a_restore():
    _, diagnosis = examine(make_reborn(NO_KEYS), unreachable("n2"), unreachable("n3"))
    assert diagnosis.data == DataDecision(DataRemedy.REPLACE, ("n1",), ("n1",))
    assert diagnosis.next_command.startswith("fix access to n2")


def test_differing_uids_without_a_known_one_are_a_split():
    _, diagnosis = examine(make_reborn(REBUILT), down("n2", data=INTACT), down("n3", data=INTACT), uid=None)
    assert (diagnosis.cluster, diagnosis.data.lost_hosts) == (ClusterState.SPLIT, ())
    assert "stressor_cluster_uid" in diagnosis.next_command


def test_learner_that_waits_for_its_snapshot_is_not_lost():
    members = (*MEMBER_LIST[:2], replace(MEMBER_LIST[2], is_learner=True))
    voters = [healthy(host, data=INTACT, members=members) for host in HOSTS[:2]]
    assert examine(*voters, unresponsive("n3", data=NO_KEYS))[1].data.lost_hosts == ()


@pytest.mark.parametrize(
    ("hashes", "alarms", "is_replaceable"),
    [((1, 1, 2), (), True), ((1, 2, 3), (), False), ((1, 1, 2), (("33", Alarm.CORRUPT),), False)],
)
def test_divergent_member_is_replaceable_only_against_a_majority(hashes, alarms, is_replaceable):
    members = []
    for host, value in zip(HOSTS, hashes, strict=True):
        members.append(healthy(host, data=INTACT, alarms=alarms, hashes=(KeyValueHash(500, value),)))
    facts, diagnosis = examine(*members)
    assert diagnosis.is_corruption_replaceable is is_replaceable
    assert (choose_snapshot_source(facts, diagnosis) in facts[:2]) is is_replaceable


def test_members_that_serve_from_deleted_files_need_a_snapshot():
    facts, diagnosis = examine(*(healthy(host, has_db=False, data=NO_WAL) for host in HOSTS))
    assert (diagnosis.cluster, diagnosis.data.lost_hosts) == (ClusterState.DEGRADED, ())
    assert format_diagnosis_next_step(diagnosis, "prod").startswith("stressor etcd snapshot --cluster prod")
    assert choose_snapshot_source(facts, diagnosis) in facts


@pytest.mark.parametrize("has_healed", [True, False])
def test_raft_log_panic_counts_only_after_the_last_successful_start(has_healed):
    lines = ("panic: tocommit(9) is out of range [lastIndex(3)]", "ready to serve client requests")
    facts, diagnosis = examine(down("n1", data=INTACT, log_tail=lines if has_healed else lines[::-1]))
    assert facts[0].data.is_lost is not has_healed
    assert diagnosis.members[0].state is (MemberState.DOWN if has_healed else MemberState.BAD_RAFT_LOG)


@pytest.mark.parametrize(("data", "is_intact"), [(replace(INTACT, cluster_uid=None), True), (MemberData(), False)])
def test_stopped_majority_with_encrypted_namespaces_is_intact(data, is_intact):
    assert examine(*(down(host, data=data) for host in HOSTS))[1].data.is_majority_intact is is_intact


def test_retired_hosts_in_a_stale_lifeline_file_do_not_lead_to_a_restore():
    successors = [ListedMember(number * 2, f"n{number}", (f"https://10.0.0.{number}:2380",)) for number in "45"]
    survivor = healthy("n3", data=INTACT, members=(MEMBER_LIST[2], *successors))
    _, diagnosis = examine(make_wiped("n1"), make_wiped("n2"), survivor)
    assert diagnosis.data.remedy is not DataRemedy.RESTORE


@pytest.mark.parametrize("make_member", [healthy, leaderless])
def test_member_without_a_gateway_that_runs_on_deleted_files_is_neither_healthy_nor_empty(make_member):
    facts, diagnosis = examine(make_member("n1", status=(), has_db=False, data=MemberData(has_wal=False)))
    assert not facts[0].data.is_lost
    assert CauseKind.DATA_DELETED in [cause.kind for cause in diagnosis.cause_details]
