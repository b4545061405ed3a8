"""A run's event loop and signal handlers: pass events to the controller, journal them, execute the effects.

Heartbeats are effects, so a hung loop stops sending them and the guards kill the load. The loop never waits for a disk,
a host or the API: slow work runs in the executor's threads.
"""

import contextlib
import queue
import signal
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from stressor.base.common.clock import Clock
from stressor.base.errors import NotProvenDead, StressorError
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.machine import handle_event, start_run
from stressor.engine.controller.silence import suggest_option
from stressor.engine.journal.notes import TextNote
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.writer import get_record_kind
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.workloads.base.driver import RunObserver

TICK_S = 0.25
"""Half of SSH_KILL_AFTER_S, so that no limit is noticed later than that."""
HEARTBEAT_INTERVAL_S = 1.0
JOURNAL_LIMIT_S = 2.0
"""The run stops if a journal write takes longer, unless the plan tolerates silence."""


class Executor(Protocol):
    """Executes effects without blocking."""

    def execute_effect(self, effect: fx.Effect) -> None: ...


class JournalSink(Protocol):
    def append(self, kind: str, t: float, data: object) -> None: ...

    def get_write_lag_s(self, now_s: float) -> float: ...


@dataclass(slots=True)
class EventLoop:
    """Drives one run to its end. `observers` see every state and event but cannot influence them. `hang_after_s` is
    a debug hook that simulates a hung controller."""

    plan: Plan
    clock: Clock
    events: EventQueue
    executor: Executor
    journal: JournalSink
    observers: Sequence[RunObserver]
    hang_after_s: float | None = None
    sleep: Callable[[float], None] = time.sleep
    _due_s: float = field(default=0.0, init=False)
    _heartbeat_s: float = field(default=-HEARTBEAT_INTERVAL_S, init=False)
    _ticked: bool = field(default=False, init=False)
    _journal_late: bool = field(default=False, init=False)
    _started: bool = field(default=False, init=False)
    _probe_may_write: bool | None = field(default=None, init=False)

    def run(self) -> fx.Finish:
        """Return the final effect. Any exception after load was requested becomes NotProvenDead: heartbeats stop and
        the guards kill the load."""
        try:
            return self._process_events()
        except Exception as error:
            if not self._started:
                raise
            self._record_traceback(error)
            cause = f"the run ended with {type(error).__name__}: {error}"
            hint = f"NOT PROVEN DEAD: stressor abort --run {self.plan.run}"
            raise NotProvenDead(f"{cause}\n{hint}") from error

    def _process_events(self) -> fx.Finish:
        self._due_s = self.clock.now_s()
        state, effects = start_run(self.plan, TRAITS_BY_KIND)
        finish = self._execute_effects(effects)
        while finish is None:
            event = self._take_event()
            state, effects = handle_event(state, event)
            self._started = state.started
            self._append_to_journal(event)
            finish = self._execute_effects(effects)
            for observe in self.observers:
                observe(state, event, effects)
            self._hang_if_requested()
        return finish

    def _record_traceback(self, error: Exception) -> None:
        text = "".join(traceback.format_exception(error))
        with contextlib.suppress(StressorError):
            self.journal.append(RecordKind.TEXT, self.clock.now_s(), TextNote("bug", text))

    def _take_event(self) -> ev.Event:
        """Return a tick if one is due, else the next event. Take one queued event between ticks, so that slow
        iterations cannot starve the queue."""
        wait_s = self._due_s - self.clock.now_s()
        if wait_s > 0 or self._ticked:
            self._ticked = False
            try:
                return self.events.get(timeout=max(0.0, wait_s))
            except queue.Empty:
                pass
        self._ticked = True
        return self._build_tick()

    def _build_tick(self) -> ev.Event:
        now_s = self.clock.now_s()
        lateness_s = max(0.0, now_s - self._due_s)
        self._due_s = (self._due_s if lateness_s < TICK_S else now_s) + TICK_S
        limit_s = self.plan.tolerate_silence_s or JOURNAL_LIMIT_S
        late = self.journal.get_write_lag_s(now_s) > limit_s
        if late and not self._journal_late:
            self._journal_late = True
            detail = f"the journal could not be written for {limit_s:g} s{suggest_option(self.plan, TRAITS_BY_KIND)}"
            return ev.StopRequested(now_s, StopReason.LATE_JOURNAL, detail)
        return ev.Tick(now_s, lateness_s)

    def _execute_effects(self, effects: tuple[fx.Effect, ...]) -> fx.Finish | None:
        finish = None
        for effect in effects:
            if isinstance(effect, fx.SendHeartbeat) and not self._claim_heartbeat():
                continue
            self._append_to_journal(effect)
            self.executor.execute_effect(effect)
            if isinstance(effect, fx.Finish):
                finish = effect
        return finish

    def _claim_heartbeat(self) -> bool:
        now_s = self.clock.now_s()
        # The fourth tick is as often early as late, so allow half a tick.
        if now_s - self._heartbeat_s < HEARTBEAT_INTERVAL_S - TICK_S / 2:
            return False
        self._heartbeat_s = now_s
        return True

    def _append_to_journal(self, item: ev.Event | fx.Effect) -> None:
        if isinstance(item, fx.SendHeartbeat) or (isinstance(item, ev.Tick) and item.lateness_s < TICK_S):
            return
        if isinstance(item, fx.GrantProbe):
            if item.may_write == self._probe_may_write:
                return
            self._probe_may_write = item.may_write
        family, at_s = ("effect", self.clock.now_s()) if isinstance(item, fx.Effect) else ("event", item.at_s)
        self.journal.append(get_record_kind(family, item), at_s, item)

    def _hang_if_requested(self) -> None:
        if self.hang_after_s is not None and self.clock.now_s() > self.hang_after_s:
            self.sleep(60.0)


def install_signal_handlers(clock: Clock, events: EventQueue, leave_screen: Callable[[], None]) -> None:
    """Make Ctrl-C and SIGTERM stop the run and verify the kill. Ignore SIGHUP.

    A second Ctrl-C only calls `leave_screen`; the kill and its proof continue.
    """
    interrupted = threading.Event()

    def handle_interrupt(_signal: int, _frame: object) -> None:
        if interrupted.is_set():
            leave_screen()
            return
        interrupted.set()
        detail = "Ctrl-C (a second Ctrl-C only closes the display)"
        events.put(ev.StopRequested(clock.now_s(), StopReason.OPERATOR, detail))

    def handle_termination(_signal: int, _frame: object) -> None:
        events.put(ev.StopRequested(clock.now_s(), StopReason.TERMINATED, "SIGTERM"))

    signal.signal(signal.SIGINT, handle_interrupt)
    signal.signal(signal.SIGTERM, handle_termination)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
