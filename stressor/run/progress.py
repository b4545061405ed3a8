"""A run's progress lines on stderr.

The journal is the record, so losing the terminal stops nothing. Long lines wrap on a terminal and stay whole in a file,
for grep.
"""

import sys
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import takewhile
from typing import TextIO

from stressor.abort.console import DRAIN_S, start_stream_writer
from stressor.common.clock import Clock
from stressor.common.log import TextStream
from stressor.common.search_results import TrialPurpose
from stressor.common.text import escape_to_ascii, format_elapsed, wrap_hanging
from stressor.common.units import format_duration, format_number
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.parts import expand_parts
from stressor.controller.state import RunState, Stage
from stressor.controller.thresholds import GateState, evaluate_gate
from stressor.model import PROVEN, Breach, Verdict
from stressor.report.search.progress import SearchTracker
from stressor.run.pacing.slow_cleanup import has_paced_pods
from stressor.workloads.registry import is_podless_step

STATUS_INTERVAL_S = 5.0
LOG_STATUS_INTERVAL_S = 60.0
"""Status interval outside a terminal once a stage has lasted this long, so that a soak does not flood a CI log."""
LONG_STAGE_S, LONG_STATUS_INTERVAL_S = 600.0, 300.0
"""A stage of hours gets twelve lines an hour. Fewer could trip a CI job's timeout for missing output."""
_FINAL_STAGES = frozenset({Stage.CLEANING, Stage.ENDED})
INDENT = 27
"""Columns before a line's text: wall-clock time, run time and label."""


class NonBlockingStream:
    """An output stream that never blocks, so that a suspended or disconnected terminal cannot stall the controller."""

    def __init__(self, target: TextIO | None) -> None:
        self._sink = start_stream_writer(target)

    def write(self, text: str, /) -> None:
        """Safe in a signal handler."""
        self._sink.put(text)

    def flush(self) -> None:
        """Do nothing: writes are already queued."""

    def drain(self) -> None:
        """Wait briefly for queued output to be written."""
        self._sink.wait_until_flushed(DRAIN_S)


@dataclass(slots=True)
class ProgressPrinter:
    """Prints one line for each notable event or effect. Set `wrap_lines` for a terminal."""

    anchor_unix_s: float
    wrap_lines: bool = False
    screen: TextStream = field(default_factory=lambda: sys.stderr)
    muted: bool = False
    _stage: Stage | None = field(default=None, init=False)
    _status_s: float = field(default=0.0, init=False)
    _printed_trips: set[str] = field(default_factory=set, init=False)
    _searches: SearchTracker = field(default_factory=SearchTracker, init=False)

    def print_line(self, at_s: float, text: str) -> None:
        """Print a line stamped with the wall-clock time of `at_s`."""
        if self.muted:
            return
        stamp = time.strftime("%H:%M:%SZ", time.gmtime(self.anchor_unix_s + at_s))
        line = f"{stamp} {at_s:7.2f}s  {text}"
        lines = wrap_hanging(line, INDENT) if self.wrap_lines else [escape_to_ascii(line)]
        try:
            self.screen.write("\n".join(lines) + "\n")
            self.screen.flush()
        except OSError:
            self.muted = True

    def print_now(self, clock: Clock, text: str) -> None:
        self.print_line(clock.now_s(), text)

    def leave_screen(self) -> None:
        """Stop printing. The run and its verification continue."""
        self.print_line(0.0, "display closed; the abort continues, see stressor status")
        self.muted = True

    def print_warning(self, breach: Breach) -> None:
        value = "no valid sample" if breach.value is None else format_number(breach.value, 4)
        limit = f"{breach.gate.comparison} {format_number(breach.gate.limit)}"
        self.print_line(breach.at_s, f"WARN   {breach.gate.signal} at {breach.source}: {value} ({limit})")

    def observe_event(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        """Print what changed with `event`."""
        if self._stage is None:
            self._searches.set_plan(state.plan)
        text = None if self._is_routine_trial_event(state, event) else _format_event(event)
        if isinstance(event, ev.CleanupDone) and not event.ok and state.stop is None and has_paced_pods(state.plan):
            # Only the controller's short wait is over. `repeat_cleanup` waits longer, and prints the result.
            text = "api    cleanup has not finished yet; a namespace that had many pods can take minutes to delete"
        if text is not None and not self._is_redundant(state, event, text):
            self.print_line(event.at_s, text)
        for effect in effects:
            self._searches.apply_effect(effect, event.at_s)
            line = _format_effect(effect)
            if line is not None and not (isinstance(effect, fx.StartLoad) and self._is_later_trial(state)):
                self.print_line(event.at_s, line)
            if isinstance(effect, fx.RecordDecision) and effect.phase in self._searches.searches:
                self._status_s = event.at_s
                self._print_answer(effect, event.at_s)
        self._print_stage(state, event.at_s)

    def observe_fact(self, step: int, topic: str, data: Mapping[str, object], at_s: float) -> None:
        """Keep what a search's answer needs. Any thread may call this."""
        self._searches.add_fact(step, topic, data, at_s)

    def _print_answer(self, decision: fx.RecordDecision, at_s: float) -> None:
        """The answer is provisional: the report also checks the whole phase for gaps and outages."""
        trial, search = decision.trial, self._searches.searches[decision.phase]
        if trial is not None and trial.purpose is TrialPurpose.IDLE_AFTER and trial.is_good:
            self.print_line(at_s, f"ANSWER {decision.phase} (provisional): {search.describe_answer()}")

    def _is_searching(self, state: RunState) -> bool:
        return self._searches.current is not None and state.stop is None

    def _is_later_trial(self, state: RunState) -> bool:
        """After its first step, a search gets one line for each trial, which also names the next."""
        return self._is_searching(state) and state.step.is_spare

    def _is_routine_trial_event(self, state: RunState, event: ev.Event) -> bool:
        if not self._is_searching(state):
            return False
        if isinstance(event, ev.LoadFinished):
            return event.result.verdict is Verdict.PASS or state.capacity.early_end_s is not None
        return isinstance(event, ev.HostProven) and event.proof.state in PROVEN

    def _is_redundant(self, state: RunState, event: ev.Event, text: str) -> bool:
        """Whether a line would add nothing. A tripped guard repeats its trip on every heartbeat, and cleanup's extra
        kill trips every guard again after the load was proven dead."""
        # Use the stage in which the event arrived: the last proof of an abort ends that stage.
        if (self._stage or state.stage) in _FINAL_STAGES:
            survived = isinstance(event, ev.HostProven) and event.proof.survivors
            return isinstance(event, ev.GuardTripped | ev.HostProven) and not survived
        if state.stage is Stage.ENDING and isinstance(event, ev.HostProven):
            # The kill is repeated every second while pods may still start. The step's proofs follow.
            return not event.proof.survivors
        if not isinstance(event, ev.GuardTripped):
            return False
        was_printed = text in self._printed_trips
        self._printed_trips.add(text)
        return was_printed

    def _is_status_due(self, state: RunState, at_s: float) -> bool:
        if self._is_searching(state):
            return at_s - self._status_s > LOG_STATUS_INTERVAL_S
        if at_s - state.stage_since_s > LONG_STAGE_S:
            return at_s - self._status_s > LONG_STATUS_INTERVAL_S
        is_log = not self.wrap_lines and at_s - state.stage_since_s > LOG_STATUS_INTERVAL_S
        return at_s - self._status_s > (LOG_STATUS_INTERVAL_S if is_log else STATUS_INTERVAL_S)

    def _print_stage(self, state: RunState, at_s: float) -> None:
        if state.stage is not self._stage:
            self._stage = state.stage
            self._status_s = at_s
            if state.stage is Stage.LOADING and not self._is_later_trial(state):
                running = f"phase {state.step.phase} runs on {', '.join(state.seen)}"
                self.print_line(at_s, f"LOAD   {running}{_format_progress(state, self._searches, at_s)}")
            if state.stage is Stage.ABORTING and state.arrivals_until_s is not None:
                wait_s = max(0.0, state.arrivals_until_s - at_s)
                self.print_line(at_s, f"abort  Jobs may still start: final check in {wait_s:.0f} s")
            if state.stage in (Stage.ENDING, Stage.PROVING) and state.arrivals_until_s is not None:
                wait_s = max(0.0, state.arrivals_until_s - at_s)
                load = "the last pods" if state.is_paced else "not all load was seen; it"
                self.print_line(at_s, f"wait   {load} may still start within {wait_s:.0f} s")
            if state.stage is Stage.BASELINE:
                self.print_line(at_s, f"ARMED  all guards; baseline {format_number(state.plan.baseline_s)} s")
        elif self._is_status_due(state, at_s) and state.stop is None and state.stage not in _FINAL_STAGES:
            self._status_s = at_s
            progress = _format_progress(state, self._searches, at_s)
            self.print_line(at_s, f"       {state.stage}: {_describe_worst_gate(state, at_s)}{progress}")


def _format_progress(state: RunState, searches: SearchTracker, at_s: float) -> str:
    remaining = searches.estimate_remaining(state, at_s)
    if remaining is None:
        return ""
    if searches.searches:
        # Most of a search's planned steps are never needed, so the steps are not counted.
        search = searches.current
        activity = "" if search is None else f"; {search.describe_activity()}"
        phase = state.step.phase if search is None else search.step.phase
        phase_left = f"about {format_elapsed(remaining.phase_s)} left in {phase}"
        return f"{activity}; {phase_left}, {format_elapsed(remaining.run_s)} in total"
    steps, step = state.plan.steps, state.step
    later = steps[state.next_step_index :]
    # Steps that were dropped after the current one do not count towards its position.
    dropped_after = len(list(takewhile(lambda other: other.is_spare, steps[step.index + 1 : state.next_step_index])))
    number = step.index + 1 - state.dropped_steps + dropped_after
    at_most = "at most " if any(other.is_spare for other in later) else ""
    position = f"step {number} of {at_most}{len(steps) - state.dropped_steps}"
    phase_left = f"{'up to ' if at_most else ''}{format_elapsed(remaining.phase_s)} left in {step.phase}"
    return f"; {position}, {phase_left}, {format_elapsed(remaining.run_s)} in total"


def describe_late_load_killers(late_s: Mapping[str, float], now_unix_s: float) -> Iterator[str]:
    """Report how long the hosts keep killing load that starts late. Yields nothing after a run without a kill."""
    active_s = [remaining_s for remaining_s in late_s.values() if remaining_s > 0]
    if active_s:
        until = time.strftime("%H:%M:%SZ", time.gmtime(now_unix_s + min(active_s)))
        yield f"{len(active_s)} of {len(late_s)} hosts keep killing late load until {until}"
    elif late_s:
        yield "no host is watching for late load"


def _describe_worst_gate(state: RunState, at_s: float) -> str:
    by_severity = (GateState.STALE, GateState.FIRING, GateState.PENDING)
    for gate_state in by_severity:
        for monitor in state.monitors:
            if evaluate_gate(monitor, at_s) is gate_state:
                value = "-" if monitor.value is None else format_number(monitor.value, 4)
                return f"{monitor.gate.signal} at {monitor.source} {gate_state} ({value})"
    return f"{len(state.monitors)} gates ok"


def _format_event(event: ev.Event) -> str | None:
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
            return f"result {event.result.node}: {event.result.verdict} {_format_metrics(event)}"
        case ev.LeaderMoved():
            if not event.problem:
                return f"leader {event.current} is etcd leader, confirmed by all members"
            current = f"leader is {event.current or 'unknown'}"
            return f"leader NOT moved to {event.to}: {event.problem}; {current}"
        case ev.HostProven():
            proof = event.proof
            took = "" if proof.took_s is None else f" in {format_duration(round(proof.took_s, 3))}"
            route = " (new connection)" if event.over_new_connection else ""
            count = f" {proof.stopped} processes" if proof.stopped else ""
            return f"proof  {proof.host} {proof.state}{count}{took}{route} {proof.detail}".rstrip()
        case ev.StartDropped():
            return f"start  dropped: {event.reason}"
        case ev.CleanupDone():
            return f"api    {'cleaned' if event.ok else 'NOT cleaned'}: {event.detail}"
        case _:
            return None


def _format_metrics(event: ev.LoadFinished) -> str:
    metrics = [f"{name}={format_number(value, 4)}" for name, value in event.result.metrics.items()]
    return " ".join([*metrics[:4], *(f"({problem})" for problem in event.result.problems)])


def _format_effect(effect: fx.Effect) -> str | None:
    match effect:
        case fx.StartLoad():
            step = effect.step
            jobs = sum(len(load.nodes) for load in expand_parts((step,)) if not is_podless_step(load))
            size = f"{jobs} jobs" if jobs else "without pods"
            return f"START  phase {step.phase} ({step.kind}), {size}"
        case fx.MoveLeader():
            return f"LEADER transferring etcd leadership to {effect.to}; no load pod is running"
        case fx.EndStep() if effect.reason:
            action = "killing" if effect.hosts else "draining"
            return f"END    {action} this step's load: {effect.reason}"
        case fx.StopLoad():
            return f"ABORT  {effect.reason}: {effect.detail}"
        case fx.KillOverSsh():
            detail = effect.unseen_load or "no proof yet, killing over a new SSH connection"
            return f"abort  {effect.host}: {detail}"
        case fx.RecordDecision():
            return f"search {effect.phase}: {effect.text}"
        case fx.ExtendIdle():
            return f"wait   extending the {effect.period} to at most {effect.limit_s:g} s: {effect.reason}"
        case fx.RecordSilence():
            return f"guard  {effect.host} answers again after {effect.to_s - effect.from_s:.1f} s of silence"
        case fx.SkipPhase():
            return f"SKIP   phase {effect.phase}: {effect.reason}"
        case _:
            return None
