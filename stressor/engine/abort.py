"""Kills load over new SSH connections, on one host or on a whole cluster, without a guard, the API or the journal.

The guard's script is sent with the command, so the host needs only a shell. An unresponsive route does not delay the
next one, and the first proof wins. The host's output is the only evidence (I5).
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import assert_never

from stressor.engine.dialling import (
    STAGGER_S,
    Dialling,
    Lane,
    Race,
    retry_after_s,
    worth_another_try,
)
from stressor.engine.reach import AROUND, Way, detours, own_ways, twin
from stressor.guard import protocol
from stressor.guard.script import kill_argv
from stressor.model import PROVEN, Host, HostProof, HostState
from stressor.remote.base import (
    Completed,
    Outcome,
    Remote,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.remote.gate import Gated

KILL_DEADLINE_S = 8.0
"""Covers the login, the kill, and the survivor reports at 1 s and 5 s."""
_OVERRUN_S = 2.0
"""A backend that overruns its deadline by more than this is considered stuck."""
_DECISIVE = PROVEN | {HostState.SURVIVORS}
_BEST_LAST = (
    HostState.UNREACHABLE,
    HostState.KEY_CHANGED,
    HostState.UNVERIFIED,
    HostState.SURVIVORS,
    HostState.STOPPED,
    HostState.CLEAN,
)
"""From least to most informative. Decides between routes that disagree."""

Answers = list[tuple[Way, Outcome]]


@dataclass(frozen=True, slots=True)
class Killed:
    """The result of one kill attempt on a host.

    `reasons` explains the routes that failed. `final` means that a retry is pointless: every route shows a changed host
    key.
    """

    proof: HostProof
    reasons: tuple[UnreachableReason, ...] = ()
    final: bool = False


class _Course:
    """The routes left to try in one attempt. Fallbacks are added as results arrive."""

    def __init__(self, ways: Sequence[Way], around: Callable[[], Sequence[Way]]) -> None:
        self._left, self._around = deque(ways), around
        self.answers: Answers = []
        self._went_around = False

    def next(self) -> Way | None:
        """Return the next route, or None for now. Detours come last, and only if no result rules them out."""
        if not self._left and not self._went_around and self._may_go_around():
            self._left += self._around()
            self._went_around = bool(self._left)
        return self._left.popleft() if self._left else None

    def heard(self, way: Way, outcome: Outcome) -> None:
        """Record an outcome, and queue OpenSSH next if it may succeed where paramiko failed."""
        self.answers.append((way, outcome))
        other = twin(way, outcome.reason) if isinstance(outcome, Unreachable) else None
        if other is not None:
            self._left.appendleft(other)

    def _may_go_around(self) -> bool:
        return all(isinstance(o, Unreachable) and o.reason in AROUND for _, o in self.answers)


@dataclass(frozen=True, slots=True)
class ColdKiller:
    """Kills load on one host over a new SSH connection.

    `connect` takes a host and a route index. `dialer` is shared by all code that connects to these hosts. `stagger_s`
    is how long a route may be unresponsive before the next one is also tried.
    """

    connect: Callable[[Host, int], Remote]
    dialling: Dialling = field(default_factory=Dialling)
    stagger_s: float = STAGGER_S

    def kill(self, host: Host, run: str, reason: str, left_s: float | None, unseen: Sequence[str] = ()) -> HostProof:
        """Kill the load of `run` ("all": every run) on `host` and return the proof. Never raises.

        Load that starts late is killed for another `left_s` (None: until the deadline stored on the host). Each route
        has KILL_DEADLINE_S from the time it gets a handshake slot. `unseen` comes from `build_unseen_args`.
        """
        return self._try(host, run, (*kill_argv(run, reason, left_s), *unseen), 1).proof

    def try_kill(self, host: Host, run: str, reason: str, left_s: float | None, attempt: int = 1) -> Killed:
        """Like `kill`, but also return what a retry needs. `attempt` starts at 1 and rotates the detours."""
        return self._try(host, run, kill_argv(run, reason, left_s), attempt)

    def _try(self, host: Host, run: str, argv: tuple[str, ...], attempt: int) -> Killed:
        def around() -> tuple[Way, ...]:
            return detours(host, self.dialling.reach.answered(), attempt)

        def decisive(outcome: Outcome) -> bool:
            return judge(host.name, outcome, run).state in _DECISIVE

        return concluded(host, self._race(host, argv, around, decisive), run)

    def rehearse(self, host: Host) -> str | None:
        """Log in as `kill` would and check for root. Return None on success, else the reason (I1).

        Detours do not count, because they depend on another host. Lost connections are retried, up to ARMING_TRIES
        attempts in total.
        """
        attempt = 1
        while True:
            answers = self._race(host, ("id", "-u"), tuple, lambda o: _no_root(o) is None)
            if any(_no_root(outcome) is None for _, outcome in answers):
                return None
            reasons = _reasons(answers)
            unheard = all(isinstance(outcome, Unreachable) for _, outcome in answers)
            if not unheard or not worth_another_try(reasons, attempt):
                return _why_no_way(answers)
            self.dialling.pause(retry_after_s(reasons, attempt, self.dialling.chance()))
            attempt += 1

    def _race(
        self,
        host: Host,
        argv: tuple[str, ...],
        around: Callable[[], Sequence[Way]],
        decisive: Callable[[Outcome], bool],
    ) -> Answers:
        """Return each route's outcome. A decisive outcome, if any, is last."""
        reach = self.dialling.reach
        course = _Course(own_ways(host, reach.proven(host)), around)

        def decides(way: Way, outcome: Outcome) -> bool:
            course.heard(way, outcome)
            if isinstance(outcome, Completed):
                reach.worked(way)
            return decisive(outcome)

        race = Race[Outcome](
            course.next,
            lambda way, lane: self._run(way, lane, argv),
            decides,
            lambda way: TimedOut(way.of.name, KILL_DEADLINE_S),
        )
        race.run(self.dialling.handshakes, self.stagger_s, KILL_DEADLINE_S + _OVERRUN_S)
        if not any(isinstance(outcome, Completed) for _, outcome in course.answers):
            reach.failed(host)
        return course.answers

    def _run(self, way: Way, lane: Lane, argv: tuple[str, ...]) -> Outcome:
        """Run `argv` over a new connection. Verification gets the same deadline as a real kill."""
        try:
            remote = self.connect(way.host, way.route)
            if not isinstance(remote, Gated):
                return _run(remote, argv)
            remote.turn = lane.turn
            with lane.queue(way.host.routes[way.route]):
                return _run(remote, argv)
        except TimeoutError as error:
            detail = f"timed out waiting for a handshake slot: {error}"
            return Unreachable(way.of.name, UnreachableReason.SILENT, detail)
        except Exception as error:  # noqa: BLE001  thread entry point: the caller waits for a result
            detail = f"{type(error).__name__}: {error}"
            return Unreachable(way.of.name, UnreachableReason.PROTOCOL, detail)


def _run(remote: Remote, argv: tuple[str, ...]) -> Outcome:
    try:
        return remote.run(argv, deadline_s=KILL_DEADLINE_S)
    finally:
        remote.close()


def _why_no_way(answers: Answers) -> str:
    """Return the last route's error, preferring paramiko's to the less specific one of the OpenSSH fallback."""
    own = [outcome for way, outcome in answers if not way.fell_back]
    last = own or [outcome for _, outcome in answers]
    return (_no_root(last[-1]) if last else None) or "no route"


def concluded(host: Host, answers: Answers, run: str | None = None) -> Killed:
    """Combine the outcomes of one attempt. Among equally conclusive proofs, the last one wins."""
    judged = [(way, _of_way(way, judge(host.name, outcome, run))) for way, outcome in answers]
    if not judged:
        return Killed(HostProof(host.name, HostState.UNREACHABLE, detail="no route"))
    best = max(_BEST_LAST.index(proof.state) for _, proof in judged)
    ranked = [one for one in judged if _BEST_LAST.index(one[1].state) == best]
    way, proof = ranked[-1] if proof_counts(ranked[-1][1]) else ranked[0]
    changed = [w for w, p in judged if p.state is HostState.KEY_CHANGED]
    final = len(changed) == len(judged)
    return Killed(_noted(proof, way, changed, len(judged)), _reasons(answers), final)


def _of_way(way: Way, proof: HostProof) -> HostProof:
    """Treat a different key behind a detour as another machine with the same private address, not a changed host."""
    if way.over and proof.state is HostState.KEY_CHANGED:
        detail = f"via {way.over}, the address leads to another machine"
        return replace(proof, state=HostState.UNREACHABLE, detail=detail)
    return proof


def proof_counts(proof: HostProof) -> bool:
    """Return whether the proof comes from a completed scan on the host."""
    return proof.state in _DECISIVE


def _noted(proof: HostProof, way: Way, changed: Sequence[Way], ways: int) -> HostProof:
    """Add any unusual route details to the proof."""
    words = [proof.detail] if proof.detail else []
    if proof_counts(proof):
        words += [way.note()] if way.note() else []
        words += [f"route {w.route + 1} has a changed host key" for w in changed]
    elif ways > 1:
        words.append(f"{ways} routes tried")
    return replace(proof, detail="; ".join(words))


def _reasons(answers: Answers) -> tuple[UnreachableReason, ...]:
    return tuple(o.reason for _, o in answers if isinstance(o, Unreachable))


def _no_root(outcome: Outcome) -> str | None:
    """Return why this outcome of `id -u` does not show root access, or None if it does."""
    match outcome:
        case Completed(returncode=0):
            # A login shell may print a banner first.
            said = outcome.stdout.decode("utf-8", "replace").split()[-1:]
            return None if said == ["0"] else f"not root, UID is {' '.join(said) or 'unknown'}"
        case Completed():
            return f"`id -u` exited {outcome.returncode}"
        case TimedOut():
            return f"login timed out after {outcome.after_s:.0f} s"
        case Unreachable():
            return f"{outcome.reason}: {outcome.detail}"
        case _:
            assert_never(outcome)


def judge(host: str, outcome: Outcome, run: str | None = None) -> HostProof:
    """Convert the kill script's outcome to a proof. Output about another run proves nothing (None: any run)."""
    match outcome:
        case Completed():
            return _spoken(host, run, outcome.stdout, f"no proof, exit {outcome.returncode}")
        case TimedOut():
            return _spoken(host, run, outcome.stdout, f"no answer for {outcome.after_s:.0f} s")
        case Unreachable(reason=UnreachableReason.KEY_CHANGED):
            return HostProof(host, HostState.KEY_CHANGED, detail=outcome.detail)
        case Unreachable():
            return HostProof(host, HostState.UNREACHABLE, detail=outcome.detail)
        case _:
            assert_never(outcome)


def _spoken(host: str, run: str | None, stdout: bytes, silence: str) -> HostProof:
    lines = stdout.decode("utf-8", "replace").splitlines()
    proof = protocol.proof_of(host, lines, run)
    if proof is None:
        return HostProof(host, HostState.UNVERIFIED, detail=silence)
    return replace(proof, instead=protocol.never_armed(lines))
