"""Transfer etcd leadership for a run, with `etcdctl move-leader` on the current leader's host.

A transfer counts only when every member, queried on its own host, reports the new leader. A stop cancels unsent
requests; a sent one ends within etcdctl's timeout.
"""

import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial

from stressor.common.clock import Clock
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.events import EventQueue
from stressor.controller.leader_transfer import TRANSFER_EXPIRY_S
from stressor.model import Host
from stressor.run.launcher import START_AGE_LIMIT_S, SyncableJournal
from stressor.ssh.base import CommandOutcome, Completed, Remote
from stressor.ssh.dialer import NO_THREAD, try_start_thread
from stressor.workloads.control_plane.etcdctl_driver import Etcdctl, query_member_status, run_etcdctl
from stressor.workloads.control_plane.parse import MemberLeaderStatus

MOVE_LEADER_TIMEOUT_S = 5
"""etcdctl's default. etcd abandons a transfer after one election timeout and refuses writes until then (leadTransferee
in raft.go). Measured: 0.1 to 0.2 s, or 2 s with a second vote."""
POLL_INTERVAL_S = 0.5
CONFIRM_TIMEOUT_S = 20.0
"""Time from the request until the last member must report the new leader."""

MemberConnections = Mapping[str, tuple[Etcdctl, Remote]]


@dataclass(frozen=True, slots=True)
class LeaderView:
    """The leader's host, or None with the `problem`. `statuses` holds each member's status by host."""

    leader: str | None
    problem: str = ""
    statuses: Mapping[str, MemberLeaderStatus] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class EtcdLeaderMover:
    """Runs the leader transfers of one run. `etcdctls` covers all members. Nothing is sent once `halted` is set."""

    clock: Clock
    events: EventQueue
    journal: SyncableJournal
    etcdctls: Mapping[str, Etcdctl]
    connect: Callable[[Host], Remote]
    halted: threading.Event

    def transfer_leader(self, effect: fx.MoveLeader) -> None:
        """Transfer in a thread, which sends a LeaderMoved."""
        if not try_start_thread(partial(self._transfer_and_report, effect), "leader"):
            self.events.put(ev.LeaderMoved(self.clock.now_s(), effect.to, None, None, NO_THREAD))

    def _transfer_and_report(self, effect: fx.MoveLeader) -> None:
        with ExitStack() as stack:
            members = dict[str, tuple[Etcdctl, Remote]]()
            for name, ctl in self.etcdctls.items():
                remote = self.connect(ctl.host)
                stack.callback(remote.close)
                members[name] = (ctl, remote)
            current, previous, problem = self._try_transfer(effect, members)
            self.events.put(ev.LeaderMoved(self.clock.now_s(), effect.to, previous.leader, current.leader, problem))

    def _try_transfer(self, effect: fx.MoveLeader, members: MemberConnections) -> tuple[LeaderView, LeaderView, str]:
        """Return the leader after and before, and the problem if the target does not lead."""
        previous = query_leader(members)
        if previous.leader == effect.to:
            return previous, previous, ""
        blocker = previous.problem or self._find_blocker(effect, previous)
        if previous.leader is None or blocker:
            return previous, previous, blocker
        ctl, remote = members[previous.leader]
        target = f"{previous.statuses[effect.to].member:x}"
        args = (f"--command-timeout={MOVE_LEADER_TIMEOUT_S}s", "move-leader", target)
        error = _describe_etcdctl_error(run_etcdctl(remote, ctl, MOVE_LEADER_TIMEOUT_S + 1, *args))
        current = self._wait_for_leader(effect, members)
        return (
            current,
            previous,
            "" if current.leader == effect.to else error or current.problem or "it did not become leader",
        )

    def _find_blocker(self, effect: fx.MoveLeader, previous: LeaderView) -> str:
        """Return the reason not to attempt the transfer, or ""."""
        target = previous.statuses.get(effect.to)
        if target is None:
            return f"no member of this etcd is known on {effect.to}"
        if target.leadership_blocker:
            return f"it cannot become leader: {target.leadership_blocker}"
        if not self.journal.sync(START_AGE_LIMIT_S):
            return "the journal could not be synced to disk"
        age_s = self.clock.now_s() - effect.issued_at_s
        if age_s > TRANSFER_EXPIRY_S:
            return f"the request is {age_s:.0f} s old (limit {TRANSFER_EXPIRY_S:g} s)"
        return "the run was stopped" if self.halted.is_set() else ""

    def _wait_for_leader(self, effect: fx.MoveLeader, members: MemberConnections) -> LeaderView:
        """Poll until all members report the target, or until the timeout. Do so after an error too, because etcdctl may
        give up before the members do."""
        while True:
            current = query_leader(members)
            late = self.clock.now_s() - effect.issued_at_s > CONFIRM_TIMEOUT_S
            if current.leader == effect.to or late or self.halted.wait(POLL_INTERVAL_S):
                return current


def query_leader(members: MemberConnections) -> LeaderView:
    """Return the leader that all members agree on. It is unknown if any member does not answer."""
    statuses = {}
    for name, (ctl, remote) in members.items():
        status = query_member_status(remote, ctl)
        if status is None:
            return LeaderView(None, f"etcd on {name} does not answer")
        statuses[name] = status
    leaders = {status.leader for status in statuses.values()}
    if len(leaders) != 1:
        return LeaderView(None, "the members disagree on the leader", statuses)
    leader = next((name for name, status in statuses.items() if status.member in leaders), None)
    return LeaderView(leader, "" if leader else "the leader is not a known member", statuses)


def _describe_etcdctl_error(outcome: CommandOutcome) -> str:
    if not isinstance(outcome, Completed):
        return f"no answer to move-leader: {outcome}"
    if outcome.returncode == 0:
        return ""
    lines = outcome.stderr.decode("utf-8", "replace").strip().splitlines()
    return f"refused: {lines[-1][:200] if lines else f'etcdctl exited with {outcome.returncode}'}"
