"""Single facts about a member, each read off its `MemberFacts`: the columns of the table of states.

None is unknown, and no rule takes it for a yes or a no. Sources of the signatures and limits are
in docs/diagnosis.md.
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
"""Beyond its own limit etcd would have said that it gave up: only then is silence a sign."""
YOUNG_S = 120.0
"""A process below this age may still be starting: InitialCorruptCheck waits 15 s for each silent
peer, a restarted API server keeps the kubelet from a start for 34 s (docs/diagnosis.md)."""
PROOF_SPAN_S = 10.0
"""How long counters have to stand still before that is part of a proof."""
FROZEN_S = 4.0
"""Between two readings of a counter before "no progress" means anything: fsyncs of a slow disk take
1.5 s each, and it still counts two of them."""
HANG_S = 30.0
"""So long the kernel itself waits for a disk before it takes a request for lost (the time-outs of
SCSI and NVMe): what is shorter may be one slow fsync."""
SLOW_FSYNC_S = 0.1
"""Mean of the WAL fsyncs in a window: ten times what etcd's FAQ allows for the 99th percentile."""
SLOW_ANSWER_S = 1.0
"""A linearizable read that takes longer is slow: Verify in docs/diagnosis.md asks for less."""
SKEW_S = 1.0
"""etcd warns of a clock that is further off (rafthttp, "the clock difference against peer ... is
too high", 1 s)."""


def stopped(facts: MemberFacts) -> bool | None:
    """Is the whole process stopped, by a signal or by its cgroup's freezer, and is it still at the
    second look, if there was one? One thread alone is in `t` while a debugger looks at it: that is
    slow, and no stop."""
    if not facts.threads:
        return None
    return all(map(_halted, (*facts.threads, *(facts.threads_again or ()))))


def in_disk_wait(facts: MemberFacts) -> bool | None:
    """Does a thread wait for a disk (D), and still do so at the second look?"""
    return _stuck(facts, _waits_for_disk)


def disk_works(facts: MemberFacts) -> bool | None:
    """Did the device below its data finish a write between the two looks? Then who waits for it
    waits for a slow disk. None: nobody counts what that device does."""
    return None if facts.disk is None else facts.disk[0].write_count < facts.disk[1].write_count


def disk_idle(facts: MemberFacts) -> bool:
    """Had that device nothing to do from the first look to the last? A request of a slow disk would
    still be in flight: so it is the file system that lets nothing through."""
    if facts.disk is None:
        return False
    first, last = facts.disk
    # A read that was done says that the device is well: a frozen file system can be read.
    return last.write_count == first.write_count and last.in_flight_count == 0


def disk_hangs(facts: MemberFacts) -> bool:
    """Does a thread wait for a disk for longer than a slow one takes, and no fsync ends
    meanwhile?"""
    least_s = PROOF_SPAN_S if disk_idle(facts) else HANG_S
    waits = in_disk_wait(facts) is True and not disk_works(facts)
    long = facts.watched_s is not None and facts.watched_s >= least_s
    return waits and long and frozen(facts.counters, least_s) is True


def disk_in_doubt(facts: MemberFacts) -> bool:
    """Does a thread wait for a disk that may be slow, or may hang? Another look can tell."""
    waits = any(map(_waits_for_disk, facts.threads or ())) and in_disk_wait(facts) is not False
    known = linearizable_answers(facts) or disk_works(facts) or disk_hangs(facts)
    return waits and not known and frozen(facts.counters) is not False


def in_pipe_write(facts: MemberFacts) -> bool | None:
    """Does a thread wait for room in a pipe, and still do so at the second look? (pipe_write,
    anon_pipe_write, fifo_pipe_write)"""
    return _stuck(facts, _writes_to_pipe)


def wants_processor(facts: MemberFacts) -> bool:
    """Did it have something to run at both looks? Who is silent and runnable is starved."""
    return _stuck(facts, lambda thread: thread.state == "R") is True


def moves_bytes(facts: MemberFacts) -> bool:
    """Did it read from a disk, or write to one, between the two looks?"""
    return facts.io_bytes is not None and facts.io_bytes[0] < facts.io_bytes[1]


def _halted(thread: Thread) -> bool:
    return thread.state in ("T", "t") or thread.wchan.endswith(("refrigerator", "freezer_trap"))


def _waits_for_disk(thread: Thread) -> bool:
    """Of a file system in user space (FUSE) one waits for the answer of its server."""
    return not _halted(thread) and (thread.state == "D" or thread.wchan == "request_wait_answer")


def _writes_to_pipe(thread: Thread) -> bool:
    return thread.wchan.endswith("pipe_write")


def pipe_in_doubt(facts: MemberFacts) -> bool:
    """Does a thread wait for room in a pipe only since the last look? A read that has to log may
    have brought it there: one more look can tell."""
    lately = any(map(_writes_to_pipe, facts.threads_again or ()))
    return lately and in_pipe_write(facts) is not True


def _stuck(facts: MemberFacts, test: Callable[[Thread], bool]) -> bool | None:
    """None without a second look: one alone cannot tell a moment from a state."""
    if not facts.threads or not facts.threads_again:
        return None
    return bool(_both(facts, test))


def _both(facts: MemberFacts, test: Callable[[Thread], bool]) -> tuple[Thread, ...]:
    again = {thread.tid for thread in facts.threads_again or () if test(thread)}
    return tuple(one for one in facts.threads or () if test(one) and one.tid in again)


def stuck_threads(facts: MemberFacts) -> tuple[Thread, ...]:
    """Those that a kernel sign speaks of."""
    halted = tuple(filter(_halted, facts.threads or ()))
    return halted or _both(facts, lambda one: _waits_for_disk(one) or _writes_to_pipe(one))


def listens(facts: MemberFacts) -> bool | None:
    """Is there a listener on its client or peer port?"""
    if facts.listeners is None:
        return None
    ports = {facts.client_port or 2379, facts.peer_port or 2380}
    return any(listener.port in ports for listener in facts.listeners)


def runs(facts: MemberFacts) -> bool | None:
    """Is there an etcd process?"""
    return None if facts.processes is None else bool(facts.processes)


def queue_grows(facts: MemberFacts) -> bool:
    """Do peers wait to be accepted, and more of them at the second look? On the client port that
    says nothing: until there is a quorum, a member that starts accepts peers only."""
    first, later = _waiting(facts, facts.listeners), _waiting(facts, facts.queued_again)
    return 0 < first < later


def _waiting(facts: MemberFacts, listeners: Iterable[Listener] | None) -> int:
    """On all addresses of the peer port, where it is not known to be somebody else's."""
    own = {None} | {one.pid for one in facts.processes or ()}
    port = facts.peer_port or 2380
    return sum(one.queued for one in listeners or () if one.port == port and one.pid in own)


def silent(facts: MemberFacts) -> bool:
    """Did nothing of it answer, though it was asked?"""
    asked = facts.health is not None or bool(facts.serializable)
    answered = facts.health is not None and facts.health.ok is not None
    read = any(one.ok is not None for one in facts.serializable)
    return asked and not answered and not read and not facts.status and not facts.counters


def unserved(facts: MemberFacts) -> bool:
    """Is nothing served to clients, and no leader known? Since etcd 3.6 the pages for monitoring
    answer in a member that waits for a quorum to start."""
    mute = bool(facts.serializable) and not any(one.ok for one in facts.serializable)
    return silent(facts) or (mute and not facts.status and has_leader(facts) is False)


def full_silence_s(facts: MemberFacts) -> float:
    """From when on the silence of a linearizable read is a sign."""
    return facts.req_timeout_s + SILENCE_MARGIN_S


def linearizable_silences(facts: MemberFacts) -> int:
    """How many linearizable tries got no answer for longer than etcd itself would wait. None counts
    once any was answered, be it with an error."""
    tries = facts.linearizable
    if any(one.ok is not None for one in tries):
        return 0
    return sum(one.took_s >= full_silence_s(facts) - 0.05 for one in tries)


def longest_silence_s(facts: MemberFacts) -> float | None:
    """The longest linearizable try without an answer, long enough to mean something or not; None
    where one was answered, or none was made."""
    took = [one.took_s for one in facts.linearizable if one.ok is None]
    return max(took) if took and len(took) == len(facts.linearizable) else None


def refusal(facts: MemberFacts) -> Try | None:
    """The last linearizable read that was answered with an error, where none was served."""
    errors = [one for one in facts.linearizable if one.ok is False]
    return errors[-1] if errors and not linearizable_answers(facts) else None


def linearizable_answers(facts: MemberFacts) -> bool:
    """Did it serve a linearizable read? Only a member with a quorum behind it can."""
    return any(one.ok is True for one in facts.linearizable)


def frozen(counters: Sequence[Counters], least_s: float = FROZEN_S) -> bool | None:
    """Did neither fsync count nor applied index move between the first and the last reading? None:
    there are no two readings `least_s` apart, the process was replaced, or a counter is missing."""
    if len(counters) < 2 or counters[-1].at_s - counters[0].at_s < least_s:
        return None
    first, last = counters[0], counters[-1]
    if first.process_start_unix_s != last.process_start_unix_s:
        return None
    pairs = ((first.fsync_count, last.fsync_count), (first.applied_index, last.applied_index))
    known = [(one, other) for one, other in pairs if one is not None and other is not None]
    return all(one == other for one, other in known) if known else None


def progresses(facts: MemberFacts) -> bool:
    """Did its applied index or its fsync count move?"""
    moved = frozen(facts.counters) is False
    indexes = [one.applied_index for one in facts.status]
    return moved or any(later > earlier for earlier, later in pairwise(indexes))


def fsync_mean_s(counters: Sequence[Counters]) -> float | None:
    """Mean of the fsyncs between first and last reading. None when none has finished: one in flight
    is invisible until it ends."""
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
    """Does it know a leader, by its newest word? Its own word may be of an old term."""
    if facts.status:
        return facts.status[-1].leader is not None
    if facts.counters:
        return facts.counters[-1].has_leader
    errors = [one.detail for one in (facts.health, *facts.linearizable) if one and one.ok is False]
    return False if any("no leader" in detail.casefold() for detail in errors) else None


def slow_answer_s(facts: MemberFacts) -> float | None:
    """The quickest linearizable read that was answered, when even that was slow. What a read from
    the member's own memory takes is the way there and back, and no slowness of etcd."""
    took = [one.took_s for one in facts.linearizable if one.ok is True]
    local = [one.took_s for one in facts.serializable if one.ok is True]
    if not took or min(took) - min(local, default=0.0) <= SLOW_ANSWER_S:
        return None
    return min(took)


def absent(facts: MemberFacts) -> bool | None:
    """Is nobody there? None: the host could not be asked."""
    listening = listens(facts)
    return None if listening is None else not listening


def logged(facts: MemberFacts, *texts: str) -> str | None:
    """The last line of its log that contains all of `texts` (any case)."""
    for line in reversed(facts.log_tail or ()):
        if all(text.casefold() in line.casefold() for text in texts):
            return line
    return None


def clusters(facts: Iterable[MemberFacts]) -> frozenset[str]:
    """The cluster ids that the members name."""
    return frozenset(_last(one).cluster_id for one in facts if one.status)


def _last(facts: MemberFacts) -> Status:
    return facts.status[-1]


def disjoint(facts: Iterable[MemberFacts]) -> bool:
    """Do two members list members of which none is the same?"""
    lists = [{one.member_id for one in each.members} for each in facts if each.members]
    return any(not (one & other) for one in lists for other in lists)


def listed(facts: Iterable[MemberFacts]) -> tuple[ListedMember, ...] | None:
    """The member list of the member that is furthest in the log: an old term may list old ones."""
    known = [one for one in facts if one.members is not None]
    if not known:
        return None
    newest = max(known, key=lambda one: one.status[-1].raft_index if one.status else -1)
    return newest.members


def odd_hashes(facts: Sequence[MemberFacts]) -> dict[str, Hash]:
    """Host to hash, of those whose hash differs from the majority's at one and the same revision
    (all of them, where there is no majority). Compacted differently is not comparable."""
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
