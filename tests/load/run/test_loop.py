"""The event loop, with a fake clock, queue and executor."""

import queue
from collections.abc import Callable
from dataclasses import dataclass, field

import pytest

from stressor.base.errors import ExitCode, NotProvenDead
from stressor.base.model.outcomes import StopReason
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.run.loop import EventLoop
from tests.support.fake_clock import ManualClock


class ClockAdvancingQueue(queue.SimpleQueue[ev.Event]):
    """Waiting advances the manual clock."""

    def __init__(self, clock: ManualClock) -> None:
        self.clock = clock

    def get(self, block: bool = True, timeout: float | None = None) -> ev.Event:
        try:
            return super().get(block=False)
        except queue.Empty:
            self.clock.advance(timeout or 0.0)
            raise


@dataclass(slots=True)
class LoopHarness:
    """A loop over fakes. `script` maps a time to what happens then; `end_s` ends the run."""

    end_s: float = 6.0
    script: dict[float, Callable[[LoopHarness], None]] = field(default_factory=dict)
    armed: bool = True
    journal_age_s: float = 0.0
    hang_after_s: float | None = None
    pass_s: float = 0.0
    tolerate_silence_s: float | None = None
    clock: ManualClock = field(default_factory=ManualClock)
    seen: list[tuple[float, ev.Event]] = field(default_factory=list)
    done: list[tuple[float, fx.Effect]] = field(default_factory=list)
    written: list[str] = field(default_factory=list)
    order: list[str] = field(default_factory=list)
    events: ClockAdvancingQueue = field(init=False)

    def __post_init__(self) -> None:
        self.events = ClockAdvancingQueue(self.clock)

    def run(self) -> int:
        loop = EventLoop(
            make_plan(tolerate_silence_s=self.tolerate_silence_s),
            self.clock,
            self.events,
            self,
            self,
            (self.observe_event,),
            hang_after_s=self.hang_after_s,
            sleep=self.clock.advance,
        )
        return loop.run().exit_code

    def execute_effect(self, effect: fx.Effect) -> None:
        self.done.append((self.clock.now_s(), effect))
        self.order.append(f"perform {type(effect).__name__}")
        if isinstance(effect, fx.ArmGuards) and self.armed:
            for host in effect.hosts:
                self.events.put(ev.GuardArmed(self.clock.now_s(), host, ()))

    def append(self, kind: str, t: float, data: object) -> None:
        self.written.append(kind)
        self.order.append(f"write {kind}")

    def get_write_lag_s(self, now_s: float) -> float:
        return self.journal_age_s

    def observe_event(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        self.clock.advance(self.pass_s)
        now_s = self.clock.now_s()
        self.seen.append((now_s, event))
        for at_s in [at_s for at_s in self.script if at_s <= now_s]:
            self.script.pop(at_s)(self)
        if now_s > self.end_s:
            self.events.put(ev.StopRequested(now_s, StopReason.OPERATOR, "end of test"))

    def list_ticks(self) -> list[ev.Tick]:
        return [event for _, event in self.seen if isinstance(event, ev.Tick)]

    def list_heartbeats_s(self) -> list[float]:
        return [at_s for at_s, effect in self.done if isinstance(effect, fx.SendHeartbeat)]


def build_unarmed_harness(**changes: object) -> LoopHarness:
    """Return a harness that stays in arming, where only ticks happen."""
    return LoopHarness(armed=False, **changes)  # type: ignore[arg-type]


def test_slightly_late_tick_does_not_delay_the_next_heartbeat() -> None:
    bench = build_unarmed_harness(script={0.75: lambda harness: harness.clock.advance(0.26)})
    bench.run()
    assert bench.list_heartbeats_s()[:4] == pytest.approx([0.0, 1.01, 2.0, 3.0])


def test_loop_sends_four_ticks_and_one_heartbeat_per_second() -> None:
    bench = build_unarmed_harness(end_s=4.9)
    assert bench.run() == ExitCode.INTERRUPTED
    times_s = [tick.at_s for tick in bench.list_ticks()]
    assert times_s[:5] == pytest.approx([0.0, 0.25, 0.5, 0.75, 1.0])
    assert bench.list_heartbeats_s()[:5] == pytest.approx([0.0, 1.0, 2.0, 3.0, 4.0])
    assert {tick.lateness_s for tick in bench.list_ticks()} == {0.0}


def test_a_loop_that_starts_late_on_the_clock_is_not_late() -> None:
    bench = build_unarmed_harness(clock=ManualClock(100.0), end_s=101.0)
    bench.run()
    assert bench.list_ticks()[0] == ev.Tick(100.0, 0.0)


def test_lateness_is_measured_and_journaled_and_not_caught_up() -> None:
    bench = build_unarmed_harness(script={2.0: lambda b: b.clock.advance(3.0)}, end_s=6.5)
    bench.run()
    late = [tick for tick in bench.list_ticks() if tick.lateness_s > 0.0]
    assert [tick.lateness_s for tick in late] == pytest.approx([2.75])
    after_s = [tick.at_s for tick in bench.list_ticks() if tick.at_s >= 5.0]
    assert after_s[:3] == pytest.approx([5.0, 5.25, 5.5])
    assert bench.written.count("event.Tick") == 1


def test_a_little_lateness_does_not_shift_the_cadence() -> None:
    bench = build_unarmed_harness(script={1.0: lambda b: b.clock.advance(0.35)}, end_s=2.0)
    bench.run()
    times_s = [tick.at_s for tick in bench.list_ticks()]
    assert times_s[4:8] == pytest.approx([1.0, 1.35, 1.5, 1.75])


def test_a_late_tick_after_arming_ends_the_run() -> None:
    bench = LoopHarness(script={1.0: lambda b: b.clock.advance(2.0)})
    assert bench.run() == ExitCode.REFUSED
    last = bench.list_ticks()[-1]
    assert (last.at_s, last.lateness_s) == pytest.approx((3.0, 1.75))
    assert bench.seen[-1][1] == last


def test_events_are_taken_before_the_next_tick_is_due() -> None:
    bench = LoopHarness(end_s=1.0)
    bench.run()
    kinds = [type(event).__name__ for _, event in bench.seen[:4]]
    assert kinds == ["Tick", "GuardArmed", "GuardArmed", "GuardArmed"]


def test_passes_that_take_longer_than_a_tick_do_not_starve_the_queue() -> None:
    bench = build_unarmed_harness(pass_s=0.3, end_s=3.0)
    assert bench.run() == ExitCode.INTERRUPTED
    assert bench.seen[-1][0] < 5.0


def test_complaint_28_hung_controller_stops_sending_heartbeats() -> None:
    bench = build_unarmed_harness(hang_after_s=3.1, end_s=20.0)
    bench.run()
    beats_s = bench.list_heartbeats_s()
    assert [at_s for at_s in beats_s if at_s <= 3.25] == pytest.approx([0.0, 1.0, 2.0, 3.0])
    assert not [at_s for at_s in beats_s if 3.25 < at_s < 63.0]


def test_a_journal_that_stalls_ends_the_run() -> None:
    def stall(bench: LoopHarness) -> None:
        bench.journal_age_s = 2.1

    bench = LoopHarness(script={1.0: stall})
    assert bench.run() == ExitCode.REFUSED
    last = bench.seen[-1][1]
    assert isinstance(last, ev.StopRequested)
    assert last.reason is StopReason.LATE_JOURNAL
    assert last.at_s == pytest.approx(1.25)


@pytest.mark.parametrize(("lag_s", "reason"), [(14.9, StopReason.OPERATOR), (15.1, StopReason.LATE_JOURNAL)])
def test_tolerated_silence_is_the_limit_for_journal_lag(lag_s: float, reason: StopReason) -> None:
    bench = LoopHarness(end_s=1.0, journal_age_s=lag_s, tolerate_silence_s=15.0)
    bench.run()
    last = bench.seen[-1][1]
    assert isinstance(last, ev.StopRequested)
    assert last.reason is reason


def test_journal_lag_within_the_limit_does_not_stop_the_run() -> None:
    bench = build_unarmed_harness(journal_age_s=2.0, end_s=2.0)
    assert bench.run() == ExitCode.INTERRUPTED


def test_i8_effect_is_journaled_before_it_runs_complaint_34() -> None:
    bench = LoopHarness(end_s=1.0)
    bench.run()
    armed = bench.order.index("perform ArmGuards")
    assert bench.order[armed - 1] == "write effect.ArmGuards"
    finish = bench.order.index("perform Finish")
    assert bench.order[finish - 1] == "write effect.Finish"
    assert "write effect.Beat" not in bench.order


class FailingHarness(LoopHarness):
    """Healthy until load is requested; then the executor raises."""

    def observe_event(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        if isinstance(event, ev.Tick):
            at_s = self.clock.now_s()
            for host in state.plan.guarded:
                self.events.put(ev.GuardAcknowledged(at_s, host, "beat", 0.01))
            good = Sample(at_s, "fsync_p99_s", "cp", 0.005)
            self.events.put(ev.SampleTaken(at_s, good))

    def execute_effect(self, effect: fx.Effect) -> None:
        super().execute_effect(effect)
        if isinstance(effect, fx.StartLoad):
            raise RuntimeError("can't start new thread")


def test_i5_controller_failure_under_load_is_not_proven_dead() -> None:
    bench = FailingHarness()
    with pytest.raises(NotProvenDead, match=r"RuntimeError: can't .*\n.*stressor abort --run r1"):
        bench.run()
    assert NotProvenDead.exit_code is ExitCode.NOT_PROVEN_DEAD
    assert bench.written[-1] == "note.Text"


def test_controller_failure_before_load_is_a_plain_error() -> None:
    def fail(_bench: LoopHarness) -> None:
        raise RuntimeError("a bug")

    with pytest.raises(RuntimeError, match="a bug"):
        LoopHarness(script={0.5: fail}).run()
