"""Causes, pause checks and next steps derived from member facts."""

import json
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.safety.etcd.diagnose import render as diagnose_render
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.maintenance import planner as maintenance_planner
from stressor.safety.etcd.model.diagnosis import CauseKind, ClusterState, MemberState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.member_ids import format_member_id, parse_member_id
from stressor.safety.etcd.model.readings import (
    Alarm,
    ClientFiles,
    Distro,
    FilesystemSpace,
    KeyValueHash,
    ListedMember,
    MemberIdentity,
    PeerLink,
    ProcessInfo,
    RequestResult,
    ThreadState,
)
from stressor.safety.etcd.recover.model import RecoveryOptions, RecoveryPlan, RecoveryRefusal
from tests.support.etcd_members import (
    IDS,
    MEMBER_LIST,
    NOW_UNIX_S,
    make_counters,
    make_member,
    make_status,
    make_unresponsive_member,
)

UNSTARTED = ListedMember("10501334649042878790", "", ("https://10.0.0.9:2380",))
UNSTARTED_HEX = "91bc3c398fb3c146"
TIMED_OUT = (RequestResult(False, 7.0, "etcdserver: request timed out"),)


def evaluate(*facts):
    return diagnose_cluster(facts, now_unix_s=NOW_UNIX_S)


def render(*facts):
    return " ".join(diagnose_render.render_diagnosis_text(evaluate(*facts), facts, None).split())


def list_kinds(diagnosis):
    return [cause.kind for cause in diagnosis.cause_details]


def make_down(host, **changes):
    absent = {"processes": (), "listeners": (), "threads": (), "lock_owner": None}
    return make_unresponsive_member(host, **(absent | changes))


def make_leaderless(host, **changes):
    statuses = (make_status(host, leader=None),) * 2
    return make_member(host, **({"status": statuses, "linearizable": TIMED_OUT} | changes))


def make_linked(host, *, cut=(), **changes):
    """A member that reports a connection to every peer but those in `cut`."""
    links = tuple(PeerLink(IDS[peer], peer not in cut) for peer in IDS if peer != host)
    scrapes = (make_counters(0.0, peers=links), make_counters(5.0, peers=links))
    return make_member(host, **({"counters": scrapes} | changes))


def plan_defrag(*facts):
    extras = {"client_files": ClientFiles("/ca", "/crt", "/key"), "storage": FilesystemSpace(2**40)}
    facts = [replace(member_facts, **extras) for member_facts in facts]
    return maintenance_planner.plan_maintenance(
        maintenance_planner.MaintenanceOperation.DEFRAG, facts, evaluate(*facts), RecoveryOptions("prod", "r1")
    )


@pytest.mark.parametrize("text", [UNSTARTED.member_id, UNSTARTED_HEX, "0x91BC3C398FB3C146"])
def test_member_id_is_accepted_in_both_forms(text):
    assert parse_member_id(text) == {UNSTARTED.member_id}
    assert format_member_id(UNSTARTED.member_id) == UNSTARTED_HEX


def test_member_id_of_few_digits_is_ambiguous_and_other_text_is_no_id():
    assert parse_member_id("16") == {"16", "22"}
    assert not any(map(parse_member_id, ("", "n1", "-1", "f" * 17, str(2**64))))


def test_i11_learner_does_not_stand_in_for_an_unstarted_voter():
    listed = (*MEMBER_LIST[:2], UNSTARTED, ListedMember("99", "n4", (), is_learner=True))
    learner = make_member("n4", members=listed, status=(make_status("n4", is_learner=True),))
    facts = (make_member("n1", members=listed), make_member("n2", members=listed), learner)
    diagnosis = evaluate(*facts)
    assert diagnosis.cluster is ClusterState.DEGRADED
    assert diagnose_render.get_diagnosis_exit_code(diagnosis) is ExitCode.FAILED
    assert [check.is_safe for check in diagnosis.pause_checks] == [False, False, True]
    assert f"etcdctl member remove {UNSTARTED_HEX}" in diagnosis.next_command
    assert "do not pause, restart or reboot n1 or n2" in render(*facts)
    assert isinstance(plan_defrag(*facts), RecoveryRefusal)


def test_i11_two_hosts_with_one_id_count_once():
    diagnosis = evaluate(make_member("n1"), make_member("n2"), make_member("n3", status=(make_status("n2"),)))
    assert set(list_kinds(diagnosis)) == {CauseKind.DUPLICATE_MEMBER_ID, CauseKind.VOTER_NOT_QUERIED}
    assert not diagnosis.get_pause_check("n1").is_safe


def test_i11_no_serving_member_is_paused_without_a_member_list():
    diagnosis = evaluate(*(make_member(host, members=None) for host in IDS))
    assert not any(check.is_safe for check in diagnosis.pause_checks)
    assert not evaluate(*map(make_member, IDS)).get_pause_check("unknown-host").is_safe


def test_i11_voter_that_only_one_member_lists_yet_raises_the_quorum():
    facts = [make_member("n1"), make_member("n2"), make_member("n3", members=(*MEMBER_LIST, UNSTARTED))]
    assert not evaluate(*facts).get_pause_check("n1").is_safe
    assert evaluate(*map(make_member, IDS)).get_pause_check("n1").is_safe


def test_defrag_of_a_single_member_warns_of_the_outage():
    plan = plan_defrag(make_member("n1", members=MEMBER_LIST[:1]))
    assert isinstance(plan, RecoveryPlan)
    assert "the cluster is unavailable meanwhile" in plan.notes[-1]


@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.RKE2])
@pytest.mark.parametrize("others", [(), (make_down("n2", has_db=False),)])
def test_member_add_that_took_the_quorum_prints_both_ways_out(distro, others):
    facts = (make_leaderless("n1", members=(MEMBER_LIST[0], UNSTARTED), distro=distro), *others)
    diagnosis, text = evaluate(*facts), render(*facts)
    assert CauseKind.MEMBER_ADD_TOOK_QUORUM in list_kinds(diagnosis)
    assert not any(diagnosis.can_restart_help(finding.host) for finding in diagnosis.members)
    assert "--initial-cluster-state=existing" in text
    assert "reset n1 to a cluster of one" in diagnosis.next_command
    assert UNSTARTED_HEX in text
    assert UNSTARTED.member_id not in text
    assert "stressor recover" not in diagnose_render.render_diagnosis_json(diagnosis, facts, None, 1.0)


def test_restart_helps_when_the_started_voters_can_form_a_quorum():
    listed = (*MEMBER_LIST, UNSTARTED)
    waiting = [make_leaderless(host, members=listed) for host in ("n1", "n2")]
    diagnosis = evaluate(*waiting, make_down("n3"))
    assert diagnosis.can_restart_help("n3")
    assert diagnosis.next_command == "stressor recover"


@pytest.mark.parametrize(
    ("changes", "kind"),
    [
        ({"has_db": False}, CauseKind.EMPTY_DATA_DIR),
        ({"log_tail": ("the member has been permanently removed from the cluster",)}, CauseKind.MEMBER_REMOVED),
        ({"log_tail": ("fatal: member 21 has already been bootstrapped",)}, CauseKind.CANNOT_JOIN),
        ({"log_tail": ("fatal: walpb: crc mismatch",)}, CauseKind.DAMAGED_DATA),
        ({"log_tail": ("flag provided but not defined: -x",)}, CauseKind.BAD_CONFIGURATION),
        ({"log_tail": ("write 0.tmp: no space left on device",)}, CauseKind.DISK_FULL),
        ({"lock_owner": 4471}, CauseKind.DB_LOCKED),
    ],
)
def test_restart_is_not_suggested_where_it_cannot_help(changes, kind):
    broken = make_down("n3", **changes)
    with_quorum = (make_member("n1"), make_member("n2"), broken)
    without_quorum = (make_leaderless("n1", members=(MEMBER_LIST[0], MEMBER_LIST[2])), broken)
    for facts in (with_quorum, without_quorum):
        diagnosis = evaluate(*facts)
        assert list_kinds(diagnosis) == [kind]
        assert not diagnosis.can_restart_help("n3")
        assert "n3" in diagnosis.next_command
        output = diagnose_render.render_diagnosis_json(diagnosis, facts, None, 1.0)
        if facts is with_quorum and kind in (CauseKind.EMPTY_DATA_DIR, CauseKind.DAMAGED_DATA):
            assert diagnosis.next_command == "stressor recover --yes --set-aside n3"
        else:
            assert "stressor recover" not in output


@pytest.mark.parametrize(
    "changes",
    [
        {"log_tail": ("walpb: crc mismatch", "ready to serve client requests")},
        {"log_tail": ("no space left on device",), "storage": FilesystemSpace(2**30, 1000)},
        {"lock_owner": 812, "lock_owner_name": "etcd"},
    ],
)
def test_cause_that_is_gone_does_not_prevent_a_restart(changes):
    diagnosis = evaluate(make_member("n1"), make_member("n2"), make_down("n3", **changes))
    assert diagnosis.next_command == "stressor recover"
    assert diagnosis.can_restart_help("n3")


def test_member_that_can_be_restarted_comes_before_one_that_cannot():
    facts = (make_leaderless("n1"), make_down("n2", has_db=False), make_down("n3"))
    assert evaluate(*facts).next_command == "stressor recover"


def test_manual_work_comes_first_when_the_quorum_needs_it():
    facts = (make_down("n1"), make_down("n2", has_db=False), make_down("n3", lock_owner=4471))
    assert evaluate(*facts).next_command.startswith("do not just start n2")


@pytest.mark.parametrize(
    ("peers", "step"),
    [
        ((make_leaderless("n2"), make_leaderless("n3")), "check the network"),
        ((MemberFacts("n2"), MemberFacts("n3")), "bring back n2, n3"),
        ((), "bring back the other voters"),
    ],
)
def test_recover_is_not_suggested_when_no_member_can_be_restarted(peers, step):
    assert evaluate(make_leaderless("n1"), *peers).next_command.startswith(step)


def test_crash_loop_is_a_fault_only_while_the_others_have_a_quorum():
    looping = make_down("n3", log_tail=("fatal: something new",), restarts=40)
    assert list_kinds(evaluate(make_member("n1"), make_member("n2"), looping)) == [CauseKind.CRASH_LOOP]
    assert evaluate(make_leaderless("n1"), make_down("n2"), looping).can_restart_help("n3")


@pytest.mark.parametrize("removed", [make_down("n3"), make_leaderless("n3")])
def test_removal_is_found_from_the_member_list_alone(removed):
    current = [make_member(host, members=MEMBER_LIST[:2]) for host in ("n1", "n2")]
    blockers = evaluate(*current, removed).get_restart_blockers("n3")
    assert [cause.kind for cause in blockers] == [CauseKind.MEMBER_REMOVED]


def test_interrupted_replacement_is_resumed_by_recover():
    current = [make_member(host, members=MEMBER_LIST[:2]) for host in ("n1", "n2")]
    emptied = make_down("n3", has_db=False, replacing=MemberIdentity("33", "n3", MEMBER_LIST[2].peer_urls))
    assert evaluate(*current, emptied).next_command == "stressor recover --yes"


@pytest.mark.parametrize("age_s", [60, 600])
def test_foreign_lock_holder_blocks_etcd_at_any_age(age_s):
    blocked = make_unresponsive_member("n3", lock_owner=4471, lock_owner_name="backup", uptime_ticks=1000 + 100 * age_s)
    diagnosis = evaluate(make_member("n1"), make_member("n2"), blocked)
    finding = diagnosis.members[2]
    assert (finding.state, finding.kill_evidence) == (MemberState.BLOCKED, ())
    assert "pid 4471 (backup), which is not etcd" in finding.evidence[0]
    assert diagnosis.cause_details[0].pid == 4471


def test_dead_member_shows_its_fatal_line_and_restart_count():
    log = ("fatal: something new", "goroutine 1", "etcd.service: Failed with result 'exit-code'.")
    text = render(make_member("n1"), make_member("n2"), make_down("n3", log_tail=log, restarts=212))
    assert "log: fatal: something new" in text
    assert "restarted 212 times" in text


@pytest.mark.parametrize("reads", [(RequestResult(True, 0.01),), TIMED_OUT])
def test_partial_partition_is_named_without_peer_metrics(reads):
    leader = make_member("n1", status=(make_status("n1"),) * 2, linearizable=reads)
    diagnosis = evaluate(leader, make_member("n2", linearizable=reads), make_leaderless("n3"))
    assert [(c.kind, c.hosts) for c in diagnosis.cause_details] == [(CauseKind.PEER_PATH_DOWN, ("n1", "n3"))]
    assert diagnosis.members[2].state is MemberState.PARTITIONED
    assert MemberState.SLOW not in {finding.state for finding in diagnosis.members}
    assert "between n1 and n3" in diagnosis.next_command


def test_i11_leader_may_not_pause_while_its_followers_do_not_reach_each_other():
    diagnosis = evaluate(make_linked("n1"), make_linked("n2", cut=["n3"]), make_linked("n3"))
    assert diagnosis.cluster is ClusterState.DEGRADED
    assert [check.is_safe for check in diagnosis.pause_checks] == [False, True, True]


@pytest.mark.parametrize(
    "peer",
    [
        make_down("n3"),
        MemberFacts("n3", problem="no route"),
        make_leaderless("n3", threads=(ThreadState(812, "D"),)),
        make_leaderless("n3", threads=(ThreadState(812, "R"),)),
    ],
)
def test_peer_that_does_not_work_is_no_partition(peer):
    diagnosis = evaluate(make_linked("n1", cut=["n3"]), make_linked("n2", cut=["n3"]), peer)
    assert CauseKind.PEER_PATH_DOWN not in list_kinds(diagnosis)
    assert "no connection to member 21 (n3)" in diagnosis.members[0].evidence


def test_peer_that_connects_between_two_scrapes_is_no_partition():
    scrapes = (make_linked("n1", cut=["n3"]).counters[0], make_linked("n1").counters[1])
    diagnosis = evaluate(make_member("n1", counters=scrapes), make_linked("n2"), make_linked("n3"))
    assert diagnosis.cluster is ClusterState.HEALTHY


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (
            "rejected connection on client endpoint remote-addr=10.0.0.7:4100 server-name= "
            "error=tls: failed to verify certificate: x509: certificate has expired or is not yet "
            "valid: current time B is after A",
            "client 10.0.0.7 is rejected by n1: expired certificate",
        ),
        (
            'embed: rejected connection from "[fd00::7]:4100" (error "tls: failed to verify '
            "client's certificate: x509: certificate signed by unknown authority\")",
            "client fd00::7 is rejected by n1: certificate from an unknown authority",
        ),
        ("rejected connection remote-addr=10.0.0.7:4100 server-name= error=EOF", None),
    ],
)
def test_rejected_client_is_named_and_the_cluster_stays_healthy(line, expected):
    diagnosis = evaluate(make_member("n1", log_tail=(line,)), make_member("n2"), make_member("n3"))
    assert diagnose_render.get_diagnosis_exit_code(diagnosis) is ExitCode.PASS
    assert [cause.partition(" (")[0] for cause in diagnosis.causes] == [expected] * bool(expected)


def test_late_heartbeats_and_recent_restarts_are_reported():
    late = (make_counters(0.0, heartbeat_failures_count=4), make_counters(5.0, heartbeat_failures_count=9))
    looping = make_member("n2", restarts=7, uptime_ticks=4000)
    text = render(make_member("n1", counters=late), looping, make_member("n3", restarts=7))
    assert "n1 failed to send 5 heartbeats on time within 5 s" in text
    assert "n2 may be in a crash loop: 7 restarts, the last one 30 s ago" in text
    assert "n3 may be" not in text


@pytest.mark.parametrize(
    ("alarm", "state"), [(Alarm.NOSPACE, ClusterState.READ_ONLY), (Alarm.CORRUPT, ClusterState.CORRUPT)]
)
def test_i11_alarm_counts_behind_a_twin_and_for_a_member_that_is_gone(alarm, state):
    twins = (ProcessInfo(812, "/usr/bin/etcd", 1000), ProcessInfo(990, "/usr/bin/etcd", 9000))
    twin = make_member("n2", processes=twins, alarms=(("22", alarm),))
    diagnosis = evaluate(make_member("n1"), twin, make_member("n3"))
    assert diagnosis.cluster is state
    assert "2 etcd processes" in diagnosis.members[1].evidence
    assert evaluate(*(make_member(host, alarms=(("77", alarm),)) for host in IDS)).cluster is state


def test_output_says_which_hashes_were_not_compared():
    hashed = [make_member(host, hashes=(KeyValueHash(9, 123),)) for host in IDS]
    assert "hashes not compared" not in render(*hashed)
    assert "hashes not compared for n3:" in render(*hashed[:2], make_member("n3"))
    assert "hashes not compared:" in render(*map(make_member, IDS))


def test_json_keeps_decimal_ids_and_adds_hex():
    facts = [make_member(host, members=(*MEMBER_LIST, UNSTARTED)) for host in IDS]
    document = json.loads(diagnose_render.render_diagnosis_json(evaluate(*facts), facts, None, 1.0))
    first = document["members"][0]
    assert first["facts"]["status"][0]["member_id"] == "11"
    assert first["facts"]["status"][0]["leader_hex"] == "b"
    assert first["may_pause"] is False
    assert document["causes"] == [document["cause_details"][0]["message"]]
    assert document["cause_details"][0]["member_id_hex"] == UNSTARTED_HEX
    assert document["hashes_compared"] is False


def make_reset_cluster(raft_index):
    """n3 was reset to a cluster of one while n1 and n2 kept their quorum. The cluster id stays."""
    reset = make_status("n3", leader=IDS["n3"], raft_index=raft_index)
    return make_member("n1"), make_member("n2"), make_member("n3", members=MEMBER_LIST[2:], status=(reset,))


@pytest.mark.parametrize("raft_index", [10, 9000])
def test_i11_two_quorums_with_one_cluster_id_are_a_split(raft_index):
    facts = make_reset_cluster(raft_index)
    diagnosis = evaluate(*facts)
    assert diagnosis.cluster is ClusterState.SPLIT
    assert not any(check.is_safe for check in diagnosis.pause_checks)
    assert not diagnosis.cause_details
    assert "its member list: 21 (n3)" in diagnosis.members[2].evidence
    assert isinstance(plan_defrag(*facts), RecoveryRefusal)


@pytest.mark.parametrize("raft_index", [10, 9000])
def test_i11_member_of_another_cluster_makes_no_host_removed_or_safe_to_pause(raft_index):
    foreign_status = make_status("n4", cluster_id="c2", raft_index=raft_index)
    foreign = make_member("n4", status=(foreign_status,), members=(ListedMember("99", "n4", ()),))
    diagnosis = evaluate(make_member("n1"), make_member("n2"), make_down("n3"), foreign)
    assert diagnosis.cluster is ClusterState.SPLIT
    assert not diagnosis.cause_details
    assert not any(check.is_safe for check in diagnosis.pause_checks)


@pytest.mark.parametrize(
    "changes",
    [
        {"members": (*MEMBER_LIST, UNSTARTED)},
        {"members": MEMBER_LIST[1:]},
        {"status": (make_status("n3", is_learner=True),), "linearizable": ()},
    ],
)
def test_i11_members_that_disagree_on_the_voters_are_not_healthy(changes):
    facts = (make_member("n1"), make_member("n2"), make_member("n3", **changes))
    diagnosis = evaluate(*facts)
    assert diagnosis.cluster is ClusterState.DEGRADED
    assert list_kinds(diagnosis) == [CauseKind.MEMBER_LIST_MISMATCH]
    assert "etcdctl member list" in diagnosis.next_command
    assert isinstance(plan_defrag(*facts), RecoveryRefusal)


def test_reset_after_a_member_add_is_not_suggested_on_a_learner():
    listed = (MEMBER_LIST[0], UNSTARTED, ListedMember("99", "n4", (), is_learner=True))
    learner_status = (make_status("n4", leader=None, is_learner=True),)
    learner = make_leaderless("n4", members=listed, status=learner_status)
    diagnosis = evaluate(learner, make_leaderless("n1", members=listed))
    assert "reset n1 to a cluster of one" in diagnosis.next_command


def test_learners_that_are_down_do_not_count_as_lost_voters():
    learners = [ListedMember(f"9{n}", f"n{n}", (), is_learner=True) for n in (4, 5)]
    voters = [make_member(host, members=(*MEMBER_LIST, *learners), linearizable=()) for host in IDS]
    assert evaluate(*voters, make_down("n4"), make_down("n5")).cluster is ClusterState.UNKNOWN
