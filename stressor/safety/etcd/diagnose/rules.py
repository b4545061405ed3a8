"""The rules that map an etcd member's facts to its state.

A member's state comes from the first rule in RULES that matches its facts. Rules that forbid a kill come before those
that allow one, except where the kernel evidence is unambiguous. A kill needs kernel evidence, or three full-length read
timeouts while peers make progress; a quiet log or any single signal is never enough. Missing facts give "unknown" or
"wedged, not yet proven". docs/etcd-diagnosis.md has the table.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from stressor.safety.etcd.diagnose import log, symptoms
from stressor.safety.etcd.diagnose.peer_paths import list_disconnected_peers
from stressor.safety.etcd.model.diagnosis import MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import DataKind, MemberFacts
from stressor.safety.etcd.model.member_ids import format_member_id
from stressor.safety.etcd.model.readings import Alarm

PROOF_TIMEOUT_COUNT = 3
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
class RuleMatch:
    """A matched rule: the state, its evidence, the evidence that allows a kill, and similar states ruled out."""

    state: MemberState
    evidence: tuple[str, ...]
    kill_evidence: tuple[WedgeEvidence, ...] = ()
    excluded: tuple[str, ...] = ()
    next_command: str = ""  # overrides the state's default step


@dataclass(frozen=True, slots=True)
class RuleInput:
    """One member and its peers. `now_unix_s` is the time against which certificates are checked."""

    member: MemberFacts
    peers: tuple[MemberFacts, ...]
    now_unix_s: float
    divergent_hash: str = ""
    skew_s: float | None = None
    down_paths: tuple[tuple[str, str], ...] = ()

    @property
    def has_progressing_peer(self) -> bool:
        return any(symptoms.is_progressing(peer) for peer in self.peers)

    @property
    def is_old(self) -> bool:
        """Whether the process is known to be older than any start-up takes."""
        return self.member.age_s is not None and self.member.age_s >= symptoms.MAX_STARTUP_S


Rule = Callable[[RuleInput], RuleMatch | None]


def _check_data_dir_mismatch(context: RuleInput) -> RuleMatch | None:
    """Detect an etcd on the member's ports that uses another data directory.

    Either the inventory is out of date, or the member is down and another etcd has its ports. The facts cannot
    distinguish the two.
    """
    member = context.member
    if member.other_data_dir is None:
        return None
    running = f"an etcd runs on its ports with the data directory {member.other_data_dir}"
    lines = (running, f"the inventory or lifeline file says {member.data_dir}, which no etcd uses")
    remedy = f"if that etcd is the member of {member.host}, set etcd_data_dir: {member.other_data_dir} in the inventory"
    return RuleMatch(MemberState.UNKNOWN, lines, next_command=f"{remedy}, then: stressor preflight")


def _check_other_datastore(context: RuleInput) -> RuleMatch | None:
    datastore = context.member.other_datastore
    if datastore is None:
        return None
    return RuleMatch(MemberState.NO_ETCD, (f"this k3s server has no embedded etcd: it uses {datastore}",))


def _check_other_data(context: RuleInput) -> RuleMatch | None:
    """Detect an etcd that runs without this cluster's data. Its responses were dropped, so no later rule applies."""
    member = context.member
    is_foreign = member.data.needs_set_aside and member.data.kind in (DataKind.EMPTY, DataKind.OTHER_CLUSTER)
    if not is_foreign or symptoms.is_running(member) is False:
        return None
    return RuleMatch(MemberState.OTHER_DATA, (describe_other_data(member),))


def describe_other_data(member: MemberFacts) -> str:
    """Describe the data of a member that is empty, or holds another cluster."""
    data = member.data
    if data.kind is DataKind.EMPTY:
        return "it has no keys"
    if data.cluster_uid is None:
        return f"it has no namespace kube-system, at revision {data.revision}"
    return f"its namespace kube-system has another UID, {data.cluster_uid}, at revision {data.revision}"


def _check_unreadable(context: RuleInput) -> RuleMatch | None:
    member = context.member
    responses = (member.listeners, member.processes, member.health)
    if any(response is not None for response in responses) or member.counters or member.status:
        return None
    return RuleMatch(MemberState.UNKNOWN, (member.problem or "nothing could be read",))


def _check_expired_certificate(context: RuleInput) -> RuleMatch | None:
    """Detect an expired certificate that is in use: it is served, or the member fails in a way that points to it."""
    member = context.member
    expired = [certificate for certificate in member.certificates if certificate.ends_unix_s <= context.now_unix_s]
    is_served = any(certificate.where.startswith("served:") for certificate in expired)
    log_error = _find_certificate_error(member)
    is_failing = log_error or symptoms.get_longest_timeout_s(member) or _check_down(context)
    if not expired or not (is_served or (is_failing and not symptoms.has_linearizable_read(member))):
        return None
    lines = tuple(f"{certificate.where} expired {format_utc_time(certificate.ends_unix_s)}" for certificate in expired)
    return RuleMatch(MemberState.CERTIFICATE_EXPIRED, (*lines, *_as_lines(log_error)))


def _find_certificate_error(member: MemberFacts) -> str | None:
    """Find a certificate error in the log. Go uses the same text for expired and not yet valid."""
    return symptoms.find_log_line(member, "x509", "expired") or symptoms.find_log_line(member, "certificate", "expired")


def _check_clock_rejecting_certificates(context: RuleInput) -> RuleMatch | None:
    """Detect valid certificates that are rejected because the clock is wrong."""
    log_error = _find_certificate_error(context.member)
    if log_error is None or symptoms.has_linearizable_read(context.member):
        return None
    skew_match = _check_clock_skew(context)
    return None if skew_match is None else RuleMatch(skew_match.state, (*skew_match.evidence, log_error))


def _check_leftover_twin(context: RuleInput) -> RuleMatch | None:
    """Detect a new etcd that cannot start because an older one holds the port or the data directory.

    The log covers only the time since the running process started, so a bind error came from another process.
    """
    line = symptoms.find_any_log_line(context.member, "address already in use", "flocked by another")
    count, owner = len(context.member.processes or ()), context.member.lock_owner
    if owner is None or (line is None and count < 2):
        return None
    count_line = f"{count} etcd processes" if count > 1 else ""
    lock_line = f"pid {owner} holds the lock on the db"
    evidence = _as_lines(line, count_line, lock_line)
    underlying = next(filter(None, (rule(context) for rule in RULES[RULES.index(_check_leftover_twin) + 1 :])), None)
    if underlying is None or underlying.state is MemberState.HEALTHY:
        return RuleMatch(MemberState.LEFTOVER_TWIN, evidence)
    if underlying.state in _MORE_URGENT_THAN_TWIN:
        return replace(underlying, evidence=(*underlying.evidence, *evidence))
    also = f"also {underlying.state}: {'; '.join(underlying.evidence)}"
    return RuleMatch(MemberState.LEFTOVER_TWIN, (*evidence, also))


def _check_db_lock(context: RuleInput) -> RuleMatch | None:
    """Detect a db lock held by a process that is not etcd, such as a backup sidecar."""
    member = context.member
    if member.lock_owner is None or member.processes is None or symptoms.has_linearizable_read(member):
        return None
    is_etcd = member.lock_owner in {process.pid for process in member.processes}
    # An etcd that has just exited, or one whose executable has another name.
    may_be_etcd = member.lock_owner_name in ("etcd", "k3s", "k3s-server") or (
        not member.processes and symptoms.is_listening(member)
    )
    if is_etcd or may_be_etcd or member.status:
        return None
    line = symptoms.find_any_log_line(member, "file lock", "flocked by another")
    evidence = (describe_lock_owner(member), *_as_lines(line))
    return RuleMatch(MemberState.BLOCKED, evidence, excluded=("wedged: etcd waits for the lock",))


def describe_lock_owner(member: MemberFacts) -> str:
    """Name the foreign process that holds the lock on the member's db."""
    name = f" ({member.lock_owner_name})" if member.lock_owner_name else ""
    return f"pid {member.lock_owner}{name}, which is not etcd, holds the lock on the db"


def _check_raft_log(context: RuleInput) -> RuleMatch | None:
    """Detect a raft log that lacks entries which the member had acknowledged (etcd #13509, #15699)."""
    line = log.find_line(context.member, log.BAD_RAFT_LOG)
    if line is None or symptoms.has_linearizable_read(context.member):
        return None
    return RuleMatch(MemberState.BAD_RAFT_LOG, (line,))


def _check_down(context: RuleInput) -> RuleMatch | None:
    member = context.member
    if not (symptoms.is_absent(member) is True and symptoms.is_running(member) is False):
        return None
    has_unit_state = member.unit is not None and member.unit_state is not None
    unit = f"unit {member.unit} is {member.unit_state}" if has_unit_state else ""
    absence = ("no listener on its ports", "no etcd process")
    if member.other_etcd_ports:
        ports = ", ".join(map(str, member.other_etcd_ports))
        absence = (
            f"no etcd serves {', '.join(member.api_etcd_urls)}, where the API server stores its objects",
            f"another etcd runs on this host, with clients on port {ports}",
        )
    revision = f"its db in {member.data_dir} is at revision {member.data.revision}" if member.data.revision else ""
    lines = (*absence, *_as_lines(unit, revision), *_describe_exit(member))
    return RuleMatch(MemberState.DOWN, lines, excluded=("wedged: there is no process",))


def _check_stopped(context: RuleInput) -> RuleMatch | None:
    """Detect a stopped process (state T). Whatever its age, it does nothing until it gets SIGCONT."""
    if symptoms.is_stopped(context.member) is not True or symptoms.has_linearizable_read(context.member):
        return None
    stuck = symptoms.list_stuck_threads(context.member)
    first = f"all {len(stuck)} threads are stopped: {stuck[0].tid} in {stuck[0].state}"
    wait = f" ({stuck[0].wchan})" if stuck[0].wchan else ""
    return RuleMatch(MemberState.WEDGED_STOPPED, (first + wait,), (WedgeEvidence.STOPPED,))


def _check_disk_hang(context: RuleInput) -> RuleMatch | None:
    """Detect a thread in state D for longer than a slow disk explains (etcd #13527).

    One slow fsync can span both scans. An idle member's counters do not move either, but it serves reads.
    """
    member = context.member
    if not symptoms.is_disk_hung(member) or symptoms.has_linearizable_read(member):
        return None
    is_idle = symptoms.is_disk_idle(member)
    slow = "its disk has no I/O in flight" if is_idle else "a slow disk would have completed a write by now"
    lines = (*_describe_disk_waits(member), _describe_fsync_stall(member), *_describe_io_pressure(member))
    return RuleMatch(MemberState.WEDGED_DISK, lines, (WedgeEvidence.DISK_WAIT,), (f"slow: {slow}",))


def _describe_disk_waits(member: MemberFacts) -> tuple[str, ...]:
    waits = symptoms.list_stuck_threads(member)[:4] if symptoms.is_in_disk_wait(member) else ()
    return tuple(f"thread {t.tid} in {t.state} ({t.wchan or '?'})" for t in waits)


def _describe_fsync_stall(member: MemberFacts) -> str:
    first, last = member.counters[0], member.counters[-1]
    return f"fsync count {last.fsync_count} has not moved for {last.at_s - first.at_s:.1f} s"


def _check_log_pipe(context: RuleInput) -> RuleMatch | None:
    """Detect a thread that is blocked on its log pipe. A member that still serves freezes at the next election.

    See etcd #22326, rke2 #11056 and containerd #11511.
    """
    member = context.member
    if symptoms.is_in_pipe_write(member) is not True:
        return None
    stuck = [t for t in symptoms.list_stuck_threads(member) if t.wchan.endswith("pipe_write")]
    lines = tuple(f"thread {t.tid} waits in {t.wchan}" for t in stuck[:4])
    if symptoms.has_linearizable_read(member):
        serving_line = "linearizable reads succeed"
        return RuleMatch(MemberState.LATENT_LOG_PIPE, (*lines, serving_line), (WedgeEvidence.PIPE_WRITE,))
    timeout_count = symptoms.count_read_timeouts(member)
    is_frozen = (
        symptoms.are_counters_frozen(member.counters) is True and symptoms.get_longest_timeout_s(member) is not None
    )
    if timeout_count == 0 and not is_frozen:
        unknown_line = "unknown whether it serves requests"
        return RuleMatch(MemberState.WEDGED_UNPROVEN, (*lines, unknown_line), (WedgeEvidence.PIPE_WRITE,))
    details = [_describe_read_timeouts(member)] + (["its counters do not advance"] if is_frozen else [])
    return RuleMatch(MemberState.WEDGED_LOG_PIPE, (*lines, *details), (WedgeEvidence.PIPE_WRITE,))


def _check_starting(context: RuleInput) -> RuleMatch | None:
    """Detect a member that serves nothing yet, and is young or waits for a majority of its peers."""
    age_s = context.member.age_s
    if not symptoms.is_not_serving(context.member) or age_s is None or symptoms.is_running(context.member) is not True:
        return None
    missing_count = sum(symptoms.is_absent(peer) is not False for peer in context.peers)
    lacks_majority = bool(context.peers) and 2 * (missing_count + 1) > len(context.peers) + 1
    if age_s >= symptoms.MAX_STARTUP_S and not lacks_majority:
        return None
    lines = [f"its process is {age_s:.0f} s old", "it is listening but not serving yet"]
    lines += [f"{missing_count} of {len(context.peers)} peers are down or unreachable"] if missing_count else []
    return RuleMatch(MemberState.STARTING, tuple(lines), excluded=("wedged: it may be waiting for its peers",))


def _check_accept_queue(context: RuleInput) -> RuleMatch | None:
    """Detect an old process whose accept queue grows (rke2 #6644).

    A runnable process is starved of CPU, and one that still does I/O is swapping. Both count as slow instead.
    """
    member = context.member
    is_working = symptoms.is_runnable(member) or symptoms.has_disk_io(member)
    is_unresponsive = context.is_old and symptoms.is_unresponsive(member) and not is_working
    if not (is_unresponsive and symptoms.is_accept_queue_growing(member)):
        return None
    later = {listener.port: listener.queued for listener in member.queued_again or ()}
    lines = tuple(
        f"port {listener.port}: Recv-Q {listener.queued}, then {later.get(listener.port, 0)}"
        for listener in member.listeners or ()
        if listener.queued
    )
    return RuleMatch(MemberState.WEDGED_STOPPED, (*lines, "no request gets a response"), (WedgeEvidence.QUEUE_GROWS,))


def _check_proven_wedge(context: RuleInput) -> RuleMatch | None:
    """Detect a wedge without kernel evidence: three full read timeouts of an old process while peers progress.

    A member that waits for a disk is left to `_check_disk_hang`, because a slow disk also causes timeouts.
    """
    timeout_count = symptoms.count_read_timeouts(context.member)
    is_frozen = symptoms.are_counters_frozen(context.member.counters, symptoms.PROOF_SPAN_S) is True
    may_wait_for_disk = symptoms.is_in_disk_wait(context.member) is not False
    if (
        timeout_count < PROOF_TIMEOUT_COUNT
        or may_wait_for_disk
        or not (context.is_old and is_frozen and context.has_progressing_peer)
    ):
        return None
    lines = (_describe_read_timeouts(context.member), "its peers make progress and it does not")
    return RuleMatch(MemberState.WEDGED, lines, (WedgeEvidence.THREE_TIMEOUTS,))


def _describe_read_timeouts(member: MemberFacts) -> str:
    count, longest_s = len(member.linearizable), symptoms.get_longest_timeout_s(member) or 0.0
    reads = "a linearizable read" if count == 1 else f"{count} linearizable reads"
    return f"{reads} timed out after {longest_s:.0f} s"


def _check_corruption(context: RuleInput) -> RuleMatch | None:
    has_alarm = _has_alarm(context.member, Alarm.CORRUPT)
    if not has_alarm and not context.divergent_hash:
        return None
    hash_line = f"its hash {context.divergent_hash} differs from the other members'" if context.divergent_hash else ""
    return RuleMatch(MemberState.CORRUPT, (*(["CORRUPT alarm"] if has_alarm else []), *_as_lines(hash_line)))


def _check_no_space(context: RuleInput) -> RuleMatch | None:
    # An alarm outlives the member that raised it, and still blocks all writes.
    peer_ids = {status.member_id for peer in context.peers for status in peer.status}
    raised_by = {member_id for member_id, alarm in context.member.alarms or () if alarm is Alarm.NOSPACE}
    if not _has_alarm(context.member, Alarm.NOSPACE) and raised_by <= peer_ids:
        return None
    size = [sample for sample in context.member.counters if sample.db_size_bytes is not None]
    used = f"db {size[-1].db_size_bytes} of {size[-1].quota_bytes} bytes" if size else ""
    return RuleMatch(MemberState.NOSPACE, ("NOSPACE alarm: writes are refused", *_as_lines(used)))


def _check_partition(context: RuleInput) -> RuleMatch | None:
    """Detect a member that serves no reads because of a broken peer path.

    That includes a member with working paths whose leader keeps being deposed by the cut-off one.
    """
    member = context.member
    if not context.down_paths or symptoms.has_linearizable_read(member) or symptoms.has_slow_disk(member):
        return None
    peers = [b if a == member.host else a for a, b in context.down_paths if member.host in (a, b)]
    has_leader = symptoms.has_leader(member)
    has_failed_read = symptoms.get_read_error(member) is not None and not member.is_learner
    is_cut_off = bool(peers) and (has_leader is False or has_failed_read)
    is_disrupted = has_failed_read and not any(map(symptoms.has_linearizable_read, context.peers))
    if not is_cut_off and not is_disrupted:
        return None
    evidence = [f"its peer path to {peer} is down" for peer in peers]
    evidence = evidence or ["a peer path between other members is down"]
    evidence += ["it has no leader"] if has_leader is False else []
    evidence += [_describe_failed_reads(member)] if has_failed_read else []
    mean_s = symptoms.compute_fsync_mean_s(member.counters)
    excluded = () if mean_s is None else (f"slow: an fsync takes {mean_s:.3f} s on average",)
    return RuleMatch(MemberState.PARTITIONED, tuple(evidence), excluded=excluded)


def _check_no_leader(context: RuleInput) -> RuleMatch | None:
    if symptoms.has_leader(context.member) is not False:
        return None
    descriptions = {True: "is down", None: "could not be queried"}
    lines = [
        f"{peer.host} {descriptions[symptoms.is_absent(peer)]}"
        for peer in context.peers
        if symptoms.is_absent(peer) is not False
    ]
    evidence = ("it responds but has no leader", *lines)
    return RuleMatch(MemberState.NO_LEADER, evidence, excluded=("wedged: it responds immediately",))


def _check_slow(context: RuleInput) -> RuleMatch | None:
    """Detect a member that progresses slowly, is starved of CPU, or waits for a disk that still works."""
    member = context.member
    mean_s, answer_s = symptoms.compute_fsync_mean_s(member.counters), symptoms.get_slow_read_s(member)
    slow_disk = mean_s is not None and mean_s > symptoms.SLOW_FSYNC_S
    timed_out = symptoms.get_longest_timeout_s(member) is not None
    has_timeout = timed_out and symptoms.count_read_timeouts(member) < PROOF_TIMEOUT_COUNT
    error = symptoms.get_read_error(member)
    failed_slowly = error is not None and error.took_s > symptoms.SLOW_READ_S
    line = symptoms.find_any_log_line(member, "slow fdatasync", "took too long")
    # One fsync may outlast the observation; the log then shows what the counters cannot. But etcd logs the same lines
    # when the disk hangs.
    is_stalled = (
        symptoms.is_in_disk_wait(member) is True
        and symptoms.are_counters_frozen(member.counters, symptoms.PROOF_SPAN_S) is True
    )
    is_late = (has_timeout and _is_working(member)) or (
        failed_slowly and (_is_working(member) or (bool(line) and not is_stalled))
    )
    waits_for_disk = _is_waiting_for_slow_disk(member) and (timed_out or failed_slowly)
    is_late = is_late or waits_for_disk
    if not slow_disk and answer_s is None and not is_late:
        return None
    evidence = [f"an fsync takes {mean_s:.3f} s on average"] if mean_s is not None and slow_disk else []
    evidence += [f"a linearizable read took {answer_s:.1f} s"] if answer_s is not None else []
    evidence += [_describe_failed_reads(member)] if is_late else []
    evidence += _describe_disk_waits(member) if waits_for_disk else ()
    excluded = ["wedged: its counters advance"] if symptoms.is_progressing(member) else []
    excluded += ["wedged: its disk completes writes"] if waits_for_disk else []
    excluded += ["wedged: it is waiting for CPU"] if is_late and symptoms.is_runnable(member) else []
    return RuleMatch(MemberState.SLOW, (*evidence, *_as_lines(line)), excluded=tuple(excluded))


def _is_working(member: MemberFacts) -> bool:
    return symptoms.is_progressing(member) or symptoms.is_runnable(member)


def _is_waiting_for_slow_disk(member: MemberFacts) -> bool:
    return symptoms.is_in_disk_wait(member) is True and symptoms.is_disk_writing(member) is True


def _describe_failed_reads(member: MemberFacts) -> str:
    """Describe the linearizable reads that failed or timed out."""
    error = symptoms.get_read_error(member)
    if error is None:
        return _describe_read_timeouts(member)
    return f"a linearizable read failed after {error.took_s:.1f} s: {error.detail}"


def _check_unproven_wedge(context: RuleInput) -> RuleMatch | None:
    """Detect a member that appears wedged, without proof.

    A read that was cut short does not count while progress is unknown: a slow disk takes as long.
    """
    member = context.member
    is_unresponsive = context.is_old and symptoms.is_unresponsive(member)
    is_frozen = symptoms.are_counters_frozen(member.counters) is True
    has_timeout = symptoms.get_longest_timeout_s(member) is not None and (
        is_frozen or symptoms.count_read_timeouts(member) > 0
    )
    lags_peers = is_frozen and context.has_progressing_peer
    if not (is_unresponsive or has_timeout or (symptoms.get_read_error(member) is not None and lags_peers)):
        return None
    evidence = [_describe_failed_reads(member)] if member.linearizable else []
    evidence += ["its peers make progress and it does not"] if lags_peers else []
    evidence += ["none of its endpoints responds"] if is_unresponsive else []
    evidence += ["its counters advance, so a wedge is not proven"] if symptoms.is_progressing(member) else []
    if is_unresponsive and symptoms.has_disk_io(member):
        evidence.append("it still does disk I/O: the host may be swapping")
    if symptoms.is_in_disk_wait(member):
        evidence += [*_describe_disk_waits(member), "its disk may be slow or hung"]
    return RuleMatch(MemberState.WEDGED_UNPROVEN, tuple(evidence))


def _check_clock_skew(context: RuleInput) -> RuleMatch | None:
    if context.skew_s is None or abs(context.skew_s) <= symptoms.MAX_SKEW_S:
        return None
    text = f"its clock is {context.skew_s:+.1f} s off the other members' (limit {symptoms.MAX_SKEW_S:.0f} s)"
    line = symptoms.find_any_log_line(context.member, "clock difference", "clock drift")
    return RuleMatch(MemberState.CLOCK_SKEW, (text, *_as_lines(line)))


def _check_healthy(context: RuleInput) -> RuleMatch | None:
    """Match a member that served a linearizable read, has a leader and has no alarm.

    A learner serves no such reads, and is healthy if it follows a leader.
    """
    member = context.member
    has_leader_and_alarm_list = member.alarms is not None and symptoms.has_leader(member) is True
    if has_leader_and_alarm_list and member.is_learner:
        return RuleMatch(MemberState.HEALTHY, ("a learner that follows a leader: it has no vote",))
    if not (symptoms.has_linearizable_read(member) and has_leader_and_alarm_list):
        return None
    took_s = max(attempt.took_s for attempt in member.linearizable if attempt.ok is True)
    return RuleMatch(MemberState.HEALTHY, (f"a linearizable read took {took_s:.2f} s", "no alarm"))


RULES: tuple[Rule, ...] = (
    _check_data_dir_mismatch,
    _check_other_datastore,
    _check_other_data,
    _check_unreadable,
    _check_expired_certificate,
    _check_db_lock,
    _check_leftover_twin,
    _check_raft_log,
    _check_clock_rejecting_certificates,
    _check_down,
    _check_stopped,
    _check_disk_hang,
    _check_log_pipe,
    _check_starting,
    _check_accept_queue,
    _check_proven_wedge,
    _check_corruption,
    _check_no_space,
    _check_partition,
    _check_no_leader,
    _check_slow,
    _check_unproven_wedge,
    _check_clock_skew,
    _check_healthy,
)
"""The first match wins."""


def match_rules(context: RuleInput) -> RuleMatch:
    """Return the first rule that matches, or else the state "unknown" with what is missing."""
    return next(filter(None, (rule(context) for rule in RULES)), None) or _describe_unknown_state(context.member)


def _describe_unknown_state(member: MemberFacts) -> RuleMatch:
    required = {
        "listening sockets": member.listeners,
        "processes": member.processes,
        "alarms": member.alarms,
        "a linearizable read": member.linearizable or None,
    }
    missing = [name for name, value in required.items() if value is None]
    summary = f"could not determine: {', '.join(missing)}" if missing else "no diagnosis rule matches"
    has_failed_reads = member.linearizable and not symptoms.has_linearizable_read(member)
    read = _describe_failed_reads(member) if has_failed_reads else ""
    return RuleMatch(MemberState.UNKNOWN, (summary, *_as_lines(read, member.problem), *_describe_exit(member)))


def _describe_exit(member: MemberFacts) -> tuple[str, ...]:
    reason = log.find_exit_reason(member) if symptoms.is_running(member) is False else None
    return () if reason is None else (f"log: {reason}",)


def _has_alarm(member: MemberFacts, alarm: Alarm) -> bool:
    """Return whether this member raised `alarm`. If its id is unknown, any member counts."""
    return any(raised is alarm and member.reported_id in (None, raiser_id) for raiser_id, raised in member.alarms or ())


def format_utc_time(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%d %H:%M UTC")


def _as_lines(*texts: str | None) -> tuple[str, ...]:
    return tuple(filter(None, texts))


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


def _describe_io_pressure(member: MemberFacts) -> tuple[str, ...]:
    ratio = member.psi_io_full_ratio
    if ratio is None or ratio < 0.01:
        return ()
    return (f"{ratio:.0%} of the time all tasks stall on I/O (PSI full)",)
