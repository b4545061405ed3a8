"""Render the results of the `abort` experiment for docs/benchmarks.md."""

from collections.abc import Iterator, Mapping
from statistics import median
from typing import Any

_TRIGGER_LABELS = {
    "threshold": "Gate breach",
    "abort by hand": "`stressor abort`",
    "orchestrator SIGKILLed": "Controller killed",
    "orchestrator SIGSTOPped, later continued": "Controller paused",
    "network cut": "Network cut",
}


def render(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield one row per trigger, then the failed cases."""
    cases = data["cases"]
    yield f"The recorded run covers {len(cases)} of the {data['of']} cases."
    yield ""
    yield "| Trigger | Cases | Passed | Median | Slowest |"
    yield "|---|---|---|---|---|"
    for trigger in dict.fromkeys(case["trigger"] for case in cases):
        matching = [case for case in cases if case["trigger"] == trigger]
        times_s = [case["dead_s"] for case in matching if case["problem"] is None]
        times = f"{median(times_s):.1f} s | {max(times_s):.1f} s" if times_s else "- | -"
        yield f"| {_TRIGGER_LABELS.get(trigger, trigger)} | {len(matching)} | {len(times_s)} | {times} |"
    if failed := [case for case in cases if case["problem"] is not None]:
        yield from ("", "Failed cases:", "")
    for case in failed:
        first_line = (case["problem"].splitlines() or ["no details"])[0]
        yield f"- `{case['case']}`: {first_line[:300]}"
