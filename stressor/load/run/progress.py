"""A run's progress lines on stderr.

The journal is the record, so losing the terminal stops nothing. Long lines wrap on a terminal and stay whole in a file,
for grep.
"""

import math
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import takewhile
from typing import TextIO

from stressor.base.common.log import TextStream
from stressor.base.common.text import (
    escape_unprintable,
    format_count,
    format_elapsed,
    format_name_list,
    format_signal_value,
    wrap_hanging,
)
from stressor.base.common.units import format_duration, format_number
from stressor.base.model.outcomes import PROVEN, LoadResult, Verdict
from stressor.base.model.signals import Breach
from stressor.base.objective.misses import select_outages
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.thresholds import GateState, evaluate_gate
from stressor.engine.controller.trip_reasons import describe_trip_reason
from stressor.load.run.pacing.slow_cleanup import has_paced_pods
from stressor.measure.registry import count_step_jobs
from stressor.measure.report.live.duration import estimate_remaining
from stressor.measure.report.live.requests import LiveRequests
from stressor.measure.report.live.soak import LiveSoak
from stressor.measure.report.model import summarize_breach
from stressor.measure.report.replay.searches import SearchTracker
from stressor.measure.report.results.search.progress import describe_activity, describe_answer
from stressor.measure.report.results.signal_text import describe_breach, describe_proof_detail, get_signal_title
from stressor.measure.workloads.base.soak_part import STAGE
from stressor.safety.abort.console import DRAIN_S, start_stream_writer

VERBOSE_STATUS_INTERVAL_S = 5.0
LOG_STATUS_INTERVAL_S = 60.0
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
    """Prints one line for each notable event or effect. Set `wrap_lines` for a terminal.

    `verbose` adds the routine events.
    """

    anchor_unix_s: float
    wrap_lines: bool = False
    screen: TextStream = field(default_factory=lambda: sys.stderr)
    verbose: bool = False
    muted: bool = False
    _stage: Stage | None = field(default=None, init=False)
    _status_s: float = field(default=0.0, init=False)
    _printed_trips: set[tuple[str, str]] = field(default_factory=set, init=False)
    _unproven_hosts: set[str] = field(default_factory=set, init=False)
    """The hosts whose last printed proof was not clean."""
    _last_step: int | None = field(default=None, init=False)
    _steps_ended_early: set[int] = field(default_factory=set, init=False)
    _searches: SearchTracker = field(default_factory=SearchTracker, init=False)
    _soak: LiveSoak = field(default_factory=LiveSoak, init=False)

    def print_line(self, at_s: float, text: str) -> None:
        """Print a line stamped with the wall-clock time of `at_s`."""
        if self.muted:
            return
        stamp = time.strftime("%H:%M:%SZ", time.gmtime(self.anchor_unix_s + at_s))
        line = f"{stamp} {at_s:7.2f}s  {text}"
        lines = wrap_hanging(line, INDENT) if self.wrap_lines else [escape_unprintable(line)]
        try:
            self.screen.write("\n".join(lines) + "\n")
            self.screen.flush()
        except OSError:
            self.muted = True

    def leave_screen(self) -> None:
        """Stop printing. The run and its verification continue."""
        self.print_line(0.0, "display closed; the abort continues, see `stressor status`")
        self.muted = True

    def print_warning(self, breach: Breach) -> None:
        self.print_line(breach.at_s, f"WARN   {describe_breach(summarize_breach(breach))}")

    def observe_event(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        """Print what changed with `event`."""
        if self._stage is None:
            self._searches.set_plan(state.plan)
        self._print_event(state, event)
        self._follow_soak(state, event, effects)
        for effect in effects:
            self._searches.apply_effect(effect, event.at_s)
            if isinstance(effect, fx.RecordDecision):
                self._print_decision(state, effect, event.at_s)
            else:
                self._print_effect(state, effect, event.at_s)
        self._print_stage(state, event.at_s)

    def observe_fact(self, step: int, topic: str, data: Mapping[str, object], at_s: float) -> None:
        """Keep what a search's answer needs. Any thread may call this."""
        self._searches.add_fact(step, topic, data, at_s)

    def _follow_soak(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        """Print a line when a stage gets its verdict."""
        earlier_verdicts = len(self._soak.verdicts)
        for value in (event, *effects):
            self._soak.apply_value(value)
        if len(self._soak.verdicts) > earlier_verdicts and (stages := self._soak.describe_stages(state.plan)):
            self.print_line(event.at_s, f"STAGE  {stages}")

    def _print_event(self, state: RunState, event: ev.Event) -> None:
        if not self.verbose and self._is_routine(state, event):
            return
        text = _format_event(event, verbose=self.verbose)
        if isinstance(event, ev.CleanupDone) and not event.ok and state.stop is None and has_paced_pods(state.plan):
            # Only the controller's short wait is over. `repeat_cleanup` waits longer, and prints the result.
            text = "api    cleanup has not finished yet; a namespace that had many pods can take minutes to delete"
        if text is None or self._is_redundant(state, event):
            return
        self.print_line(event.at_s, text)
        if isinstance(event, ev.HostProven):
            if event.proof.state in PROVEN:
                self._unproven_hosts.discard(event.proof.host)
            else:
                self._unproven_hosts.add(event.proof.host)

    def _print_effect(self, state: RunState, effect: fx.Effect, at_s: float) -> None:
        if isinstance(effect, fx.EndStep):
            self._steps_ended_early.add(effect.step)
        if isinstance(effect, fx.StartLoad):
            self._last_step = effect.step.index
            if self._is_later_trial(state):
                return
        if line := _format_effect(effect):
            self.print_line(at_s, line)

    def _print_decision(self, state: RunState, decision: fx.RecordDecision, at_s: float) -> None:
        phase = decision.phase
        if phase in state.plan.ramps:
            self.print_line(at_s, f"search {phase}: {decision.text}")
        elif decision.stop is None or self._last_step not in self._steps_ended_early:
            self.print_line(at_s, f"phase  {phase}: {decision.text}")
        elif decision.dropped_steps:
            # The END line has named the cause.
            self.print_line(at_s, f"SKIP   the remaining steps of phase {phase}")
        if phase in self._searches.searches:
            self._status_s = at_s
            self._print_answer(decision, at_s)

    def _print_answer(self, decision: fx.RecordDecision, at_s: float) -> None:
        """The answer is provisional: the report also checks the whole phase for gaps and outages."""
        search = self._searches.searches[decision.phase]
        if search.is_over and search.stop is not None and search.stop.confirmed_level is not None:
            for answered in filter(None, (search, search.sharer)):
                self.print_line(at_s, f"ANSWER {answered.step.phase} (provisional): {describe_answer(answered)}")

    def _is_searching(self, state: RunState) -> bool:
        return self._searches.current is not None and state.stop is None

    def _is_later_trial(self, state: RunState) -> bool:
        """After its first step, a search gets one line for each trial, which also names the next."""
        return self._is_searching(state) and state.step.is_spare

    def _is_routine(self, state: RunState, event: ev.Event) -> bool:
        match event:
            case ev.GuardArmed():
                return True
            case ev.GuardTripped():
                # A guard reports the run's own kill as a trip.
                return state.stop is not None and event.reason == state.stop.reason
            case ev.HostProven():
                # After a stop or a failed proof, the operator is waiting to read that the host is clean.
                is_awaited = state.stop is not None or event.proof.host in self._unproven_hosts
                return event.proof.state in PROVEN and not is_awaited
            case ev.LoadFinished():
                return self._is_routine_result(state, event)
            case _:
                return False

    def _is_routine_result(self, state: RunState, event: ev.LoadFinished) -> bool:
        result = event.result
        if result.termination is not None:
            return False
        if result.verdict is Verdict.PASS:
            return not result.problems or self._is_searching(state)
        was_ended_early = event.step in self._steps_ended_early
        if result.verdict is Verdict.FAIL:
            # The trial's own line reports this failure.
            return was_ended_early and self._is_searching(state)
        # Load that stressor killed cannot give a result.
        return was_ended_early or state.stop is not None

    def _is_redundant(self, state: RunState, event: ev.Event) -> bool:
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
        # One cause, such as a lost heartbeat, trips every guard.
        trip = (event.host if self.verbose else "", event.reason)
        was_printed = trip in self._printed_trips
        self._printed_trips.add(trip)
        return was_printed

    def _is_status_due(self, state: RunState, at_s: float) -> bool:
        if self._is_searching(state) and not self.verbose:
            return at_s - self._status_s > LOG_STATUS_INTERVAL_S
        if at_s - state.stage_since_s > LONG_STAGE_S:
            return at_s - self._status_s > LONG_STATUS_INTERVAL_S
        return at_s - self._status_s > (VERBOSE_STATUS_INTERVAL_S if self.verbose else LOG_STATUS_INTERVAL_S)

    def _print_stage(self, state: RunState, at_s: float) -> None:
        if state.stage is not self._stage:
            self._stage = state.stage
            self._status_s = at_s
            if state.stage is Stage.LOADING and not self._is_later_trial(state):
                running = f"phase {state.step.phase} runs on {format_name_list(sorted(state.seen))}"
                self.print_line(at_s, f"LOAD   {running}{_format_progress(state, self._searches, at_s)}")
            if state.stage is Stage.ABORTING and state.arrivals_until_s is not None:
                wait_s = max(0.0, state.arrivals_until_s - at_s)
                self.print_line(at_s, f"abort  Jobs may still start: final check in {wait_s:.0f} s")
            if state.stage in (Stage.ENDING, Stage.PROVING) and state.arrivals_until_s is not None:
                wait_s = max(0.0, state.arrivals_until_s - at_s)
                load = "the last pods" if state.has_paced_pods else "not all load was seen; it"
                self.print_line(at_s, f"wait   {load} may still start within {wait_s:.0f} s")
            if state.stage is Stage.BASELINE:
                self.print_line(at_s, f"ARMED  all guards; baseline {format_number(state.plan.baseline_s)} s")
        elif self._is_status_due(state, at_s) and state.stop is None and state.stage not in _FINAL_STAGES:
            self._status_s = at_s
            progress = _format_progress(state, self._searches, at_s)
            self.print_line(at_s, f"       {state.stage}: {_describe_worst_gate(state, at_s)}{progress}")
            if latency := self._soak.describe_latency(state.plan, at_s):
                self.print_line(at_s, f"probe  {latency}")


def _format_progress(state: RunState, searches: SearchTracker, at_s: float) -> str:
    remaining = estimate_remaining(state, searches, at_s)
    if remaining is None:
        return ""
    total = f"{format_elapsed(remaining.run_s)} in total{' with the follow-up run' if state.plan.follow_up_s else ''}"
    if searches.searches:
        # Most of a search's planned steps are never needed, so the steps are not counted.
        search = searches.current
        activity = "" if search is None else f"; {describe_activity(search)}"
        phase = state.step.phase if search is None else search.step.phase
        phase_left = f"about {format_elapsed(remaining.phase_s)} left in {phase}"
        return f"{activity}; {phase_left}, {total}"
    steps, step = state.plan.steps, state.step
    later = steps[state.next_step_index :]
    # Steps that were dropped after the current one do not count towards its position.
    dropped_after = len(list(takewhile(lambda other: other.is_spare, steps[step.index + 1 : state.next_step_index])))
    number = step.index + 1 - state.dropped_steps + dropped_after
    at_most = "at most " if any(other.is_spare for other in later) else ""
    position = f"step {number} of {at_most}{len(steps) - state.dropped_steps}"
    return f"; {position}, about {format_elapsed(remaining.phase_s)} left in {step.phase}, {total}"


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
            if evaluate_gate(monitor, at_s) is not gate_state:
                continue
            gate = monitor.gate
            subject = f"{get_signal_title(gate.signal)} on {monitor.source}"
            if gate_state is GateState.STALE:
                return f"{subject}: no recent sample"
            value, limit = format_signal_value(gate.signal, monitor.value), format_signal_value(gate.signal, gate.limit)
            return f"{subject}: {value}, {gate.comparison} the limit of {limit}"
    return "all gates ok" if state.monitors else "no active gate"


def _format_event(event: ev.Event, *, verbose: bool) -> str | None:
    match event:
        case ev.GuardArmed():
            return f"guard  {event.host} armed: {' '.join(event.facts)}"
        case ev.GuardRefused():
            return f"guard  {event.host} REFUSED: {event.reason}"
        case ev.GuardLost():
            return f"guard  {event.host} LOST: {event.reason}"
        case ev.GuardTripped():
            return f"guard  {event.host} TRIPPED: {describe_trip_reason(event.reason)}"
        case ev.LoadFinished():
            return _format_result(event.result, verbose=verbose)
        case ev.HostProven():
            return _format_proof(event, verbose=verbose)
        case ev.StartDropped():
            return f"start  dropped: {event.reason}"
        case ev.CleanupDone():
            return f"api    {'cleaned' if event.ok else 'NOT cleaned'}: {event.detail}"
        case _:
            return None


def _format_proof(event: ev.HostProven, *, verbose: bool) -> str:
    proof = event.proof
    took = "" if proof.took_s is None else f" in {format_duration(round(proof.took_s, 3))}"
    route = " (new connection)" if event.over_new_connection else ""
    count = f" {proof.stopped} process{'' if proof.stopped == 1 else 'es'}" if proof.stopped else ""
    line = f"proof  {proof.host} {proof.state}{count}{took}{route}"
    # A guard's clean proof only describes its scan. A new connection may also report a changed host key.
    detail = describe_proof_detail(proof.detail)
    if detail and (verbose or event.over_new_connection or proof.state not in PROVEN):
        return f"{line}: {detail}"
    return line


def _format_result(result: LoadResult, *, verbose: bool) -> str:
    parts = [f"result {result.node}: {result.verdict}", *result.problems]
    if verbose and result.metrics:
        metrics = [f"{name}={format_number(value, 4)}" for name, value in result.metrics.items()]
        parts.append(" ".join(metrics[:4]))
    return "; ".join(parts)


def _format_effect(effect: fx.Effect) -> str | None:
    match effect:
        case fx.StartLoad():
            step = effect.step
            jobs = count_step_jobs(expand_parts((step,)))
            size = format_count(jobs, "Job") if jobs else "without pods"
            stage = f" at {step.params[STAGE]}" if STAGE in step.params else ""
            return f"START  phase {step.phase} ({step.kind}){stage}, {size}"
        case fx.AddLoad():
            return "START  the idle pods are ready; adding the other load"
        case fx.EndStep() if effect.reason:
            action = "killing" if effect.hosts else "draining"
            return f"END    {action} this step's load: {effect.reason}"
        case fx.StopLoad():
            detail = effect.detail if effect.breach is None else describe_breach(summarize_breach(effect.breach))
            return f"ABORT  {effect.reason}: {detail}"
        case fx.KillOverSsh():
            detail = effect.unseen_load or "no proof yet, killing over a new SSH connection"
            return f"abort  {effect.host}: {detail}"
        case fx.RecordSilence():
            return f"guard  {effect.host} answers again after {effect.to_s - effect.from_s:.1f} s of silence"
        case fx.SkipPhase():
            return f"SKIP   phase {effect.phase}: {effect.reason}"
        case _:
            return None


MIN_INTERVAL_S, MAX_INTERVAL_S = 15.0, 600.0
OUTAGE_INTERVAL_S = 60.0
"""A new outage waits at most this long behind a line about lesser misses."""


class MissReporter:
    """Prints lines about failed and slow requests: the first at once, then fewer and fewer while they continue.

    It is an observer of the controller that fills `requests`. `print_line` must not block.
    """

    def __init__(self, requests: LiveRequests, anchor_unix_s: float, print_line: Callable[[str], None]) -> None:
        self._requests, self._anchor_unix_s, self._print_line = requests, anchor_unix_s, print_line
        self._interval_s = MIN_INTERVAL_S
        self._printed_s = -math.inf
        self._printed_count = 0
        self._printed_outage_s = -math.inf
        self._unprinted_from_s = math.inf

    def observe_event(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        for effect in effects:
            self._requests.apply_effect(effect, state.plan, event.at_s)
        is_due = any(isinstance(effect, fx.Finish) for effect in effects)
        if isinstance(event, ev.ProbeMeasured) and event.windows:
            self._requests.add_windows(event.windows, state.plan.get_objective(state.step.phase))
            self._unprinted_from_s = min(self._unprinted_from_s, *(window.from_s for window in event.windows))
            is_due = is_due or self._is_line_due(event.at_s)
        if is_due and self._requests.missed > self._printed_count:
            self._print_misses(event.at_s)

    def _find_last_outage_s(self) -> float:
        return max((period.from_unix_s for period in select_outages(self._requests.periods)), default=-math.inf)

    def _is_line_due(self, at_s: float) -> bool:
        waited_s = at_s - self._printed_s
        if waited_s >= self._interval_s:
            return True
        return waited_s >= OUTAGE_INTERVAL_S and self._find_last_outage_s() > self._printed_outage_s

    def _print_misses(self, at_s: float) -> None:
        period = self._requests.describe_worst_period(self._anchor_unix_s, self._unprinted_from_s)
        self._print_line(f"{period} (so far {self._requests.describe_totals()})".lstrip())
        was_quiet = at_s - self._printed_s > 2 * MAX_INTERVAL_S
        self._interval_s = MIN_INTERVAL_S if was_quiet else min(2 * self._interval_s, MAX_INTERVAL_S)
        self._printed_s, self._printed_count = at_s, self._requests.missed
        self._printed_outage_s = self._find_last_outage_s()
        self._unprinted_from_s = math.inf
