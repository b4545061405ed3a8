"""Each diagnosis rule, and the conditions that must never allow a kill."""

from dataclasses import replace
from itertools import product
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.model.diagnosis import ClusterState, MemberFinding, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import (
    Alarm,
    Certificate,
    KeyValueHash,
    ListedMember,
    Listener,
    ProcessInfo,
    RequestResult,
    ThreadState,
)
from tests.support.etcd_members import (
    IDLE_DISK,
    IDS,
    MEMBER_LIST,
    NOW_UNIX_S,
    make_counters,
    make_frozen_counters,
    make_member,
    make_status,
    make_unresponsive_member,
)


def diagnose_member(facts: MemberFacts, *peers: MemberFacts) -> MemberFinding:
    """Diagnose `facts` with two healthy peers, unless others are given."""
    others = peers or (make_member("n1"), make_member("n3"))
    diagnosis = diagnose_cluster((facts, *others), now_unix_s=NOW_UNIX_S)
    return diagnosis.members[0]


def get_cluster_state(*facts: MemberFacts) -> ClusterState:
    return diagnose_cluster(facts, now_unix_s=NOW_UNIX_S).cluster


def make_absent_member(host: str = "n2", **changes: Any) -> MemberFacts:
    no_process: dict[str, Any] = {"processes": (), "listeners": (), "threads": (), "lock_owner": None}
    return make_unresponsive_member(host, **(no_process | {"unit_state": "inactive", "queued_again": ()} | changes))


def test_member_with_successful_read_and_no_alarm_is_healthy() -> None:
    result = diagnose_member(make_member())
    assert result.state is MemberState.HEALTHY
    assert result.kill_evidence == ()
    assert get_cluster_state(make_member("n1"), make_member("n2"), make_member("n3")) is ClusterState.HEALTHY


@pytest.mark.parametrize("lacking", ["linearizable", "alarms"])
def test_missing_read_or_alarm_list_gives_unknown(lacking: str) -> None:
    none: dict[str, Any] = {"linearizable": (), "alarms": None}
    assert diagnose_member(make_member(**{lacking: none[lacking]})).state is MemberState.UNKNOWN


def test_member_without_process_and_listener_is_down() -> None:
    result = diagnose_member(make_absent_member())
    assert result.state is MemberState.DOWN
    assert "no etcd process" in result.evidence
    assert "recover" in result.next_command


def test_data_dir_mismatch_is_unknown_and_names_both_directories() -> None:
    old, new = "/var/lib/rancher/rke2/server/db/etcd", "/var/lib/etcd"
    moved = [MemberFacts(host, data_dir=old, other_data_dir=new) for host in IDS]
    result = diagnose_cluster(moved, now_unix_s=NOW_UNIX_S)
    assert {finding.state for finding in result.members} == {MemberState.UNKNOWN}
    assert result.cluster is ClusterState.UNKNOWN
    evidence = " ".join(result.members[0].evidence)
    assert old in evidence
    assert new in evidence
    assert f"etcd_data_dir: {new}" in result.next_command


def test_unknown_listeners_are_not_down() -> None:
    assert diagnose_member(make_absent_member(listeners=None)).state is not MemberState.DOWN


def test_young_unresponsive_process_is_starting_and_not_killable() -> None:
    young = make_unresponsive_member(
        uptime_ticks=1000 + 30 * 100, listeners=(Listener(2379, 4, 812),), queued_again=(Listener(2379, 9, 812),)
    )
    result = diagnose_member(young)
    assert (result.state, result.kill_evidence) == (MemberState.STARTING, ())


def test_old_unresponsive_process_with_absent_peers_is_starting() -> None:
    waiting = make_unresponsive_member(listeners=(Listener(2379, 4, 812),), queued_again=(Listener(2379, 9, 812),))
    result = diagnose_member(waiting, make_absent_member("n1"), make_absent_member("n3"))
    assert (result.state, result.kill_evidence) == (MemberState.STARTING, ())


def test_a_stopped_process_is_wedged_whatever_its_age() -> None:
    frozen = make_unresponsive_member(threads=(ThreadState(812, "T", "do_signal_stop"),), uptime_ticks=1100)
    result = diagnose_member(frozen)
    assert (result.state, result.kill_evidence) == (MemberState.WEDGED_STOPPED, (WedgeEvidence.STOPPED,))
    assert any("812" in line for line in result.evidence)


def test_old_process_with_growing_accept_queue_is_wedged() -> None:
    full = make_unresponsive_member(listeners=(Listener(2380, 7, 812),), queued_again=(Listener(2380, 24, 812),))
    result = diagnose_member(full)
    assert (result.state, result.kill_evidence) == (MemberState.WEDGED_STOPPED, (WedgeEvidence.QUEUE_GROWS,))
    assert "Recv-Q 7, then 24" in " ".join(result.evidence)


def test_growing_accept_queue_with_disk_io_is_not_killable() -> None:
    """A swapping process can be unresponsive for minutes and still be alive."""
    full: dict[str, Any] = {"listeners": (Listener(2380, 7, 812),), "queued_again": (Listener(2380, 24, 812),)}
    swaps = diagnose_member(make_unresponsive_member(**full, io_bytes=(10_000, 90_000)))
    assert (swaps.state, swaps.kill_evidence) == (MemberState.WEDGED_UNPROVEN, ())
    assert "it still does disk I/O: the host may be swapping" in swaps.evidence
    assert diagnose_member(make_unresponsive_member(**full, io_bytes=(10_000, 10_000))).kill_evidence == (
        WedgeEvidence.QUEUE_GROWS,
    )


@pytest.mark.parametrize("later", [7, 3, 0])
def test_a_queue_that_does_not_grow_allows_no_kill(later: int) -> None:
    full = make_unresponsive_member(listeners=(Listener(2380, 7, 812),), queued_again=(Listener(2380, later, 812),))
    result = diagnose_member(full)
    assert result.state is MemberState.WEDGED_UNPROVEN
    assert result.kill_evidence == ()


PIPE = (ThreadState(812, "S", "futex_wait_queue"), ThreadState(820, "S", "anon_pipe_write"))


def test_full_log_pipe_with_read_timeout_is_wedged() -> None:
    stuck = make_member(threads=PIPE, counters=make_frozen_counters(), linearizable=(RequestResult(None, 9.0),))
    result = diagnose_member(stuck)
    assert (result.state, result.kill_evidence) == (MemberState.WEDGED_LOG_PIPE, (WedgeEvidence.PIPE_WRITE,))


def test_full_log_pipe_with_successful_reads_is_latent() -> None:
    result = diagnose_member(make_member(threads=PIPE))
    assert result.state is MemberState.LATENT_LOG_PIPE


def test_disk_wait_without_progress_is_a_hung_disk() -> None:
    waits = (ThreadState(812, "S"), ThreadState(815, "D", "folio_wait_bit"))
    stuck: dict[str, Any] = {
        "threads": waits,
        "counters": make_frozen_counters(),
        "linearizable": (RequestResult(None, 9.0),),
    }
    result = diagnose_member(make_member(**stuck, **IDLE_DISK, health=RequestResult(False, 1.0)))
    assert (result.state, result.kill_evidence) == (MemberState.WEDGED_DISK, (WedgeEvidence.DISK_WAIT,))
    assert "storage" in result.next_command


def test_a_slow_disk_in_d_that_makes_progress_is_slow_and_not_wedged() -> None:
    waits = (ThreadState(812, "S"), ThreadState(815, "D", "folio_wait_bit"))
    slowly = (make_counters(0.0), make_counters(5.0, fsync_count=1003, fsync_sum_s=6.5))
    result = diagnose_member(make_member(threads=waits, counters=slowly, linearizable=(RequestResult(True, 4.0),)))
    assert (result.state, result.kill_evidence) == (MemberState.SLOW, ())
    assert "do not restart" in result.next_command


def test_d_alone_with_unknown_counters_allows_no_kill() -> None:
    waits = (ThreadState(815, "D", "folio_wait_bit"),)
    result = diagnose_member(make_unresponsive_member(threads=waits))
    assert result.state is MemberState.WEDGED_UNPROVEN
    assert result.kill_evidence == ()


def test_three_read_timeouts_while_peers_progress_prove_a_wedge() -> None:
    silent = make_member(counters=make_frozen_counters(), linearizable=(RequestResult(None, 9.0),) * 3)
    result = diagnose_member(silent)
    assert (result.state, result.kill_evidence) == (MemberState.WEDGED, (WedgeEvidence.THREE_TIMEOUTS,))


@pytest.mark.parametrize(
    ("changes", "peers"),
    [
        ({"linearizable": (RequestResult(None, 9.0),) * 2}, ()),
        ({"linearizable": (RequestResult(None, 6.9),) * 3}, ()),
        ({"counters": (make_counters(0.0), make_counters(5.0))}, ()),
        ({"uptime_ticks": 1000 + 100 * 100}, ()),
        ({}, (make_member("n1", counters=make_frozen_counters()), make_member("n3", counters=make_frozen_counters()))),
    ],
    ids=["two tries", "tries that were cut short", "it progresses", "young", "peers stand still"],
)
def test_incomplete_proof_gives_no_kill_evidence(changes: dict[str, Any], peers: tuple[MemberFacts, ...]) -> None:
    silent = make_member(
        **({"counters": make_frozen_counters(), "linearizable": (RequestResult(None, 9.0),) * 3} | changes)
    )
    result = diagnose_member(silent, *peers)
    assert result.kill_evidence == ()
    assert result.state in (MemberState.WEDGED_UNPROVEN, MemberState.UNKNOWN)


def test_read_shorter_than_the_request_timeout_is_no_evidence() -> None:
    """RKE2 and k3s have a 5 s election timeout, so etcd itself waits for 15 s."""
    silent = make_member(
        counters=make_frozen_counters(), linearizable=(RequestResult(None, 9.0),) * 3, election_timeout_s=5.0
    )
    assert diagnose_member(silent).kill_evidence == ()


def test_responsive_member_without_leader_is_not_wedged() -> None:
    alone = make_member(
        status=(make_status("n2", leader=None),),
        health=RequestResult(False, 0.01),
        linearizable=(RequestResult(False, 0.1, "no leader"),),
    )
    result = diagnose_member(alone, make_absent_member("n1"), make_absent_member("n3"))
    assert result.state is MemberState.NO_LEADER
    assert get_cluster_state(alone, make_absent_member("n1"), make_absent_member("n3")) is ClusterState.NO_QUORUM


def test_nospace_state_applies_only_to_the_member_that_raised_it() -> None:
    full = make_member(alarms=((IDS["n2"], Alarm.NOSPACE),))
    other = make_member("n3", alarms=((IDS["n2"], Alarm.NOSPACE),))
    assert diagnose_member(full, other).state is MemberState.NOSPACE
    assert diagnose_member(other, full).state is MemberState.HEALTHY
    assert get_cluster_state(full, other) is ClusterState.READ_ONLY


def test_a_hash_that_differs_at_one_revision_is_corruption() -> None:
    facts = [make_member(n, hashes=(KeyValueHash(70, 1),)) for n in ("n1", "n3")]
    odd = make_member("n2", hashes=(KeyValueHash(70, 2),))
    result = diagnose_cluster((odd, *facts), now_unix_s=NOW_UNIX_S)
    assert [finding.state for finding in result.members] == [
        MemberState.CORRUPT,
        MemberState.HEALTHY,
        MemberState.HEALTHY,
    ]
    assert result.cluster is ClusterState.CORRUPT


def test_hashes_of_different_revisions_are_not_compared() -> None:
    odd = make_member("n2", hashes=(KeyValueHash(71, 2),))
    result = diagnose_member(
        odd, make_member("n1", hashes=(KeyValueHash(70, 1),)), make_member("n3", hashes=(KeyValueHash(70, 1),))
    )
    assert result.state is MemberState.HEALTHY


def test_tocommit_panic_is_a_bad_raft_log() -> None:
    line = "panic: tocommit(107) is out of range [lastIndex(96)]"
    result = diagnose_member(make_absent_member(log_tail=("restart", line), restarts=12))
    assert result.state is MemberState.BAD_RAFT_LOG
    assert line in result.evidence


EXPIRED = Certificate("served:2379", NOW_UNIX_S - 9e7, NOW_UNIX_S - 60.0)


def test_served_expired_certificate_sets_the_state() -> None:
    result = diagnose_member(make_unresponsive_member(certificates=(EXPIRED,)))
    assert result.state is MemberState.CERTIFICATE_EXPIRED
    assert "no restart helps" in result.next_command


def test_unused_expired_certificate_file_leaves_the_member_healthy() -> None:
    unused = replace(EXPIRED, where="/etc/kubernetes/pki/old.crt")
    assert diagnose_member(make_member(certificates=(unused,))).state is MemberState.HEALTHY


def test_clock_offset_above_the_limit_is_clock_skew() -> None:
    result = diagnose_member(make_member(clock_offset_s=4.2))
    assert result.state is MemberState.CLOCK_SKEW
    assert "+4.2 s" in result.evidence[0]


@pytest.mark.parametrize(("wrong_by_s", "is_expired"), [(-1e8, False), (1e8, True)])
def test_certificate_expiry_uses_the_members_clocks(wrong_by_s: float, is_expired: bool) -> None:
    """The local clock may be years off on a machine that was powered down for long."""
    certificates = (Certificate("served:2379", 0.0, NOW_UNIX_S + (-1.0 if is_expired else 1.0) * 1e7),)
    facts = [make_member(name, clock_offset_s=wrong_by_s, certificates=certificates) for name in IDS]
    result = diagnose_cluster(facts, now_unix_s=NOW_UNIX_S - wrong_by_s)
    state = MemberState.CERTIFICATE_EXPIRED if is_expired else MemberState.HEALTHY
    assert {finding.state for finding in result.members} == {state}


def test_wrong_local_clock_marks_no_member_as_skewed() -> None:
    facts = [make_member(name, clock_offset_s=400.0) for name in IDS]
    result = diagnose_cluster(facts, now_unix_s=NOW_UNIX_S)
    assert {finding.state for finding in result.members} == {MemberState.HEALTHY}


def test_two_clusters_are_a_split_and_nothing_is_automatic() -> None:
    other = make_member("n3", status=(make_status("n3", cluster_id="c2"),))
    result = diagnose_cluster((make_member("n1"), make_member("n2"), other), now_unix_s=NOW_UNIX_S)
    assert result.cluster is ClusterState.SPLIT
    assert {finding.state for finding in result.members} == {MemberState.SPLIT}
    assert "stressor recover" not in result.next_command


def test_lists_without_a_common_member_are_a_split() -> None:
    strangers = tuple(replace(entry, member_id=f"9{entry.member_id}") for entry in MEMBER_LIST)
    assert get_cluster_state(make_member("n1"), make_member("n2", members=strangers)) is ClusterState.SPLIT


def test_complaint_37_a_leftover_that_holds_the_lock_is_named_by_pid() -> None:
    twins = (ProcessInfo(812, "/usr/local/bin/etcd", 1000), ProcessInfo(990, "/usr/bin/etcd", 9000))
    line = "listen tcp 127.0.0.1:2379: bind: address already in use"
    result = diagnose_member(make_member(processes=twins, log_tail=(line,)))
    assert result.state is MemberState.LEFTOVER_TWIN
    assert "pid 812 holds the lock on the db" in result.evidence


def test_voter_that_never_started_is_reported_as_a_cause() -> None:
    added = ListedMember("44", "", ("https://10.0.0.99:2380",))
    facts = [make_member(name, members=(*MEMBER_LIST, added)) for name in IDS]
    result = diagnose_cluster(facts, now_unix_s=NOW_UNIX_S)
    assert result.voters == 4
    assert any("never started" in cause and "10.0.0.99" in cause for cause in result.causes)


def test_a_learner_has_no_vote() -> None:
    learner = ListedMember("44", "n4", ("https://10.0.0.4:2380",), is_learner=True)
    facts = [make_member(name, members=(*MEMBER_LIST, learner)) for name in IDS]
    result = diagnose_cluster(facts, now_unix_s=NOW_UNIX_S)
    assert result.voters == 3
    assert any("learner" in cause for cause in result.causes)


def test_unreachable_host_is_unknown_with_the_reason() -> None:
    result = diagnose_member(MemberFacts("n2", problem="no route to host"))
    assert result.state is MemberState.UNKNOWN
    assert result.evidence == ("no route to host",)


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
    make_unresponsive_member(listeners=(Listener(2380, 7, 812),), queued_again=(Listener(2380, 24, 812),)),
    make_member(threads=PIPE, counters=make_frozen_counters(), linearizable=(RequestResult(None, 9.0),)),
    make_member(
        threads=(ThreadState(815, "D"),),
        counters=make_frozen_counters(),
        linearizable=(RequestResult(None, 9.0),),
        **IDLE_DISK,
    ),
    make_member(counters=make_frozen_counters(), linearizable=(RequestResult(None, 9.0),) * 3),
)


@pytest.mark.parametrize(("wedge", "lost"), list(product(range(len(WEDGES)), FIELDS)))
def test_kill_evidence_is_dropped_when_a_required_fact_is_missing(wedge: int, lost: str) -> None:
    """Evidence is reported only if every fact that it depends on is present."""
    none: dict[str, Any] = {"counters": (), "linearizable": ()}
    change: dict[str, Any] = {lost: none.get(lost)}
    facts = replace(WEDGES[wedge], **change)
    result = diagnose_member(facts)
    needs = {
        WedgeEvidence.QUEUE_GROWS: {"listeners", "queued_again", "uptime_ticks", "processes"},
        WedgeEvidence.PIPE_WRITE: {"threads", "threads_again"},
        WedgeEvidence.DISK_WAIT: {"threads", "threads_again", "counters", "disk", "watched_s"},
        WedgeEvidence.THREE_TIMEOUTS: {"linearizable", "uptime_ticks", "processes", "counters"},
        WedgeEvidence.STOPPED: {"threads"},
    }
    assert all(lost not in needs[sign] for sign in result.kill_evidence), (result, lost)


@given(
    st.lists(st.sampled_from([0.02, 0.3, 2.0, 6.5]), min_size=1, max_size=3),
    st.integers(min_value=1, max_value=90),
    st.booleans(),
)
@settings(max_examples=30, deadline=None)
def test_slow_is_never_called_wedged(took_s: list[float], fsyncs: int, in_d: bool) -> None:
    """A member that progresses and responds is not wedged, however slowly it does so."""
    moving = (make_counters(0.0), make_counters(5.0, fsync_count=1000 + fsyncs, fsync_sum_s=2.0 + 4.9))
    threads = (ThreadState(812, "S"), ThreadState(815, "D" if in_d else "S", "folio_wait_bit" * in_d))
    facts = make_member(
        threads=threads, counters=moving, linearizable=tuple(RequestResult(True, duration_s) for duration_s in took_s)
    )
    result = diagnose_member(facts)
    assert not str(result.state).startswith("wedged")
    assert result.kill_evidence == ()
