"""The results of the `abort` experiment, for docs/benchmarks.md."""

from collections.abc import Iterator, Mapping
from statistics import median
from typing import Any

from scripts.pages.summary import Case, Evaluation
from stressor.base.common.markup import render_markdown_table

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
    if passed_count < len(cases):
        return text, False
    return text, None if missing_count else True


def render(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield the times of the passed cases by trigger, then the failed cases."""
    times_by_trigger: dict[str, list[float]] = {}
    failed = []
    for case in data["cases"]:
        if case["problem"] is None:
            times_by_trigger.setdefault(case["trigger"], []).append(case["dead_s"])
        else:
            failed.append(case)
    rows = []
    for trigger, times_s in times_by_trigger.items():
        rows.append((_TRIGGER_LABELS.get(trigger, trigger), f"{median(times_s):.1f} s", f"{max(times_s):.1f} s"))
    yield from render_markdown_table(("Trigger", "Median", "Slowest"), rows, format_cell=str)
    if failed:
        yield from ("", "Failed cases:", "")
    for case in failed:
        first_line = (case["problem"].splitlines() or ["no details"])[0]
        yield f"- `{case['case']}`: {first_line[:300]}"


CASES = (
    Case(
        "abort",
        "Does the load stop while Kubernetes is down?",
        "stopping-load-on-the-lab",
        "all pass",
        evaluate_abort,
        describe_peer=lambda _: "no other tool was measured",
    ),
)
