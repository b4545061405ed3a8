"""Each diagnosis rule, and the conditions that must never allow a kill."""

from dataclasses import replace
from itertools import product
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core.diagnosis import diagnose
from stressor.core.member import (
    Alarm,
    Certificate,
    ClusterState,
    Executable,
    Hash,
    ListedMember,
    Listener,
    MemberFacts,
    MemberFinding,
    MemberState,
    Sign,
    Thread,
    Try,
)
from tests.core.members import (
    IDS,
    LIST,
    NOW_UNIX_S,
    WATCHED,
    counters,
    deaf,
    member,
    status,
    still,
)


def judged(own: MemberFacts, *peers: MemberFacts) -> MemberFinding:
    """Diagnose `facts` with two healthy peers, unless others are given."""
    others = peers or (member("n1"), member("n3"))
    found = diagnose((own, *others), now_unix_s=NOW_UNIX_S)
    return found.members[0]


def cluster(*facts: MemberFacts) -> ClusterState:
    return diagnose(facts, now_unix_s=NOW_UNIX_S).cluster


def absent(host: str = "n2", **changes: Any) -> MemberFacts:
    gone: dict[str, Any] = {"processes": (), "listeners": (), "threads": (), "lock_owner": None}
    return deaf(host, **(gone | {"unit_state": "inactive", "queued_again": ()} | changes))


def test_a_healthy_member_has_read_and_nobody_complains() -> None:
    found = judged(member())
    assert found.state is MemberState.HEALTHY
    assert found.signs == ()
    assert cluster(member("n1"), member("n2"), member("n3")) is ClusterState.HEALTHY


@pytest.mark.parametrize("lacking", ["linearizable", "alarms"])
def test_what_was_not_asked_is_not_healthy(lacking: str) -> None:
    none: dict[str, Any] = {"linearizable": (), "alarms": None}
    assert judged(member(**{lacking: none[lacking]})).state is MemberState.UNKNOWN


def test_without_process_and_listener_it_is_down() -> None:
    found = judged(absent())
    assert found.state is MemberState.DOWN
    assert "no etcd process" in found.evidence
    assert "recover" in found.next_command


def test_an_etcd_with_another_data_folder_than_the_file_says_is_unknown_and_named() -> None:
    old, new = "/var/lib/rancher/rke2/server/db/etcd", "/var/lib/etcd"
    moved = [MemberFacts(host, data_dir=old, other_data_dir=new) for host in IDS]
    found = diagnose(moved, now_unix_s=NOW_UNIX_S)
    assert {one.state for one in found.members} == {MemberState.UNKNOWN}
    assert found.cluster is ClusterState.UNKNOWN
    told = " ".join(found.members[0].evidence)
    assert old in told
    assert new in told
    assert f"etcd_data_dir: {new}" in found.next_command


def test_unknown_listeners_are_not_down() -> None:
    assert judged(absent(listeners=None)).state is not MemberState.DOWN


def test_a_young_silent_process_is_starting_and_may_not_be_ended() -> None:
    young = deaf(
        uptime_ticks=1000 + 30 * 100,
        listeners=(Listener(2379, 4, 812),),
        queued_again=(Listener(2379, 9, 812),),
    )
    found = judged(young)
    assert (found.state, found.signs) == (MemberState.STARTING, ())


def test_an_old_process_whose_peers_are_away_waits_for_them() -> None:
    waiting = deaf(listeners=(Listener(2379, 4, 812),), queued_again=(Listener(2379, 9, 812),))
    found = judged(waiting, absent("n1"), absent("n3"))
    assert (found.state, found.signs) == (MemberState.STARTING, ())


def test_a_stopped_process_is_wedged_whatever_its_age() -> None:
    frozen = deaf(threads=(Thread(812, "T", "do_signal_stop"),), uptime_ticks=1100)
    found = judged(frozen)
    assert (found.state, found.signs) == (MemberState.WEDGED_STOPPED, (Sign.STOPPED,))
    assert any("812" in line for line in found.evidence)


def test_an_old_process_that_takes_no_connection_is_wedged() -> None:
    full = deaf(listeners=(Listener(2380, 7, 812),), queued_again=(Listener(2380, 24, 812),))
    found = judged(full)
    assert (found.state, found.signs) == (MemberState.WEDGED_STOPPED, (Sign.QUEUE_GROWS,))
    assert "Recv-Q 7, then 24" in " ".join(found.evidence)


def test_who_takes_no_connection_because_its_host_swaps_is_not_ended() -> None:
    """A swapping process can be unresponsive for minutes and still be alive."""
    full: dict[str, Any] = {
        "listeners": (Listener(2380, 7, 812),),
        "queued_again": (Listener(2380, 24, 812),),
    }
    swaps = judged(deaf(**full, io_bytes=(10_000, 90_000)))
    assert (swaps.state, swaps.signs) == (MemberState.WEDGED_UNPROVEN, ())
    assert "it still does disk I/O: the host may be swapping" in swaps.evidence
    assert judged(deaf(**full, io_bytes=(10_000, 10_000))).signs == (Sign.QUEUE_GROWS,)


@pytest.mark.parametrize("later", [7, 3, 0])
def test_a_queue_that_does_not_grow_allows_no_kill(later: int) -> None:
    full = deaf(listeners=(Listener(2380, 7, 812),), queued_again=(Listener(2380, later, 812),))
    found = judged(full)
    assert found.state is MemberState.WEDGED_UNPROVEN
    assert found.signs == ()


PIPE = (Thread(812, "S", "futex_wait_queue"), Thread(820, "S", "anon_pipe_write"))


def test_a_full_log_pipe_that_silences_it_is_a_wedge() -> None:
    stuck = member(threads=PIPE, counters=still(), linearizable=(Try(None, 9.0),))
    found = judged(stuck)
    assert (found.state, found.signs) == (MemberState.WEDGED_LOG_PIPE, (Sign.PIPE_WRITE,))


def test_a_full_log_pipe_beside_answers_is_latent() -> None:
    found = judged(member(threads=PIPE))
    assert found.state is MemberState.LATENT_LOG_PIPE


def test_a_hanging_disk_is_d_and_no_progress() -> None:
    waits = (Thread(812, "S"), Thread(815, "D", "folio_wait_bit"))
    stuck: dict[str, Any] = {
        "threads": waits,
        "counters": still(),
        "linearizable": (Try(None, 9.0),),
    }
    found = judged(member(**stuck, **WATCHED, health=Try(False, 1.0)))
    assert (found.state, found.signs) == (MemberState.WEDGED_DISK, (Sign.DISK_WAIT,))
    assert "storage" in found.next_command


def test_a_slow_disk_in_d_that_makes_progress_is_slow_and_not_wedged() -> None:
    waits = (Thread(812, "S"), Thread(815, "D", "folio_wait_bit"))
    slowly = (counters(0.0), counters(5.0, fsync_count=1003, fsync_sum_s=6.5))
    found = judged(member(threads=waits, counters=slowly, linearizable=(Try(True, 4.0),)))
    assert (found.state, found.signs) == (MemberState.SLOW, ())
    assert "do not restart" in found.next_command


def test_d_alone_with_unknown_counters_allows_no_kill() -> None:
    waits = (Thread(815, "D", "folio_wait_bit"),)
    found = judged(deaf(threads=waits))
    assert found.state is MemberState.WEDGED_UNPROVEN
    assert found.signs == ()


def test_three_full_silences_while_peers_go_on_are_proof() -> None:
    silent = member(counters=still(), linearizable=(Try(None, 9.0),) * 3)
    found = judged(silent)
    assert (found.state, found.signs) == (MemberState.WEDGED, (Sign.THREE_SILENCES,))


@pytest.mark.parametrize(
    ("changes", "peers"),
    [
        ({"linearizable": (Try(None, 9.0),) * 2}, ()),
        ({"linearizable": (Try(None, 6.9),) * 3}, ()),
        ({"counters": (counters(0.0), counters(5.0))}, ()),
        ({"uptime_ticks": 1000 + 100 * 100}, ()),
        ({}, (member("n1", counters=still()), member("n3", counters=still()))),
    ],
    ids=["two tries", "tries that were cut short", "it progresses", "young", "peers stand still"],
)
def test_less_than_proof_is_said_as_such(changes: dict[str, Any], peers: tuple[MemberFacts, ...]) -> None:
    silent = member(**({"counters": still(), "linearizable": (Try(None, 9.0),) * 3} | changes))
    found = judged(silent, *peers)
    assert found.signs == ()
    assert found.state in (MemberState.WEDGED_UNPROVEN, MemberState.UNKNOWN)


def test_on_slow_timing_seven_seconds_of_silence_are_no_silence() -> None:
    """RKE2 and k3s have a 5 s election timeout, so etcd itself waits for 15 s."""
    silent = member(counters=still(), linearizable=(Try(None, 9.0),) * 3, election_timeout_s=5.0)
    assert judged(silent).signs == ()


def test_without_leader_it_answers_and_is_not_wedged() -> None:
    alone = member(
        status=(status("n2", leader=None),),
        health=Try(False, 0.01),
        linearizable=(Try(False, 0.1, "no leader"),),
    )
    found = judged(alone, absent("n1"), absent("n3"))
    assert found.state is MemberState.NO_LEADER
    assert cluster(alone, absent("n1"), absent("n3")) is ClusterState.NO_QUORUM


def test_an_alarm_of_its_own_is_told_from_a_peers() -> None:
    full = member(alarms=((IDS["n2"], Alarm.NOSPACE),))
    other = member("n3", alarms=((IDS["n2"], Alarm.NOSPACE),))
    assert judged(full, other).state is MemberState.NOSPACE
    assert judged(other, full).state is MemberState.HEALTHY
    assert cluster(full, other) is ClusterState.READ_ONLY


def test_a_hash_that_differs_at_one_revision_is_corruption() -> None:
    facts = [member(n, hashes=(Hash(70, 1),)) for n in ("n1", "n3")]
    odd = member("n2", hashes=(Hash(70, 2),))
    found = diagnose((odd, *facts), now_unix_s=NOW_UNIX_S)
    assert [one.state for one in found.members] == [
        MemberState.CORRUPT,
        MemberState.HEALTHY,
        MemberState.HEALTHY,
    ]
    assert found.cluster is ClusterState.CORRUPT


def test_hashes_of_different_revisions_say_nothing() -> None:
    odd = member("n2", hashes=(Hash(71, 2),))
    found = judged(odd, member("n1", hashes=(Hash(70, 1),)), member("n3", hashes=(Hash(70, 1),)))
    assert found.state is MemberState.HEALTHY


def test_a_crash_loop_over_the_raft_log_is_named() -> None:
    line = "panic: tocommit(107) is out of range [lastIndex(96)]"
    found = judged(absent(log_tail=("restart", line), restarts=12))
    assert found.state is MemberState.BAD_RAFT_LOG
    assert line in found.evidence


GONE = Certificate("served:2379", NOW_UNIX_S - 9e7, NOW_UNIX_S - 60.0)


def test_an_expired_certificate_that_is_served() -> None:
    found = judged(deaf(certificates=(GONE,)))
    assert found.state is MemberState.CERTIFICATE_EXPIRED
    assert "no restart helps" in found.next_command


def test_an_expired_file_that_nobody_uses_is_not_the_cause() -> None:
    left = replace(GONE, where="/etc/kubernetes/pki/old.crt")
    assert judged(member(certificates=(left,))).state is MemberState.HEALTHY


def test_a_clock_of_its_own() -> None:
    found = judged(member(clock_offset_s=4.2))
    assert found.state is MemberState.CLOCK_SKEW
    assert "+4.2 s" in found.evidence[0]


@pytest.mark.parametrize(("wrong_by_s", "ended"), [(-1e8, False), (1e8, True)])
def test_certificates_end_by_the_clocks_of_the_members(wrong_by_s: float, ended: bool) -> None:
    """The local clock may be years off on a machine that was powered down for long."""
    papers = (Certificate("served:2379", 0.0, NOW_UNIX_S + (-1.0 if ended else 1.0) * 1e7),)
    facts = [member(name, clock_offset_s=wrong_by_s, certificates=papers) for name in IDS]
    found = diagnose(facts, now_unix_s=NOW_UNIX_S - wrong_by_s)
    state = MemberState.CERTIFICATE_EXPIRED if ended else MemberState.HEALTHY
    assert {one.state for one in found.members} == {state}


def test_where_the_askers_clock_is_the_wrong_one_nobody_is_skewed() -> None:
    facts = [member(name, clock_offset_s=400.0) for name in IDS]
    found = diagnose(facts, now_unix_s=NOW_UNIX_S)
    assert {one.state for one in found.members} == {MemberState.HEALTHY}


def test_two_clusters_are_a_split_and_nothing_is_automatic() -> None:
    other = member("n3", status=(status("n3", cluster_id="c2"),))
    found = diagnose((member("n1"), member("n2"), other), now_unix_s=NOW_UNIX_S)
    assert found.cluster is ClusterState.SPLIT
    assert {one.state for one in found.members} == {MemberState.SPLIT}
    assert "stressor recover" not in found.next_command


def test_lists_without_a_common_member_are_a_split() -> None:
    strangers = tuple(replace(one, member_id=f"9{one.member_id}") for one in LIST)
    assert cluster(member("n1"), member("n2", members=strangers)) is ClusterState.SPLIT


def test_complaint_37_a_leftover_that_holds_the_lock_is_named_by_pid() -> None:
    twins = (Executable(812, "/usr/local/bin/etcd", 1000), Executable(990, "/usr/bin/etcd", 9000))
    line = "listen tcp 127.0.0.1:2379: bind: address already in use"
    found = judged(member(processes=twins, log_tail=(line,)))
    assert found.state is MemberState.LEFTOVER_TWIN
    assert "pid 812 holds the lock on the db" in found.evidence


def test_a_voter_that_never_started_is_a_cause_of_its_own() -> None:
    added = ListedMember("44", "", ("https://10.0.0.99:2380",))
    facts = [member(name, members=(*LIST, added)) for name in IDS]
    found = diagnose(facts, now_unix_s=NOW_UNIX_S)
    assert found.voters == 4
    assert any("never started" in cause and "10.0.0.99" in cause for cause in found.causes)


def test_a_learner_has_no_vote() -> None:
    learner = ListedMember("44", "n4", ("https://10.0.0.4:2380",), is_learner=True)
    facts = [member(name, members=(*LIST, learner)) for name in IDS]
    found = diagnose(facts, now_unix_s=NOW_UNIX_S)
    assert found.voters == 3
    assert any("learner" in cause for cause in found.causes)


def test_a_host_that_cannot_be_asked_is_unknown_and_says_why() -> None:
    found = judged(MemberFacts("n2", problem="no route to host"))
    assert found.state is MemberState.UNKNOWN
    assert found.evidence == ("no route to host",)


FIELDS = (
    "threads",
    "threads_again",
    "queued_again",
    "listeners",
    "counters",
    "linearizable",
    "processes",
    "uptime_ticks",
    "disk",
    "watched_s",
)
WEDGES = (
    deaf(listeners=(Listener(2380, 7, 812),), queued_again=(Listener(2380, 24, 812),)),
    member(threads=PIPE, counters=still(), linearizable=(Try(None, 9.0),)),
    member(threads=(Thread(815, "D"),), counters=still(), linearizable=(Try(None, 9.0),), **WATCHED),
    member(counters=still(), linearizable=(Try(None, 9.0),) * 3),
)


@pytest.mark.parametrize(("wedge", "lost"), list(product(range(len(WEDGES)), FIELDS)))
def test_with_one_fact_missing_nothing_is_killed_without_a_sign(wedge: int, lost: str) -> None:
    """Evidence is reported only if every fact that it depends on is present."""
    none: dict[str, Any] = {"counters": (), "linearizable": ()}
    change: dict[str, Any] = {lost: none.get(lost)}
    own = replace(WEDGES[wedge], **change)
    found = judged(own)
    needs = {
        Sign.QUEUE_GROWS: {"listeners", "queued_again", "uptime_ticks", "processes"},
        Sign.PIPE_WRITE: {"threads", "threads_again"},
        Sign.DISK_WAIT: {"threads", "threads_again", "counters", "disk", "watched_s"},
        Sign.THREE_SILENCES: {"linearizable", "uptime_ticks", "processes", "counters"},
        Sign.STOPPED: {"threads"},
    }
    assert all(lost not in needs[sign] for sign in found.signs), (found, lost)


@given(
    st.lists(st.sampled_from([0.02, 0.3, 2.0, 6.5]), min_size=1, max_size=3),
    st.integers(min_value=1, max_value=90),
    st.booleans(),
)
@settings(max_examples=30, deadline=None)
def test_slow_is_never_called_wedged(took_s: list[float], fsyncs: int, in_d: bool) -> None:
    """A member that progresses and responds is not wedged, however slowly it does so."""
    moving = (
        counters(0.0),
        counters(5.0, fsync_count=1000 + fsyncs, fsync_sum_s=2.0 + 4.9),
    )
    threads = (Thread(812, "S"), Thread(815, "D" if in_d else "S", "folio_wait_bit" * in_d))
    own = member(
        threads=threads,
        counters=moving,
        linearizable=tuple(Try(True, one) for one in took_s),
    )
    found = judged(own)
    assert not str(found.state).startswith("wedged")
    assert found.signs == ()
