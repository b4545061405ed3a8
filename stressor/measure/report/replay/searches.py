"""Follow the capacity searches of a run: the current trial, the range so far and the time left."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor.base.common.request_results import RequestType
from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialPurpose
from stressor.base.model.plans import Objective, Plan, Ramp, RampStop, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller.capacity import credit
from stressor.engine.controller.capacity.duration import estimate_later_s, estimate_trial_s
from stressor.engine.controller.capacity.trial import find_capacity_ramp, get_judged_type, is_search_alone
from stressor.engine.journal.notes import FactNote
from stressor.engine.journal.records import JournalRecord
from stressor.measure.workloads.base.analysis import StepFact


@dataclass(slots=True)
class SearchProgress:
    """One search. `step` is its first planned step.

    `purpose` and `level` belong to the trial that runs or comes next, which was chosen at `since_s`. `purpose` is None
    before the search begins. `loaded_level` is that of the last step that started. `good` and `bad` are the sizes that
    bound the answer so far. `started_steps` ran, and `facts` has what was recorded about each, by its index.
    `sharer` is a later search that this one's fill has answered. The idle check that follows counts for both.
    """

    step: Step
    ramp: Ramp
    objective: Objective
    judged: RequestType
    is_alone: bool = False
    trials: list[SearchTrial] = field(default_factory=list)
    stop: RampStop | None = None
    purpose: TrialPurpose | None = None
    level: int | None = None
    since_s: float = 0.0
    loaded_level: int | None = None
    good: float | None = None
    bad: float | None = None
    is_over: bool = False
    started_steps: list[Step] = field(default_factory=list)
    facts: dict[int, list[StepFact]] = field(default_factory=dict)
    sharer: SearchProgress | None = None

    def apply_decision(self, decision: fx.RecordDecision, at_s: float) -> None:
        trial, self.since_s = decision.trial, at_s
        if trial is not None:
            self.trials.append(trial)
        if decision.next_purpose is not None:
            self.purpose, self.level = decision.next_purpose, decision.next_level
        if decision.next_level is not None and (trial is None or trial.level != IDLE_LEVEL):
            self.good, self.bad = decision.good, decision.bad
        if decision.stop is not None:
            self.stop, self.purpose, self.level = decision.stop, TrialPurpose.IDLE_AFTER, None
            self.is_over = decision.stop.confirmed_level is None or decision.stop.skips_idle_check
        if trial is not None and trial.purpose is TrialPurpose.IDLE_AFTER and trial.is_good and self.stop is not None:
            self.is_over = True

    def get_size(self, level: int | None) -> float | None:
        """Return None for a level that the ramp lacks, as in a damaged journal."""
        return self.ramp.levels[level].value if level is not None and 0 <= level < len(self.ramp.levels) else None

    def estimate_remaining_s(self, now_s: float) -> float:
        """Return the time that a search usually still needs. The plan's spare steps are only its worst case."""
        if self.is_over:
            return 0.0
        purpose = self.purpose or TrialPurpose.IDLE_BEFORE
        level = IDLE_LEVEL if self.level is None or self.get_size(self.level) is None else self.level
        elapsed_s = 0.0 if self.purpose is None else now_s - self.since_s
        if purpose is TrialPurpose.CONFIRM:
            held = credit.add_credits(t.credit for t in self.trials if (t.purpose, t.level) == (purpose, level))
            elapsed_s -= credit.compute_need_s(held, 0.0)
        current_s = estimate_trial_s(self.ramp, self.step, purpose, level, is_alone=self.is_alone) - elapsed_s
        return max(0.0, current_s) + estimate_later_s(self.ramp, self.step, purpose, level, is_alone=self.is_alone)


@dataclass(slots=True)
class SearchTracker:
    """The searches by phase, in plan order. It reads journal records, or the plan and the controller's effects."""

    searches: dict[str, SearchProgress] = field(default_factory=dict)
    plan: Plan | None = None

    def set_plan(self, plan: Plan) -> None:
        self.plan = plan
        for step in plan.steps:
            ramp = find_capacity_ramp(plan, step.phase)
            if ramp is not None and step.phase not in self.searches:
                objective, judged = plan.get_objective(step.phase), get_judged_type(plan, step.phase)
                self.searches[step.phase] = SearchProgress(
                    step, ramp, objective, judged, is_search_alone(plan, step.phase)
                )

    def apply_record(self, record: JournalRecord) -> None:
        match record.value:
            case Plan() as plan:
                self.set_plan(plan)
            case FactNote(step, topic, data):
                self.add_fact(step, topic, data, record.t)
            case value:
                self.apply_effect(value, record.t)

    def apply_effect(self, effect: object, at_s: float) -> None:
        match effect:
            case fx.RecordDecision():
                self._apply_decision(effect, at_s)
            case fx.StartLoad(step) if search := self._enter_phase(step.phase):
                search.loaded_level = search.level
                search.started_steps.append(step)
                search.facts[step.index] = []
            case fx.SkipPhase(phase) if phase in self.searches:
                self.searches[phase].is_over = True
            case fx.StopLoad() | fx.CleanUp() if current := self.current:
                current.is_over = True

    def _apply_decision(self, decision: fx.RecordDecision, at_s: float) -> None:
        search = self.searches.get(decision.phase)
        last_trial = decision.trial if decision.stop is not None else None
        for other in self.searches.values():
            if search is not None and other is not search and last_trial and last_trial.step in other.facts:
                search.started_steps, search.facts, other.sharer = other.started_steps, other.facts, search
                search.apply_decision(decision, at_s)
                return
        if search := self._enter_phase(decision.phase):
            search.apply_decision(decision, at_s)
            if search.sharer is not None:
                search.sharer.apply_decision(decision, at_s)

    def add_fact(self, step: int, topic: str, data: Mapping[str, object], at_s: float) -> None:
        """Keep a fact about a search's step, which may explain its end. Any thread may call this."""
        for search in tuple(self.searches.values()):
            if step in search.facts:
                search.facts[step].append(StepFact(at_s, topic, data))
                return

    def _enter_phase(self, phase: str) -> SearchProgress | None:
        """Return the phase's search. An earlier one is over by now, even if its last idle check did not pass."""
        if (current := self.current) is not None and current.step.phase != phase:
            current.is_over = True
        return self.searches.get(phase)

    @property
    def current(self) -> SearchProgress | None:
        """The search that has begun and is not over."""
        for search in self.searches.values():
            if search.purpose is not None and not search.is_over:
                return search
        return None
