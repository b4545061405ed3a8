"""Describe a capacity search while it runs: the current trial, the range so far and the provisional answer."""

from dataclasses import replace

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity
from stressor.base.common.search_results import IDLE_LEVEL, TrialPurpose
from stressor.base.common.text import format_elapsed
from stressor.base.common.units import format_amount
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.replay.searches import SearchProgress, SearchTracker
from stressor.measure.report.results.search.text import describe_confirmation, describe_search_end, format_answer
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.measure.workloads.base.search_result import evaluate_search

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


def describe_activity(search: SearchProgress) -> str:
    activity, size = _ACTIVITIES[search.purpose or TrialPurpose.IDLE_BEFORE], search.get_size(search.level)
    if size is None:
        return activity
    number = 1 + sum(trial.level != IDLE_LEVEL for trial in search.trials)
    if search.ramp.rules is not None and search.ramp.rules.is_self_paced:
        activity = "filling the node at up to"
    return f"trial {number}: {activity} {format_amount(size, search.ramp.unit)}"


def describe_range(search: SearchProgress) -> str:
    """Say where the answer lies so far. A level that missed once is only suspect, until the miss is repeated."""
    unit, good = search.ramp.unit, search.good
    if search.ramp.rules is not None and search.ramp.rules.is_self_paced:
        rates = [trial.achieved for trial in search.trials if trial.is_good and trial.achieved]
        return f"reached {format_amount(rates[-1], unit)}" if rates else "no rate yet"
    if search.stop is not None and (confirmed := search.get_size(search.stop.confirmed_level)) is not None:
        return f"confirmed {format_amount(confirmed, unit)}"
    clauses = ["no good level yet" if good is None else f"good at {format_amount(good, unit)}"]
    latest = {trial.value: trial for trial in search.trials if trial.level != IDLE_LEVEL}
    suspects = [size for size, trial in latest.items() if not trial.is_good and size > (good or 0.0)]
    if suspects and (search.bad is None or min(suspects) < search.bad):
        clauses.append(f"missed at {format_amount(min(suspects), unit)}")
    elif search.bad is not None:
        is_saturated = search.bad in latest and latest[search.bad].is_saturated
        clauses.append(f"{'saturated' if is_saturated else 'bad'} at {format_amount(search.bad, unit)}")
    else:
        clauses.append(f"ceiling {format_amount(search.ramp.levels[-1].value, unit)}")
    return ", ".join(clauses)


def build_answer(search: SearchProgress) -> Capacity | None:
    """Return the answer by the report's own rule, once the search and its idle check are over."""
    # Not at the top: `status` rarely needs the workloads, and they take half of its import time.
    from stressor.measure.registry import WORKLOADS_BY_KIND

    workload = WORKLOADS_BY_KIND.get(search.step.kind)
    if workload is None or workload.search is None or not search.started_steps:
        return None
    steps = []
    for step in search.started_steps:
        facts = tuple(search.facts[step.index])
        steps.append(StepEvidence(step.index, step.nodes, step.params, 0.0, None, facts=facts))
    evidence = PhaseEvidence(
        search.step.phase, search.step.kind, tuple(steps), {}, ramp=search.ramp, ramp_stop=search.stop
    )
    evidence = replace(evidence, trials=tuple(search.trials), has_probe_writes=search.judged is RequestType.WRITES)
    # The answer is provisional, so it need not wait for the next search.
    result = evaluate_search(replace(evidence, has_later_good_check=True), workload.search)
    return result.capacity if result.verdict is Verdict.PASS else None


def describe_answer(search: SearchProgress) -> str:
    answer = build_answer(search)
    if answer is None or answer.search is None:
        return "no answer"
    end = describe_search_end(answer, answer.search)
    return f"{format_answer(answer)}; {end}; {describe_confirmation(answer, answer.search)}"


def describe_status(tracker: SearchTracker, now_s: float) -> tuple[str, ...]:
    """Return a line for each search that has begun."""
    lines = []
    for phase, search in tracker.searches.items():
        if search is tracker.current:
            remaining = f"about {format_elapsed(search.estimate_remaining_s(now_s))} left"
            lines.append(f"{phase}: {describe_activity(search)}; {describe_range(search)}; {remaining}")
        elif search.is_over:
            lines.append(f"{phase}: {describe_answer(search)}")
    return tuple(lines)
