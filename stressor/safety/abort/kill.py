"""Kills load over new SSH connections, on one host or on a whole cluster, without a guard, the API or the journal.

The guard's script is sent with the command, so the host needs only a shell. An unresponsive route does not delay the
next one, and the first proof wins. The host's output is the only evidence (I5).
"""

import queue
import random
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import assert_never

from stressor.access.ssh.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.command import OutputReporting
from stressor.access.ssh.dialer import (
    STAGGER_S,
    Dialer,
    RouteProgress,
    RouteRace,
    can_retry_arming,
    compute_retry_delay_s,
    try_start_thread,
)
from stressor.access.ssh.handshake_limit import HandshakeLimited
from stressor.access.ssh.routing import (
    DETOUR_REASONS,
    RouteCandidate,
    get_openssh_fallback,
    list_detours,
    list_direct_routes,
)
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN, HostProof, HostState
from stressor.safety.abort.route_history import RouteHistory
from stressor.safety.abort.scan_deadline import ScanDeadline
from stressor.safety.abort.staging import KILL_WAIT_S, MIN_QUIET_S, ProofQueue, run_staged_kill
from stressor.safety.guard import protocol
from stressor.safety.guard.script import build_kill_command

KILL_DEADLINE_S = 8.0
"""Covers the login, the kill, and the survivor reports up to the one at 5 s. ScanDeadline extends it."""
_OVERRUN_S = 2.0
"""A backend that overruns its deadline by more than this is considered stuck."""
_DECISIVE = PROVEN | {HostState.SURVIVORS}
"""The states that come from a completed scan on the host."""
_STATE_PRECEDENCE = (
    HostState.UNREACHABLE,
    HostState.KEY_CHANGED,
    HostState.UNVERIFIED,
    HostState.SURVIVORS,
    HostState.STOPPED,
    HostState.CLEAN,
)
"""From least to most informative. Decides between routes that disagree."""

RouteOutcomes = list[tuple[RouteCandidate, CommandOutcome]]
_RemoteCall = Callable[[Remote, RouteProgress], CommandOutcome]


@dataclass(frozen=True, slots=True)
class KillAttempt:
    """The result of one kill attempt on a host.

    `reasons` explains the routes that failed. `final` means that a retry is pointless: every route shows a changed host
    key.
    """

    proof: HostProof
    reasons: tuple[UnreachableReason, ...] = ()
    final: bool = False
    stopped_runs: tuple[protocol.StoppedRun, ...] = ()


class _RouteQueue:
    """The routes left to try in one attempt. Fallbacks are added as results arrive."""

    def __init__(
        self, candidates: Sequence[RouteCandidate], list_detours: Callable[[], Sequence[RouteCandidate]]
    ) -> None:
        self._pending, self._list_detours = deque(candidates), list_detours
        self.outcomes: RouteOutcomes = []
        self._has_queued_detours = False

    def pop_route(self) -> RouteCandidate | None:
        """Return the next route, or None for now. Detours come last, and only if no result rules them out."""
        if not self._pending and not self._has_queued_detours and self._can_use_detours():
            self._pending += self._list_detours()
            self._has_queued_detours = bool(self._pending)
        return self._pending.popleft() if self._pending else None

    def record_outcome(self, candidate: RouteCandidate, outcome: CommandOutcome) -> None:
        """Record an outcome, and queue OpenSSH next if it may succeed where paramiko failed."""
        self.outcomes.append((candidate, outcome))
        fallback = get_openssh_fallback(candidate, outcome.reason) if isinstance(outcome, Unreachable) else None
        if fallback is not None:
            self._pending.appendleft(fallback)

    def _can_use_detours(self) -> bool:
        return all(isinstance(o, Unreachable) and o.reason in DETOUR_REASONS for _, o in self.outcomes)


@dataclass(frozen=True, slots=True)
class SshKiller:
    """Kills load on one host over a new SSH connection.

    `connect` takes a host and a route index. `dialer` is shared by all code that connects to these hosts. `stagger_s`
    is how long a route may be unresponsive before the next one is also tried. With `proof_queue`, the first attempt on
    each host is staged. `history` keeps the outcome of every route, for the decision to fence. The caller adds
    a host to `acknowledged` when its guard has acknowledged this kill.
    """

    connect: Callable[[Host, int], Remote]
    dialer: Dialer = field(default_factory=Dialer)
    stagger_s: float = STAGGER_S
    proof_queue: ProofQueue | None = None
    history: RouteHistory = field(default_factory=RouteHistory)
    acknowledged: set[str] = field(default_factory=set)

    def kill(self, host: Host, run: str, reason: str, left_s: float | None, unseen: Sequence[str] = ()) -> HostProof:
        """Kill the load of `run` ("all": every run) on `host` and return the proof. Never raises.

        Load that starts late is killed for another `left_s` (None: until the deadline stored on the host). Each route
        has KILL_DEADLINE_S from the time it gets a handshake slot. `unseen` comes from `build_unseen_args`.
        """
        return self.try_kill(host, run, reason, left_s, unseen=unseen).proof

    def try_kill(
        self, host: Host, run: str, reason: str, left_s: float | None, attempt: int = 1, unseen: Sequence[str] = ()
    ) -> KillAttempt:
        """Like `kill`, but also return what a retry needs. `attempt` starts at 1 and rotates the detours."""
        proof_queue = self.proof_queue if attempt == 1 else None
        if proof_queue is not None:
            proof_queue.first_logins.wait_for_turn(host.name)
        argv = (*build_kill_command(run, reason, left_s, is_staged=proof_queue is not None), *unseen)
        call = partial(_run_command, argv) if proof_queue is None else partial(_run_in_stages, argv, proof_queue)

        def get_detours() -> tuple[RouteCandidate, ...]:
            return list_detours(host, self.dialer.route_cache.list_working_routes(), attempt)

        def is_decisive(outcome: CommandOutcome) -> bool:
            return evaluate_kill_outcome(host.name, outcome, run).state in _DECISIVE

        return summarize_attempt(host, self._race_routes(host, call, get_detours, is_decisive), run)

    def verify_abort_route(self, host: Host) -> str | None:
        """Log in as `kill` would and check for root. Return None on success, else the reason (I1).

        Detours do not count, because they depend on another host. Lost connections are retried, up to ARMING_TRIES
        attempts in total.
        """
        attempt, call = 1, partial(_run_command, ("id", "-u"))
        while True:
            outcomes = self._race_routes(host, call, tuple, lambda o: _find_root_problem(o) is None)
            if any(_find_root_problem(outcome) is None for _, outcome in outcomes):
                return None
            reasons = _list_failure_reasons(outcomes)
            is_unreachable = all(isinstance(outcome, Unreachable) for _, outcome in outcomes)
            if not is_unreachable or not can_retry_arming(reasons, attempt):
                return _explain_route_failure(outcomes)
            self.dialer.sleep(compute_retry_delay_s(reasons, attempt, self.dialer.jitter()))
            attempt += 1

    def _race_routes(
        self,
        host: Host,
        call: _RemoteCall,
        list_detours: Callable[[], Sequence[RouteCandidate]],
        is_decisive: Callable[[CommandOutcome], bool],
    ) -> RouteOutcomes:
        """Return each route's outcome. A decisive outcome, if any, is last."""
        route_cache = self.dialer.route_cache
        route_queue = _RouteQueue(list_direct_routes(host, route_cache.get_working_route(host)), list_detours)

        def try_route(candidate: RouteCandidate, progress: RouteProgress) -> CommandOutcome:
            route_attempt = self.history.add_attempt(candidate, progress)
            route_attempt.outcome = self._run_on_route(candidate, progress, call)
            return route_attempt.outcome

        def record_and_check(candidate: RouteCandidate, outcome: CommandOutcome) -> bool:
            route_queue.record_outcome(candidate, outcome)
            if isinstance(outcome, Completed):
                route_cache.record_success(candidate)
            return is_decisive(outcome)

        race = RouteRace[CommandOutcome](
            route_queue.pop_route,
            try_route,
            record_and_check,
            lambda candidate: TimedOut(candidate.inventory_host.name, KILL_DEADLINE_S),
        )
        # A host whose guard has just answered can be reached, so a slow login means that it is short of CPU. Each
        # further route would add a login and three scans there. They are tried only once the first has failed.
        stagger_s = KILL_DEADLINE_S if host.name in self.acknowledged else self.stagger_s
        race.run(self.dialer.handshakes, stagger_s, KILL_DEADLINE_S + _OVERRUN_S)
        if not any(isinstance(outcome, Completed) for _, outcome in route_queue.outcomes):
            route_cache.record_failure(host)
        return route_queue.outcomes

    def _run_on_route(self, candidate: RouteCandidate, progress: RouteProgress, call: _RemoteCall) -> CommandOutcome:
        """Make `call` over a new connection. Verification gets the same deadline as a real kill."""
        try:
            remote = self.connect(candidate.host, candidate.route)
            if not isinstance(remote, HandshakeLimited):
                return _call_and_close(remote, progress, call)
            remote.handshake_slot = progress.hold_slot
            with progress.reserve_slot(candidate.host.routes[candidate.route]):
                return _call_and_close(remote, progress, call)
        except TimeoutError as error:
            detail = f"timed out waiting for a handshake slot: {error}"
            return Unreachable(candidate.inventory_host.name, UnreachableReason.SILENT, detail)
        except Exception as error:  # noqa: BLE001  thread entry point: the caller waits for a result
            detail = f"{type(error).__name__}: {error}"
            return Unreachable(candidate.inventory_host.name, UnreachableReason.PROTOCOL, detail)


def _call_and_close(remote: Remote, progress: RouteProgress, call: _RemoteCall) -> CommandOutcome:
    try:
        return call(remote, progress)
    finally:
        remote.close()


def _run_command(argv: tuple[str, ...], remote: Remote, progress: RouteProgress) -> CommandOutcome:
    if isinstance(remote, OutputReporting):
        return remote.run_until(argv, ScanDeadline(KILL_DEADLINE_S, progress.record_progress))
    return remote.run(argv, deadline_s=KILL_DEADLINE_S)


def _run_in_stages(
    argv: tuple[str, ...], proofs: ProofQueue, remote: Remote, progress: RouteProgress
) -> CommandOutcome:
    name = remote.host.name

    def hold_turn(has_killed: bool) -> AbstractContextManager[None]:
        return progress.wait_in_queue(proofs.hold_turn(name, has_killed))

    def record_first_stage(output: bytes) -> None:
        proofs.first_logins.record_answer(name, protocol.parse_stopped_runs(output))

    # The first stage is recorded just after KILL_WAIT_S at the latest.
    record_login = partial(proofs.first_logins.record_login, name, KILL_WAIT_S + MIN_QUIET_S)
    outcome = run_staged_kill(
        remote, argv, KILL_DEADLINE_S, hold_turn, progress.record_progress, record_first_stage, record_login
    )
    proofs.stop_waiting_for(name)
    return outcome


def _explain_route_failure(outcomes: RouteOutcomes) -> str:
    """Return the last route's error, preferring paramiko's to the less specific one of the OpenSSH fallback."""
    primary = [outcome for candidate, outcome in outcomes if not candidate.fallback_reason]
    last = primary or [outcome for _, outcome in outcomes]
    return (_find_root_problem(last[-1]) if last else None) or "no route"


def summarize_attempt(host: Host, outcomes: RouteOutcomes, run: str | None = None) -> KillAttempt:
    """Combine the outcomes of one attempt. Among equally conclusive proofs, the last one wins."""
    proofs = [
        (candidate, _adjust_for_detour(candidate, evaluate_kill_outcome(host.name, outcome, run)))
        for candidate, outcome in outcomes
    ]
    if not proofs:
        return KillAttempt(HostProof(host.name, HostState.UNREACHABLE, detail="no route"))
    best = max(_STATE_PRECEDENCE.index(proof.state) for _, proof in proofs)
    ranked = [pair for pair in proofs if _STATE_PRECEDENCE.index(pair[1].state) == best]
    candidate, proof = ranked[-1] if ranked[-1][1].state in _DECISIVE else ranked[0]
    changed = [route for route, result in proofs if result.state is HostState.KEY_CHANGED]
    final = len(changed) == len(proofs)
    proof = _annotate_proof(proof, candidate, changed, len(proofs))
    stopped_runs: list[protocol.StoppedRun] = []
    for _, outcome in outcomes:
        # A report is dated by the end of the attempt. The one before the scan may be far older, and has no count.
        if not isinstance(outcome, Unreachable):
            stopped_runs += (run for run in protocol.parse_stopped_runs(outcome.stdout) if run.processes is not None)
    return KillAttempt(proof, _list_failure_reasons(outcomes), final, tuple(stopped_runs))


def _adjust_for_detour(candidate: RouteCandidate, proof: HostProof) -> HostProof:
    """Treat a different key behind a detour as another machine with the same private address, not a changed host."""
    if candidate.via and proof.state is HostState.KEY_CHANGED:
        detail = f"via {candidate.via}, the address leads to another machine"
        return replace(proof, state=HostState.UNREACHABLE, detail=detail)
    return proof


def _annotate_proof(
    proof: HostProof, candidate: RouteCandidate, changed: Sequence[RouteCandidate], route_count: int
) -> HostProof:
    """Add any unusual route details to the proof."""
    notes = [proof.detail] if proof.detail else []
    if proof.state in _DECISIVE:
        notes += [candidate.describe_route()] if candidate.describe_route() else []
        notes += [f"route {other.route + 1} has a changed host key" for other in changed]
    elif route_count > 1:
        notes.append(f"{route_count} routes tried")
    return replace(proof, detail="; ".join(notes))


def _list_failure_reasons(outcomes: RouteOutcomes) -> tuple[UnreachableReason, ...]:
    return tuple(o.reason for _, o in outcomes if isinstance(o, Unreachable))


def _find_root_problem(outcome: CommandOutcome) -> str | None:
    """Return why this outcome of `id -u` does not show root access, or None if it does."""
    match outcome:
        case Completed(returncode=0):
            # A login shell may print a banner first.
            uid = outcome.stdout.decode("utf-8", "replace").split()[-1:]
            return None if uid == ["0"] else f"not root, UID is {' '.join(uid) or 'unknown'}"
        case Completed():
            return f"`id -u` exited {outcome.returncode}"
        case TimedOut():
            return f"login timed out after {outcome.after_s:.0f} s"
        case Unreachable():
            return f"{outcome.reason}: {outcome.detail}"
        case _:
            assert_never(outcome)


def evaluate_kill_outcome(host: str, outcome: CommandOutcome, run: str | None = None) -> HostProof:
    """Convert the kill script's outcome to a proof. Output about another run proves nothing (None: any run)."""
    match outcome:
        case Completed():
            return _parse_kill_output(host, run, outcome.stdout, f"no proof, exit {outcome.returncode}")
        case TimedOut():
            return _parse_kill_output(host, run, outcome.stdout, f"no answer for {outcome.after_s:.0f} s")
        case Unreachable(reason=UnreachableReason.KEY_CHANGED):
            return HostProof(host, HostState.KEY_CHANGED, detail=outcome.detail)
        case Unreachable():
            return HostProof(host, HostState.UNREACHABLE, detail=outcome.detail)
        case _:
            assert_never(outcome)


def _parse_kill_output(host: str, run: str | None, stdout: bytes, fallback_detail: str) -> HostProof:
    lines = stdout.decode("utf-8", "replace").splitlines()
    proof = protocol.parse_kill_output(host, lines, run)
    if proof is None:
        return HostProof(host, HostState.UNVERIFIED, detail=fallback_detail)
    return replace(proof, other_runs=protocol.parse_never_armed(lines))


THREADS_PER_LOGIN = 4
"""Threads per login: one each for the host, the route, the call and the connection."""
THREAD_RETRY_S = 0.5
"""Retry interval when no thread could be started."""


@dataclass(frozen=True, slots=True)
class KillProgress:
    """The result of one attempt on one host. `last` means that no retry follows.

    `stopped_runs` are those that were killed on the host since the abort began, by whichever path.
    `is_outdated`: a newer scan of the host arrived first.
    """

    at_s: float
    proof: HostProof
    attempt: int
    last: bool
    started_s: float = 0.0
    stopped_runs: tuple[protocol.StoppedRun, ...] = ()
    is_outdated: bool = False


@dataclass(frozen=True, slots=True)
class _ScheduledAttempt:
    """A scheduled attempt. It holds no thread while it waits, so dead hosts cannot starve the others of threads."""

    host: Host
    attempt: int = 1
    due_s: float = 0.0


_AttemptReport = tuple[KillProgress, _ScheduledAttempt | None]


@dataclass(frozen=True, slots=True)
class ClusterKiller:
    """Kills on all hosts and retries until each is proven clean or the budget expires.

    `now_s` returns seconds since the abort began. `jitter` returns a value in [0, 1). `extra_args` are appended to the
    kill command, by host name.
    """

    killer: SshKiller
    now_s: Callable[[], float]
    sleep: Callable[[float], None]
    budget_s: float
    jitter: Callable[[], float] = random.random
    extra_args: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def run(self, hosts: tuple[Host, ...], run: str, reason: str, left_s: float | None) -> Iterator[KillProgress]:
        """Kill on all hosts concurrently, as far as threads are available, and yield results as they arrive.

        Hosts that are unfinished when the budget expires get no result with `last` set. Their state is unknown.
        """
        results: queue.SimpleQueue[_AttemptReport] = queue.SimpleQueue()
        waiting, busy, max_concurrent = [_ScheduledAttempt(host) for host in hosts], 0, len(hosts)
        while waiting or busy:
            for scheduled in self._list_due_attempts(waiting)[: max_concurrent - busy]:
                work = partial(self._run_attempt, scheduled, run, reason, left_s, results.put)
                if not try_start_thread(work, scheduled.host.name):
                    max_concurrent = max(1, busy // THREADS_PER_LOGIN)
                    break
                waiting.remove(scheduled)
                busy += 1
            report = self._wait_for_result(results, waiting, busy)
            if report is None and self.now_s() > self.budget_s:
                return
            if report is not None:
                progress, retry = report
                busy -= 1
                waiting += [retry] if retry is not None else []
                yield progress

    def _list_due_attempts(self, waiting: list[_ScheduledAttempt]) -> list[_ScheduledAttempt]:
        """Return the attempts that are due, hosts with the fewest attempts first."""
        now_s = self.now_s()
        return sorted((item for item in waiting if item.due_s <= now_s), key=lambda item: item.attempt)

    def _wait_for_result(
        self, results: queue.SimpleQueue[_AttemptReport], waiting: list[_ScheduledAttempt], busy: int
    ) -> _AttemptReport | None:
        """Return the next result, or None when another attempt is due or the budget has expired."""
        now_s = self.now_s()
        dues_s = [scheduled.due_s - now_s if scheduled.due_s > now_s else THREAD_RETRY_S for scheduled in waiting]
        wait_s = max(0.01, min([self.budget_s - now_s, *dues_s]))
        if not busy:
            self.sleep(wait_s)
            return None
        try:
            return results.get(timeout=wait_s)
        except queue.Empty:
            return None

    def _run_attempt(
        self,
        scheduled: _ScheduledAttempt,
        run: str,
        reason: str,
        left_s: float | None,
        on_result: Callable[[_AttemptReport], None],
    ) -> None:
        started_s = self.now_s()
        extra_args = self.extra_args.get(scheduled.host.name, ())
        result = self.killer.try_kill(scheduled.host, run, reason, left_s, scheduled.attempt, extra_args)
        now_s = self.now_s()
        due_s = now_s + compute_retry_delay_s(result.reasons, scheduled.attempt, self.jitter())
        last = result.proof.state in PROVEN or result.final or due_s > self.budget_s
        retry = None if last else _ScheduledAttempt(scheduled.host, scheduled.attempt + 1, due_s)
        stopped_runs = tuple(stopped for stopped in result.stopped_runs if stopped.age_s <= now_s)
        on_result((KillProgress(now_s, result.proof, scheduled.attempt, last, started_s, stopped_runs), retry))
