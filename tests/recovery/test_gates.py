"""The recovery planner's refusals, waits and order of levels."""

from dataclasses import fields, replace
from typing import Any

import pytest

from stressor.core.ladder import Action, Decision, NotNeeded, Plan, Refusal, Rung
from stressor.core.member import (
    Alarm,
    Certificate,
    Distro,
    Hash,
    ListedMember,
    Listener,
    MemberFacts,
    MemberState,
    Sign,
    Thread,
    Try,
)
from stressor.core.steps import STOP_S
from tests.core.members import LIST, NOW_UNIX_S, counters, status, still
from tests.recovery import clusters as c
from tests.recovery.rules import broken_rules

NEEDED_FOR_A_KILL = (
    *("distro", "data_dir", "unit", "processes", "listeners", "lock_owner"),
    *("client_port", "peer_port"),
)


def ended(decisions: tuple[Decision, ...]) -> set[str]:
    """Return the hosts on which any plan kills a process."""
    steps = [step for one in decisions if isinstance(one, Plan) for step in one.steps]
    return {step.host for step in steps if step.action in (Action.END, Action.END_API)}


def rungs(decisions: tuple[Decision, ...]) -> list[Rung]:
    return [one.rung for one in decisions if isinstance(one, Plan)]


@pytest.mark.parametrize("name", NEEDED_FOR_A_KILL)
def test_i7_no_kill_with_a_fact_of_the_proof_missing(name: str) -> None:
    whole = (c.stopped("n1"), c.stopped("n2"), c.leaderless("n3"))
    assert ended(c.decided(*whole)) == {"n1", "n2"}
    missing: Any = {name: None}
    assert "n1" not in ended(c.decided(replace(whole[0], **missing), *whole[1:]))


@pytest.mark.parametrize("name", [field.name for field in fields(MemberFacts)][1:])
def test_i7_whatever_fact_is_missing_every_kill_is_proven(name: str) -> None:
    blank: Any = next(f.default for f in fields(MemberFacts) if f.name == name)
    for makers in ((c.stopped, c.stopped, c.leaderless), (c.piped, c.healthy, c.healthy)):
        facts = [maker(host) for maker, host in zip(makers, c.HOSTS, strict=True)]
        facts[0] = replace(facts[0], **{name: blank})
        diagnosis, decisions = c.diagnosed(*facts), c.decided(*facts)
        assert broken_rules(facts, diagnosis.members, c.OPTIONS, decisions) == []


def test_i7_no_sign_and_no_proof_no_kill() -> None:
    quiet = [c.silent(host) for host in c.HOSTS]
    assert ended(c.decided(*quiet)) == set()


def test_i7_a_decoy_by_name_is_no_target() -> None:
    """Covers a process named etcd that does not hold the lock, and a shell that does."""
    decoy = replace(c.stopped("n1"), lock_owner=99)
    assert "n1" not in ended(c.decided(decoy, c.stopped("n2"), c.leaderless("n3")))
    shell = replace(c.stopped("n1").processes[0], exe="/tmp/etcd/bash")  # type: ignore[index]
    posing = replace(c.stopped("n1"), processes=(shell,))
    assert "n1" not in ended(c.decided(posing, c.stopped("n2"), c.leaderless("n3")))


def test_nobody_reads_the_log_of_a_process_that_is_no_etcd() -> None:
    shell = replace(c.piped("n1").processes[0], exe="/usr/bin/python3")  # type: ignore[index]
    decisions = c.decided(c.piped("n1", processes=(shell,)), c.healthy("n2"), c.healthy("n3"))
    assert Rung.REVIVE not in rungs(decisions)


def test_an_older_twin_that_serves_is_left_alone() -> None:
    twin = c.healthy("n1", log_tail=("listen tcp: address already in use",))
    assert ended(c.decided(twin, c.healthy("n2"), c.healthy("n3"))) == set()


def test_a_healthy_cluster_needs_nothing() -> None:
    assert c.decided(*(c.healthy(host) for host in c.HOSTS)) == (NotNeeded("every member is healthy"),)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"status": (status("n1", cluster_id="c2"),)}, "cluster-split"),
        ({"members": (ListedMember("77", "x", ("https://10.9.9.9:2380",)),)}, "cluster-split"),
        ({"alarms": (("11", Alarm.CORRUPT),)}, "data-inconsistent"),
        ({"hashes": (Hash(5, 1),)}, "data-inconsistent"),
        ({"certificates": (Certificate("served:2379", 0.0, NOW_UNIX_S - 1),)}, "certificate-expired"),
    ],
)
def test_what_no_restart_helps_is_refused_and_named(changes: dict[str, Any], reason: str) -> None:
    others = (c.stopped("n2"), c.healthy("n3", hashes=(Hash(5, 2),)))
    (decision,) = c.decided(c.healthy("n1", **changes), *others)
    assert isinstance(decision, Refusal)
    assert decision.code == reason
    assert decision.next_command


def test_nothing_is_started_or_ended_where_the_file_names_another_data_folder() -> None:
    moved = replace(c.away("n1"), data_dir="/srv/old", other_data_dir="/srv/new")
    for others in ((c.stopped("n2"), c.healthy("n3")), (c.down("n2"), c.down("n3"))):
        (decision,) = c.decided(moved, *others, yes=True, without=frozenset({"n1"}))
        assert isinstance(decision, Refusal)
        assert decision.code == "data-dir-mismatch"
        assert "/srv/new" in decision.reasons[0]
        assert "etcd_data_dir: /srv/new" in decision.next_command


def test_a_voter_that_never_started_is_named_and_nothing_is_stopped_for_it() -> None:
    """A mistyped `member add` on a cluster of one: two voters now, and one that exists."""
    grown = (LIST[0], ListedMember("44", "", ("https://10.0.0.99:2380",)))
    decisions = c.decided(c.leaderless("n1", members=grown))
    assert rungs(decisions) == []
    assert "member 2c (https://10.0.0.99:2380) counts as a voter and never started" in str(decisions[-1])


def test_one_member_at_a_time_while_the_quorum_holds_and_who_claims_to_lead_last() -> None:
    wedged: Any = {
        "linearizable": (Try(None, 9.0),) * 3,
        "counters": (counters(0.0, is_leader=True),) * 2,
    }
    leader = c.stopped("n1", **wedged)
    facts = (leader, c.stopped("n2"), *(c.healthy(name) for name in ("n3", "n4", "n5")))
    listed = tuple(ListedMember(f"{n}{n}", f"n{n}", ()) for n in range(1, 6))
    facts = tuple(
        replace(
            member,
            members=member.members and listed,
            status=tuple(replace(status, member_id=entry.member_id) for status in member.status),
        )
        for member, entry in zip(facts, listed, strict=True)
    )
    decisions = c.decided(*facts)
    assert rungs(decisions) == [Rung.REVIVE, Rung.RESTART_ONE, Rung.RESTART_ONE]
    plans = [one for one in decisions if isinstance(one, Plan)]
    assert [one.hosts for one in plans[1:]] == [("n2",), ("n1",)]


def test_waits_first_where_nothing_shows_that_it_cannot_heal() -> None:
    facts = [c.down(host, unit_state="active") for host in c.HOSTS]
    decisions = c.decided(*facts)
    assert rungs(decisions) == [Rung.WAIT, Rung.RESTART_ALL]
    (stage,) = decisions[0].stages  # type: ignore[union-attr]
    assert (stage.steps, stage.wait_s) == ((), 60.0)


def test_a_member_that_starts_is_waited_for_though_the_quorum_holds() -> None:
    young = c.silent("n1", uptime_ticks=1000 + 30 * 100, lock_owner=812)
    decisions = c.decided(young, c.healthy("n2"), c.healthy("n3"))
    assert [(one.rung, one.hosts) for one in decisions if isinstance(one, Plan)] == [(Rung.WAIT, ("n1",))]


def test_a_member_that_its_unit_may_start_again_has_time_for_that() -> None:
    others = (c.healthy("n2"), c.healthy("n3"))
    assert rungs(c.decided(c.down("n1"), *others)) == [Rung.RESTART_ONE]
    restarting = c.down("n1", unit_state="active")
    assert rungs(c.decided(restarting, *others)) == [Rung.WAIT, Rung.RESTART_ONE]


def test_a_damaged_log_is_for_people_and_shown_when_asked_for() -> None:
    bad = c.healthy("n1", linearizable=(), log_tail=("tocommit(9) is out of range [lastIndex(3)]",))
    facts = (bad, c.healthy("n2"), c.healthy("n3"))
    assert c.decided(*facts)[-1].next_command == "stressor recover --yes"  # type: ignore[union-attr]
    shown = c.decided(*facts, yes=True)[-1]
    assert isinstance(shown, Refusal)
    assert [one.command for one in shown.by_hand][:3] == [
        "systemctl stop kubelet.service",
        "etcdctl member remove b",
        "mv /var/lib/etcd /var/lib/etcd.stressor-r1",
    ]


@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.SYSTEMD, Distro.RKE2, Distro.K3S])
def test_i7_a_member_that_is_replaced_by_hand_makes_no_cluster_of_its_own(distro: Distro) -> None:
    """Without data and with its first-start flags, it would silently form an empty cluster."""
    line = "tocommit(9) is out of range [lastIndex(3)]"
    bad = c.healthy("n1", distro, linearizable=(), log_tail=(line,))
    shown = c.decided(bad, c.healthy("n2", distro), c.healthy("n3", distro), yes=True)[-1]
    assert isinstance(shown, Refusal)
    start = next(i for i, step in enumerate(shown.by_hand) if "systemctl start" in step.command)
    before_the_start = shown.by_hand[start - 1]
    assert "else it starts a new cluster" in before_the_start.where


def test_three_req_timeouts_are_waited_where_they_are_longer() -> None:
    facts = [c.down(host, unit_state="active", election_timeout_s=10.0) for host in c.HOSTS]
    assert c.decided(*facts)[0].stages[0].wait_s == 75.0  # type: ignore[union-attr]


def test_what_a_restart_has_begun_has_as_long_as_a_start_takes() -> None:
    """One host refused a step and the others were started. RKE2 needs up to 81 s to start."""
    gone = frozenset({(Rung.RESTART_ALL, host) for host in ("", *c.HOSTS)})
    facts = [c.down(host, Distro.RKE2, unit_state="activating") for host in c.HOSTS]
    assert c.decided(*facts, attempted=gone)[0].stages[0].wait_s == 120.0  # type: ignore[union-attr]


def test_who_is_only_silent_is_asked_for_longer_by_the_recovery_itself() -> None:
    """`diagnose --prove` would not help, because a later recovery does not see its proof."""
    facts = (c.silent("n1"), c.silent("n2"), c.leaderless("n3"))
    assert c.decided(*facts)[-1].next_command == "stressor recover --prove"  # type: ignore[union-attr]
    proven = c.silent("n1", linearizable=(Try(None, 9.0),) * 3, counters=still())
    found = c.diagnosed(proven, c.healthy("n2"), c.healthy("n3"))
    assert found.next_command == "stressor recover --prove"


def test_the_wait_says_which_command_brings_proof() -> None:
    quiet = [c.silent(host) for host in c.HOSTS]
    wait, refusal = c.decided(*quiet)
    assert isinstance(wait, Plan)
    assert "stressor recover --cluster prod --prove" in wait.notes[0]
    assert isinstance(refusal, Refusal)
    assert refusal.next_command == "stressor recover --prove"
    assert refusal.by_hand == ()


def test_without_a_quorum_silence_proves_nothing_and_people_are_told_what_is_left() -> None:
    """--prove found no evidence: nothing is killed, and --prove is not suggested again."""
    tried: dict[str, Any] = {"linearizable": (Try(None, 9.0),) * 3, "counters": still()}
    for quiet in ({}, tried):
        decisions = c.decided(*(c.silent(host, **quiet) for host in c.HOSTS), prove=True)
        assert ended(decisions) == set()
        refusal = decisions[-1]
        assert isinstance(refusal, Refusal)
        assert "--prove" not in refusal.next_command
        assert any("timeouts prove nothing without a quorum" in line for line in refusal.reasons)
        commands = [one.command for one in refusal.by_hand]
        assert commands[0].startswith("tail ")
        assert commands[-3:] == ["kill 812"] * 3


def test_a_longer_look_that_finds_a_sign_has_a_way_on() -> None:
    """Peers reconnect every few seconds, so an unresponsive member's accept queue grows during the observation."""
    full: dict[str, Any] = {
        "listeners": (Listener(2380, 2, 812), Listener(2379, 0, 812)),
        "queued_again": (Listener(2380, 9, 812), Listener(2379, 0, 812)),
    }
    decisions = c.decided(*(c.silent(host, **full) for host in c.HOSTS), prove=True)
    assert ended(decisions) == set(c.HOSTS)


def test_load_is_ended_before_anything_else() -> None:
    facts = (c.stopped("n1"), c.stopped("n2"), c.leaderless("n3"))
    decisions = c.decided(*facts, abort=("stressor", "abort"))
    assert rungs(decisions) == [Rung.ABORT, Rung.REVIVE, Rung.RESTART_ALL]


def test_a_lost_host_has_to_be_given_up_by_name() -> None:
    facts = (c.stopped("n1"), c.leaderless("n2"), c.away("n3"))
    last = c.decided(*facts)[-1]
    assert isinstance(last, Refusal)
    assert last.code == "member-unreachable"
    assert last.next_command == "stressor recover --without n3"
    assert Rung.RESTART_ALL not in rungs(c.decided(*facts))
    assert Rung.RESTART_ALL in rungs(c.decided(*facts, without=frozenset({"n3"})))


def test_no_minority_is_restarted_whatever_is_given_up() -> None:
    facts = (c.stopped("n1"), c.away("n2"), c.away("n3"))
    (refusal,) = c.decided(*facts, without=frozenset({"n2", "n3"}))
    assert isinstance(refusal, Refusal)
    assert refusal.code == "too-many-excluded"
    assert refusal.reasons[0] == "1 of 3 members remain, and a quorum needs 2"
    assert c.decided(*facts)[-1].code == "majority-unreachable"


def test_voters_that_no_host_is_known_for_count() -> None:
    """The member list has five voters and three hosts are known, so all three are needed."""
    rows = (*LIST, ListedMember("44", "n4", ("u",)), ListedMember("55", "n5", ("u",)))
    facts = (c.stopped("n1"), c.leaderless("n2", members=rows), c.leaderless("n3", members=rows))
    assert Rung.RESTART_ALL in rungs(c.decided(*facts))
    (refusal,) = c.decided(*facts, without=frozenset({"n1", "n4", "n5"}))
    assert isinstance(refusal, Refusal)


def test_where_nobody_can_be_asked_nobody_waits() -> None:
    (refusal,) = c.decided(*(c.away(host) for host in c.HOSTS))
    assert isinstance(refusal, Refusal)
    assert refusal.reasons[0] == "n1 is unreachable: no route to host"


def test_nobody_is_ended_while_the_others_are_no_majority() -> None:
    """A read succeeded, but three of five members are not known to serve, so some data is stale."""
    facts = (c.healthy("n1"), c.healthy("n2"), c.away("n3"), c.away("n4"), c.stopped("n5"))
    assert ended(c.decided(*facts)) == set()


def test_i7_a_deaf_member_may_be_half_of_the_quorum() -> None:
    """n2 is out of file descriptors but replicates over its existing connections. n3 has a wrong clock."""
    full = (Listener(2379, 4, 812), Listener(2380, 9, 812))
    deaf = c.silent("n2", queued_again=full, listeners=(Listener(2380, 2, 812),))
    line = "x509: certificate has expired or is not yet valid"
    lost = c.silent("n3", log_tail=(line,), clock_offset_s=-1e6)
    facts = (c.healthy("n1"), deaf, lost)
    assert [one.state for one in c.diagnosed(*facts).members] == [
        MemberState.HEALTHY,
        MemberState.WEDGED_STOPPED,
        MemberState.CLOCK_SKEW,
    ]
    assert ended(c.decided(*facts)) == set()


def test_i7_a_quorum_that_only_the_health_page_shows_is_one() -> None:
    """etcd rejects our certificate, so all reads fail while /health passes."""
    refused: Any = {"linearizable": (Try(False, 0.0, "tls: bad certificate"),), "status": ()}
    facts = (c.healthy("n1", **refused), c.healthy("n2", **refused), c.down("n3"))
    assert rungs(c.decided(*facts)) == [Rung.RESTART_ONE]


def test_nothing_is_stopped_where_no_quorum_can_come_of_it() -> None:
    silent = [c.silent(host) for host in ("n3", "n4", "n5")]
    decisions = c.decided(c.stopped("n1"), c.leaderless("n2"), *silent)
    assert ended(decisions) == set()
    assert "2 of 5 members can be recovered, and a quorum needs 3" in str(decisions[-1])
    rows = (*LIST, *(ListedMember(f"{n}{n}", f"n{n}", ("u",)) for n in range(4, 8)))
    few = (c.stopped("n1"), c.stopped("n2"), c.leaderless("n3", members=rows))
    assert "3 of 7 members can be recovered, and a quorum needs 4" in str(c.decided(*few)[-1])


def test_a_mistyped_host_is_no_host() -> None:
    (refusal,) = c.decided(c.stopped("n1"), without=frozenset({"n9"}))
    assert isinstance(refusal, Refusal)
    assert refusal.code == "invalid-exclusion"
    assert refusal.reasons == ("--without n9: no host and no member has that name or id",)


def test_the_restore_is_shown_to_who_types_the_name_and_vouches() -> None:
    facts = (c.stopped("n1"), c.away("n2"), c.away("n3"))
    lost = frozenset({"n2", "n3"})
    for options in ({"confirmed_cluster": "prod"}, {"majority_gone": True}, {"confirmed_cluster": "x"}):
        assert c.decided(*facts, without=lost, **options)[-1].by_hand == ()  # type: ignore[union-attr]
    shown = c.decided(*facts, without=lost, confirmed_cluster="prod", majority_gone=True)[-1]
    assert isinstance(shown, Refusal)
    assert shown.code == "restore-required"
    assert "snapshot restore" in str(shown.by_hand)


def test_a_fragile_version_is_not_killed_without_a_copy() -> None:
    word = (status("n3", leader=None, version="3.5.2"),)
    facts = (c.stopped("n1"), c.stopped("n2"), c.leaderless("n3", status=word))
    assert ended(c.decided(*facts)) == set()
    assert ended(c.decided(*facts, yes=True)) == {"n1", "n2"}


def test_defragmenting_is_asked_for() -> None:
    facts = [c.healthy(host, alarms=(("22", Alarm.NOSPACE),)) for host in c.HOSTS]
    (refusal,) = c.decided(*facts)
    assert isinstance(refusal, Refusal)
    assert refusal.code == "quota-repair-needs-yes"
    assert refusal.next_command == "stressor recover --yes"


def test_a_log_that_nobody_reads_is_drained_before_it_wedges() -> None:
    latent = c.healthy("n1", threads=(Thread(815, "S", "anon_pipe_write"),))
    first = c.decided(latent, c.healthy("n2"), c.healthy("n3"))[0]
    assert isinstance(first, Plan)
    assert [step.action for step in first.steps] == [Action.DRAIN]


def test_an_api_server_that_is_not_proven_is_left_and_its_wait_is_named() -> None:
    posing = replace(c.API_SERVER, exe="/usr/bin/python3")
    facts = [c.stopped(host, apiserver=posing) for host in c.HOSTS]
    plan = c.decided(*facts)[1]
    assert isinstance(plan, Plan)
    assert Action.END_API not in {step.action for step in plan.steps}
    assert "an API server left without etcd may delay the kubelet by 34 s" in plan.notes


def test_only_the_shim_of_a_dead_runtime_is_ended() -> None:
    for distro, words in ((Distro.RKE2, 15), (Distro.KUBEADM, 12)):
        plan = c.decided(*(c.stopped(host, distro) for host in c.HOSTS))[1]
        assert isinstance(plan, Plan)
        assert {len(s.argv) for s in plan.steps if s.action is Action.END} == {words}


def test_no_step_outlasts_the_timer_that_starts_its_unit() -> None:
    from stressor.core.ladder import SAFETY_S

    plans = [c.decided(*(c.stopped(host, distro) for host in c.HOSTS)) for distro in c.CHANGES]
    steps = [s for each in plans for one in each if isinstance(one, Plan) for s in one.steps]
    assert STOP_S < max(step.limit_s for step in steps) < SAFETY_S - 30.0


def test_signs_come_with_the_findings() -> None:
    found = c.diagnosed(c.stopped("n1"), c.piped("n2"), c.down("n3")).members
    assert [one.signs for one in found] == [(Sign.STOPPED,), (Sign.PIPE_WRITE,), ()]
