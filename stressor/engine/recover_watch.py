"""After a recovery: does the quorum stay, and are the API servers back? Looks again and again, and
changes nothing."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.core.aftermath import complaints, elections
from stressor.core.ladder import Action, Step
from stressor.core.member import MemberFacts
from stressor.core.scene import quorum
from stressor.engine.recover_crew import StepEnded, StepState

PERIOD_S = 10.0
"""Between two looks."""
READY_S = 60.0
"""For API servers, once the watch is over: a kubelet starts one again at once, but one that has
ended often without its etcd only after some minutes, most of which the watch has lasted."""

Look = Callable[[], Sequence[MemberFacts]]


@wire.names("held_s complaints unseen_s servers")
@dataclass(frozen=True, slots=True)
class Watched:
    """How long it was watched, and what spoke against it; nothing, when it stayed. `unseen_s`: for
    so long, at the end, nobody could say whether the quorum holds. `servers`: the last word of each
    host's API server; hosts without one are not among them."""

    held_s: float
    complaints: tuple[str, ...]
    unseen_s: float = 0.0
    servers: tuple[StepEnded, ...] = ()

    @property
    def unready(self) -> tuple[StepEnded, ...]:
        """API servers that did not say that they are ready."""
        return tuple(one for one in self.servers if one.state is not StepState.DONE)


def watch(
    before: Sequence[MemberFacts],
    observe: Look,
    hold_s: float,
    *,
    now_s: Callable[[], float] = time.monotonic,
    pause: Callable[[float], None] = time.sleep,
) -> Watched:
    """Look at the members for `hold_s`, at least once. Ends early with the first complaint: another
    cluster or other members than `before`, a quorum that is lost, or a new election. A look that
    nobody has answered is none: it says neither."""
    began_s = seen_s = now_s()
    first: Sequence[MemberFacts] = ()
    while True:
        facts = observe()
        told, at_s = complaints(before, facts), now_s()
        if quorum(facts):
            first, seen_s = first or facts, at_s
        if elections(first, facts):
            told = (*told, "there was another election")
        held_s, unseen_s = at_s - began_s, 0.0 if quorum(facts) else at_s - seen_s
        if told or held_s >= hold_s:
            return Watched(held_s, told, unseen_s)
        pause(min(PERIOD_S, hold_s - held_s))


def servers(
    before: Sequence[MemberFacts],
    observe: Look,
    asking: Callable[[MemberFacts], Step | None],
    work: Callable[[Sequence[Step]], Sequence[StepEnded]],
    *,
    now_s: Callable[[], float] = time.monotonic,
    pause: Callable[[float], None] = time.sleep,
) -> tuple[StepEnded, ...]:
    """What the API server of each host that is to have one says, asked by the step that `asking`
    makes, until all are ready or READY_S are over. None runs where no step could be made."""
    hosts, end_s = {own.host for own in before if own.serves_api}, now_s() + READY_S
    while hosts:
        steps = [step for own in observe() if own.host in hosts and (step := asking(own))]
        ended = {one.host: one for one in work(steps)} if steps else {}
        absent = "no API server runs there"
        found = tuple(
            ended.get(host) or StepEnded(host, Action.READY, StepState.FAILED, absent)
            for host in sorted(hosts)
        )
        if all(one.state is StepState.DONE for one in found) or now_s() >= end_s:
            return found
        pause(PERIOD_S)
    return ()
