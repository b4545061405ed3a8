"""A capacity search's answer and trials in words. The same words serve every report format and the live screen."""

from stressor.common.request_results import RequestType
from stressor.common.results import Capacity, PhaseResult
from stressor.common.search_results import SearchLimit, SearchSummary, SearchTrial, TrialOutcome, TrialPurpose
from stressor.common.units import format_duration
from stressor.report.capacity import format_amount

_PURPOSES = {
    TrialPurpose.IDLE_BEFORE: "idle before",
    TrialPurpose.RISE: "rise",
    TrialPurpose.BISECT: "bisect",
    TrialPurpose.REPRODUCE: "repeat",
    TrialPurpose.CONFIRM: "confirm",
    TrialPurpose.OUTLAST_STALLS: "hold after stalls",
    TrialPurpose.IDLE_AFTER: "idle after",
}
_OUTCOMES = {
    TrialOutcome.GOOD: "good",
    TrialOutcome.MISSED: "missed the objective",
    TrialOutcome.MARGIN: "reached a safety margin",
    TrialOutcome.INVALID: "not measured",
}
_FULL_LOAD_SHARE = 0.9
"""A load that got less of its level leaves a gap to the next level that is wider than the search's 10%."""


def get_search(phase: PhaseResult) -> SearchSummary | None:
    """Return the summary of a phase that is a capacity search."""
    return None if phase.capacity is None else phase.capacity.search


def format_answer(capacity: Capacity) -> str:
    """Return the confirmed load with its unit. Without a bad level above it, the cluster may carry more."""
    if capacity.carried is None:
        return "no answer"
    amount = format_amount(capacity.carried, capacity.unit)
    return f"at least {amount}" if capacity.exceeded is None else amount


def describe_search_end(capacity: Capacity, search: SearchSummary) -> str:
    """Say what kept a search with an answer from going higher."""
    if search.ended_by is SearchLimit.CEILING:
        return "ended at the ceiling"
    if search.ended_by is SearchLimit.NOT_MEASURED:
        return "a higher level could not be measured"
    if capacity.exceeded is None:
        return "ended at the generator's limit"
    level = format_amount(capacity.exceeded, capacity.unit)
    if capacity.unit != "bytes":
        level = format_amount(capacity.exceeded, "")
    if capacity.unit == "cores" and any(map(_is_below_its_level, search.trials)):
        # The answer is what the load got, so a bare number would read as a gap that the search left untested.
        level = f"trying to use {level}"
    outcome = TrialOutcome.MARGIN if search.ended_by is SearchLimit.MARGIN else TrialOutcome.MISSED
    return f"{level} {_OUTCOMES[outcome]}"


def _is_below_its_level(trial: SearchTrial) -> bool:
    return trial.is_good and trial.achieved is not None and trial.achieved < _FULL_LOAD_SHARE * trial.value


def describe_confirmation(search: SearchSummary) -> str:
    """Give counts and duration, never a confidence: stalls make the requests depend on each other."""
    text = f"confirmed for {search.confirmed_s:.0f} s: {search.missed:,} of {search.sent:,} missed"
    if search.p99_s is not None:
        text += f", p99 {format_duration(search.p99_s)}"
    if search.is_disturbed:
        text += "; disturbed"
    if search.judged is RequestType.READS:
        text += "; judged on reads"
    return text


def describe_unconfirmed(capacity: Capacity, search: SearchSummary) -> str:
    """Name the highest good level of a search without an answer; "" if it had none."""
    held_s = [trial.held_s for trial in search.trials if trial.is_good and trial.value == search.unconfirmed]
    if search.unconfirmed is None or not held_s:
        return ""
    return f"{format_amount(search.unconfirmed, capacity.unit)} held {held_s[-1]:.0f} s, unconfirmed"


def describe_trial(trial: SearchTrial, unit: str) -> str:
    subject = _PURPOSES[trial.purpose]
    if trial.step is not None:
        subject += f" at {format_amount(trial.value, unit)}"
    clauses = [f"{subject}: {_OUTCOMES[trial.outcome]}"]
    if trial.sent:
        p99 = "unknown" if trial.p99_s is None else format_duration(trial.p99_s)
        clauses.append(
            f"{trial.missed:,} of {trial.sent:,} missed on {trial.server} in {trial.held_s:.0f} s, p99 {p99}"
        )
    clauses += filter(None, (trial.detail, trial.shortfall))
    return "; ".join(clauses)
