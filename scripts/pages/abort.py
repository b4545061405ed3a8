"""The results of the `abort` experiment, for docs/benchmarks.md."""

from collections.abc import Mapping
from typing import Any

from scripts.pages.summary import Case, Evaluation, Job

_TRIGGER_LABELS = {
    "threshold": "gate breach",
    "abort by hand": "`stressor abort`",
    "orchestrator SIGKILLed": "controller killed",
    "orchestrator SIGSTOPped, later continued": "controller paused",
    "network cut": "network cut",
}


def evaluate_abort(data: Mapping[str, Any]) -> Evaluation:
    cases = data["cases"]
    passed_count = sum(case["problem"] is None for case in cases)
    text = f"{passed_count} of {len(cases)} cases passed"
    missing_count = data["of"] - len(cases)
    if missing_count:
        text += f", {missing_count} not run"
    for case in cases:
        if case["problem"] is not None:
            first_line = (case["problem"].splitlines() or ["no details"])[0]
            text += f"; `{case['case']}`: {first_line[:300]}"
    if passed_count < len(cases):
        return text, False
    return text, None if missing_count else True


def describe_slowest_stops(data: Mapping[str, Any]) -> Evaluation:
    """Return the longest time of the passed cases, by trigger."""
    times_by_trigger: dict[str, list[float]] = {}
    for case in data["cases"]:
        if case["problem"] is None:
            label = _TRIGGER_LABELS.get(case["trigger"], case["trigger"])
            times_by_trigger.setdefault(label, []).append(case["dead_s"])
    return ", ".join(f"{label}: {max(times_s):.1f} s" for label, times_s in times_by_trigger.items()), None


CASES = (
    Case("abort", "Stops while Kubernetes is down", Job.STOP, "all pass", evaluate_abort),
    Case("abort", "The slowest of these", Job.STOP, "", describe_slowest_stops),
)
