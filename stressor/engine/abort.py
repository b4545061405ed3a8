"""Killing load on a host through a connection of its own, with proof: no guard, no API, no journal.

The same script that a guard carries is sent with the command, so nothing on the host has to be
there but a shell. A way that is silent does not hold up the next one, and the first proof counts;
what the host says is the only evidence (I5).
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
"""Login, kill, and the reports at 1 s and 5 s for what does not die at once."""
_OVERRUN_S = 2.0
"""What a backend may overrun its deadline by before it is taken to be stuck."""
_DECISIVE = PROVEN | {HostState.SURVIVORS}
_BEST_LAST = (
    HostState.UNREACHABLE,
    HostState.KEY_CHANGED,
    HostState.UNVERIFIED,
    HostState.SURVIVORS,
    HostState.STOPPED,
    HostState.CLEAN,
)
"""Where the ways disagree: who got in knows more than who did not."""

Answers = list[tuple[Way, Outcome]]


@dataclass(frozen=True, slots=True)
class Killed:
    """What one try at a host came to. `reasons` are those of the ways that did not get in; `final`
    is true when no other try can better it: each way shows another machine's key."""

    proof: HostProof
    reasons: tuple[UnreachableReason, ...] = ()
    final: bool = False


class _Course:
    """The ways of one try in their order; grows with what comes back."""

    def __init__(self, ways: Sequence[Way], around: Callable[[], Sequence[Way]]) -> None:
        self._left, self._around = deque(ways), around
        self.answers: Answers = []
        self._went_around = False

    def next(self) -> Way | None:
        """The next way; None for now when there is none. Detours begin when all else is begun and
        nothing that came back speaks against them."""
        if not self._left and not self._went_around and self._may_go_around():
            self._left += self._around()
            self._went_around = bool(self._left)
        return self._left.popleft() if self._left else None

    def heard(self, way: Way, outcome: Outcome) -> None:
        """What came back by `way`: where OpenSSH may do better, it is next."""
        self.answers.append((way, outcome))
        other = twin(way, outcome.reason) if isinstance(outcome, Unreachable) else None
        if other is not None:
            self._left.appendleft(other)

    def _may_go_around(self) -> bool:
        return all(isinstance(o, Unreachable) and o.reason in AROUND for _, o in self.answers)


@dataclass(frozen=True, slots=True)
class ColdKiller:
    """`connect` makes a Remote of a host and the number of its route; `dialling` is shared with
    everybody else who dials these hosts; `stagger_s` is how long a way may be silent alone."""

    connect: Callable[[Host, int], Remote]
    dialling: Dialling = field(default_factory=Dialling)
    stagger_s: float = STAGGER_S

    def kill(self, host: Host, run: str, reason: str, left_s: float | None, unseen: Sequence[str] = ()) -> HostProof:
        """Kill the load of `run` ("all": of any run) on `host`, and prove it. Late-comers are
        killed for `left_s` more; None: until the deadline that the host knows. Bounded by
        KILL_DEADLINE_S for each way from its turn at a handshake on, and ways begin `stagger_s`
        after each other at the latest; never raises. `unseen` is from `build_unseen_args`."""
        return self._try(host, run, (*kill_argv(run, reason, left_s), *unseen), 1).proof

    def try_kill(self, host: Host, run: str, reason: str, left_s: float | None, attempt: int = 1) -> Killed:
        """As `kill`, with what the next try needs to know. `attempt` counts from 1 and turns the
        detours."""
        return self._try(host, run, kill_argv(run, reason, left_s), attempt)

    def _try(self, host: Host, run: str, argv: tuple[str, ...], attempt: int) -> Killed:
        def around() -> tuple[Way, ...]:
            return detours(host, self.dialling.reach.answered(), attempt)

        def decisive(outcome: Outcome) -> bool:
            return judge(host.name, outcome, run).state in _DECISIVE

        return concluded(host, self._race(host, argv, around, decisive), run)

    def rehearse(self, host: Host) -> str | None:
        """Try the way that `kill` goes, without killing: a new login, as root, by the transport
        that a kill would use. None when a route of `host` can do that, else why none can (I1).
        A detour is no rehearsed route: it hangs on another host. Connections that are lost are
        tried again, at most ARMING_TRIES times in all."""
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
        """What came back by which way, the decisive answer last, where there is one."""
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
        """`argv` over a connection of its own. A rehearsal has no more time than the kill will
        have: a login that takes longer in peace is no abort route."""
        try:
            remote = self.connect(way.host, way.route)
            if not isinstance(remote, Gated):
                return _run(remote, argv)
            remote.turn = lane.turn
            with lane.queue(way.host.routes[way.route]):
                return _run(remote, argv)
        except TimeoutError as error:
            detail = f"no turn at a handshake in time: {error}"
            return Unreachable(way.of.name, UnreachableReason.SILENT, detail)
        except Exception as error:  # noqa: BLE001  the top of a thread: a verdict waits for it
            detail = f"{type(error).__name__}: {error}"
            return Unreachable(way.of.name, UnreachableReason.PROTOCOL, detail)


def _run(remote: Remote, argv: tuple[str, ...]) -> Outcome:
    try:
        return remote.run(argv, deadline_s=KILL_DEADLINE_S)
    finally:
        remote.close()


def _why_no_way(answers: Answers) -> str:
    """The last word of a way that was tried on its own account: what OpenSSH said just in
    paramiko's place explains less than what paramiko did."""
    own = [outcome for way, outcome in answers if not way.fell_back]
    last = own or [outcome for _, outcome in answers]
    return (_no_root(last[-1]) if last else None) or "no route"


def concluded(host: Host, answers: Answers, run: str | None = None) -> Killed:
    """What the answers of one try to kill `run` amount to, the last of equals counting. Pure."""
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
    """Another key at the end of a detour is another machine: private addresses repeat. It does not
    say that the host itself has changed."""
    if way.over and proof.state is HostState.KEY_CHANGED:
        detail = f"over {way.over} another machine has its address"
        return replace(proof, state=HostState.UNREACHABLE, detail=detail)
    return proof


def proof_counts(proof: HostProof) -> bool:
    """Whether somebody was inside and saw what is there."""
    return proof.state in _DECISIVE


def _noted(proof: HostProof, way: Way, changed: Sequence[Way], ways: int) -> HostProof:
    """The proof with what is not plain about the way that it came, or did not come."""
    words = [proof.detail] if proof.detail else []
    if proof_counts(proof):
        words += [way.note()] if way.note() else []
        words += [f"route {w.route + 1} shows another host key" for w in changed]
    elif ways > 1:
        words.append(f"{ways} ways tried")
    return replace(proof, detail="; ".join(words))


def _reasons(answers: Answers) -> tuple[UnreachableReason, ...]:
    return tuple(o.reason for _, o in answers if isinstance(o, Unreachable))


def _no_root(outcome: Outcome) -> str | None:
    """Why this answer to `id -u` does not show that we may kill there; None when it does."""
    match outcome:
        case Completed(returncode=0):
            # Noise of a login shell may stand before the answer.
            said = outcome.stdout.decode("utf-8", "replace").split()[-1:]
            return None if said == ["0"] else f"not root there: {' '.join(said) or 'no answer'}"
        case Completed():
            return f"id ended with {outcome.returncode}"
        case TimedOut():
            return f"no login within {outcome.after_s:.0f} s"
        case Unreachable():
            return f"{outcome.reason}: {outcome.detail}"
        case _:
            assert_never(outcome)


def judge(host: str, outcome: Outcome, run: str | None = None) -> HostProof:
    """What an outcome of the kill script proves about `host`: an answer about another run than
    `run` proves nothing (None: of whatever run)."""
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
