"""Choice of the snapshot source, and planning of compaction and defragmentation."""

from dataclasses import replace

import pytest

from stressor.core.ladder import Action, Decision, NotNeeded, Options, Plan, Refusal, gone
from stressor.core.member import Alarm, Distro, MemberFacts, MemberState, Storage, Try
from stressor.core.room import Room, told
from stressor.core.upkeep import Chore, giver, outlook, plan
from tests.core.members import status
from tests.recovery import clusters as c

WELL = tuple(c.healthy(host, storage=Storage(free_bytes=2**30)) for host in c.HOSTS)
"""n1 is the leader."""


def decided(*facts: MemberFacts, chore: Chore = Chore.DEFRAG, options: Options = c.OPTIONS) -> Decision:
    return plan(chore, facts, c.diagnosed(*facts), options)


def refused(*facts: MemberFacts, options: Options = c.OPTIONS) -> Refusal:
    found = decided(*facts, options=options)
    assert isinstance(found, Refusal)
    return found


def test_one_member_at_a_time_and_the_leader_last() -> None:
    plans = outlook(Chore.DEFRAG, WELL, c.diagnosed(*WELL), c.OPTIONS)
    assert [one.hosts for one in plans if isinstance(one, Plan)] == [("n2",), ("n3",), ("n1",)]
    for one in plans:
        assert isinstance(one, Plan)
        alone, after = one.stages
        assert [(step.host, step.action) for step in alone.steps] == [(*one.hosts, Action.DEFRAG)]
        assert alone.steps[0].limit_s >= 60
        assert [step.host for step in after.steps] == list(c.HOSTS)


def test_once_all_had_their_turn_it_is_over() -> None:
    options = c.OPTIONS
    for _ in c.HOSTS:
        found = decided(*WELL, options=options)
        assert isinstance(found, Plan)
        options = replace(options, tried=options.tried | gone(found))
    assert decided(*WELL, options=options) == NotNeeded("every member is defragmented")


def test_history_is_compacted_once_through_a_follower() -> None:
    found = decided(*WELL, chore=Chore.COMPACT)
    assert isinstance(found, Plan)
    assert [(step.host, step.action) for step in found.steps] == [("n2", Action.COMPACT)]
    options = replace(c.OPTIONS, tried=gone(found))
    assert decided(*WELL, chore=Chore.COMPACT, options=options) == NotNeeded("the history is compacted")


@pytest.mark.parametrize("ill", [c.stopped("n3"), c.leaderless("n3"), c.away("n3")])
def test_nothing_is_done_while_a_member_is_not_healthy(ill: MemberFacts) -> None:
    found = refused(*WELL[:2], ill)
    assert found.reasons[0].startswith("n3: ")
    assert found.next_command.startswith(("stressor", "fix access to n3", "check the network"))
    assert found.code == "cluster-unhealthy"


def test_nothing_is_done_while_a_run_may_have_load() -> None:
    found = refused(*WELL, options=replace(c.OPTIONS, abort=("stressor", "abort")))
    assert found.code == "load-running"


def test_members_that_nobody_asked_are_not_taken_for_healthy() -> None:
    assert "(n3) is a voter and was not queried" in refused(*WELL[:2]).reasons[0]


def test_a_full_quota_is_a_matter_of_recovery() -> None:
    full = [replace(one, alarms=(("11", Alarm.NOSPACE),)) for one in WELL]
    refusal = refused(*full)
    assert (refusal.code, refusal.next_command) == ("quota-full", "stressor recover --yes")


def test_others_look_after_theirs() -> None:
    vendor = [replace(one, distro=Distro.OPENSHIFT) for one in WELL]
    assert refused(*vendor).code == "vendor-managed"


def test_without_a_certificate_nobody_can_be_asked() -> None:
    blind = replace(WELL[1], client_files=None)
    refusal = refused(WELL[0], blind, WELL[2])
    assert refusal.code == "client-certificate-unknown"
    assert refusal.reasons[0].endswith(" on n2")


@pytest.mark.parametrize(
    ("storage", "text"),
    [
        (Storage(free_bytes=2**24), "n2: not enough disk space for a second copy of the db: 16 MiB free, 19 MiB"),
        (Storage(), "n2: free disk space or db size is unknown"),
        (None, "n2: free disk space or db size is unknown"),
    ],
)
def test_a_disk_without_room_for_a_second_db_is_left_alone(storage: Storage | None, text: str) -> None:
    cramped = (WELL[0], replace(WELL[1], storage=storage), WELL[2])
    assert refused(*cramped).reasons[0].startswith(text)
    assert refused(*cramped).code == "insufficient-disk-space"
    assert isinstance(decided(*cramped, chore=Chore.COMPACT), Plan)


def given(*facts: MemberFacts) -> str:
    found = giver(facts, c.diagnosed(*facts))
    return found.host if isinstance(found, MemberFacts) else found.reasons[0]


def test_a_snapshot_comes_from_the_follower_that_has_applied_most() -> None:
    ahead = replace(WELL[2], status=(status("n3", applied_index=5999),))
    assert given(*WELL) == "n2"
    assert given(WELL[0], WELL[1], ahead) == "n3"
    learner = replace(ahead, status=(status("n3", applied_index=5999, is_learner=True),))
    assert given(WELL[0], WELL[1], learner) == "n2"


def test_a_snapshot_is_to_be_had_without_a_quorum_but_not_from_the_wedged() -> None:
    assert given(c.stopped("n1"), c.stopped("n2"), c.leaderless("n3")) == "n3"
    assert given(c.healthy("n1"), c.stopped("n2"), c.away("n3")) == "n1"
    assert given(c.stopped("n1"), c.stopped("n2"), c.away("n3")).startswith("n1: wedged")


def test_who_is_not_known_to_be_ill_is_asked_last() -> None:
    """A loaded host may not respond in time, although its db is intact."""
    vague = c.healthy("n2", linearizable=(), serializable=(), status=(), counters=(), health=None)
    assert c.diagnosed(vague).members[0].state is MemberState.UNKNOWN
    assert given(WELL[0], vague, c.stopped("n3")) == "n1"
    assert given(c.stopped("n1"), vague, c.stopped("n3")) == "n2"


def test_whose_data_is_right_is_no_machines_word() -> None:
    other = replace(WELL[2], status=(status("n3", cluster_id="c2"),))
    facts = (WELL[0], WELL[1], other)
    assert giver(facts, c.diagnosed(*facts)).code == "cluster-inconsistent"


def test_a_slow_member_comes_after_the_well() -> None:
    slow = replace(WELL[1], linearizable=(Try(True, 3.0),))
    assert given(WELL[0], slow, WELL[2]) == "n3"


MIB = 2**20


@pytest.mark.parametrize(
    ("room", "full", "sparse", "text"),
    [
        (Room(96 * MIB, 90 * MIB, 100 * MIB), True, False, "db 96.0 MiB, 94% in use; 96% of its"),
        (Room(95 * MIB, 90 * MIB, 100 * MIB), False, False, "95% of its quota of 100 MiB"),
        (Room(300 * MIB, 120 * MIB, 2048 * MIB), False, True, "40% in use"),
        (Room(30 * MIB, 3 * MIB, 2048 * MIB), False, False, "10% in use"),
        (Room(30 * MIB, None, None), False, False, "db 30.0 MiB, use unknown; quota unknown"),
        (Room(30 * MIB, 3 * MIB, -1), False, False, "no quota"),
        (Room(), False, False, "db size unknown"),
    ],
)
def test_i4_room_is_known_or_said_to_be_unknown(room: Room, full: bool, sparse: bool, text: str) -> None:
    assert (room.full, room.sparse) == (full, sparse)
    assert text in told(room)
