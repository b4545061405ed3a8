"""Leader transfer and restore on a real three-member etcd."""

import queue
import threading
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core import schedule
from stressor.core.leadership import SETTLE_S
from stressor.core.validity import find_etcd_leaders, find_invalid_reasons
from stressor.engine.clock import BootClock, Clock
from stressor.engine.etcdctl import Etcdctl
from stressor.engine.leadership import Leadership
from stressor.engine.loop import EventQueue, Loop
from stressor.engine.sampler import EtcdReader, Sampler
from stressor.errors import ExitCode
from stressor.lab.places import places
from stressor.model import (
    BlockDesign,
    Host,
    HostProof,
    HostState,
    Inventory,
    LoadResult,
    Phase,
    Role,
    Step,
    Suite,
    Verdict,
)
from stressor.probes.etcd import SIGNALS, parse
from stressor.remote.base import Remote
from stressor.report.evidence import evidence
from stressor.testing.clock import ManualClock
from stressor.testing.remote import FakeHost, FakeRemote
from stressor.workloads.gates import build_safety_gates
from tests.engine.member_host import make_local_runner
from tests.engine.test_leadership import Written
from tests.etcds import Etcds, Member, binary, running_etcds
from tests.report.journals import Item, journal

NAMES = ("n1", "n2", "n3")
pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]


@dataclass(frozen=True, slots=True)
class Scene:
    """Three members, each with a separate etcdctl."""

    etcds: Etcds
    folder: Path

    def ctl(self, member: Member) -> Etcdctl:
        papers, ca = self.etcds.papers, self.etcds.authority
        words = (
            str(self.etcds.program.with_name("etcdctl")),
            f"--endpoints=https://127.0.0.1:{member.client_port}",
            f"--cacert={ca.cert}",
            f"--cert={papers.cert}",
            f"--key={papers.key}",
        )
        return Etcdctl(Host(member.name, ()), words)

    def leadership(self, clock: Clock, events: EventQueue) -> Leadership:
        ctls = {one.name: self.ctl(one) for one in self.etcds.members}
        run = make_local_runner(self.folder)

        def connect(host: Host) -> Remote:
            return FakeRemote(FakeHost(host, {("env",): run}))

        return Leadership(clock, events, Written(), ctls, connect, threading.Event())

    def moved(self, to: str) -> ev.LeaderMoved:
        events = queue.SimpleQueue[ev.Event]()
        self.leadership(ManualClock(), events).move(fx.MoveLeader(to, 0.0))
        event = events.get(timeout=60.0)
        assert isinstance(event, ev.LeaderMoved)
        return event

    def changes(self) -> list[int | None]:
        return [parse(self.metrics(one)).leader_changes for one in self.etcds.members]

    def metrics(self, member: Member) -> bytes:
        with urllib.request.urlopen(member.metrics_url, timeout=10) as answer:
            page: bytes = answer.read()
            return page


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    with running_etcds(binary(places().cache), tmp_path / "etcds") as whole:
        yield Scene(whole, tmp_path)


def test_it_is_moved_there_and_back_and_each_member_counts_it_once(scene: Scene) -> None:
    first = scene.moved("n1").was
    assert first is not None
    other = next(one.name for one in scene.etcds.members if one.name not in (first, "n1"))
    leader = "n1"
    for to in (other, "n1", first):
        before = scene.changes()
        began_s = time.monotonic()
        event = scene.moved(to)
        assert (event.was, event.now, event.problem) == (leader, to, "")
        assert time.monotonic() - began_s < SETTLE_S
        expected = [count + (leader != to) for count in before if count is not None]
        assert scene.changes() == expected, "each member sees exactly one leader change"
        leader = to


def test_a_member_that_is_no_voter_or_silent_gets_nothing(scene: Scene) -> None:
    leader = scene.moved("n1").now
    assert leader == "n1"
    assert scene.moved("n9") == ev.LeaderMoved(0.0, "n9", "n1", "n1", "no member of this etcd is known on n9")
    scene.etcds.members[2].signal(9)
    event = scene.moved("n2")
    assert (event.now, event.problem) == (None, "etcd on n3 does not answer")


@dataclass(slots=True)
class Played:
    """Fake guards, load and journal around a real etcd and a real leader mover."""

    clock: Clock
    events: EventQueue
    leadership: Leadership
    items: list[Item] = field(default_factory=list)

    def append(self, kind: str, t: float, data: object) -> None:
        self.items.append((t, kind, data))

    def oldest_unwritten_age_s(self, now_s: float) -> float:
        return 0.0

    def perform(self, effect: fx.Effect) -> None:
        now_s = self.clock.now_s()
        match effect:
            case fx.MoveLeader():
                self.leadership.move(effect)
            case fx.ArmGuards():
                self._tell(*(ev.GuardArmed(now_s, host, ()) for host in effect.hosts))
            case fx.Beat():
                self._tell(*(ev.GuardAcknowledged(now_s, host, "beat", 0.0) for host in NAMES))
            case fx.ProveClean():
                proofs = (HostProof(host, HostState.CLEAN, took_s=0.0) for host in effect.hosts)
                self._tell(*(ev.HostProven(now_s, proof) for proof in proofs))
            case fx.CleanUp():
                self._tell(ev.CleanupDone(now_s, True, ""))
            case fx.StartLoad():
                threading.Thread(target=self._load, args=(effect.step,), daemon=True).start()
            case _:
                pass

    def _tell(self, *events: ev.Event) -> None:
        for event in events:
            self.events.put(event)

    def _load(self, step: Step) -> None:
        (node,) = step.nodes
        self._tell(ev.LoadCreated(self.clock.now_s(), step.index))
        time.sleep(0.3)
        self._tell(ev.LoadSeen(self.clock.now_s(), node, 1, ("stress-ng",)))
        time.sleep(step.hold_s)
        metrics = {"cpu_time_s": step.hold_s, "wall_s": step.hold_s}
        result = LoadResult(node, Verdict.PASS, metrics)
        self._tell(ev.LoadFinished(self.clock.now_s(), step.index, result))


class Unhurried(Loop):
    """Hides tick lateness, which a busy machine causes and this test is not about."""

    def _tick(self) -> ev.Event:
        event = super()._tick()
        return replace(event, lateness_s=0.0) if isinstance(event, ev.Tick) else event


def test_a_whole_phase_moves_it_and_no_gate_and_no_turn_suffers(scene: Scene) -> None:
    """Uses real etcd signals and the real gate, which stops a run at two leader changes in five minutes."""
    gates = tuple(gate for gate in build_safety_gates(1.0) if "leader" in gate.signal)
    hosts = tuple(
        Host(one.name, (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url=one.metrics_url)
        for one in scene.etcds.members
    )
    asked = BlockDesign(1, 0, {}, move_leader=True)
    phase = Phase("p", "cpu", ("n1",), 2.5, 60.0, cool_down_s=0.5, turns=asked)
    suite, inventory = Suite("s", 1.0, (phase,)), Inventory("c", hosts)
    known = {"run": "r1", "image": "i", "signals": SIGNALS, "safety_gates": gates}
    plan = schedule.plan(suite, inventory, **known)  # type: ignore[arg-type]
    clock, events = BootClock.start(), queue.SimpleQueue[ev.Event]()
    played = Played(clock, events, scene.leadership(clock, events))
    sampler, first = Sampler(clock, events), scene.moved("n3").now
    for one in scene.etcds.members:
        reader = EtcdReader(one.name, lambda _, one=one: scene.metrics(one), 0.5)  # type: ignore[misc]
        sampler.start(one.name, reader.read)
    with scene.etcds.written_to(scene.etcds.members[0]):
        finish = Unhurried(plan, clock, events, played, played, lambda *_: None).run()
    sampler.stop()
    assert (finish.exit_code, first) == (ExitCode.PASS, "n3"), finish
    assert finish.summary.endswith("etcd leader is n3, as before")
    moves = [data for _, _, data in played.items if isinstance(data, ev.LeaderMoved)]
    assert sum(one.was != one.now for one in moves) >= 3
    (seen,) = evidence(journal(played.items))
    assert [find_invalid_reasons(seen, step) for step in seen.steps] == [()] * 4
    assert [find_etcd_leaders(seen, step.held) for step in seen.steps if step.held] == [
        {step.leader} for step in plan.steps
    ]
