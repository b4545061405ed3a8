"""API load under the real run loop, in virtual time. A hung controller grants nothing."""

import threading
import time
from dataclasses import dataclass, field, replace

from stressor.access.kube.transport import KubeRequest
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import HostProof, HostState
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run.loop import EventLoop
from stressor.measure.workloads.api.client import ApiReply
from stressor.measure.workloads.api.driver import ApiLoadDriver
from tests.load.run.test_loop import ClockAdvancingQueue
from tests.support.fake_clock import ManualClock

CLIENTS = 2
STEP = make_step(kind="api", nodes=("n1",), params={"requests_per_s": 8, "clients": CLIENTS}, hold_s=5.0)
PLAN = replace(make_plan(STEP), baseline_s=0.0)


@dataclass(slots=True)
class PacedRun:
    """Fakes of the guards, journal and API server around the run loop.

    Each grant is awaited, so no virtual time passes meanwhile. The controller hangs after `hang_after_s`, and the
    server stops responding a second earlier.
    """

    hang_after_s: float | None = None
    clock: ManualClock = field(default_factory=ManualClock)
    halted: threading.Event = field(default_factory=threading.Event)
    requests: list[KubeRequest] = field(default_factory=list)
    answering: threading.Event = field(default_factory=threading.Event)
    granted: int = 0
    during: tuple[int, int] | None = None
    events: ClockAdvancingQueue = field(init=False)
    driver: ApiLoadDriver = field(init=False)

    def __post_init__(self) -> None:
        self.events = ClockAdvancingQueue(self.clock)
        self.answering.set()
        self.driver = ApiLoadDriver(
            PLAN,
            self.clock,
            self.events,
            lambda node: lambda: self,
            lambda node: "not asked",
            lambda step, topic, data: None,
        )

    def run(self) -> int:
        arguments = (PLAN, self.clock, self.events, self, self, (self.watch,))
        return EventLoop(*arguments, self.hang_after_s, self.hang).run().exit_code

    # Fake API server

    def send(self, request: KubeRequest, deadline_s: float) -> ApiReply:
        self.requests.append(request)
        self.answering.wait(5.0)
        return ApiReply(200, 0.01)

    def close(self) -> None: ...

    def abort(self) -> None:
        self.answering.set()

    # Fake journal

    def append(self, kind: str, t: float, data: object) -> None: ...

    def get_write_lag_s(self, now_s: float) -> float:
        return 0.0

    # Fake executor

    def execute_effect(self, effect: fx.Effect) -> None:
        now_s = self.clock.now_s()
        match effect:
            case fx.ArmGuards():
                self.emit_events(*(ev.GuardArmed(now_s, host, ()) for host in effect.hosts))
            case fx.SendHeartbeat():
                self.emit_events(*(ev.GuardAcknowledged(now_s, h, "beat", 0.0) for h in PLAN.guarded))
                self.emit_events(ev.SampleTaken(now_s, Sample(now_s, "fsync_p99_s", "cp", 0.001)))
            case fx.StartLoad():
                self.driver.start(effect.step, "n1", self.halted, self.clock.unix_s())
                self.emit_events(ev.LoadCreated(now_s, effect.step.index))
            case fx.GrantRequests():
                self.grant(effect)
            case fx.StopLoad() | fx.ProveClean():
                if isinstance(effect, fx.StopLoad):
                    self.halted.set()
                proofs = (HostProof(h, HostState.CLEAN, took_s=0.0) for h in PLAN.guarded)
                self.emit_events(*(ev.HostProven(now_s, proof) for proof in proofs))
            case fx.CleanUp():
                self.emit_events(ev.CleanupDone(now_s, True, ""))
            case _:
                pass

    def emit_events(self, *events: ev.Event) -> None:
        for event in events:
            self.events.put(event)

    def grant(self, effect: fx.GrantRequests) -> None:
        self.granted += effect.count
        is_unresponsive = self.hang_after_s is not None and self.clock.now_s() >= self.hang_after_s - 1.0
        if is_unresponsive:
            self.answering.clear()
        self.driver.grant(effect)
        if not is_unresponsive:
            self.wait_for_requests(self.granted)
        if effect.last:
            # Wait for the clients' final event, so that it does not arrive minutes later in virtual time.
            while self.events.empty():
                time.sleep(0.001)

    def wait_for_requests(self, count: int) -> None:
        end_s = time.monotonic() + 5.0
        while len(self.requests) < count and time.monotonic() < end_s:
            time.sleep(0.001)

    def hang(self, span_s: float) -> None:
        """Hang the controller once, and let all pending requests complete meanwhile."""
        if self.during is not None:
            return
        self.clock.advance(span_s)
        before = len(self.requests)
        self.answering.set()
        time.sleep(0.05)
        self.during = (before, len(self.requests))

    def watch(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None: ...


def test_a_step_makes_its_requests_and_ends() -> None:
    run = PacedRun()
    assert run.run() == ExitCode.PASS
    assert (len(run.requests), run.granted) == (40, 40)


def test_i2_hung_controller_allows_no_more_requests() -> None:
    run = PacedRun(hang_after_s=3.0)
    assert run.run() == ExitCode.BREACH
    assert run.during is not None
    before, after = run.during
    assert CLIENTS < before == after < run.granted
    assert len(run.requests) == after
