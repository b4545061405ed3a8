"""Moving etcd's leadership for a run, by `etcdctl move-leader`: the member that leads is asked, on
its own host, to hand over to another one.

Who leads is what all members say of it, each on its own host; that a request was answered proves
nothing. A stop keeps back every request that was not yet sent. One that was sent is at its end
within seconds, by etcdctl's own time-out.
"""

import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.leadership import ORDER_S
from stressor.engine.clock import Clock
from stressor.engine.dialling import NO_THREAD, in_thread
from stressor.engine.etcdctl import Etcdctl, asked, seat
from stressor.engine.loop import EventQueue
from stressor.engine.start import START_AGE_LIMIT_S, Synced
from stressor.model import Host
from stressor.probes.etcdctl import Seat
from stressor.remote.base import Completed, Outcome, Remote

MOVE_S = 5
"""What etcdctl itself allows. etcd gives a transfer up after one election time-out, and refuses
writes until then (raft.go, leadTransferee). Measured: 0.1 to 0.2 s, and 2 s with a second vote."""
LOOK_S = 0.5
LOOKING_S = 20.0
"""From the order on: for the last member to hear of its new leader."""

Members = Mapping[str, tuple[Etcdctl, Remote]]


@dataclass(frozen=True, slots=True)
class Seen:
    """Who leads, by host; None: not known, and `why`. `seats` are those of the members, by host."""

    leader: str | None
    why: str = ""
    seats: Mapping[str, Seat] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Leadership:
    """Carries out the orders of one run. `etcdctls` are those of all members of its etcd, by host.
    Once `halted` is set nothing more is asked for."""

    clock: Clock
    events: EventQueue
    journal: Synced
    etcdctls: Mapping[str, Etcdctl]
    connect: Callable[[Host], Remote]
    halted: threading.Event

    def move(self, effect: fx.MoveLeader) -> None:
        """Carry out `effect` in a thread that ends with a LeaderMoved."""
        if not in_thread(partial(self._run, effect), "leader"):
            self.events.put(ev.LeaderMoved(self.clock.now_s(), effect.to, None, None, NO_THREAD))

    def _run(self, effect: fx.MoveLeader) -> None:
        with ExitStack() as stack:
            members = dict[str, tuple[Etcdctl, Remote]]()
            for name, ctl in self.etcdctls.items():
                remote = self.connect(ctl.host)
                stack.callback(remote.close)
                members[name] = (ctl, remote)
            now, was, problem = self._moved(effect, members)
            self.events.put(ev.LeaderMoved(self.clock.now_s(), effect.to, was.leader, now.leader, problem))

    def _moved(self, effect: fx.MoveLeader, members: Members) -> tuple[Seen, Seen, str]:
        """Who leads now, who did before, and why it is not the one that was wanted."""
        was = look(members)
        if was.leader == effect.to:
            return was, was, ""
        why_not = was.why or self._held_back(effect, was)
        if was.leader is None or why_not:
            return was, was, why_not
        ctl, remote = members[was.leader]
        target = f"{was.seats[effect.to].member:x}"
        words = (f"--command-timeout={MOVE_S}s", "move-leader", target)
        said = _refusal(asked(remote, ctl, MOVE_S + 1, *words))
        now = self._followed(effect, members)
        return now, was, "" if now.leader == effect.to else said or now.why or "it does not lead"

    def _held_back(self, effect: fx.MoveLeader, was: Seen) -> str:
        """Why etcd is not even asked; empty: it is."""
        target = was.seats.get(effect.to)
        if target is None:
            return f"no member of this etcd is known on {effect.to}"
        if target.unfit:
            return f"it is not fit to: {target.unfit}"
        if not self.journal.sync(START_AGE_LIMIT_S):
            return "the journal is not on disk"
        age_s = self.clock.now_s() - effect.issued_at_s
        if age_s > ORDER_S:
            return f"the order is {age_s:.0f} s old"
        return "the run was stopped meanwhile" if self.halted.is_set() else ""

    def _followed(self, effect: fx.MoveLeader, members: Members) -> Seen:
        """Who leads, once all say that it is the one that was wanted, or too late. Also after a no:
        etcdctl may have given up before the members did."""
        while True:
            now = look(members)
            late = self.clock.now_s() - effect.issued_at_s > LOOKING_S
            if now.leader == effect.to or late or self.halted.wait(LOOK_S):
                return now


def look(members: Members) -> Seen:
    """Who leads by the word of every member. One that is silent may have another leader, and is no
    member to move anything past."""
    seats = {}
    for name, (ctl, remote) in members.items():
        own = seat(remote, ctl)
        if own is None:
            return Seen(None, f"the etcd of {name} gives no answer")
        seats[name] = own
    leaders = {one.leader for one in seats.values()}
    if len(leaders) != 1:
        return Seen(None, "its members do not agree on who leads", seats)
    found = next((name for name, one in seats.items() if one.member in leaders), None)
    return Seen(found, "" if found else "no member that is known leads", seats)


def _refusal(outcome: Outcome) -> str:
    """What etcdctl said against it; empty where it did not."""
    if not isinstance(outcome, Completed):
        return f"no answer to move-leader: {outcome}"
    if outcome.returncode == 0:
        return ""
    said = outcome.stderr.decode("utf-8", "replace").strip().splitlines()
    return f"refused: {said[-1][:200] if said else f'etcdctl ended with {outcome.returncode}'}"
