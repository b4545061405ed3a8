"""The recovery planner's refusals, waits and order of levels."""

from dataclasses import fields, replace
from typing import Any

import pytest

from stressor.safety.etcd.model.diagnosis import MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import (
    Alarm,
    Certificate,
    Distro,
    KeyValueHash,
    ListedMember,
    Listener,
    RequestResult,
    ThreadState,
)
from stressor.safety.etcd.recover.model import (
    NoActionNeeded,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryPlan,
    RecoveryRefusal,
    StepAction,
)
from stressor.safety.etcd.recover.steps import STOP_S
from tests.support import etcd_clusters
from tests.support.etcd_members import MEMBER_LIST, NOW_UNIX_S, make_counters, make_frozen_counters, make_status
from tests.support.recovery_invariants import find_violations

NEEDED_FOR_A_KILL = (
    *("distro", "data_dir", "unit", "processes", "listeners", "lock_owner"),
    *("client_port", "peer_port"),
)


def get_killed_hosts(decisions: tuple[RecoveryDecision, ...]) -> set[str]:
    """Return the hosts on which any plan kills a process."""
    steps = [step for item in decisions if isinstance(item, RecoveryPlan) for step in item.steps]
    return {step.host for step in steps if step.action in (StepAction.END, StepAction.END_API)}


def list_levels(decisions: tuple[RecoveryDecision, ...]) -> list[RecoveryLevel]:
    return [item.level for item in decisions if isinstance(item, RecoveryPlan)]


@pytest.mark.parametrize("name", NEEDED_FOR_A_KILL)
def test_i7_no_kill_with_a_fact_of_the_proof_missing(name: str) -> None:
    members = (etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3"))
    assert get_killed_hosts(etcd_clusters.decide(*members)) == {"n1", "n2"}
    missing: Any = {name: None}
    assert "n1" not in get_killed_hosts(etcd_clusters.decide(replace(members[0], **missing), *members[1:]))


@pytest.mark.parametrize("name", [field.name for field in fields(MemberFacts)][1:])
def test_i7_whatever_fact_is_missing_every_kill_is_proven(name: str) -> None:
    blank: Any = next(f.default for f in fields(MemberFacts) if f.name == name)
    for makers in (
        (etcd_clusters.stopped, etcd_clusters.stopped, etcd_clusters.leaderless),
        (etcd_clusters.blocked_on_log, etcd_clusters.healthy, etcd_clusters.healthy),
    ):
        facts = [maker(host) for maker, host in zip(makers, etcd_clusters.HOSTS, strict=True)]
        facts[0] = replace(facts[0], **{name: blank})
        diagnosis, decisions = etcd_clusters.diagnose_facts(*facts), etcd_clusters.decide(*facts)
        assert find_violations(facts, diagnosis.members, etcd_clusters.OPTIONS, decisions) == []


def test_i7_unresponsive_members_without_evidence_are_not_killed() -> None:
    quiet = [etcd_clusters.unresponsive(host) for host in etcd_clusters.HOSTS]
    assert get_killed_hosts(etcd_clusters.decide(*quiet)) == set()


def test_i7_a_decoy_by_name_is_no_target() -> None:
    """Covers a process named etcd that does not hold the lock, and a shell that does."""
    decoy = replace(etcd_clusters.stopped("n1"), lock_owner=99)
    assert "n1" not in get_killed_hosts(
        etcd_clusters.decide(decoy, etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3"))
    )
    shell = replace(etcd_clusters.stopped("n1").processes[0], exe="/tmp/etcd/bash")  # type: ignore[index]
    posing = replace(etcd_clusters.stopped("n1"), processes=(shell,))
    assert "n1" not in get_killed_hosts(
        etcd_clusters.decide(posing, etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3"))
    )


def test_log_pipe_of_a_non_etcd_process_is_not_drained() -> None:
    shell = replace(etcd_clusters.blocked_on_log("n1").processes[0], exe="/usr/bin/python3")  # type: ignore[index]
    decisions = etcd_clusters.decide(
        etcd_clusters.blocked_on_log("n1", processes=(shell,)), etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3")
    )
    assert RecoveryLevel.REVIVE not in list_levels(decisions)


def test_an_older_twin_that_serves_is_left_alone() -> None:
    twin = etcd_clusters.healthy("n1", log_tail=("listen tcp: address already in use",))
    assert (
        get_killed_hosts(etcd_clusters.decide(twin, etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3"))) == set()
    )


def test_a_healthy_cluster_needs_nothing() -> None:
    assert etcd_clusters.decide(*(etcd_clusters.healthy(host) for host in etcd_clusters.HOSTS)) == (
        NoActionNeeded("every member is healthy"),
    )


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"status": (make_status("n1", cluster_id="c2"),)}, "cluster-split"),
        ({"members": (ListedMember("77", "x", ("https://10.9.9.9:2380",)),)}, "cluster-split"),
        ({"alarms": (("11", Alarm.CORRUPT),)}, "data-inconsistent"),
        ({"hashes": (KeyValueHash(5, 1),)}, "data-inconsistent"),
        ({"certificates": (Certificate("served:2379", 0.0, NOW_UNIX_S - 1),)}, "certificate-expired"),
    ],
)
def test_fault_that_no_restart_fixes_is_refused_with_its_code(changes: dict[str, Any], code: str) -> None:
    others = (etcd_clusters.stopped("n2"), etcd_clusters.healthy("n3", hashes=(KeyValueHash(5, 2),)))
    (decision,) = etcd_clusters.decide(etcd_clusters.healthy("n1", **changes), *others)
    assert isinstance(decision, RecoveryRefusal)
    assert decision.code == code
    assert decision.next_command


def test_data_dir_mismatch_is_refused() -> None:
    moved = replace(etcd_clusters.unreachable("n1"), data_dir="/srv/old", other_data_dir="/srv/new")
    for others in (
        (etcd_clusters.stopped("n2"), etcd_clusters.healthy("n3")),
        (etcd_clusters.down("n2"), etcd_clusters.down("n3")),
    ):
        (decision,) = etcd_clusters.decide(moved, *others, yes=True, without=frozenset({"n1"}))
        assert isinstance(decision, RecoveryRefusal)
        assert decision.code == "data-dir-mismatch"
        assert "/srv/new" in decision.reasons[0]
        assert "etcd_data_dir: /srv/new" in decision.next_command


def test_a_voter_that_never_started_is_named_and_nothing_is_stopped_for_it() -> None:
    """A mistyped `member add` on a cluster of one: two voters now, and one that exists."""
    grown = (MEMBER_LIST[0], ListedMember("44", "", ("https://10.0.0.99:2380",)))
    decisions = etcd_clusters.decide(etcd_clusters.leaderless("n1", members=grown))
    assert list_levels(decisions) == []
    assert "member 2c (https://10.0.0.99:2380) counts as a voter and never started" in str(decisions[-1])


def test_members_restart_one_at_a_time_with_the_leader_last() -> None:
    wedged: Any = {
        "linearizable": (RequestResult(None, 9.0),) * 3,
        "counters": (make_counters(0.0, is_leader=True),) * 2,
    }
    leader = etcd_clusters.stopped("n1", **wedged)
    facts = (leader, etcd_clusters.stopped("n2"), *(etcd_clusters.healthy(name) for name in ("n3", "n4", "n5")))
    listed = tuple(ListedMember(f"{n}{n}", f"n{n}", ()) for n in range(1, 6))
    facts = tuple(
        replace(
            member,
            members=member.members and listed,
            status=tuple(replace(status, member_id=entry.member_id) for status in member.status),
        )
        for member, entry in zip(facts, listed, strict=True)
    )
    decisions = etcd_clusters.decide(*facts)
    assert list_levels(decisions) == [RecoveryLevel.REVIVE, RecoveryLevel.RESTART_ONE, RecoveryLevel.RESTART_ONE]
    plans = [item for item in decisions if isinstance(item, RecoveryPlan)]
    assert [item.hosts for item in plans[1:]] == [("n2",), ("n1",)]


def test_planner_waits_first_if_the_quorum_may_return() -> None:
    facts = [etcd_clusters.down(host, unit_state="active") for host in etcd_clusters.HOSTS]
    decisions = etcd_clusters.decide(*facts)
    assert list_levels(decisions) == [RecoveryLevel.WAIT, RecoveryLevel.RESTART_ALL]
    (stage,) = decisions[0].stages  # type: ignore[union-attr]
    assert (stage.steps, stage.wait_s) == ((), 60.0)


def test_a_member_that_starts_is_waited_for_though_the_quorum_holds() -> None:
    young = etcd_clusters.unresponsive("n1", uptime_ticks=1000 + 30 * 100, lock_owner=812)
    decisions = etcd_clusters.decide(young, etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3"))
    assert [(item.level, item.hosts) for item in decisions if isinstance(item, RecoveryPlan)] == [
        (RecoveryLevel.WAIT, ("n1",))
    ]


def test_down_member_with_an_active_unit_is_waited_for_first() -> None:
    others = (etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3"))
    assert list_levels(etcd_clusters.decide(etcd_clusters.down("n1"), *others)) == [RecoveryLevel.RESTART_ONE]
    restarting = etcd_clusters.down("n1", unit_state="active")
    assert list_levels(etcd_clusters.decide(restarting, *others)) == [RecoveryLevel.WAIT, RecoveryLevel.RESTART_ONE]


def test_damaged_log_that_yes_would_not_repair_gets_manual_steps_at_once() -> None:
    bad = etcd_clusters.healthy("n1", linearizable=(), log_tail=("tocommit(9) is out of range [lastIndex(3)]",))
    facts = (bad, etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3"))
    refusal = etcd_clusters.decide(*facts)[-1]
    assert refusal == replace(etcd_clusters.decide(*facts, yes=True)[-1], code="replacement-needs-yes")
    assert isinstance(refusal, RecoveryRefusal)
    assert "--yes" not in refusal.next_command
    assert [item.command for item in refusal.manual_steps][:4] == [
        "systemctl stop kubelet.service",
        "kill 812",
        "etcdctl member remove b",
        "mv /var/lib/etcd/member /var/lib/etcd/member.stressor-r1",
    ]


@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.SYSTEMD, Distro.RKE2, Distro.K3S])
def test_i7_manual_replacement_sets_join_flags_before_the_start(distro: Distro) -> None:
    """Without data and with its first-start flags, it would silently form an empty cluster."""
    line = "tocommit(9) is out of range [lastIndex(3)]"
    bad = etcd_clusters.healthy("n1", distro, linearizable=(), log_tail=(line,))
    refusal = etcd_clusters.decide(
        bad, etcd_clusters.healthy("n2", distro), etcd_clusters.healthy("n3", distro), yes=True
    )[-1]
    assert isinstance(refusal, RecoveryRefusal)
    start = next(i for i, step in enumerate(refusal.manual_steps) if "systemctl start" in step.command)
    before_the_start = refusal.manual_steps[start - 1]
    assert "else it starts a new cluster" in before_the_start.where


def test_three_req_timeouts_are_waited_where_they_are_longer() -> None:
    facts = [etcd_clusters.down(host, unit_state="active", election_timeout_s=10.0) for host in etcd_clusters.HOSTS]
    assert etcd_clusters.decide(*facts)[0].stages[0].wait_s == 75.0  # type: ignore[union-attr]


def test_wait_after_a_partial_restart_allows_a_full_startup() -> None:
    """One host refused a step and the others were started. RKE2 needs up to 81 s to start."""
    attempted = frozenset({(RecoveryLevel.RESTART_ALL, host) for host in ("", *etcd_clusters.HOSTS)})
    facts = [etcd_clusters.down(host, Distro.RKE2, unit_state="activating") for host in etcd_clusters.HOSTS]
    assert etcd_clusters.decide(*facts, attempted=attempted)[0].stages[0].wait_s == 120.0  # type: ignore[union-attr]


def test_unproven_wedge_suggests_recover_with_prove() -> None:
    """`diagnose --prove` would not help, because a later recovery does not see its proof."""
    facts = (etcd_clusters.unresponsive("n1"), etcd_clusters.unresponsive("n2"), etcd_clusters.leaderless("n3"))
    assert etcd_clusters.decide(*facts)[-1].next_command == "stressor recover --prove"  # type: ignore[union-attr]
    proven = etcd_clusters.unresponsive(
        "n1", linearizable=(RequestResult(None, 9.0),) * 3, counters=make_frozen_counters()
    )
    result = etcd_clusters.diagnose_facts(proven, etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3"))
    assert result.next_command == "stressor recover --prove"


def test_the_wait_says_which_command_brings_proof() -> None:
    quiet = [etcd_clusters.unresponsive(host) for host in etcd_clusters.HOSTS]
    wait, refusal = etcd_clusters.decide(*quiet)
    assert isinstance(wait, RecoveryPlan)
    assert "stressor recover --cluster prod --prove" in wait.notes[0]
    assert isinstance(refusal, RecoveryRefusal)
    assert refusal.next_command == "stressor recover --prove"
    assert refusal.manual_steps == ()


def test_timeouts_without_a_quorum_give_manual_steps_only() -> None:
    """--prove found no evidence: nothing is killed, and --prove is not suggested again."""
    tried: dict[str, Any] = {"linearizable": (RequestResult(None, 9.0),) * 3, "counters": make_frozen_counters()}
    for quiet in ({}, tried):
        decisions = etcd_clusters.decide(
            *(etcd_clusters.unresponsive(host, **quiet) for host in etcd_clusters.HOSTS), prove=True
        )
        assert get_killed_hosts(decisions) == set()
        refusal = decisions[-1]
        assert isinstance(refusal, RecoveryRefusal)
        assert "--prove" not in refusal.next_command
        assert any("timeouts prove nothing without a quorum" in line for line in refusal.reasons)
        commands = [item.command for item in refusal.manual_steps]
        assert commands[0].startswith("tail ")
        assert commands[-3:] == ["kill 812"] * 3


def test_growing_queue_found_by_prove_allows_the_kill() -> None:
    """Peers reconnect every few seconds, so an unresponsive member's accept queue grows during the observation."""
    full: dict[str, Any] = {
        "listeners": (Listener(2380, 2, 812), Listener(2379, 0, 812)),
        "queued_again": (Listener(2380, 9, 812), Listener(2379, 0, 812)),
    }
    decisions = etcd_clusters.decide(
        *(etcd_clusters.unresponsive(host, **full) for host in etcd_clusters.HOSTS), prove=True
    )
    assert get_killed_hosts(decisions) == set(etcd_clusters.HOSTS)


def test_load_is_stopped_before_anything_else() -> None:
    facts = (etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3"))
    decisions = etcd_clusters.decide(*facts, abort=("stressor", "abort"))
    assert list_levels(decisions) == [RecoveryLevel.ABORT, RecoveryLevel.REVIVE, RecoveryLevel.RESTART_ALL]


def test_unreachable_host_must_be_excluded_by_name() -> None:
    facts = (etcd_clusters.stopped("n1"), etcd_clusters.leaderless("n2"), etcd_clusters.unreachable("n3"))
    last = etcd_clusters.decide(*facts)[-1]
    assert isinstance(last, RecoveryRefusal)
    assert last.code == "member-unreachable"
    assert last.next_command == "stressor recover --without n3"
    assert RecoveryLevel.RESTART_ALL not in list_levels(etcd_clusters.decide(*facts))
    assert RecoveryLevel.RESTART_ALL in list_levels(etcd_clusters.decide(*facts, without=frozenset({"n3"})))


def test_minority_is_never_restarted() -> None:
    facts = (etcd_clusters.stopped("n1"), etcd_clusters.unreachable("n2"), etcd_clusters.unreachable("n3"))
    (refusal,) = etcd_clusters.decide(*facts, without=frozenset({"n2", "n3"}))
    assert isinstance(refusal, RecoveryRefusal)
    assert refusal.code == "too-many-excluded"
    assert refusal.reasons[0] == "1 of 3 members remain, and a quorum needs 2"
    assert etcd_clusters.decide(*facts)[-1].code == "majority-unreachable"


def test_voters_without_a_known_host_count_for_the_quorum() -> None:
    """The member list has five voters and three hosts are known, so all three are needed."""
    rows = (*MEMBER_LIST, ListedMember("44", "n4", ("u",)), ListedMember("55", "n5", ("u",)))
    facts = (
        etcd_clusters.stopped("n1"),
        etcd_clusters.leaderless("n2", members=rows),
        etcd_clusters.leaderless("n3", members=rows),
    )
    assert RecoveryLevel.RESTART_ALL in list_levels(etcd_clusters.decide(*facts))
    (refusal,) = etcd_clusters.decide(*facts, without=frozenset({"n1", "n4", "n5"}))
    assert isinstance(refusal, RecoveryRefusal)


def test_fully_unreachable_cluster_is_refused_without_waiting() -> None:
    (refusal,) = etcd_clusters.decide(*(etcd_clusters.unreachable(host) for host in etcd_clusters.HOSTS))
    assert isinstance(refusal, RecoveryRefusal)
    assert refusal.reasons[0] == "n1 is unreachable: no route to host"


def test_no_kill_unless_the_others_are_a_majority() -> None:
    """A read succeeded, but three of five members are not known to serve, so some data is stale."""
    facts = (
        etcd_clusters.healthy("n1"),
        etcd_clusters.healthy("n2"),
        etcd_clusters.unreachable("n3"),
        etcd_clusters.unreachable("n4"),
        etcd_clusters.stopped("n5"),
    )
    assert get_killed_hosts(etcd_clusters.decide(*facts)) == set()


def test_i7_unresponsive_member_that_the_quorum_may_need_is_not_killed() -> None:
    """n2 is out of file descriptors but replicates over its existing connections. n3 has a wrong clock."""
    full = (Listener(2379, 4, 812), Listener(2380, 9, 812))
    deaf = etcd_clusters.unresponsive("n2", queued_again=full, listeners=(Listener(2380, 2, 812),))
    line = "x509: certificate has expired or is not yet valid"
    lost = etcd_clusters.unresponsive("n3", log_tail=(line,), clock_offset_s=-1e6)
    facts = (etcd_clusters.healthy("n1"), deaf, lost)
    assert [item.state for item in etcd_clusters.diagnose_facts(*facts).members] == [
        MemberState.HEALTHY,
        MemberState.WEDGED_STOPPED,
        MemberState.CLOCK_SKEW,
    ]
    assert get_killed_hosts(etcd_clusters.decide(*facts)) == set()


def test_i7_passing_health_endpoint_counts_as_a_quorum() -> None:
    """etcd rejects our certificate, so all reads fail while /health passes."""
    refused: Any = {"linearizable": (RequestResult(False, 0.0, "tls: bad certificate"),), "status": ()}
    facts = (etcd_clusters.healthy("n1", **refused), etcd_clusters.healthy("n2", **refused), etcd_clusters.down("n3"))
    assert list_levels(etcd_clusters.decide(*facts)) == [RecoveryLevel.RESTART_ONE]


def test_nothing_is_stopped_if_no_quorum_is_attainable() -> None:
    silent = [etcd_clusters.unresponsive(host) for host in ("n3", "n4", "n5")]
    decisions = etcd_clusters.decide(etcd_clusters.stopped("n1"), etcd_clusters.leaderless("n2"), *silent)
    assert get_killed_hosts(decisions) == set()
    assert "2 of 5 members can be recovered, and a quorum needs 3" in str(decisions[-1])
    rows = (*MEMBER_LIST, *(ListedMember(f"{n}{n}", f"n{n}", ("u",)) for n in range(4, 8)))
    few = (etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3", members=rows))
    assert "3 of 7 members can be recovered, and a quorum needs 4" in str(etcd_clusters.decide(*few)[-1])


def test_unknown_name_in_without_is_refused() -> None:
    (refusal,) = etcd_clusters.decide(etcd_clusters.stopped("n1"), without=frozenset({"n9"}))
    assert isinstance(refusal, RecoveryRefusal)
    assert refusal.code == "invalid-exclusion"
    assert refusal.reasons == ("--without n9: no host and no member has that name or id",)


def test_restore_is_shown_only_with_confirm_and_majority_gone() -> None:
    facts = (etcd_clusters.stopped("n1"), etcd_clusters.unreachable("n2"), etcd_clusters.unreachable("n3"))
    lost = frozenset({"n2", "n3"})
    for options in ({"confirmed_cluster": "prod"}, {"majority_gone": True}, {"confirmed_cluster": "x"}):
        assert etcd_clusters.decide(*facts, without=lost, **options)[-1].manual_steps == ()  # type: ignore[union-attr]
    refusal = etcd_clusters.decide(*facts, without=lost, confirmed_cluster="prod", majority_gone=True)[-1]
    assert isinstance(refusal, RecoveryRefusal)
    assert refusal.code == "restore-required"
    assert "snapshot restore" in str(refusal.manual_steps)


def test_unsafe_version_is_killed_only_with_yes() -> None:
    statuses = (make_status("n3", leader=None, version="3.5.2"),)
    facts = (etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3", status=statuses))
    assert get_killed_hosts(etcd_clusters.decide(*facts)) == set()
    assert get_killed_hosts(etcd_clusters.decide(*facts, yes=True)) == {"n1", "n2"}


def test_quota_repair_needs_yes() -> None:
    facts = [etcd_clusters.healthy(host, alarms=(("22", Alarm.NOSPACE),)) for host in etcd_clusters.HOSTS]
    (refusal,) = etcd_clusters.decide(*facts)
    assert isinstance(refusal, RecoveryRefusal)
    assert refusal.code == "quota-repair-needs-yes"
    assert refusal.next_command == "stressor recover --yes"


def test_full_log_pipe_is_drained_before_it_wedges() -> None:
    latent = etcd_clusters.healthy("n1", threads=(ThreadState(815, "S", "anon_pipe_write"),))
    first = etcd_clusters.decide(latent, etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3"))[0]
    assert isinstance(first, RecoveryPlan)
    assert [step.action for step in first.steps] == [StepAction.DRAIN]


def test_unverified_api_server_is_not_killed_and_its_delay_is_noted() -> None:
    posing = replace(etcd_clusters.API_SERVER, exe="/usr/bin/python3")
    facts = [etcd_clusters.stopped(host, apiserver=posing) for host in etcd_clusters.HOSTS]
    plan = etcd_clusters.decide(*facts)[1]
    assert isinstance(plan, RecoveryPlan)
    assert StepAction.END_API not in {step.action for step in plan.steps}
    assert "an API server left without etcd may delay the kubelet by 34 s" in plan.notes


def test_only_the_shim_of_a_dead_runtime_is_killed() -> None:
    for distro, arg_count in ((Distro.RKE2, 15), (Distro.KUBEADM, 12)):
        plan = etcd_clusters.decide(*(etcd_clusters.stopped(host, distro) for host in etcd_clusters.HOSTS))[1]
        assert isinstance(plan, RecoveryPlan)
        assert {len(s.argv) for s in plan.steps if s.action is StepAction.END} == {arg_count}


def test_no_step_outlasts_the_timer_that_starts_its_unit() -> None:
    from stressor.safety.etcd.recover.model import FAILSAFE_S

    plans = [
        etcd_clusters.decide(*(etcd_clusters.stopped(host, distro) for host in etcd_clusters.HOSTS))
        for distro in etcd_clusters.DISTRO_FACTS
    ]
    steps = [s for each in plans for item in each if isinstance(item, RecoveryPlan) for s in item.steps]
    assert STOP_S < max(step.limit_s for step in steps) < FAILSAFE_S - 30.0


def test_builders_produce_the_expected_kill_evidence() -> None:
    result = etcd_clusters.diagnose_facts(
        etcd_clusters.stopped("n1"), etcd_clusters.blocked_on_log("n2"), etcd_clusters.down("n3")
    ).members
    assert [item.kill_evidence for item in result] == [(WedgeEvidence.STOPPED,), (WedgeEvidence.PIPE_WRITE,), ()]
