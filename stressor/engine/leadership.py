"""Transfer etcd leadership for a run, with `etcdctl move-leader` on the current leader's host.

A transfer counts only when every member, queried on its own host, reports the new leader. A stop cancels unsent
requests; a sent one ends within etcdctl's timeout.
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
from stressor.engine.dialling import NO_THREAD, try_start_thread
from stressor.engine.etcdctl import Etcdctl, query_member_status, run_etcdctl
from stressor.engine.loop import EventQueue
from stressor.engine.start import START_AGE_LIMIT_S, Synced
from stressor.model import Host
from stressor.probes.etcdctl import MemberLeaderStatus
from stressor.remote.base import CommandOutcome, Completed, Remote

MOVE_S = 5
"""etcdctl's default. etcd abandons a transfer after one election timeout and refuses writes until then (leadTransferee
in raft.go). Measured: 0.1 to 0.2 s, or 2 s with a second vote."""
LOOK_S = 0.5
LOOKING_S = 20.0
"""Time from the request until the last member must report the new leader."""

Members = Mapping[str, tuple[Etcdctl, Remote]]


@dataclass(frozen=True, slots=True)
class Seen:
    """The leader's host, or None with the `problem`. `statuses` holds each member's status by host."""

    leader: str | None
    why: str = ""
    seats: Mapping[str, MemberLeaderStatus] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Leadership:
    """Runs the leader transfers of one run. `etcdctls` covers all members. Nothing is sent once `halted` is set."""

    clock: Clock
    events: EventQueue
    journal: Synced
    etcdctls: Mapping[str, Etcdctl]
    connect: Callable[[Host], Remote]
    halted: threading.Event

    def move(self, effect: fx.MoveLeader) -> None:
        """Transfer in a thread, which sends a LeaderMoved."""
        if not try_start_thread(partial(self._run, effect), "leader"):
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
        """Return the leader after and before, and the problem if the target does not lead."""
        was = look(members)
        if was.leader == effect.to:
            return was, was, ""
        why_not = was.why or self._held_back(effect, was)
        if was.leader is None or why_not:
            return was, was, why_not
        ctl, remote = members[was.leader]
        target = f"{was.seats[effect.to].member:x}"
        words = (f"--command-timeout={MOVE_S}s", "move-leader", target)
        said = _refusal(run_etcdctl(remote, ctl, MOVE_S + 1, *words))
        now = self._followed(effect, members)
        return now, was, "" if now.leader == effect.to else said or now.why or "it did not become leader"

    def _held_back(self, effect: fx.MoveLeader, was: Seen) -> str:
        """Return the reason not to attempt the transfer, or ""."""
        target = was.seats.get(effect.to)
        if target is None:
            return f"no member of this etcd is known on {effect.to}"
        if target.leadership_blocker:
            return f"it cannot become leader: {target.leadership_blocker}"
        if not self.journal.sync(START_AGE_LIMIT_S):
            return "the journal could not be synced to disk"
        age_s = self.clock.now_s() - effect.issued_at_s
        if age_s > ORDER_S:
            return f"the request is {age_s:.0f} s old (limit {ORDER_S:g} s)"
        return "the run was stopped" if self.halted.is_set() else ""

    def _followed(self, effect: fx.MoveLeader, members: Members) -> Seen:
        """Poll until all members report the target, or until the timeout. Do so after an error too, because etcdctl may
        give up before the members do."""
        while True:
            now = look(members)
            late = self.clock.now_s() - effect.issued_at_s > LOOKING_S
            if now.leader == effect.to or late or self.halted.wait(LOOK_S):
                return now


def look(members: Members) -> Seen:
    """Return the leader that all members agree on. It is unknown if any member does not answer."""
    seats = {}
    for name, (ctl, remote) in members.items():
        own = query_member_status(remote, ctl)
        if own is None:
            return Seen(None, f"etcd on {name} does not answer")
        seats[name] = own
    leaders = {one.leader for one in seats.values()}
    if len(leaders) != 1:
        return Seen(None, "the members disagree on the leader", seats)
    found = next((name for name, one in seats.items() if one.member in leaders), None)
    return Seen(found, "" if found else "the leader is not a known member", seats)


def _refusal(outcome: CommandOutcome) -> str:
    if not isinstance(outcome, Completed):
        return f"no answer to move-leader: {outcome}"
    if outcome.returncode == 0:
        return ""
    said = outcome.stderr.decode("utf-8", "replace").strip().splitlines()
    return f"refused: {said[-1][:200] if said else f'etcdctl exited with {outcome.returncode}'}"
