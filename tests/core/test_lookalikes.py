"""Members that resemble a wedged one but must not be killed."""

from dataclasses import replace
from typing import Any

import pytest

from stressor.core.diagnosis import diagnose
from stressor.core.member import (
    Certificate,
    ClusterState,
    Diagnosis,
    DiskUse,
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

SILENT = (Try(None, 9.0),)
QUEUE = (Listener(2380, 7, 812),)
MORE = (Listener(2380, 24, 812),)


def cluster(*facts: MemberFacts) -> Diagnosis:
    return diagnose(facts, now_unix_s=NOW_UNIX_S)


def judged(own: MemberFacts, *peers: MemberFacts) -> MemberFinding:
    return cluster(own, *(peers or (member("n1"), member("n3")))).members[0]


def test_an_idle_member_that_reads_its_disk_is_healthy() -> None:
    """Without writes its counters do not advance, and a thread waits for a page read."""
    waits = (Thread(812, "S"), Thread(815, "D", "folio_wait_bit"))
    assert judged(member(threads=waits, counters=still())).state is MemberState.HEALTHY


WAITS = (Thread(812, "S"), Thread(815, "D", "jbd2_log_wait_commit"))


@pytest.mark.parametrize("reads", [SILENT, SILENT * 3, (Try(False, 7.0, "request timed out"),)])
def test_one_fsync_that_lasts_longer_than_all_looks_is_a_slow_disk(reads: tuple[Try, ...]) -> None:
    """No fsync or read completes and the peers progress, but the disk completes writes."""
    works: dict[str, Any] = {"watched_s": 40.0, "disk": (DiskUse(70, 900, 3), DiskUse(70, 901, 3))}
    still_40_s = (counters(0.0), replace(counters(0.0), at_s=40.0))
    found = judged(member(threads=WAITS, counters=still_40_s, linearizable=reads, **works))
    assert (found.state, found.signs) == (MemberState.SLOW, ())
    assert "wedged: its disk completes writes" in found.excluded


READ = (DiskUse(7, 9, 0), DiskUse(8, 9, 0))
"""A frozen file system can be read."""


@pytest.mark.parametrize("disk", [None, (DiskUse(70, 900, 2),) * 2, (DiskUse(7, 9, 0),) * 2, READ])
@pytest.mark.parametrize("watched_s", [5.0, 12.0, 29.0, 31.0])
def test_a_disk_hangs_once_no_slow_one_would_take_as_long(
    disk: tuple[DiskUse, DiskUse] | None, watched_s: float
) -> None:
    """The limit is the kernel's 30 s, or 10 s if the disk has no I/O in flight."""
    frozen = (counters(0.0), replace(counters(0.0), at_s=watched_s))
    shown: dict[str, Any] = {"threads": WAITS, "counters": frozen, "linearizable": SILENT * 3}
    found = judged(member(**shown, disk=disk, watched_s=watched_s))
    idle = disk is not None and disk[1].in_flight_count == 0
    if watched_s > (10.0 if idle else 30.0):
        assert (found.state, found.signs) == (MemberState.WEDGED_DISK, (Sign.DISK_WAIT,))
    else:
        assert (found.state, found.signs) == (MemberState.WEDGED_UNPROVEN, ())
        assert "its disk may be slow or hung" in found.evidence


@pytest.mark.parametrize("again", [None, (Thread(815, "S"),), (Thread(816, "D"),)])
def test_what_is_seen_once_is_a_moment_and_no_state(again: tuple[Thread, ...] | None) -> None:
    once: dict[str, Any] = {"threads": (Thread(815, "D"),), "threads_again": again}
    own = member(**once, **WATCHED, counters=still(), linearizable=SILENT)
    assert judged(own).signs == ()
    pipe: dict[str, Any] = {"threads": (Thread(815, "S", "anon_pipe_write"),)}
    own = member(**pipe | {"threads_again": again}, counters=still(), linearizable=SILENT)
    assert judged(own).signs == ()


def test_a_pause_that_is_over_is_no_stop() -> None:
    paused: dict[str, Any] = {"threads": (Thread(812, "T"),), "threads_again": (Thread(812, "S"),)}
    assert judged(deaf(**paused)).signs == ()


def test_one_thread_in_a_debugger_is_no_stopped_process() -> None:
    traced = (Thread(812, "t", "ptrace_stop"), Thread(813, "S"))
    assert judged(member(threads=traced, linearizable=SILENT)).signs == ()


@pytest.mark.parametrize("thread", [Thread(812, "D", "__refrigerator"), Thread(812, "S", "do_freezer_trap")])
def test_a_frozen_cgroup_is_a_stop_and_no_hanging_disk(thread: Thread) -> None:
    found = judged(deaf(threads=(thread,), counters=still()))
    assert (found.state, found.signs) == (MemberState.WEDGED_STOPPED, (Sign.STOPPED,))


def test_clients_that_wait_are_no_sign() -> None:
    """Until there is a quorum, a member that starts accepts peers only."""
    own = deaf(
        listeners=(Listener(2379, 4, 812), Listener(2380, 0, 812)),
        queued_again=(Listener(2379, 99, 812), Listener(2380, 0, 812)),
    )
    assert (judged(own).state, judged(own).signs) == (MemberState.WEDGED_UNPROVEN, ())


def test_a_port_on_two_addresses_counts_once() -> None:
    """Compared per socket, queues of 3 and 5 would look like growth."""
    both = (Listener(2380, 3, 812), Listener(2380, 5, 812))
    assert judged(deaf(listeners=both, queued_again=both)).signs == ()


def test_another_programs_queue_is_not_its_own() -> None:
    theirs = (replace(QUEUE[0], pid=77), replace(MORE[0], pid=77))
    assert judged(deaf(listeners=theirs[:1], queued_again=theirs[1:])).signs == ()


def test_who_gets_no_processor_is_slow() -> None:
    busy = (Thread(812, "R"), Thread(813, "S"))
    found = judged(deaf(threads=busy, listeners=QUEUE, queued_again=MORE))
    assert (found.state, found.signs) == (MemberState.SLOW, ())
    assert "wedged: it is waiting for CPU" in found.excluded


def test_silences_without_known_counters_prove_nothing() -> None:
    own = member(counters=(), linearizable=SILENT * 3)
    assert (judged(own).state, judged(own).signs) == (MemberState.WEDGED_UNPROVEN, ())


def test_a_read_that_was_cut_short_says_nothing_of_a_slow_member() -> None:
    """Seen under random load: one scrape, and no time left for the read."""
    found = judged(member(counters=(counters(0.0),), linearizable=(Try(None, 4.9),)))
    assert found.state is MemberState.UNKNOWN
    assert "a linearizable read timed out after 5 s" in found.evidence


def test_one_answer_undoes_all_silences() -> None:
    own = member(counters=still(), linearizable=(*SILENT * 3, Try(False, 7.0, "timed out")))
    assert judged(own).signs == ()


def test_a_late_error_of_a_member_that_works_is_slowness() -> None:
    late = (Try(False, 7.0, "etcdserver: request timed out"),)
    found = judged(member(linearizable=late))
    assert found.state is MemberState.SLOW
    assert "request timed out" in " ".join(found.evidence)
    still_slow = judged(
        member(linearizable=late, counters=still(), log_tail=("slow fdatasync took=8s",)),
        deaf("n1"),
    )
    assert still_slow.state is MemberState.SLOW, "one fsync outlasts the observation"
    left_behind = judged(member(linearizable=late, counters=still()))
    assert (left_behind.state, left_behind.signs) == (MemberState.WEDGED_UNPROVEN, ())


def test_a_log_line_does_not_make_a_hanging_disk_a_slow_one() -> None:
    """As on the lab, a minute after `lab break diskhang`."""
    late, log = (
        (Try(False, 8.6, "etcdserver: request timed out"),),
        ("apply request took too long",),
    )
    own = member(linearizable=late, counters=still(), log_tail=log, threads=WAITS)
    found = judged(replace(own, disk=None, watched_s=15.9))
    assert (found.state, found.signs) == (MemberState.WEDGED_UNPROVEN, ())
    assert "its disk may be slow or hung" in found.evidence


def test_the_way_to_a_member_is_not_its_slowness() -> None:
    far: dict[str, Any] = {"serializable": (Try(True, 1.9),), "linearizable": (Try(True, 2.1),)}
    assert judged(member(**far)).state is MemberState.HEALTHY
    slow = far | {"linearizable": (Try(True, 3.5),)}
    assert judged(member(**slow)).state is MemberState.SLOW


def test_a_peer_of_which_not_all_was_read_is_not_away() -> None:
    """Peers with incomplete data are not absent, so the member is not waiting for a quorum."""
    half = {"problem": "no certificate of a client could be read on the host"}
    found = judged(deaf(), member("n1", **half), member("n3", **half))
    assert found.state is MemberState.WEDGED_UNPROVEN


def test_a_lock_and_an_old_line_make_no_twin() -> None:
    line = "bind: address already in use"
    assert judged(member(log_tail=(line,), lock_owner=None)).state is MemberState.HEALTHY


def test_a_learner_that_follows_is_well() -> None:
    """A learner rejects linearizable reads by design."""
    learner = member(
        status=(status("n2", is_learner=True),),
        linearizable=(Try(False, 0.01, "etcdserver: rpc not supported for learner"),),
    )
    assert judged(learner).state is MemberState.HEALTHY


def test_voters_that_nobody_asked_are_not_healthy() -> None:
    found = cluster(member("n1"), member("n2"))
    assert found.cluster is ClusterState.UNKNOWN
    assert found.causes == ("member 21 (n3) is a voter and was not queried",)


ENDED = Certificate("/etc/kubernetes/pki/x.crt", 0.0, NOW_UNIX_S - 60.0)


def test_an_ended_file_is_named_though_its_member_is_well() -> None:
    found = cluster(member("n1", certificates=(ENDED,)), member("n2"), member("n3"))
    assert found.cluster is ClusterState.HEALTHY
    assert found.causes == ("n1: /etc/kubernetes/pki/x.crt expired 2027-01-15 07:59 UTC: rotate it",)


def test_certificates_that_only_its_own_clock_takes_for_ended() -> None:
    line = "tls: failed to verify certificate: x509: certificate has expired or is not yet valid"
    own = deaf(log_tail=(line,), clock_offset_s=86400.0 * 400)
    found = judged(own)
    assert found.state is MemberState.CLOCK_SKEW
    assert line in found.evidence


def test_of_two_clocks_ours_says_which_is_wrong() -> None:
    found = cluster(member("n1", clock_offset_s=0.0), member("n2", clock_offset_s=-7.0))
    assert [one.state for one in found.members] == [MemberState.HEALTHY, MemberState.CLOCK_SKEW]


def test_a_mistyped_member_takes_the_quorum_and_is_named() -> None:
    typo = ListedMember("44", "", ("https://10.0.0.99:2380",))
    alone = member(
        "n1",
        members=(LIST[0], typo),
        status=(status("n1", leader=None),),
        linearizable=(Try(False, 7.0, "no leader"),),
    )
    found = cluster(alone)
    assert found.cluster is ClusterState.NO_QUORUM
    assert any("took the quorum" in cause for cause in found.causes)


def test_an_error_alone_says_that_there_is_no_leader() -> None:
    told = (Try(False, 0.03, "RAFT NO LEADER"),)
    found = judged(member(status=(), counters=(), linearizable=told))
    assert found.state is MemberState.NO_LEADER


def test_a_slow_cluster_is_relieved_before_anything_is_restarted() -> None:
    slow = (counters(0.0), counters(5.0, fsync_count=1003, fsync_sum_s=6.5))
    found = cluster(*(member(name, counters=slow) for name in IDS))
    assert found.cluster is ClusterState.DEGRADED
    assert found.next_command.startswith("do not restart it; stop the load: stressor abort")
