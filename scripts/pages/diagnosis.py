"""The result of the `diagnosis` experiment, for docs/benchmarks.md."""

from collections.abc import Mapping
from typing import Any

from scripts.pages.summary import Case, Evaluation, Job


def evaluate_diagnosis(data: Mapping[str, Any]) -> Evaluation:
    runs = [run for run in data["runs"] if run["problem"] is None]
    if not runs:
        return "no run finished", None
    false_count = sum(len(run["accused"]) for run in runs)
    text = f"{false_count} in {len(runs)} runs"
    missing_count = data["of"] - len(runs)
    if missing_count:
        text += f"; {missing_count} runs have no result"
    if false_count:
        return text, False
    return text, None if missing_count else True


def evaluate_detection(data: Mapping[str, Any]) -> Evaluation:
    wedged = [run for run in data["runs"] if run["problem"] is None and run["wedge"] is not None]
    return f"{sum(run['named'] is True for run in wedged)} of {len(wedged)} members", None


CASES = (
    Case("diagnosis", "Healthy etcd members called wedged", Job.STOP, "none", evaluate_diagnosis),
    Case("diagnosis", "Wedged members found", Job.STOP, "", evaluate_detection),
)
