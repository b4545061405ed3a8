"""Members that resemble a wedged one but must not be killed."""

from dataclasses import replace
from typing import Any

import pytest

from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.model.diagnosis import ClusterState, Diagnosis, MemberFinding, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import (
    Certificate,
    DeviceCounters,
    ListedMember,
    Listener,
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

TIMED_OUT = (RequestResult(None, 9.0),)
QUEUE = (Listener(2380, 7, 812),)
MORE = (Listener(2380, 24, 812),)


def diagnose_all(*facts: MemberFacts) -> Diagnosis:
    return diagnose_cluster(facts, now_unix_s=NOW_UNIX_S)


def diagnose_member(member_facts: MemberFacts, *peers: MemberFacts) -> MemberFinding:
    return diagnose_all(member_facts, *(peers or (make_member("n1"), make_member("n3")))).members[0]


def test_an_idle_member_that_reads_its_disk_is_healthy() -> None:
    """Without writes its counters do not advance, and a thread waits for a page read."""
    waits = (ThreadState(812, "S"), ThreadState(815, "D", "folio_wait_bit"))
    assert diagnose_member(make_member(threads=waits, counters=make_frozen_counters())).state is MemberState.HEALTHY


WAITS = (ThreadState(812, "S"), ThreadState(815, "D", "jbd2_log_wait_commit"))


@pytest.mark.parametrize("reads", [TIMED_OUT, TIMED_OUT * 3, (RequestResult(False, 7.0, "request timed out"),)])
def test_fsync_that_outlasts_all_scans_is_a_slow_disk(reads: tuple[RequestResult, ...]) -> None:
    """No fsync or read completes and the peers progress, but the disk completes writes."""
    works: dict[str, Any] = {"watched_s": 40.0, "disk": (DeviceCounters(70, 900, 3), DeviceCounters(70, 901, 3))}
    still_40_s = (make_counters(0.0), replace(make_counters(0.0), at_s=40.0))
    result = diagnose_member(make_member(threads=WAITS, counters=still_40_s, linearizable=reads, **works))
    assert (result.state, result.kill_evidence) == (MemberState.SLOW, ())
    assert "wedged: its disk completes writes" in result.excluded


READ = (DeviceCounters(7, 9, 0), DeviceCounters(8, 9, 0))
"""A frozen file system can be read."""


@pytest.mark.parametrize("disk", [None, (DeviceCounters(70, 900, 2),) * 2, (DeviceCounters(7, 9, 0),) * 2, READ])
@pytest.mark.parametrize("watched_s", [5.0, 12.0, 29.0, 31.0])
def test_disk_is_hung_only_after_the_time_limit(
    disk: tuple[DeviceCounters, DeviceCounters] | None, watched_s: float
) -> None:
    """The limit is the kernel's 30 s, or 10 s if the disk has no I/O in flight."""
    frozen = (make_counters(0.0), replace(make_counters(0.0), at_s=watched_s))
    changes: dict[str, Any] = {"threads": WAITS, "counters": frozen, "linearizable": TIMED_OUT * 3}
    result = diagnose_member(make_member(**changes, disk=disk, watched_s=watched_s))
    idle = disk is not None and disk[1].in_flight_count == 0
    if watched_s > (10.0 if idle else 30.0):
        assert (result.state, result.kill_evidence) == (MemberState.WEDGED_DISK, (WedgeEvidence.DISK_WAIT,))
    else:
        assert (result.state, result.kill_evidence) == (MemberState.WEDGED_UNPROVEN, ())
        assert "its disk may be slow or hung" in result.evidence


@pytest.mark.parametrize("again", [None, (ThreadState(815, "S"),), (ThreadState(816, "D"),)])
def test_wait_seen_in_only_one_scan_is_no_evidence(again: tuple[ThreadState, ...] | None) -> None:
    once: dict[str, Any] = {"threads": (ThreadState(815, "D"),), "threads_again": again}
    member_facts = make_member(**once, **IDLE_DISK, counters=make_frozen_counters(), linearizable=TIMED_OUT)
    assert diagnose_member(member_facts).kill_evidence == ()
    pipe: dict[str, Any] = {"threads": (ThreadState(815, "S", "anon_pipe_write"),)}
    member_facts = make_member(
        **pipe | {"threads_again": again}, counters=make_frozen_counters(), linearizable=TIMED_OUT
    )
    assert diagnose_member(member_facts).kill_evidence == ()


def test_stop_that_has_ended_is_no_evidence() -> None:
    paused: dict[str, Any] = {"threads": (ThreadState(812, "T"),), "threads_again": (ThreadState(812, "S"),)}
    assert diagnose_member(make_unresponsive_member(**paused)).kill_evidence == ()


def test_one_thread_in_a_debugger_is_no_stopped_process() -> None:
    traced = (ThreadState(812, "t", "ptrace_stop"), ThreadState(813, "S"))
    assert diagnose_member(make_member(threads=traced, linearizable=TIMED_OUT)).kill_evidence == ()


@pytest.mark.parametrize("thread", [ThreadState(812, "D", "__refrigerator"), ThreadState(812, "S", "do_freezer_trap")])
def test_a_frozen_cgroup_is_a_stop_and_no_hanging_disk(thread: ThreadState) -> None:
    result = diagnose_member(make_unresponsive_member(threads=(thread,), counters=make_frozen_counters()))
    assert (result.state, result.kill_evidence) == (MemberState.WEDGED_STOPPED, (WedgeEvidence.STOPPED,))


def test_growing_client_queue_is_no_evidence() -> None:
    """Until there is a quorum, a member that starts accepts peers only."""
    member_facts = make_unresponsive_member(
        listeners=(Listener(2379, 4, 812), Listener(2380, 0, 812)),
        queued_again=(Listener(2379, 99, 812), Listener(2380, 0, 812)),
    )
    assert (diagnose_member(member_facts).state, diagnose_member(member_facts).kill_evidence) == (
        MemberState.WEDGED_UNPROVEN,
        (),
    )


def test_a_port_on_two_addresses_counts_once() -> None:
    """Compared per socket, queues of 3 and 5 would look like growth."""
    both = (Listener(2380, 3, 812), Listener(2380, 5, 812))
    assert diagnose_member(make_unresponsive_member(listeners=both, queued_again=both)).kill_evidence == ()


def test_queue_of_another_process_is_no_evidence() -> None:
    theirs = (replace(QUEUE[0], pid=77), replace(MORE[0], pid=77))
    assert diagnose_member(make_unresponsive_member(listeners=theirs[:1], queued_again=theirs[1:])).kill_evidence == ()


def test_cpu_starved_member_is_slow() -> None:
    busy = (ThreadState(812, "R"), ThreadState(813, "S"))
    result = diagnose_member(make_unresponsive_member(threads=busy, listeners=QUEUE, queued_again=MORE))
    assert (result.state, result.kill_evidence) == (MemberState.SLOW, ())
    assert "wedged: it is waiting for CPU" in result.excluded


def test_timeouts_without_counters_prove_nothing() -> None:
    member_facts = make_member(counters=(), linearizable=TIMED_OUT * 3)
    assert (diagnose_member(member_facts).state, diagnose_member(member_facts).kill_evidence) == (
        MemberState.WEDGED_UNPROVEN,
        (),
    )


def test_read_that_was_cut_short_gives_unknown() -> None:
    """Seen under random load: one scrape, and no time left for the read."""
    result = diagnose_member(make_member(counters=(make_counters(0.0),), linearizable=(RequestResult(None, 4.9),)))
    assert result.state is MemberState.UNKNOWN
    assert "a linearizable read timed out after 5 s" in result.evidence


def test_one_response_cancels_earlier_timeouts() -> None:
    member_facts = make_member(
        counters=make_frozen_counters(), linearizable=(*TIMED_OUT * 3, RequestResult(False, 7.0, "timed out"))
    )
    assert diagnose_member(member_facts).kill_evidence == ()


def test_late_error_from_a_progressing_member_is_slow() -> None:
    late = (RequestResult(False, 7.0, "etcdserver: request timed out"),)
    result = diagnose_member(make_member(linearizable=late))
    assert result.state is MemberState.SLOW
    assert "request timed out" in " ".join(result.evidence)
    still_slow = diagnose_member(
        make_member(linearizable=late, counters=make_frozen_counters(), log_tail=("slow fdatasync took=8s",)),
        make_unresponsive_member("n1"),
    )
    assert still_slow.state is MemberState.SLOW, "one fsync outlasts the observation"
    lagging = diagnose_member(make_member(linearizable=late, counters=make_frozen_counters()))
    assert (lagging.state, lagging.kill_evidence) == (MemberState.WEDGED_UNPROVEN, ())


def test_a_log_line_does_not_make_a_hanging_disk_a_slow_one() -> None:
    """As on the lab, a minute after `lab break diskhang`."""
    late, log = ((RequestResult(False, 8.6, "etcdserver: request timed out"),), ("apply request took too long",))
    member_facts = make_member(linearizable=late, counters=make_frozen_counters(), log_tail=log, threads=WAITS)
    result = diagnose_member(replace(member_facts, disk=None, watched_s=15.9))
    assert (result.state, result.kill_evidence) == (MemberState.WEDGED_UNPROVEN, ())
    assert "its disk may be slow or hung" in result.evidence


def test_network_latency_does_not_make_a_member_slow() -> None:
    far: dict[str, Any] = {"serializable": (RequestResult(True, 1.9),), "linearizable": (RequestResult(True, 2.1),)}
    assert diagnose_member(make_member(**far)).state is MemberState.HEALTHY
    slow = far | {"linearizable": (RequestResult(True, 3.5),)}
    assert diagnose_member(make_member(**slow)).state is MemberState.SLOW


def test_peer_with_incomplete_data_is_not_absent() -> None:
    """Peers with incomplete data are not absent, so the member is not waiting for a quorum."""
    half = {"problem": "no certificate of a client could be read on the host"}
    result = diagnose_member(make_unresponsive_member(), make_member("n1", **half), make_member("n3", **half))
    assert result.state is MemberState.WEDGED_UNPROVEN


def test_a_lock_and_an_old_line_make_no_twin() -> None:
    line = "bind: address already in use"
    assert diagnose_member(make_member(log_tail=(line,), lock_owner=None)).state is MemberState.HEALTHY


def test_learner_with_a_leader_is_healthy() -> None:
    """A learner rejects linearizable reads by design."""
    learner = make_member(
        status=(make_status("n2", is_learner=True),),
        linearizable=(RequestResult(False, 0.01, "etcdserver: rpc not supported for learner"),),
    )
    assert diagnose_member(learner).state is MemberState.HEALTHY


def test_unqueried_voter_makes_the_cluster_unknown() -> None:
    result = diagnose_all(make_member("n1"), make_member("n2"))
    assert result.cluster is ClusterState.UNKNOWN
    assert result.causes == ("member 21 (n3) is a voter and was not queried",)


EXPIRED = Certificate("/etc/kubernetes/pki/x.crt", 0.0, NOW_UNIX_S - 60.0)


def test_expired_file_is_reported_for_a_healthy_member() -> None:
    result = diagnose_all(make_member("n1", certificates=(EXPIRED,)), make_member("n2"), make_member("n3"))
    assert result.cluster is ClusterState.HEALTHY
    assert result.causes == ("n1: /etc/kubernetes/pki/x.crt expired 2027-01-15 07:59 UTC: rotate it",)


def test_certificate_error_with_a_wrong_clock_is_clock_skew() -> None:
    line = "tls: failed to verify certificate: x509: certificate has expired or is not yet valid"
    member_facts = make_unresponsive_member(log_tail=(line,), clock_offset_s=86400.0 * 400)
    result = diagnose_member(member_facts)
    assert result.state is MemberState.CLOCK_SKEW
    assert line in result.evidence


def test_local_clock_breaks_the_tie_between_two_members() -> None:
    result = diagnose_all(make_member("n1", clock_offset_s=0.0), make_member("n2", clock_offset_s=-7.0))
    assert [finding.state for finding in result.members] == [MemberState.HEALTHY, MemberState.CLOCK_SKEW]


def test_a_mistyped_member_takes_the_quorum_and_is_named() -> None:
    typo = ListedMember("44", "", ("https://10.0.0.99:2380",))
    alone = make_member(
        "n1",
        members=(MEMBER_LIST[0], typo),
        status=(make_status("n1", leader=None),),
        linearizable=(RequestResult(False, 7.0, "no leader"),),
    )
    result = diagnose_all(alone)
    assert result.cluster is ClusterState.NO_QUORUM
    assert any("took the quorum" in cause for cause in result.causes)


def test_no_leader_error_alone_sets_the_state() -> None:
    reads = (RequestResult(False, 0.03, "RAFT NO LEADER"),)
    result = diagnose_member(make_member(status=(), counters=(), linearizable=reads))
    assert result.state is MemberState.NO_LEADER


def test_slow_cluster_suggests_abort_before_any_restart() -> None:
    slow = (make_counters(0.0), make_counters(5.0, fsync_count=1003, fsync_sum_s=6.5))
    result = diagnose_all(*(make_member(name, counters=slow) for name in IDS))
    assert result.cluster is ClusterState.DEGRADED
    assert result.next_command.startswith("do not restart it; stop the load: stressor abort")
