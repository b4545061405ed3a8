"""A run's progress lines on stderr, and its structured log.

The journal is the record, so losing the terminal stops nothing. Long lines wrap on a terminal and stay whole in a file,
for grep.
"""

import sys
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import TextIO

from stressor.cli.abort_screen import DRAIN_S, start_stream_writer
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.remaining import left
from stressor.core.state import RunState, Stage
from stressor.core.thresholds import GateState, judge
from stressor.formatting import format_duration, format_number
from stressor.log import Screen
from stressor.model import Breach
from stressor.report.lines import ascii_only, folded
from stressor.report.units import clock
from stressor.workloads import is_podless_step

PULSE_S = 5.0
HEARTBEAT_S = 60.0
"""Status interval outside a terminal once a stage has lasted this long, so that a soak does not flood a CI log."""
_OVER = frozenset({Stage.CLEANING, Stage.ENDED})
INDENT = 27
"""Columns before a line's text: wall-clock time, run time and label."""


class Unwaited:
    """An output stream that never blocks, so that a suspended or disconnected terminal cannot stall the controller."""

    def __init__(self, to: TextIO | None) -> None:
        self._sink = start_stream_writer(to)

    def write(self, text: str, /) -> None:
        """Safe in a signal handler."""
        self._sink.put(text)

    def flush(self) -> None:
        """Do nothing: writes are already queued."""

    def drain(self) -> None:
        """Wait briefly for queued output to be written."""
        self._sink.wait_until_flushed(DRAIN_S)


@dataclass(slots=True)
class Narrator:
    """Prints one line for each notable event or effect. Set `wrap_lines` for a terminal."""

    anchor_unix_s: float
    fold: bool = False
    screen: Screen = field(default_factory=lambda: sys.stderr)
    muted: bool = False
    _stage: Stage | None = field(default=None, init=False)
    _pulse_s: float = field(default=0.0, init=False)
    _told: set[str] = field(default_factory=set, init=False)

    def say(self, at_s: float, text: str) -> None:
        """Print a line stamped with the wall-clock time of `at_s`."""
        if self.muted:
            return
        stamp = time.strftime("%H:%M:%SZ", time.gmtime(self.anchor_unix_s + at_s))
        line = f"{stamp} {at_s:7.2f}s  {text}"
        lines = folded(line, INDENT) if self.fold else [ascii_only(line)]
        try:
            self.screen.write("\n".join(lines) + "\n")
            self.screen.flush()
        except OSError:
            self.muted = True

    def leave(self) -> None:
        """Stop printing. The run and its verification continue."""
        self.say(0.0, "display closed; the abort continues, see stressor status")
        self.muted = True

    def warn(self, breach: Breach) -> None:
        value = "no valid sample" if breach.value is None else format_number(breach.value, 4)
        limit = f"{breach.gate.comparison} {format_number(breach.gate.limit)}"
        self.say(breach.at_s, f"WARN   {breach.gate.signal} at {breach.source}: {value} ({limit})")

    def watch(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        """Print what changed with `event`."""
        text = _event_line(event)
        if text is not None and not self._known(state, event, text):
            self.say(event.at_s, text)
        for effect in effects:
            line = _effect_line(effect)
            if line is not None:
                self.say(event.at_s, line)
        self._stage_line(state, event.at_s)

    def _known(self, state: RunState, event: ev.Event, text: str) -> bool:
        """Whether a line would add nothing. A tripped guard repeats its trip on every heartbeat, and cleanup's extra
        kill trips every guard again after the load was proven dead."""
        # Use the stage in which the event arrived: the last proof of an abort ends that stage.
        if (self._stage or state.stage) in _OVER:
            survived = isinstance(event, ev.HostProven) and event.proof.survivors
            return isinstance(event, ev.GuardTripped | ev.HostProven) and not survived
        if not isinstance(event, ev.GuardTripped):
            return False
        told = text in self._told
        self._told.add(text)
        return told

    def _pulse_is_due(self, state: RunState, at_s: float) -> bool:
        is_log = not self.fold and at_s - state.stage_since_s > HEARTBEAT_S
        return at_s - self._pulse_s > (HEARTBEAT_S if is_log else PULSE_S)

    def _stage_line(self, state: RunState, at_s: float) -> None:
        if state.stage is not self._stage:
            self._stage = state.stage
            self._pulse_s = at_s
            if state.stage is Stage.LOADING:
                on = f"phase {state.step.phase} runs on {', '.join(state.seen)}"
                self.say(at_s, f"LOAD   {on}{_left(state, at_s)}")
            if state.stage is Stage.ABORTING and state.arrivals_until_s is not None:
                wait_s = max(0.0, state.arrivals_until_s - at_s)
                self.say(at_s, f"abort  Jobs may still start: final check in {wait_s:.0f} s")
            if state.stage is Stage.PROVING and state.arrivals_until_s is not None:
                wait_s = max(0.0, state.arrivals_until_s - at_s)
                self.say(at_s, f"wait   not all load was seen; it may still start within {wait_s:.0f} s")
            if state.stage is Stage.BASELINE:
                self.say(at_s, f"ARMED  all guards; baseline {format_number(state.plan.baseline_s)} s")
        elif self._pulse_is_due(state, at_s) and state.stop is None and state.stage not in _OVER:
            self._pulse_s = at_s
            self.say(at_s, f"       {state.stage}: {_worst(state, at_s)}{_left(state, at_s)}")


def _left(state: RunState, at_s: float) -> str:
    found = left(state, at_s)
    if found is None:
        return ""
    return f"; {clock(found.phase_s)} left in {state.step.phase}, {clock(found.run_s)} in total"


def late_lines(late_s: Mapping[str, float], now_unix_s: float) -> Iterator[str]:
    """Report how long the hosts keep killing load that starts late. Yields nothing after a run without a kill."""
    staying = [left_s for left_s in late_s.values() if left_s > 0]
    if staying:
        until = time.strftime("%H:%M:%SZ", time.gmtime(now_unix_s + min(staying)))
        yield f"{len(staying)} of {len(late_s)} hosts keep killing late load until {until}"
    elif late_s:
        yield "no host is watching for late load"


def _worst(state: RunState, at_s: float) -> str:
    order = (GateState.STALE, GateState.FIRING, GateState.PENDING)
    for wanted in order:
        for watch in state.watches:
            if judge(watch, at_s) is wanted:
                value = "-" if watch.value is None else format_number(watch.value, 4)
                return f"{watch.gate.signal} at {watch.source} {wanted} ({value})"
    return f"{len(state.watches)} gates ok"


def _event_line(event: ev.Event) -> str | None:
    match event:
        case ev.GuardArmed():
            return f"guard  {event.host} armed: {' '.join(event.facts)}"
        case ev.GuardRefused():
            return f"guard  {event.host} REFUSED: {event.reason}"
        case ev.GuardLost():
            return f"guard  {event.host} LOST: {event.reason}"
        case ev.GuardTripped():
            return f"guard  {event.host} TRIPPED: {event.reason}"
        case ev.LoadFinished():
            return f"result {event.result.node}: {event.result.verdict} {_figures(event)}"
        case ev.LeaderMoved():
            if not event.problem:
                return f"leader {event.now} is etcd leader, confirmed by all members"
            now = f"leader is {event.now or 'unknown'}"
            return f"leader NOT moved to {event.to}: {event.problem}; {now}"
        case ev.HostProven():
            proof = event.proof
            took = "" if proof.took_s is None else f" in {format_duration(round(proof.took_s, 3))}"
            how = " (new connection)" if event.cold else ""
            count = f" {proof.stopped} processes" if proof.stopped else ""
            return f"proof  {proof.host} {proof.state}{count}{took}{how} {proof.detail}".rstrip()
        case ev.StartDropped():
            return f"start  dropped: {event.reason}"
        case ev.CleanupDone():
            return f"api    {'cleaned' if event.ok else 'NOT cleaned'}: {event.detail}"
        case _:
            return None


def _figures(event: ev.LoadFinished) -> str:
    figures = [f"{name}={format_number(value, 4)}" for name, value in event.result.metrics.items()]
    return " ".join([*figures[:4], *(f"({problem})" for problem in event.result.problems)])


def _effect_line(effect: fx.Effect) -> str | None:
    match effect:
        case fx.StartLoad():
            step = effect.step
            what = "without pods" if is_podless_step(step) else f"{len(step.nodes)} jobs"
            return f"START  phase {step.phase} ({step.kind}), {what}"
        case fx.MoveLeader():
            return f"LEADER transferring etcd leadership to {effect.to}; no load is running"
        case fx.StopLoad():
            return f"ABORT  {effect.reason}: {effect.detail}"
        case fx.ColdKill():
            why = effect.unseen_load or "no proof yet, killing over a new SSH connection"
            return f"abort  {effect.host}: {why}"
        case fx.SkipPhase():
            return f"SKIP   phase {effect.phase}: {effect.why}"
        case _:
            return None
