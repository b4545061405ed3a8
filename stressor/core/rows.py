"""Diagnose an etcd cluster: one state per member, and a verdict for the cluster.

A member's state comes from the first rule in RULES that matches its facts. Rules that forbid a kill come before those
that allow one, except where the kernel evidence is unambiguous. A kill needs kernel evidence, or three full-length read
timeouts while peers make progress; a quiet log or any single signal is never enough. Missing facts give "unknown" or
"wedged, not yet proven". docs/diagnosis.md has the table and its sources.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from stressor.core import etcd_log
from stressor.core import symptoms as s
from stressor.core.member import Alarm, MemberFacts, MemberState, Sign
from stressor.core.member_ids import format_member_id
from stressor.core.peer_paths import list_disconnected_peers

SILENCES = 3
"""Linearizable reads that must time out, while peers make progress, to prove that a member is wedged."""
_MORE_URGENT_THAN_TWIN = frozenset(
    {
        MemberState.BAD_RAFT_LOG,
        MemberState.CORRUPT,
        MemberState.NOSPACE,
        MemberState.PARTITIONED,
        MemberState.SLOW,
        MemberState.WEDGED,
    }
)


@dataclass(frozen=True, slots=True)
class Found:
    """A matched rule: the state, its evidence, the evidence that allows a kill, and similar states ruled out."""

    state: MemberState
    evidence: tuple[str, ...]
    signs: tuple[Sign, ...] = ()
    excluded: tuple[str, ...] = ()
    next_command: str = ""  # overrides the state's default step


@dataclass(frozen=True, slots=True)
class Look:
    """One member and its peers. `now_unix_s` is the time against which certificates are checked."""

    own: MemberFacts
    peers: tuple[MemberFacts, ...]
    now_unix_s: float
    odd_hash: str = ""
    skew_s: float | None = None
    down_paths: tuple[tuple[str, str], ...] = ()

    @property
    def peers_progress(self) -> bool:
        return any(s.progresses(peer) for peer in self.peers)

    @property
    def old(self) -> bool:
        """Whether the process is known to be older than any start-up takes."""
        return self.own.age_s is not None and self.own.age_s >= s.YOUNG_S


Row = Callable[[Look], Found | None]


def _misplaced(look: Look) -> Found | None:
    """Detect an etcd on the member's ports that uses another data directory.

    Either the inventory is out of date, or the member is down and another etcd has its ports. The facts cannot
    distinguish the two.
    """
    own = look.own
    if own.other_data_dir is None:
        return None
    there = f"an etcd runs on its ports with the data directory {own.other_data_dir}"
    lines = (there, f"the inventory or lifeline file says {own.data_dir}, which no etcd uses")
    remedy = f"if that etcd is the member of {own.host}, set etcd_data_dir: {own.other_data_dir} in the inventory"
    return Found(MemberState.UNKNOWN, lines, next_command=f"{remedy}, then: stressor preflight")


def _unreadable(look: Look) -> Found | None:
    own = look.own
    asked = (own.listeners, own.processes, own.health)
    if any(one is not None for one in asked) or own.counters or own.status:
        return None
    return Found(MemberState.UNKNOWN, (own.problem or "nothing could be read",))


def _certificate(look: Look) -> Found | None:
    """Detect an expired certificate that is in use: it is served, or the member fails in a way that points to it."""
    own = look.own
    gone = [one for one in own.certificates if one.ends_unix_s <= look.now_unix_s]
    served = any(one.where.startswith("served:") for one in gone)
    complaint = _complaint(own)
    broken = complaint or s.longest_silence_s(own) or _down(look)
    if not gone or not (served or (broken and not s.linearizable_answers(own))):
        return None
    lines = tuple(f"{one.where} expired {utc(one.ends_unix_s)}" for one in gone)
    return Found(MemberState.CERTIFICATE_EXPIRED, (*lines, *_lines(complaint)))


def _complaint(own: MemberFacts) -> str | None:
    """Find a certificate error in the log. Go uses the same text for expired and not yet valid."""
    return s.logged(own, "x509", "expired") or s.logged(own, "certificate", "expired")


def _clock_and_certificates(look: Look) -> Found | None:
    """Detect valid certificates that are rejected because the clock is wrong."""
    complaint = _complaint(look.own)
    if complaint is None or s.linearizable_answers(look.own):
        return None
    found = _skewed(look)
    return None if found is None else Found(found.state, (*found.evidence, complaint))


def _twin(look: Look) -> Found | None:
    """Detect a new etcd that cannot start because an older one holds the port or the data directory.

    The log covers only the time since the running process started, so a bind error came from another process.
    """
    line = s.logged(look.own, "address already in use") or s.logged(look.own, "flocked by another")
    count, owner = len(look.own.processes or ()), look.own.lock_owner
    if owner is None or (line is None and count < 2):
        return None
    several = f"{count} etcd processes" if count > 1 else ""
    holds = f"pid {owner} holds the lock on the db"
    evidence = (*_lines(line), *_lines(several), holds)
    underlying = next(filter(None, (row(look) for row in ROWS[ROWS.index(_twin) + 1 :])), None)
    if underlying is None or underlying.state is MemberState.HEALTHY:
        return Found(MemberState.LEFTOVER_TWIN, evidence)
    if underlying.state in _MORE_URGENT_THAN_TWIN:
        return replace(underlying, evidence=(*underlying.evidence, *evidence))
    also = f"also {underlying.state}: {'; '.join(underlying.evidence)}"
    return Found(MemberState.LEFTOVER_TWIN, (*evidence, also))


def _check_db_lock(look: Look) -> Found | None:
    """Detect a db lock held by a process that is not etcd, such as a backup sidecar."""
    member = look.own
    if member.lock_owner is None or member.processes is None or s.linearizable_answers(member):
        return None
    is_etcd = member.lock_owner in {process.pid for process in member.processes}
    # An etcd that has just exited, or one whose executable has another name.
    may_be_etcd = member.lock_owner_name in ("etcd", "k3s", "k3s-server") or (
        not member.processes and s.listens(member)
    )
    if is_etcd or may_be_etcd or member.status:
        return None
    line = s.logged(member, "file lock") or s.logged(member, "flocked by another")
    evidence = (describe_lock_owner(member), *_lines(line))
    return Found(MemberState.BLOCKED, evidence, excluded=("wedged: etcd waits for the lock",))


def describe_lock_owner(member: MemberFacts) -> str:
    """Name the foreign process that holds the lock on the member's db."""
    name = f" ({member.lock_owner_name})" if member.lock_owner_name else ""
    return f"pid {member.lock_owner}{name}, which is not etcd, holds the lock on the db"


def _raft_log(look: Look) -> Found | None:
    line = s.logged(look.own, "tocommit", "out of range")
    if line is None or s.linearizable_answers(look.own):
        return None
    return Found(MemberState.BAD_RAFT_LOG, (line,))


def _down(look: Look) -> Found | None:
    if not (s.absent(look.own) is True and s.runs(look.own) is False):
        return None
    known = look.own.unit is not None and look.own.unit_state is not None
    unit = f"unit {look.own.unit} is {look.own.unit_state}" if known else ""
    lines = (
        "no listener on its ports",
        "no etcd process",
        *_lines(unit),
        *_describe_exit(look.own),
    )
    return Found(MemberState.DOWN, lines, excluded=("wedged: there is no process",))


def _stopped(look: Look) -> Found | None:
    """Detect a stopped process (state T). Whatever its age, it does nothing until it gets SIGCONT."""
    if s.stopped(look.own) is not True or s.linearizable_answers(look.own):
        return None
    stuck = s.stuck_threads(look.own)
    first = f"all {len(stuck)} threads are stopped: {stuck[0].tid} in {stuck[0].state}"
    wait = f" ({stuck[0].wchan})" if stuck[0].wchan else ""
    return Found(MemberState.WEDGED_STOPPED, (first + wait,), (Sign.STOPPED,))


def _disk(look: Look) -> Found | None:
    """Detect a thread in state D for longer than a slow disk explains.

    One slow fsync can span both scans. An idle member's counters do not move either, but it serves reads.
    """
    own = look.own
    if not s.disk_hangs(own) or s.linearizable_answers(own):
        return None
    idle = s.disk_idle(own)
    slow = "its disk has no I/O in flight" if idle else "a slow disk would have completed a write by now"
    lines = (*_disk_waits(own), _moved(own), *_psi(own))
    return Found(MemberState.WEDGED_DISK, lines, (Sign.DISK_WAIT,), (f"slow: {slow}",))


def _disk_waits(own: MemberFacts) -> tuple[str, ...]:
    waits = s.stuck_threads(own)[:4] if s.in_disk_wait(own) else ()
    return tuple(f"thread {t.tid} in {t.state} ({t.wchan or '?'})" for t in waits)


def _moved(own: MemberFacts) -> str:
    first, last = own.counters[0], own.counters[-1]
    return f"fsync count {last.fsync_count} has not moved for {last.at_s - first.at_s:.1f} s"


def _log_pipe(look: Look) -> Found | None:
    """Detect a thread that is blocked on its log pipe. A member that still serves freezes at the next election."""
    if s.in_pipe_write(look.own) is not True:
        return None
    stuck = [t for t in s.stuck_threads(look.own) if t.wchan.endswith("pipe_write")]
    lines = tuple(f"thread {t.tid} waits in {t.wchan}" for t in stuck[:4])
    if s.linearizable_answers(look.own):
        answers = "linearizable reads succeed"
        return Found(MemberState.LATENT_LOG_PIPE, (*lines, answers), (Sign.PIPE_WRITE,))
    silences = s.linearizable_silences(look.own)
    still = s.frozen(look.own.counters) is True and s.longest_silence_s(look.own) is not None
    if silences == 0 and not still:
        unsure = "unknown whether it serves requests"
        return Found(MemberState.WEDGED_UNPROVEN, (*lines, unsure), (Sign.PIPE_WRITE,))
    told = [_silences(look.own)] + (["its counters do not advance"] if still else [])
    return Found(MemberState.WEDGED_LOG_PIPE, (*lines, *told), (Sign.PIPE_WRITE,))


def _starting(look: Look) -> Found | None:
    """Detect a member that serves nothing yet, and is young or waits for a majority of its peers."""
    age_s = look.own.age_s
    if not s.unserved(look.own) or age_s is None or s.runs(look.own) is not True:
        return None
    away = sum(s.absent(peer) is not False for peer in look.peers)
    lonely = bool(look.peers) and 2 * (away + 1) > len(look.peers) + 1
    if age_s >= s.YOUNG_S and not lonely:
        return None
    lines = [f"its process is {age_s:.0f} s old", "it is listening but not serving yet"]
    lines += [f"{away} of {len(look.peers)} peers are down or unreachable"] if away else []
    return Found(MemberState.STARTING, tuple(lines), excluded=("wedged: it may be waiting for its peers",))


def _not_accepting(look: Look) -> Found | None:
    """Detect an old process whose accept queue grows.

    A runnable process is starved of CPU, and one that still does I/O is swapping. Both count as slow instead.
    """
    works = s.wants_processor(look.own) or s.moves_bytes(look.own)
    deaf = look.old and s.silent(look.own) and not works
    if not (deaf and s.queue_grows(look.own)):
        return None
    later = {one.port: one.queued for one in look.own.queued_again or ()}
    lines = tuple(
        f"port {one.port}: Recv-Q {one.queued}, then {later.get(one.port, 0)}"
        for one in look.own.listeners or ()
        if one.queued
    )
    return Found(MemberState.WEDGED_STOPPED, (*lines, "no request gets a response"), (Sign.QUEUE_GROWS,))


def _proven(look: Look) -> Found | None:
    """Detect a wedge without kernel evidence: three full read timeouts of an old process while peers progress.

    A member that waits for a disk is left to `_check_disk_hang`, because a slow disk also causes timeouts.
    """
    silences = s.linearizable_silences(look.own)
    still = s.frozen(look.own.counters, s.PROOF_SPAN_S) is True
    excused = s.in_disk_wait(look.own) is not False
    if silences < SILENCES or excused or not (look.old and still and look.peers_progress):
        return None
    lines = (_silences(look.own), "its peers make progress and it does not")
    return Found(MemberState.WEDGED, lines, (Sign.THREE_SILENCES,))


def _silences(own: MemberFacts) -> str:
    count, most_s = len(own.linearizable), s.longest_silence_s(own) or 0.0
    reads = "a linearizable read" if count == 1 else f"{count} linearizable reads"
    return f"{reads} timed out after {most_s:.0f} s"


def _corrupt(look: Look) -> Found | None:
    alarmed = _alarmed(look.own, Alarm.CORRUPT)
    if not alarmed and not look.odd_hash:
        return None
    odd = f"its hash {look.odd_hash} differs from the other members'" if look.odd_hash else ""
    return Found(MemberState.CORRUPT, (*(["CORRUPT alarm"] if alarmed else []), *_lines(odd)))


def _no_space(look: Look) -> Found | None:
    # An alarm outlives the member that raised it, and still blocks all writes.
    peer_ids = {status.member_id for peer in look.peers for status in peer.status}
    raised_by = {member_id for member_id, alarm in look.own.alarms or () if alarm is Alarm.NOSPACE}
    if not _alarmed(look.own, Alarm.NOSPACE) and raised_by <= peer_ids:
        return None
    size = [one for one in look.own.counters if one.db_size_bytes is not None]
    used = f"db {size[-1].db_size_bytes} of {size[-1].quota_bytes} bytes" if size else ""
    return Found(MemberState.NOSPACE, ("NOSPACE alarm: writes are refused", *_lines(used)))


def _check_partition(look: Look) -> Found | None:
    """Detect a member that serves no reads because of a broken peer path.

    That includes a member with working paths whose leader keeps being deposed by the cut-off one.
    """
    member = look.own
    if not look.down_paths or s.linearizable_answers(member) or s.has_slow_disk(member):
        return None
    peers = [b if a == member.host else a for a, b in look.down_paths if member.host in (a, b)]
    has_leader = s.has_leader(member)
    is_learner = bool(member.status) and member.status[-1].is_learner
    has_failed_read = s.refusal(member) is not None and not is_learner
    is_cut_off = bool(peers) and (has_leader is False or has_failed_read)
    is_disrupted = has_failed_read and not any(map(s.linearizable_answers, look.peers))
    if not is_cut_off and not is_disrupted:
        return None
    evidence = [f"its peer path to {peer} is down" for peer in peers]
    evidence = evidence or ["a peer path between other members is down"]
    evidence += ["it has no leader"] if has_leader is False else []
    evidence += [_unread(member)] if has_failed_read else []
    mean_s = s.fsync_mean_s(member.counters)
    excluded = () if mean_s is None else (f"slow: an fsync takes {mean_s:.3f} s on average",)
    return Found(MemberState.PARTITIONED, tuple(evidence), excluded=excluded)


def _no_leader(look: Look) -> Found | None:
    if s.has_leader(look.own) is not False:
        return None
    said = {True: "is down", None: "could not be queried"}
    lines = [f"{one.host} {said[s.absent(one)]}" for one in look.peers if s.absent(one) is not False]
    told = ("it responds but has no leader", *lines)
    return Found(MemberState.NO_LEADER, told, excluded=("wedged: it responds immediately",))


def _slow(look: Look) -> Found | None:
    """Detect a member that progresses slowly, is starved of CPU, or waits for a disk that still works."""
    own = look.own
    mean_s, answer_s = s.fsync_mean_s(own.counters), s.slow_answer_s(own)
    slow_disk = mean_s is not None and mean_s > s.SLOW_FSYNC_S
    unheard = s.longest_silence_s(own) is not None and s.linearizable_silences(own) < SILENCES
    error = s.refusal(own)
    gave_up = error is not None and error.took_s > s.SLOW_ANSWER_S
    line = s.logged(own, "slow fdatasync") or s.logged(own, "took too long")
    # One fsync may outlast the observation; the log then shows what the counters cannot. But etcd logs the same lines
    # when the disk hangs.
    stands = s.in_disk_wait(own) is True and s.frozen(own.counters, s.PROOF_SPAN_S) is True
    late = (unheard and _works(own)) or (gave_up and (_works(own) or (bool(line) and not stands)))
    queues = _waits_for_slow_disk(own) and (s.longest_silence_s(own) is not None or gave_up)
    late = late or queues
    if not slow_disk and answer_s is None and not late:
        return None
    told = [f"an fsync takes {mean_s:.3f} s on average"] if mean_s is not None and slow_disk else []
    told += [f"a linearizable read took {answer_s:.1f} s"] if answer_s is not None else []
    told += [_unread(own)] if late else []
    told += _disk_waits(own) if queues else ()
    moves = ["wedged: its counters advance"] if s.progresses(own) else []
    moves += ["wedged: its disk completes writes"] if queues else []
    moves += ["wedged: it is waiting for CPU"] if late and s.wants_processor(own) else []
    return Found(MemberState.SLOW, (*told, *_lines(line)), excluded=tuple(moves))


def _works(own: MemberFacts) -> bool:
    return s.progresses(own) or s.wants_processor(own)


def _waits_for_slow_disk(own: MemberFacts) -> bool:
    return s.in_disk_wait(own) is True and s.disk_works(own) is True


def _unread(own: MemberFacts) -> str:
    """Describe the linearizable reads that failed or timed out."""
    error = s.refusal(own)
    if error is None:
        return _silences(own)
    return f"a linearizable read failed after {error.took_s:.1f} s: {error.detail}"


def _unproven(look: Look) -> Found | None:
    """Detect a member that appears wedged, without proof.

    A read that was cut short does not count while progress is unknown: a slow disk takes as long.
    """
    own = look.own
    deaf = look.old and s.silent(own)
    still = s.frozen(own.counters) is True
    unheard = s.longest_silence_s(own) is not None and (still or s.linearizable_silences(own) > 0)
    left_behind = still and look.peers_progress
    if not (deaf or unheard or (s.refusal(own) is not None and left_behind)):
        return None
    told = [_unread(own)] if own.linearizable else []
    told += ["its peers make progress and it does not"] if left_behind else []
    told += ["none of its endpoints responds"] if deaf else []
    told += ["its counters advance, so a wedge is not proven"] if s.progresses(own) else []
    told += ["it still does disk I/O: the host may be swapping"] if deaf and s.moves_bytes(own) else []
    told += [*_disk_waits(own), "its disk may be slow or hung"] if s.in_disk_wait(own) else []
    return Found(MemberState.WEDGED_UNPROVEN, tuple(told))


def _skewed(look: Look) -> Found | None:
    if look.skew_s is None or abs(look.skew_s) <= s.SKEW_S:
        return None
    text = f"its clock is {look.skew_s:+.1f} s off the other members' (limit {s.SKEW_S:.0f} s)"
    line = s.logged(look.own, "clock difference") or s.logged(look.own, "clock drift")
    return Found(MemberState.CLOCK_SKEW, (text, *_lines(line)))


def _healthy(look: Look) -> Found | None:
    """Match a member that served a linearizable read, has a leader and has no alarm.

    A learner serves no such reads, and is healthy if it follows a leader.
    """
    known = look.own.alarms is not None and s.has_leader(look.own) is True
    if known and look.own.status and look.own.status[-1].is_learner:
        return Found(MemberState.HEALTHY, ("a learner that follows a leader: it has no vote",))
    if not (s.linearizable_answers(look.own) and known):
        return None
    took_s = max(one.took_s for one in look.own.linearizable if one.ok is True)
    return Found(MemberState.HEALTHY, (f"a linearizable read took {took_s:.2f} s", "no alarm"))


ROWS: tuple[Row, ...] = (
    _misplaced,
    _unreadable,
    _certificate,
    _check_db_lock,
    _twin,
    _raft_log,
    _clock_and_certificates,
    _down,
    _stopped,
    _disk,
    _log_pipe,
    _starting,
    _not_accepting,
    _proven,
    _corrupt,
    _no_space,
    _check_partition,
    _no_leader,
    _slow,
    _unproven,
    _skewed,
    _healthy,
)
"""The first match wins."""


def unknown(look: Look) -> Found:
    missing = [
        name
        for name, value in (
            ("listening sockets", look.own.listeners),
            ("processes", look.own.processes),
            ("alarms", look.own.alarms),
            ("a linearizable read", look.own.linearizable or None),
        )
        if value is None
    ]
    told = f"could not determine: {', '.join(missing)}" if missing else "no diagnosis rule matches"
    unread = look.own.linearizable and not s.linearizable_answers(look.own)
    read = _unread(look.own) if unread else ""
    evidence = (told, *_lines(read), *_lines(look.own.problem))
    return Found(MemberState.UNKNOWN, (*evidence, *_describe_exit(look.own)))


def _describe_exit(member: MemberFacts) -> tuple[str, ...]:
    reason = etcd_log.find_exit_reason(member) if s.runs(member) is False else None
    return () if reason is None else (f"log: {reason}",)


def _alarmed(own: MemberFacts, alarm: Alarm) -> bool:
    """Return whether this member raised `alarm`. If its id is unknown, any member counts."""
    mine = own.status[-1].member_id if own.status else None
    return any(a is alarm and mine in (None, who) for who, a in own.alarms or ())


def utc(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%d %H:%M UTC")


def _lines(text: str | None) -> tuple[str, ...]:
    return (text,) if text else ()


def describe_counters(member: MemberFacts, state: MemberState) -> tuple[str, ...]:
    """Return evidence that is shown in any state: restarts, lost peers, late heartbeats."""
    lines = [f"restarted {member.restarts} times"] if member.restarts else []
    lines += [
        f"no connection to member {format_member_id(peer.member_id)} ({peer.name or 'not started'})"
        for peer in list_disconnected_peers(member)
    ]
    late_count = member.counters[-1].heartbeat_failures_count if member.counters else None
    if late_count and state is not MemberState.HEALTHY:
        lines.append(f"heartbeats sent late since it started: {late_count}")
    return tuple(lines)


def _psi(own: MemberFacts) -> tuple[str, ...]:
    ratio = own.psi_io_full_ratio
    if ratio is None or ratio < 0.01:
        return ()
    return (f"{ratio:.0%} of the time all tasks stall on I/O (PSI full)",)
