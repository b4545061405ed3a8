"""The result of the `diagnosis` experiment, for docs/benchmarks.md."""

from collections.abc import Mapping
from statistics import median
from typing import Any

from scripts.pages.summary import Case, Evaluation


def evaluate_diagnosis(data: Mapping[str, Any]) -> Evaluation:
    runs = [run for run in data["runs"] if run["problem"] is None]
    if not runs:
        return "no run finished", None
    false_count = sum(len(run["accused"]) for run in runs)
    inconclusive_count = sum(not run["answered"] for run in runs)
    wedged = [run for run in runs if run["wedge"] is not None]
    detected_count = sum(run["named"] is True for run in wedged)
    times_s = [run["took_s"] for run in runs]
    text = (
        f"{false_count} wrongly wedged, {inconclusive_count} inconclusive in {len(runs)} runs; "
        f"{detected_count} of {len(wedged)} faults found; {median(times_s):.0f} s, slowest {max(times_s):.0f} s"
    )
    missing_count = data["of"] - len(runs)
    if missing_count:
        text += f"; {missing_count} runs have no result"
    if false_count:
        return text, False
    return text, None if missing_count else True


CASES = (Case("diagnosis", "Diagnosis under load", "etcd-diagnosis", "none wrongly wedged", evaluate_diagnosis),)
