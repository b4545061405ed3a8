"""Predicates and values derived from `MemberFacts`, used by the diagnosis rules.

None means unknown, and no rule treats it as true or false. docs/diagnosis.md has the sources of the signatures and
limits.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise

from stressor.core.member import (
    Counters,
    Hash,
    ListedMember,
    Listener,
    MemberFacts,
    Status,
    Thread,
    Try,
)

SILENCE_MARGIN_S = 2.0
"""Added to etcd's request timeout. A working etcd returns an error by then, so only a longer wait is evidence."""
YOUNG_S = 120.0
"""A younger process may still be starting: InitialCorruptCheck waits 15 s per unresponsive peer, and a restarted API
server delays the kubelet by 34 s (docs/diagnosis.md)."""
PROOF_SPAN_S = 10.0
"""How long counters must be unchanged to count toward a proof."""
FROZEN_S = 4.0
"""Minimum interval between two samples to conclude "no progress". It spans two 1.5 s fsyncs of a slow disk."""
HANG_S = 30.0
"""The kernel's SCSI and NVMe request timeout. A shorter wait may be one slow fsync."""
SLOW_FSYNC_S = 0.1
"""Limit for the mean WAL fsync duration: ten times the p99 that etcd's FAQ allows."""
SLOW_ANSWER_S = 1.0
"""A linearizable read that takes longer is slow (see Verify in docs/diagnosis.md)."""
SKEW_S = 1.0
"""etcd warns above this offset (rafthttp: "the clock difference against peer ... is too high")."""


def stopped(facts: MemberFacts) -> bool | None:
    """Return whether all threads are stopped, by a signal or the cgroup freezer, in every scan.

    A single thread in state `t` is being traced by a debugger. That is slow, not stopped.
    """
    if not facts.threads:
        return None
    return all(map(_halted, (*facts.threads, *(facts.threads_again or ()))))


def in_disk_wait(facts: MemberFacts) -> bool | None:
    """Return whether the same thread waits for a disk (state D) in both scans."""
    return _stuck(facts, _waits_for_disk)


def disk_works(facts: MemberFacts) -> bool | None:
    """Return whether the data device completed a write between the scans. None if it has no I/O statistics."""
    return None if facts.disk is None else facts.disk[0].write_count < facts.disk[1].write_count


def disk_idle(facts: MemberFacts) -> bool:
    """Return whether the data device completed no write and has no I/O in flight.

    A slow disk would have a request in flight, so an idle one means that the file system is blocking.
    """
    if facts.disk is None:
        return False
    first, last = facts.disk
    # Reads are ignored: a frozen file system can still be read.
    return last.write_count == first.write_count and last.in_flight_count == 0


def disk_hangs(facts: MemberFacts) -> bool:
    """Return whether a thread has waited for the disk longer than a slow disk explains, with no fsync completed."""
    least_s = PROOF_SPAN_S if disk_idle(facts) else HANG_S
    waits = in_disk_wait(facts) is True and not disk_works(facts)
    long = facts.watched_s is not None and facts.watched_s >= least_s
    return waits and long and frozen(facts.counters, least_s) is True


def disk_in_doubt(facts: MemberFacts) -> bool:
    """Return whether another scan is needed to distinguish a slow disk from a hung one."""
    waits = any(map(_waits_for_disk, facts.threads or ())) and in_disk_wait(facts) is not False
    known = linearizable_answers(facts) or disk_works(facts) or disk_hangs(facts)
    return waits and not known and frozen(facts.counters) is not False


def in_pipe_write(facts: MemberFacts) -> bool | None:
    """Return whether the same thread is blocked in pipe_write (or its anon_ and fifo_ variants) in both scans."""
    return _stuck(facts, _writes_to_pipe)


def wants_processor(facts: MemberFacts) -> bool:
    """Return whether a thread is runnable in both scans. An unresponsive, runnable process is starved of CPU."""
    return _stuck(facts, lambda thread: thread.state == "R") is True


def moves_bytes(facts: MemberFacts) -> bool:
    """Return whether the process read from or wrote to a disk between the scans."""
    return facts.io_bytes is not None and facts.io_bytes[0] < facts.io_bytes[1]


def _halted(thread: Thread) -> bool:
    return thread.state in ("T", "t") or thread.wchan.endswith(("refrigerator", "freezer_trap"))


def _waits_for_disk(thread: Thread) -> bool:
    """On a FUSE file system, the thread waits in request_wait_answer instead of state D."""
    return not _halted(thread) and (thread.state == "D" or thread.wchan == "request_wait_answer")


def _writes_to_pipe(thread: Thread) -> bool:
    return thread.wchan.endswith("pipe_write")


def pipe_in_doubt(facts: MemberFacts) -> bool:
    """Return whether a thread entered pipe_write only in the latest scan. Our own read may have made it log."""
    lately = any(map(_writes_to_pipe, facts.threads_again or ()))
    return lately and in_pipe_write(facts) is not True


def _stuck(facts: MemberFacts, test: Callable[[Thread], bool]) -> bool | None:
    """Return None without a second scan: one scan cannot distinguish a brief wait from a lasting one."""
    if not facts.threads or not facts.threads_again:
        return None
    return bool(_both(facts, test))


def _both(facts: MemberFacts, test: Callable[[Thread], bool]) -> tuple[Thread, ...]:
    again = {thread.tid for thread in facts.threads_again or () if test(thread)}
    return tuple(one for one in facts.threads or () if test(one) and one.tid in again)


def stuck_threads(facts: MemberFacts) -> tuple[Thread, ...]:
    """Return the threads that are stopped, or blocked on a disk or pipe in both scans."""
    halted = tuple(filter(_halted, facts.threads or ()))
    return halted or _both(facts, lambda one: _waits_for_disk(one) or _writes_to_pipe(one))


def listens(facts: MemberFacts) -> bool | None:
    """Return whether a socket listens on the client or peer port."""
    if facts.listeners is None:
        return None
    ports = {facts.client_port or 2379, facts.peer_port or 2380}
    return any(listener.port in ports for listener in facts.listeners)


def runs(facts: MemberFacts) -> bool | None:
    return None if facts.processes is None else bool(facts.processes)


def queue_grows(facts: MemberFacts) -> bool:
    """Return whether the accept queue of the peer port grew between the scans.

    The client port is ignored: a starting member accepts only peers until there is a quorum.
    """
    first, later = _waiting(facts, facts.listeners), _waiting(facts, facts.queued_again)
    return 0 < first < later


def _waiting(facts: MemberFacts, listeners: Iterable[Listener] | None) -> int:
    """Sum the accept queues on the peer port, except sockets known to belong to another process."""
    own = {None} | {one.pid for one in facts.processes or ()}
    port = facts.peer_port or 2380
    return sum(one.queued for one in listeners or () if one.port == port and one.pid in own)


def silent(facts: MemberFacts) -> bool:
    """Return whether the member was queried and no endpoint responded."""
    asked = facts.health is not None or bool(facts.serializable)
    answered = facts.health is not None and facts.health.ok is not None
    read = any(one.ok is not None for one in facts.serializable)
    return asked and not answered and not read and not facts.status and not facts.counters


def unserved(facts: MemberFacts) -> bool:
    """Return whether the member serves no clients and has no leader.

    Since etcd 3.6, the monitoring endpoints respond while a member waits for a quorum to start.
    """
    mute = bool(facts.serializable) and not any(one.ok for one in facts.serializable)
    return silent(facts) or (mute and not facts.status and has_leader(facts) is False)


def full_silence_s(facts: MemberFacts) -> float:
    """Return how long a linearizable read must go unanswered to count as evidence."""
    return facts.req_timeout_s + SILENCE_MARGIN_S


def linearizable_silences(facts: MemberFacts) -> int:
    """Count linearizable reads that outlasted etcd's own timeout. Zero if any read got a response, even an error."""
    tries = facts.linearizable
    if any(one.ok is not None for one in tries):
        return 0
    return sum(one.took_s >= full_silence_s(facts) - 0.05 for one in tries)


def longest_silence_s(facts: MemberFacts) -> float | None:
    """Return the longest timed-out linearizable read. None if none was made or any got a response."""
    took = [one.took_s for one in facts.linearizable if one.ok is None]
    return max(took) if took and len(took) == len(facts.linearizable) else None


def refusal(facts: MemberFacts) -> Try | None:
    """Return the last linearizable read that returned an error, unless one succeeded."""
    errors = [one for one in facts.linearizable if one.ok is False]
    return errors[-1] if errors and not linearizable_answers(facts) else None


def linearizable_answers(facts: MemberFacts) -> bool:
    """Return whether a linearizable read succeeded, which requires a quorum."""
    return any(one.ok is True for one in facts.linearizable)


def frozen(counters: Sequence[Counters], least_s: float = FROZEN_S) -> bool | None:
    """Return whether fsync count and applied index are unchanged between the first and last sample.

    None if the samples are less than `min_span_s` apart, the process restarted, or the counters are missing.
    """
    if len(counters) < 2 or counters[-1].at_s - counters[0].at_s < least_s:
        return None
    first, last = counters[0], counters[-1]
    if first.process_start_unix_s != last.process_start_unix_s:
        return None
    pairs = ((first.fsync_count, last.fsync_count), (first.applied_index, last.applied_index))
    known = [(one, other) for one, other in pairs if one is not None and other is not None]
    return all(one == other for one, other in known) if known else None


def progresses(facts: MemberFacts) -> bool:
    """Return whether the applied index or the fsync count advanced."""
    moved = frozen(facts.counters) is False
    indexes = [one.applied_index for one in facts.status]
    return moved or any(later > earlier for earlier, later in pairwise(indexes))


def fsync_mean_s(counters: Sequence[Counters]) -> float | None:
    """Return the mean fsync duration between the first and last sample. None if no fsync completed."""
    if len(counters) < 2:
        return None
    first, last = counters[0], counters[-1]
    if first.process_start_unix_s != last.process_start_unix_s:
        return None
    count = _difference(first.fsync_count, last.fsync_count)
    sum_s = _difference(first.fsync_sum_s, last.fsync_sum_s)
    return None if sum_s is None or not count or count < 0 else sum_s / count


def has_slow_disk(facts: MemberFacts) -> bool:
    """Return whether its WAL fsyncs took longer than SLOW_FSYNC_S on average."""
    return (fsync_mean_s(facts.counters) or 0.0) > SLOW_FSYNC_S


def _difference(first: float | None, last: float | None) -> float | None:
    return None if first is None or last is None else last - first


def has_leader(facts: MemberFacts) -> bool | None:
    """Return whether the member last reported a leader. The report may be from an old term."""
    if facts.status:
        return facts.status[-1].leader is not None
    if facts.counters:
        return facts.counters[-1].has_leader
    errors = [one.detail for one in (facts.health, *facts.linearizable) if one and one.ok is False]
    return False if any("no leader" in detail.casefold() for detail in errors) else None


def slow_answer_s(facts: MemberFacts) -> float | None:
    """Return the duration of the fastest successful linearizable read, if even that was slow.

    The fastest serializable read is subtracted for the comparison, because it measures the network round trip.
    """
    took = [one.took_s for one in facts.linearizable if one.ok is True]
    local = [one.took_s for one in facts.serializable if one.ok is True]
    if not took or min(took) - min(local, default=0.0) <= SLOW_ANSWER_S:
        return None
    return min(took)


def absent(facts: MemberFacts) -> bool | None:
    """Return whether nothing listens on the member's ports. None if the host could not be queried."""
    listening = listens(facts)
    return None if listening is None else not listening


def logged(facts: MemberFacts, *texts: str) -> str | None:
    """Return the last log line that contains all of `texts`, ignoring case."""
    for line in reversed(facts.log_tail or ()):
        if all(text.casefold() in line.casefold() for text in texts):
            return line
    return None


def clusters(facts: Iterable[MemberFacts]) -> frozenset[str]:
    return frozenset(_last(one).cluster_id for one in facts if one.status)


def _last(facts: MemberFacts) -> Status:
    return facts.status[-1]


def disjoint(facts: Iterable[MemberFacts]) -> bool:
    """Return whether two member lists have no member in common."""
    lists = [{one.member_id for one in each.members} for each in facts if each.members]
    return any(not (one & other) for one in lists for other in lists)


def listed(facts: Iterable[MemberFacts]) -> tuple[ListedMember, ...] | None:
    """Return the member list of the member with the highest raft index. Others may be out of date."""
    known = [one for one in facts if one.members is not None]
    if not known:
        return None
    newest = max(known, key=lambda one: one.status[-1].raft_index if one.status else -1)
    return newest.members


def odd_hashes(facts: Sequence[MemberFacts]) -> dict[str, Hash]:
    """Return the hashes that differ from the majority's at the same revision, by host.

    Without a majority, all are returned. Hashes with different compact revisions are not comparable.
    """
    found: dict[str, Hash] = {}
    by_revision: dict[tuple[int, int], list[tuple[str, Hash]]] = {}
    for one in facts:
        for value in one.hashes:
            key = (value.revision, value.compact_revision)
            by_revision.setdefault(key, []).append((one.host, value))
    for rows in by_revision.values():
        found |= _minority(rows)
    return found


def find_uncompared_hosts(facts: Sequence[MemberFacts]) -> tuple[str, ...]:
    """Return the hosts whose hash could not be compared with that of any other member."""
    keys = {member.host: {(value.revision, value.compact_revision) for value in member.hashes} for member in facts}
    return tuple(host for host in keys if not any(keys[host] & keys[other] for other in keys if other != host))


def count_late_heartbeats(facts: MemberFacts) -> int | None:
    """Return how many heartbeats it sent late, as leader, between the first and last scrape."""
    if len(facts.counters) < 2:
        return None
    first, last = facts.counters[0], facts.counters[-1]
    count = _difference(first.heartbeat_failures_count, last.heartbeat_failures_count)
    is_same_process = first.process_start_unix_s == last.process_start_unix_s
    return int(count) if count is not None and is_same_process else None


def _minority(rows: Sequence[tuple[str, Hash]]) -> dict[str, Hash]:
    counts: dict[int, int] = {}
    for _host, value in rows:
        counts[value.hash] = counts.get(value.hash, 0) + 1
    if len(counts) < 2:
        return {}
    most = max(counts.values())
    usual = next((h for h, n in counts.items() if n == most and n * 2 > len(rows)), None)
    return {host: value for host, value in rows if value.hash != usual}
