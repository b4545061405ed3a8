"""Leader transfer and restore on a real three-member etcd."""

import queue
import threading
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from stressor.common.clock import BootClock, Clock
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller import schedule
from stressor.controller.events import EventQueue
from stressor.controller.leader_transfer import LEADER_SETTLE_S
from stressor.errors import ExitCode
from stressor.lab.paths import resolve_lab_paths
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
from stressor.report.phases import collect_evidence
from stressor.run.leader_transfer import EtcdLeaderMover
from stressor.run.loop import EventLoop
from stressor.signals.etcd import ETCD_SIGNALS, parse_etcd_metrics
from stressor.signals.sampler import EtcdReader, Sampler
from stressor.ssh.base import Remote
from stressor.workloads.base.analysis import find_etcd_leaders, find_invalid_reasons
from stressor.workloads.base.spec import build_safety_gates
from stressor.workloads.control_plane.etcdctl_driver import Etcdctl
from tests.run.test_leader_transfer import HealthyJournal
from tests.support.etcd_cluster import EtcdCluster, EtcdMember, find_etcd_binary, running_etcds
from tests.support.fake_clock import ManualClock
from tests.support.fake_member_host import make_local_runner
from tests.support.fake_ssh import FakeHost, FakeRemote
from tests.support.journals import Item, build_journal

NAMES = ("n1", "n2", "n3")
pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]


@dataclass(frozen=True, slots=True)
class EtcdTestbed:
    """Three members, each with a separate etcdctl."""

    etcds: EtcdCluster
    folder: Path

    def build_etcdctl(self, member: EtcdMember) -> Etcdctl:
        certificates, ca = self.etcds.key_pair, self.etcds.ca
        args = (
            str(self.etcds.program.with_name("etcdctl")),
            f"--endpoints=https://127.0.0.1:{member.client_port}",
            f"--cacert={ca.cert}",
            f"--cert={certificates.cert}",
            f"--key={certificates.key}",
        )
        return Etcdctl(Host(member.name, ()), args)

    def build_mover(self, clock: Clock, events: EventQueue) -> EtcdLeaderMover:
        ctls = {item.name: self.build_etcdctl(item) for item in self.etcds.members}
        run = make_local_runner(self.folder)

        def connect(host: Host) -> Remote:
            return FakeRemote(FakeHost(host, {("env",): run}))

        return EtcdLeaderMover(clock, events, HealthyJournal(), ctls, connect, threading.Event())

    def transfer_to(self, to: str) -> ev.LeaderMoved:
        events = queue.SimpleQueue[ev.Event]()
        self.build_mover(ManualClock(), events).transfer_leader(fx.MoveLeader(to, 0.0))
        event = events.get(timeout=60.0)
        assert isinstance(event, ev.LeaderMoved)
        return event

    def count_leader_changes(self) -> list[int | None]:
        return [parse_etcd_metrics(self.fetch_metrics(item)).leader_changes for item in self.etcds.members]

    def fetch_metrics(self, member: EtcdMember) -> bytes:
        with urllib.request.urlopen(member.metrics_url, timeout=10) as response:
            body: bytes = response.read()
            return body


@pytest.fixture
def testbed(tmp_path: Path) -> Iterator[EtcdTestbed]:
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcds") as etcds:
        yield EtcdTestbed(etcds, tmp_path)


def test_each_transfer_is_counted_once_by_every_member(testbed: EtcdTestbed) -> None:
    first = testbed.transfer_to("n1").previous
    assert first is not None
    other = next(item.name for item in testbed.etcds.members if item.name not in (first, "n1"))
    leader = "n1"
    for to in (other, "n1", first):
        before = testbed.count_leader_changes()
        began_s = time.monotonic()
        event = testbed.transfer_to(to)
        assert (event.previous, event.current, event.problem) == (leader, to, "")
        assert time.monotonic() - began_s < LEADER_SETTLE_S
        expected = [count + (leader != to) for count in before if count is not None]
        assert testbed.count_leader_changes() == expected, "each member sees exactly one leader change"
        leader = to


def test_no_transfer_to_unknown_member_or_with_a_dead_member(testbed: EtcdTestbed) -> None:
    leader = testbed.transfer_to("n1").current
    assert leader == "n1"
    assert testbed.transfer_to("n9") == ev.LeaderMoved(0.0, "n9", "n1", "n1", "no member of this etcd is known on n9")
    testbed.etcds.members[2].signal(9)
    event = testbed.transfer_to("n2")
    assert (event.current, event.problem) == (None, "etcd on n3 does not answer")


@dataclass(slots=True)
class FakeGuardsAndLoad:
    """Fake guards, load and journal around a real etcd and a real leader mover."""

    clock: Clock
    events: EventQueue
    mover: EtcdLeaderMover
    items: list[Item] = field(default_factory=list)

    def append(self, kind: str, t: float, data: object) -> None:
        self.items.append((t, kind, data))

    def get_write_lag_s(self, now_s: float) -> float:
        return 0.0

    def execute_effect(self, effect: fx.Effect) -> None:
        now_s = self.clock.now_s()
        match effect:
            case fx.MoveLeader():
                self.mover.transfer_leader(effect)
            case fx.ArmGuards():
                self._send_events(*(ev.GuardArmed(now_s, host, ()) for host in effect.hosts))
            case fx.SendHeartbeat():
                self._send_events(*(ev.GuardAcknowledged(now_s, host, "beat", 0.0) for host in NAMES))
            case fx.ProveClean():
                proofs = (HostProof(host, HostState.CLEAN, took_s=0.0) for host in effect.hosts)
                self._send_events(*(ev.HostProven(now_s, proof) for proof in proofs))
            case fx.CleanUp():
                self._send_events(ev.CleanupDone(now_s, True, ""))
            case fx.StartLoad():
                threading.Thread(target=self._simulate_load, args=(effect.step,), daemon=True).start()
            case _:
                pass

    def _send_events(self, *events: ev.Event) -> None:
        for event in events:
            self.events.put(event)

    def _simulate_load(self, step: Step) -> None:
        (node,) = step.nodes
        self._send_events(ev.LoadCreated(self.clock.now_s(), step.index))
        time.sleep(0.3)
        self._send_events(ev.LoadSeen(self.clock.now_s(), node, 1, ("stress-ng",)))
        time.sleep(step.hold_s)
        metrics = {"cpu_time_s": step.hold_s, "wall_s": step.hold_s}
        result = LoadResult(node, Verdict.PASS, metrics)
        self._send_events(ev.LoadFinished(self.clock.now_s(), step.index, result))


class PunctualLoop(EventLoop):
    """Hides tick lateness, which a busy machine causes and this test is not about."""

    def _build_tick(self) -> ev.Event:
        event = super()._build_tick()
        return replace(event, lateness_s=0.0) if isinstance(event, ev.Tick) else event


def test_phase_with_transfers_trips_no_gate_and_stays_valid(testbed: EtcdTestbed) -> None:
    """Uses real etcd signals and the real gate, which stops a run at two leader changes in five minutes."""
    gates = tuple(gate for gate in build_safety_gates(1.0) if "leader" in gate.signal)
    hosts = tuple(
        Host(item.name, (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url=item.metrics_url)
        for item in testbed.etcds.members
    )
    rounds = BlockDesign(1, 0, {}, move_leader=True)
    phase = Phase("p", "cpu", ("n1",), 2.5, 60.0, cool_down_s=0.5, turns=rounds)
    suite, inventory = Suite("s", 1.0, (phase,)), Inventory("c", hosts)
    plan_args = {"run": "r1", "image": "i", "signals": ETCD_SIGNALS, "safety_gates": gates}
    plan = schedule.build_plan(suite, inventory, **plan_args)  # type: ignore[arg-type]
    clock, events = BootClock.start(), queue.SimpleQueue[ev.Event]()
    fakes = FakeGuardsAndLoad(clock, events, testbed.build_mover(clock, events))
    sampler, first = Sampler(clock, events), testbed.transfer_to("n3").current
    for item in testbed.etcds.members:
        reader = EtcdReader(item.name, lambda _, item=item: testbed.fetch_metrics(item), 0.5)  # type: ignore[misc]
        sampler.start(item.name, reader.read)
    with testbed.etcds.background_writes(testbed.etcds.members[0]):
        finish = PunctualLoop(plan, clock, events, fakes, fakes, ()).run()
    sampler.stop()
    assert (finish.exit_code, first) == (ExitCode.PASS, "n3"), finish
    assert finish.summary.endswith("etcd leader is n3, as before")
    moves = [data for _, _, data in fakes.items if isinstance(data, ev.LeaderMoved)]
    assert sum(item.previous != item.current for item in moves) >= 3
    (seen,) = collect_evidence(build_journal(fakes.items))
    assert [find_invalid_reasons(seen, step) for step in seen.steps] == [()] * 4
    assert [find_etcd_leaders(seen, step.held) for step in seen.steps if step.held] == [
        {step.leader} for step in plan.steps
    ]
