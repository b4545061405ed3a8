"""Check capacity searches from the controller's events and effects alone, without its code or constants."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from stressor.base.common.search_results import SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Plan, Ramp, Step
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev

ROUNDING = 1.02
"""A load tool rounds its levels, so a rise may exceed the growth by this factor."""
RECOVERY_S = 10.0
MAX_MISSED_SHARE = 0.01
MIN_MEASURED_SHARE = 0.6
"""Of a confirmation's hold. Only whole seconds count here, which a short hold has few of."""
BLIND_LIMIT_S = 8.0
"""How long a search may keep its load while the probe reports nothing."""
LEADER_CHANGES_SIGNAL = "etcd_leader_changes_count"
MAX_IN_FLIGHT = "max_in_flight"
MAX_BACKLOG_S = 1.0
"""Of the level's requests. Behind a longer queue, /readyz times out."""


@dataclass(slots=True)
class ObservedStep:
    """What the events showed of one step of a search. `seen_s` is when a guard first saw its load on each node.

    `may_retry`: its margin does not count as reached, provided that the next step leads to its level again.
    """

    step: Step
    level: int
    judged_verb: ProbeVerb
    seen_s: dict[str, float] = field(default_factory=dict)
    passed: set[str] = field(default_factory=set)
    sent: Counter[str] = field(default_factory=Counter)
    missed: Counter[str] = field(default_factory=Counter)
    measured_s: Counter[str] = field(default_factory=Counter)
    is_hold: bool = False
    is_running: bool = True
    ended_early_s: float | None = None
    has_reached_margin: bool = False
    may_retry: bool = False
    has_leader_changed: bool = False

    @property
    def is_complete(self) -> bool:
        nodes = set(self.step.nodes)
        return self.ended_early_s is None and self.passed >= nodes and self.seen_s.keys() >= nodes

    def add_window(self, window: ProbeWindow) -> None:
        if not self.seen_s or window.verb is not self.judged_verb:
            return
        from_s = min(self.seen_s.values())
        # A guard sees the load up to a second late, so the last second may be one without load.
        if from_s <= window.from_s and window.to_s <= from_s + self.step.warm_up_s + self.step.hold_s - 1.0:
            failed = window.timeouts + window.errors
            self.missed[window.server] += failed
            self.sent[window.server] += failed + sum(count for _, count in window.counts)
            self.measured_s[window.server] += 1


def is_confirmed(holds: Sequence[ObservedStep], hold_s: float) -> bool:
    """Return whether the last of a level's holds ran to its end, and all together met the objective on each server."""
    sent = sum((hold.sent for hold in holds), Counter[str]())
    if not sent or not holds[-1].is_complete:
        return False
    for server, count in sent.items():
        measured_s = sum(hold.measured_s[server] for hold in holds)
        missed = sum(hold.missed[server] for hold in holds)
        if measured_s < MIN_MEASURED_SHARE * hold_s or missed > MAX_MISSED_SHARE * count:
            return False
    return True


@dataclass(slots=True)
class CapacityChecker:
    """`steps` are those of the running search. `probed_s` is when the probe last reported.

    `idle_before`, `answered` and `idle_after` hold the phases that passed each of these three stages.
    """

    steps: list[ObservedStep] = field(default_factory=list)
    probed_s: float = 0.0
    idle_before: set[str] = field(default_factory=set)
    answered: set[str] = field(default_factory=set)
    idle_after: set[str] = field(default_factory=set)

    def observe_event(self, event: ev.Event, *, is_near_gate: bool) -> None:
        if isinstance(event, ev.ProbeMeasured):
            self.probed_s = event.at_s
        if not self.steps:
            return
        current = self.steps[-1]
        current.has_reached_margin |= is_near_gate and current.is_running
        match event:
            case ev.ProbeMeasured():
                for window in event.windows:
                    current.add_window(window)
            case ev.LoadSeen() if event.processes:
                current.seen_s.setdefault(event.host, event.at_s)
            case ev.LoadFinished() if event.step == current.step.index and event.result.verdict is Verdict.PASS:
                current.passed.add(event.result.node)
            case ev.SampleTaken() if event.sample.signal == LEADER_CHANGES_SIGNAL and event.sample.value:
                current.has_leader_changed |= current.is_running
            case _:
                pass

    def check_effect(self, plan: Plan, effect: fx.Effect, at_s: float) -> Iterator[str]:
        """Yield the rules that `effect` violates."""
        match effect:
            case fx.StartLoad():
                yield from self._check_start(plan, effect.step, at_s)
            case fx.RecordDecision():
                yield from self._check_decision(plan, effect)
            case fx.EndStep() if self.steps and self.steps[-1].is_running:
                self.steps[-1].is_running, self.steps[-1].ended_early_s = False, at_s
            case fx.ProveClean() if self.steps:
                self.steps[-1].is_running = False
            case fx.WatchLoad() if self.steps:
                yield from self._check_probe_is_alive(self.steps[-1], at_s)
            case fx.Finish() if effect.exit_code == ExitCode.PASS:
                for phase, ramp in plan.ramps.items():
                    if ramp.rules is not None and phase not in self.answered & self.idle_after:
                        yield f"a pass although {phase} lacks an answer, or a good idle check after it (I12)"
            case _:
                pass

    def _check_probe_is_alive(self, current: ObservedStep, at_s: float) -> Iterator[str]:
        is_loading = current.is_running and not current.passed and current.seen_s.keys() >= set(current.step.nodes)
        if is_loading and at_s - max(self.probed_s, *current.seen_s.values()) > BLIND_LIMIT_S:
            yield "a search kept its load although the probe was silent (I4)"

    def _check_decision(self, plan: Plan, decision: fx.RecordDecision) -> Iterator[str]:
        trial = decision.trial
        if trial is None:
            return
        if trial.is_good and trial.purpose is TrialPurpose.IDLE_BEFORE:
            self.idle_before.add(decision.phase)
        if trial.is_good and trial.purpose is TrialPurpose.IDLE_AFTER:
            self.idle_after |= self.answered
        if trial.purpose is TrialPurpose.CONFIRM and self.steps:
            self.steps[-1].is_hold = True
        if trial.outcome is TrialOutcome.MARGIN:
            self._record_margin(plan.ramps[decision.phase], trial)
        if decision.stop is None or decision.stop.confirmed_level is None:
            return
        self.answered.add(decision.phase)
        level, hold_s = decision.stop.confirmed_level, plan.steps[self.steps[0].step.index].hold_s
        if not is_confirmed([step for step in self.steps if step.level == level and step.is_hold], hold_s):
            yield f"level {level} is the answer without its full confirmations (I12)"
        if any(step.has_reached_margin and step.level <= level for step in self.steps):
            yield f"level {level} is the answer although it is not below a safety margin (I12)"

    def _record_margin(self, ramp: Ramp, trial: SearchTrial) -> None:
        """A repeated margin could fire the gate, so a search may risk that once, and only after a transient one."""
        assert ramp.rules is not None
        current = self.steps[-1]
        has_retried = any(step.may_retry for step in self.steps)
        if has_retried or ramp.rules.has_final_margins or current.has_leader_changed or not trial.is_transient:
            current.has_reached_margin = True
        else:
            current.may_retry = True

    def _check_start(self, plan: Plan, step: Step, at_s: float) -> Iterator[str]:
        if self.steps and self.steps[-1].step.phase != step.phase:
            self.steps = []
        ramp = plan.ramps.get(step.phase)
        if ramp is None or ramp.rules is None:
            return
        if step.phase not in self.idle_before:
            yield "a search started without a good check of the idle cluster"
        ended_early_s = self.steps[-1].ended_early_s if self.steps else None
        if ended_early_s is not None and at_s - ended_early_s < RECOVERY_S:
            yield f"a step started less than {RECOVERY_S:g} s after an early end"
        # SearchChecker refuses a step that is at none of the levels.
        level = find_step_level(ramp, step)
        if level is None:
            return
        if self.steps and self.steps[-1].may_retry and level != self.steps[-1].level:
            self.steps[-1].may_retry, self.steps[-1].has_reached_margin = False, True
        in_flight = float(step.params.get(MAX_IN_FLIGHT, math.inf))
        if ramp.rules.backlog_metric and in_flight > MAX_BACKLOG_S * ramp.levels[level].value:
            yield f"level {level} may have {in_flight:g} requests in flight (limit {MAX_BACKLOG_S:g} s of its rate)"
        yield from self._check_level(ramp, level)
        verb = ProbeVerb.WRITE if step.phase in plan.probe_write_phases else ProbeVerb.GET
        self.steps.append(ObservedStep(step, level, verb))

    def _check_level(self, ramp: Ramp, level: int) -> Iterator[str]:
        assert ramp.rules is not None
        for earlier in self.steps:
            if earlier.has_reached_margin and level >= earlier.level:
                yield f"level {level} ran after level {earlier.level} had reached a safety margin"
            if earlier.has_leader_changed and level > max(0, earlier.level - ramp.stride):
                yield f"level {level} ran less than one rise below a leader change at level {earlier.level}"
        if ramp.stride == 1:
            # A fill starts at its ceiling, and passes each lower level on the way.
            if self.steps and level > self.steps[-1].level:
                yield f"a fill rose from level {self.steps[-1].level} to {level}"
            return
        if level <= ramp.rules.first_level:
            return
        highest = max((earlier.level for earlier in self.steps if earlier.is_complete), default=None)
        if highest is None:
            yield "the search rose without a passing step (I4)"
        elif level > highest + 1:
            limit = ramp.levels[highest].value * (1 + ramp.rules.growth) * ROUNDING
            if ramp.levels[level].value > limit:
                yield f"the search rose from level {highest} to {level}, by more than its growth"


def find_step_level(ramp: Ramp, step: Step) -> int | None:
    """Return the index of the level whose parameters the step has."""
    for index, level in enumerate(ramp.levels):
        if level.params.items() <= step.params.items():
            return index
    return None
