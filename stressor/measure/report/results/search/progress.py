"""Follow the capacity searches of a run: the current trial, the range so far, the answers and the time left."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity
from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialPurpose
from stressor.base.common.text import format_elapsed
from stressor.base.common.units import format_amount
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective, Plan, Ramp, RampStop, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller.capacity.duration import estimate_later_s, estimate_search_in_plan_s, estimate_trial_s
from stressor.engine.controller.capacity.trial import find_capacity_ramp, get_judged_type
from stressor.engine.controller.state import RemainingTime, RunState, estimate_remaining_time, sum_planned_s
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.measure.report.model import RecordData
from stressor.measure.report.replay import records
from stressor.measure.report.replay.ramp_records import parse_decision, parse_ramps
from stressor.measure.report.results.search.text import describe_confirmation, describe_search_end, format_answer
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, StepFact
from stressor.measure.workloads.base.search_result import evaluate_search

RECORD_KINDS = (RecordKind.PLAN, RecordKind.RECORD_DECISION, RecordKind.START_LOAD, RecordKind.SKIP_PHASE)
"""The journal records that give the searches' plans and trials."""
_ACTIVITIES = {
    TrialPurpose.IDLE_BEFORE: "checking the idle cluster",
    TrialPurpose.RISE: "rising to",
    TrialPurpose.BISECT: "trying",
    TrialPurpose.REPRODUCE: "repeating",
    TrialPurpose.CONFIRM: "confirming",
    TrialPurpose.OUTLAST_STALLS: "holding after stalls",
    TrialPurpose.RECHECK: "rechecking",
    TrialPurpose.IDLE_AFTER: "checking the idle cluster again",
}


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
        if decision.next_level is not None:
            self.good, self.bad = decision.good, decision.bad
        if decision.stop is not None:
            self.stop, self.purpose, self.level = decision.stop, TrialPurpose.IDLE_AFTER, None
            self.is_over = decision.stop.confirmed_level is None or decision.stop.skips_idle_check
        if trial is not None and trial.purpose is TrialPurpose.IDLE_AFTER and trial.is_good:
            self.is_over = True

    def get_size(self, level: int | None) -> float | None:
        """Return None for a level that the ramp lacks, as in a damaged journal."""
        return self.ramp.levels[level].value if level is not None and 0 <= level < len(self.ramp.levels) else None

    def describe_activity(self) -> str:
        activity, size = _ACTIVITIES[self.purpose or TrialPurpose.IDLE_BEFORE], self.get_size(self.level)
        if size is None:
            return activity
        number = 1 + sum(trial.level != IDLE_LEVEL for trial in self.trials)
        if self.ramp.rules is not None and self.ramp.rules.is_self_paced:
            activity = "filling the node at up to"
        return f"trial {number}: {activity} {format_amount(size, self.ramp.unit)}"

    def describe_range(self) -> str:
        """Say where the answer lies so far. A level that missed once is only suspect, until the miss is repeated."""
        unit, good = self.ramp.unit, self.good
        if self.ramp.rules is not None and self.ramp.rules.is_self_paced:
            rates = [trial.achieved for trial in self.trials if trial.is_good and trial.achieved]
            return f"reached {format_amount(rates[-1], unit)}" if rates else "no rate yet"
        if self.stop is not None and (confirmed := self.get_size(self.stop.confirmed_level)) is not None:
            return f"confirmed {format_amount(confirmed, unit)}"
        clauses = ["no good level yet" if good is None else f"good at {format_amount(good, unit)}"]
        latest = {trial.value: trial for trial in self.trials if trial.level != IDLE_LEVEL}
        suspects = [size for size, trial in latest.items() if not trial.is_good and size > (good or 0.0)]
        if suspects and (self.bad is None or min(suspects) < self.bad):
            clauses.append(f"missed at {format_amount(min(suspects), unit)}")
        elif self.bad is not None:
            is_saturated = self.bad in latest and latest[self.bad].is_saturated
            clauses.append(f"{'saturated' if is_saturated else 'bad'} at {format_amount(self.bad, unit)}")
        else:
            clauses.append(f"ceiling {format_amount(self.ramp.levels[-1].value, unit)}")
        return ", ".join(clauses)

    def build_answer(self) -> Capacity | None:
        """Return the answer by the report's own rule, once the search and its idle check are over."""
        # Not at the top: `status` rarely needs the workloads, and they take half of its import time.
        from stressor.measure.workloads.registry import WORKLOADS_BY_KIND

        workload = WORKLOADS_BY_KIND.get(self.step.kind)
        if workload is None or workload.search is None or not self.started_steps:
            return None
        steps = []
        for step in self.started_steps:
            facts = tuple(self.facts[step.index])
            steps.append(StepEvidence(step.index, step.nodes, step.params, 0.0, None, facts=facts))
        evidence = PhaseEvidence(self.step.phase, self.step.kind, tuple(steps), {}, ramp=self.ramp, ramp_stop=self.stop)
        evidence = replace(evidence, trials=tuple(self.trials), has_probe_writes=self.judged is RequestType.WRITES)
        # The answer is provisional, so it need not wait for the next search.
        result = evaluate_search(replace(evidence, has_later_good_trial=True), workload.search)
        return result.capacity if result.verdict is Verdict.PASS else None

    def describe_answer(self) -> str:
        answer = self.build_answer()
        if answer is None or answer.search is None:
            return "no answer"
        end = describe_search_end(answer, answer.search)
        return f"{format_answer(answer)}; {end}; {describe_confirmation(answer, answer.search)}"

    def estimate_remaining_s(self, now_s: float) -> float:
        """Return the time that a search usually still needs. The plan's spare steps are only its worst case."""
        if self.is_over:
            return 0.0
        purpose = self.purpose or TrialPurpose.IDLE_BEFORE
        level = IDLE_LEVEL if self.level is None or self.get_size(self.level) is None else self.level
        elapsed_s = 0.0 if self.purpose is None else now_s - self.since_s
        current_s = max(0.0, estimate_trial_s(self.ramp, self.step, purpose, level) - elapsed_s)
        return current_s + estimate_later_s(self.ramp, self.step, purpose, level)


def _parse_started_step(data: RecordData) -> Step:
    """Keep the types of the parameters, because the kind's evaluation reads them."""
    params = {}
    for name, value in records.get_mapping(data, "params").items():
        if isinstance(value, str | int | float):
            params[name] = value
    return replace(records.parse_step(data), params=params)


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
                self.searches[step.phase] = SearchProgress(step, ramp, objective, judged)

    def apply_record(self, record: JournalRecord) -> None:
        data = record.data
        if record.kind == RecordKind.PLAN:
            if ramps := parse_ramps(data):
                write_phases = records.get_texts(data, "probe_write_phases")
                self.set_plan(replace(records.parse_plan(data), ramps=ramps, probe_write_phases=write_phases))
        elif not self.searches:
            return
        elif record.kind == RecordKind.RECORD_DECISION:
            self.apply_effect(parse_decision(data), record.t)
        elif record.kind == RecordKind.START_LOAD:
            self.apply_effect(fx.StartLoad(_parse_started_step(records.get_mapping(data, "step")), record.t), record.t)
        elif record.kind == RecordKind.FACT and (step := records.get_int(data, "step")) is not None:
            self.add_fact(step, records.get_text(data, "topic"), records.get_mapping(data, "data"), record.t)
        elif record.kind == RecordKind.SKIP_PHASE:
            self.apply_effect(records.decode_fields(fx.SkipPhase, data), record.t)
        elif record.kind in (RecordKind.STOP_LOAD, RecordKind.CLEAN_UP):
            self._end_current_search()

    def apply_effect(self, effect: fx.Effect, at_s: float) -> None:
        if isinstance(effect, fx.RecordDecision):
            self._apply_decision(effect, at_s)
        elif isinstance(effect, fx.StartLoad):
            if search := self._enter_phase(effect.step.phase):
                search.loaded_level = search.level
                search.started_steps.append(effect.step)
                search.facts[effect.step.index] = []
        elif isinstance(effect, fx.SkipPhase) and effect.phase in self.searches:
            self.searches[effect.phase].is_over = True
        elif isinstance(effect, fx.StopLoad | fx.CleanUp):
            self._end_current_search()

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

    def _end_current_search(self) -> None:
        if (current := self.current) is not None:
            current.is_over = True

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

    def describe_status(self, now_s: float) -> tuple[str, ...]:
        """Return a line for each search that has begun."""
        lines = []
        for phase, search in self.searches.items():
            if search is self.current:
                remaining = f"about {format_elapsed(search.estimate_remaining_s(now_s))} left"
                lines.append(f"{phase}: {search.describe_activity()}; {search.describe_range()}; {remaining}")
            elif search.is_over:
                lines.append(f"{phase}: {search.describe_answer()}")
        return tuple(lines)

    def estimate_remaining(self, state: RunState, now_s: float) -> RemainingTime | None:
        """Like `estimate_remaining_time`, with each search at its usual length."""
        planned = estimate_remaining_time(state, now_s)
        if planned is None or self.plan is None or not self.searches:
            return planned
        later_steps = state.plan.steps[state.next_step_index :]
        run_s = sum_planned_s(step for step in later_steps if step.phase not in self.searches)
        for phase, other in self.searches.items():
            if other.purpose is None and not other.is_over:
                run_s += estimate_search_in_plan_s(self.plan, state.traits, phase)
            elif self.current is None or other is not self.current.sharer:
                run_s += other.estimate_remaining_s(now_s)
        search = self.current or self.searches.get(state.step.phase)
        if search is not None:
            return RemainingTime(search.estimate_remaining_s(now_s), run_s)
        current_step_s = planned.run_s - sum_planned_s(later_steps)
        return RemainingTime(planned.phase_s, current_step_s + run_s)
