"""Predicates and values derived from `MemberFacts`, used by the diagnosis rules.

None means unknown, and no rule treats it as true or false. Timeouts, alarms and flags come from the source of etcd's
server, and from k3s's pkg/etcd and pkg/cluster.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise

from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import (
    TIMEOUT_MARGIN_S,
    KeyValueHash,
    ListedMember,
    Listener,
    MemberCounters,
    RequestResult,
    ThreadState,
)

MAX_STARTUP_S = 120.0
"""A younger process may still be starting: InitialCorruptCheck waits 15 s per unresponsive peer, and a restarted API
server delays the kubelet by 34 s."""
PROOF_SPAN_S = 10.0
"""How long counters must be unchanged to count toward a proof."""
FROZEN_S = 4.0
"""Minimum interval between two samples to conclude "no progress". It spans two 1.5 s fsyncs of a slow disk."""
HANG_S = 30.0
"""The kernel's SCSI and NVMe request timeout. A shorter wait may be one slow fsync."""
SLOW_FSYNC_S = 0.1
"""Limit for the mean WAL fsync duration: ten times the p99 that etcd's FAQ allows."""
SLOW_READ_S = 1.0
"""A linearizable read that takes longer is slow."""
MAX_SKEW_S = 1.0
"""etcd warns above this offset (rafthttp: "the clock difference against peer ... is too high")."""


def is_stopped(facts: MemberFacts) -> bool | None:
    """Return whether all threads are stopped, by a signal or the cgroup freezer, in every scan.

    A single thread in state `t` is being traced by a debugger. That is slow, not stopped.
    """
    if not facts.threads:
        return None
    return all(map(_is_halted, (*facts.threads, *(facts.threads_again or ()))))


def is_in_disk_wait(facts: MemberFacts) -> bool | None:
    """Return whether the same thread waits for a disk (state D) in both scans."""
    return _has_stuck_thread(facts, _is_waiting_for_disk)


def has_disk_wait(facts: MemberFacts) -> bool:
    """Return whether a thread waited for a disk in the first scan."""
    return any(map(_is_waiting_for_disk, facts.threads or ()))


def is_disk_writing(facts: MemberFacts) -> bool | None:
    """Return whether the data device completed a write between the scans. None if it has no I/O statistics."""
    return None if facts.disk is None else facts.disk[0].write_count < facts.disk[1].write_count


def is_disk_idle(facts: MemberFacts) -> bool:
    """Return whether the data device completed no write and has no I/O in flight.

    A slow disk would have a request in flight, so an idle one means that the file system is blocking.
    """
    if facts.disk is None:
        return False
    first, last = facts.disk
    # Reads are ignored: a frozen file system can still be read.
    return last.write_count == first.write_count and last.in_flight_count == 0


def is_disk_hung(facts: MemberFacts) -> bool:
    """Return whether a thread has waited for the disk longer than a slow disk explains, with no fsync completed."""
    min_span_s = PROOF_SPAN_S if is_disk_idle(facts) else HANG_S
    is_waiting = is_in_disk_wait(facts) is True and not is_disk_writing(facts)
    is_long = facts.watched_s is not None and facts.watched_s >= min_span_s
    return is_waiting and is_long and are_counters_frozen(facts.counters, min_span_s) is True


def is_disk_state_unclear(facts: MemberFacts) -> bool:
    """Return whether another scan is needed to distinguish a slow disk from a hung one."""
    is_waiting = has_disk_wait(facts) and is_in_disk_wait(facts) is not False
    is_conclusive = has_linearizable_read(facts) or is_disk_writing(facts) or is_disk_hung(facts)
    return is_waiting and not is_conclusive and are_counters_frozen(facts.counters) is not False


def is_in_pipe_write(facts: MemberFacts) -> bool | None:
    """Return whether the same thread is blocked in pipe_write (or its anon_ and fifo_ variants) in both scans."""
    return _has_stuck_thread(facts, _is_writing_to_pipe)


def is_runnable(facts: MemberFacts) -> bool:
    """Return whether a thread is runnable in both scans. An unresponsive, runnable process is starved of CPU."""
    return _has_stuck_thread(facts, lambda thread: thread.state == "R") is True


def has_disk_io(facts: MemberFacts) -> bool:
    """Return whether the process read from or wrote to a disk between the scans."""
    return facts.io_bytes is not None and facts.io_bytes[0] < facts.io_bytes[1]


def _is_halted(thread: ThreadState) -> bool:
    return thread.state in ("T", "t") or thread.wchan.endswith(("refrigerator", "freezer_trap"))


def _is_waiting_for_disk(thread: ThreadState) -> bool:
    """On a FUSE file system, the thread waits in request_wait_answer instead of state D."""
    return not _is_halted(thread) and (thread.state == "D" or thread.wchan == "request_wait_answer")


def _is_writing_to_pipe(thread: ThreadState) -> bool:
    return thread.wchan.endswith("pipe_write")


def is_pipe_state_unclear(facts: MemberFacts) -> bool:
    """Return whether a thread entered pipe_write only in the latest scan. Our own read may have made it log."""
    is_blocked_now = any(map(_is_writing_to_pipe, facts.threads_again or ()))
    return is_blocked_now and is_in_pipe_write(facts) is not True


def _has_stuck_thread(facts: MemberFacts, test: Callable[[ThreadState], bool]) -> bool | None:
    """Return None without a second scan: one scan cannot distinguish a brief wait from a lasting one."""
    if not facts.threads or not facts.threads_again:
        return None
    return bool(_match_in_both_scans(facts, test))


def _match_in_both_scans(facts: MemberFacts, test: Callable[[ThreadState], bool]) -> tuple[ThreadState, ...]:
    rescan_tids = {thread.tid for thread in facts.threads_again or () if test(thread)}
    return tuple(first for first in facts.threads or () if test(first) and first.tid in rescan_tids)


def list_stuck_threads(facts: MemberFacts) -> tuple[ThreadState, ...]:
    """Return the threads that are stopped, or blocked on a disk or pipe in both scans."""
    halted = tuple(filter(_is_halted, facts.threads or ()))
    return halted or _match_in_both_scans(
        facts, lambda thread: _is_waiting_for_disk(thread) or _is_writing_to_pipe(thread)
    )


def is_listening(facts: MemberFacts) -> bool | None:
    """Return whether a socket listens on the client or peer port."""
    if facts.listeners is None:
        return None
    ports = {facts.client_port or 2379, facts.peer_port or 2380}
    return any(listener.port in ports for listener in facts.listeners)


def is_running(facts: MemberFacts) -> bool | None:
    return None if facts.processes is None else bool(facts.processes)


def is_accept_queue_growing(facts: MemberFacts) -> bool:
    """Return whether the accept queue of the peer port grew between the scans.

    The client port is ignored: a starting member accepts only peers until there is a quorum.
    """
    first, later = _count_queued_peers(facts, facts.listeners), _count_queued_peers(facts, facts.queued_again)
    return 0 < first < later


def _count_queued_peers(facts: MemberFacts, listeners: Iterable[Listener] | None) -> int:
    """Sum the accept queues on the peer port, except sockets known to belong to another process."""
    pids = {None} | {process.pid for process in facts.processes or ()}
    port = facts.peer_port or 2380
    return sum(listener.queued for listener in listeners or () if listener.port == port and listener.pid in pids)


def is_unresponsive(facts: MemberFacts) -> bool:
    """Return whether the member was queried and no endpoint responded."""
    was_queried = facts.health is not None or bool(facts.serializable)
    answered = facts.health is not None and facts.health.ok is not None
    read = any(attempt.ok is not None for attempt in facts.serializable)
    return was_queried and not answered and not read and not facts.status and not facts.counters


def is_not_serving(facts: MemberFacts) -> bool:
    """Return whether the member serves no clients and has no leader.

    Since etcd 3.6, the monitoring endpoints respond while a member waits for a quorum to start.
    """
    has_only_failed_reads = bool(facts.serializable) and not any(attempt.ok for attempt in facts.serializable)
    return is_unresponsive(facts) or (has_only_failed_reads and not facts.status and has_leader(facts) is False)


def get_full_timeout_s(facts: MemberFacts) -> float:
    """Return how long a linearizable read must go unanswered to count as evidence."""
    return facts.req_timeout_s + TIMEOUT_MARGIN_S


def count_read_timeouts(facts: MemberFacts) -> int:
    """Count linearizable reads that outlasted etcd's own timeout. Zero if any read got a response, even an error."""
    attempts = facts.linearizable
    if any(attempt.ok is not None for attempt in attempts):
        return 0
    return sum(attempt.took_s >= get_full_timeout_s(facts) - 0.05 for attempt in attempts)


def get_longest_timeout_s(facts: MemberFacts) -> float | None:
    """Return the longest timed-out linearizable read. None if none was made or any got a response."""
    durations_s = [attempt.took_s for attempt in facts.linearizable if attempt.ok is None]
    return max(durations_s) if durations_s and len(durations_s) == len(facts.linearizable) else None


def get_read_error(facts: MemberFacts) -> RequestResult | None:
    """Return the last linearizable read that returned an error, unless one succeeded."""
    errors = [attempt for attempt in facts.linearizable if attempt.ok is False]
    return errors[-1] if errors and not has_linearizable_read(facts) else None


def has_linearizable_read(facts: MemberFacts) -> bool:
    """Return whether a linearizable read succeeded, which requires a quorum."""
    return any(attempt.ok is True for attempt in facts.linearizable)


def are_counters_frozen(counters: Sequence[MemberCounters], min_span_s: float = FROZEN_S) -> bool | None:
    """Return whether fsync count and applied index are unchanged between the first and last sample.

    None if the samples are less than `min_span_s` apart, the process restarted, or the counters are missing.
    """
    if len(counters) < 2 or counters[-1].at_s - counters[0].at_s < min_span_s:
        return None
    first, last = counters[0], counters[-1]
    if first.process_start_unix_s != last.process_start_unix_s:
        return None
    pairs = ((first.fsync_count, last.fsync_count), (first.applied_index, last.applied_index))
    known = [(before, after) for before, after in pairs if before is not None and after is not None]
    return all(before == after for before, after in known) if known else None


def is_progressing(facts: MemberFacts) -> bool:
    """Return whether the applied index or the fsync count advanced."""
    moved = are_counters_frozen(facts.counters) is False
    indexes = [status.applied_index for status in facts.status]
    return moved or any(later > earlier for earlier, later in pairwise(indexes))


def compute_fsync_mean_s(counters: Sequence[MemberCounters]) -> float | None:
    """Return the mean fsync duration between the first and last sample. None if no fsync completed."""
    if len(counters) < 2:
        return None
    first, last = counters[0], counters[-1]
    if first.process_start_unix_s != last.process_start_unix_s:
        return None
    count = _subtract_optional(first.fsync_count, last.fsync_count)
    sum_s = _subtract_optional(first.fsync_sum_s, last.fsync_sum_s)
    return None if sum_s is None or not count or count < 0 else sum_s / count


def has_slow_disk(facts: MemberFacts) -> bool:
    """Return whether its WAL fsyncs took longer than SLOW_FSYNC_S on average."""
    return (compute_fsync_mean_s(facts.counters) or 0.0) > SLOW_FSYNC_S


def _subtract_optional(first: float | None, last: float | None) -> float | None:
    return None if first is None or last is None else last - first


def has_leader(facts: MemberFacts) -> bool | None:
    """Return whether the member last reported a leader. The report may be from an old term."""
    if facts.status:
        return facts.status[-1].leader is not None
    if facts.counters:
        return facts.counters[-1].has_leader
    errors = [attempt.detail for attempt in (facts.health, *facts.linearizable) if attempt and attempt.ok is False]
    return False if any("no leader" in detail.casefold() for detail in errors) else None


def get_slow_read_s(facts: MemberFacts) -> float | None:
    """Return the duration of the fastest successful linearizable read, if even that was slow.

    The fastest serializable read is subtracted for the comparison, because it measures the network round trip.
    """
    durations_s = [attempt.took_s for attempt in facts.linearizable if attempt.ok is True]
    local = [attempt.took_s for attempt in facts.serializable if attempt.ok is True]
    if not durations_s or min(durations_s) - min(local, default=0.0) <= SLOW_READ_S:
        return None
    return min(durations_s)


def is_absent(facts: MemberFacts) -> bool | None:
    """Return whether nothing listens on the member's ports. None if the host could not be queried."""
    listening = is_listening(facts)
    return None if listening is None else not listening


def find_log_line(facts: MemberFacts, *texts: str) -> str | None:
    """Return the last log line that contains all of `texts`, ignoring case."""
    for line in reversed(facts.log_tail or ()):
        if all(text.casefold() in line.casefold() for text in texts):
            return line
    return None


def find_any_log_line(facts: MemberFacts, *texts: str) -> str | None:
    """Return the last log line with the first of `texts` that the log contains."""
    return next(filter(None, (find_log_line(facts, text) for text in texts)), None)


def list_cluster_ids(facts: Iterable[MemberFacts]) -> frozenset[str]:
    return frozenset(member.status[-1].cluster_id for member in facts if member.status)


def has_disjoint_member_lists(facts: Iterable[MemberFacts]) -> bool:
    """Return whether two member lists have no member in common."""
    lists = [{entry.member_id for entry in member.members} for member in facts if member.members]
    return any(not (ids & other) for ids in lists for other in lists)


def get_member_list(facts: Iterable[MemberFacts]) -> tuple[ListedMember, ...] | None:
    """Return the member list of the member with the highest raft index. Others may be out of date."""
    known = [member for member in facts if member.members is not None]
    if not known:
        return None
    newest = max(known, key=lambda member: member.raft_index)
    return newest.members


def find_divergent_hashes(facts: Sequence[MemberFacts]) -> dict[str, KeyValueHash]:
    """Return the hashes that differ from the majority's at the same revision, by host.

    Without a majority, all are returned. Hashes with different compact revisions are not comparable.
    """
    totals = Counter((value.revision, value.compact_revision) for member in facts for value in member.hashes)
    counts = Counter(value for member in facts for value in member.hashes)
    return {
        member.host: value
        for member in facts
        for value in member.hashes
        if 2 * counts[value] <= totals[value.revision, value.compact_revision]
    }


def find_uncompared_hosts(facts: Sequence[MemberFacts]) -> tuple[str, ...]:
    """Return the hosts whose hash could not be compared with that of any other member."""
    keys = {member.host: {(value.revision, value.compact_revision) for value in member.hashes} for member in facts}
    return tuple(host for host in keys if not any(keys[host] & keys[other] for other in keys if other != host))


def count_late_heartbeats(facts: MemberFacts) -> int | None:
    """Return how many heartbeats it sent late, as leader, between the first and last scrape."""
    if len(facts.counters) < 2:
        return None
    first, last = facts.counters[0], facts.counters[-1]
    count = _subtract_optional(first.heartbeat_failures_count, last.heartbeat_failures_count)
    is_same_process = first.process_start_unix_s == last.process_start_unix_s
    return int(count) if count is not None and is_same_process else None
