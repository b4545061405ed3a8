"""Evaluate the experiments `regression` and `nightly-error-rates`, and describe their results for docs/benchmarks.md.

The first holds `nights` (each replayed with the evaluating commit), `incomplete` (attempts that were repeated),
`variation` (by metric) and `comparisons` (with and without a history, by group of pairs).
"""

import re
from collections.abc import Callable, Mapping
from typing import Any

from scripts.pages.summary import Case, Evaluation, format_range
from stressor.errors import ExitCode
from stressor.notify.messages import NotificationEvent

HEALTHY, REGRESSED, FIXED = "1.32.3", "1.33.4", "1.34.3"
HEALTHY_NIGHTS = 14
NIGHT_LIMIT_S = 480.0
MAX_ERROR_RATIO = 0.05
_FUNCTION = re.compile(r"getAllocatedPods|UpdatePodFromAllocation|PodResourceInfoMap")
"""The function that regressed, and those that it calls."""
_PAIR_COUNTS = {"regressed": 4, "same": 6, "fixed": 4}

Data = Mapping[str, Any]


def list_kubelets(healthy_nights: int = HEALTHY_NIGHTS) -> list[str]:
    """Return the kubelet of each night."""
    return [HEALTHY] * healthy_nights + [REGRESSED] * 2 + [FIXED] * 2


def has_function(text: str) -> bool:
    """A terminal's line may end inside a long name."""
    return _FUNCTION.search("".join(text.split())) is not None


def _list_events(*nights: Data) -> list[str]:
    return [message["event"] for night in nights for message in night["messages"]]


def list_night_misses(data: Data) -> list[str]:
    kubelets = [night["kubelet"] for night in data["nights"]]
    if kubelets != list_kubelets(kubelets.count(HEALTHY)):
        return [f"{len(data['nights'])} of {len(list_kubelets())} nights"]
    *healthy, suspect, confirmed, first_fixed, last = data["nights"]
    misses = [f"only {len(healthy)} of {HEALTHY_NIGHTS} healthy nights"] if len(healthy) < HEALTHY_NIGHTS else []
    for number, night in enumerate(healthy, 1):
        if night["messages"] or night["exit_code"] != ExitCode.PASS:
            misses.append(f"healthy night {number} exited {night['exit_code']} and sent {len(night['messages'])}")
    if _list_events(suspect) != [NotificationEvent.SUSPECTED]:
        misses.append("night 15 did not send exactly one suspect")
    if _list_events(confirmed) != [NotificationEvent.CONFIRMED] or confirmed["exit_code"] != ExitCode.REGRESSION:
        misses.append("night 16 did not exit 8 with exactly one confirmation")
    elif REGRESSED not in confirmed["messages"][0]["text"] or not has_function(confirmed["messages"][0]["text"]):
        misses.append("the confirmation lacks the version or the function")
    if _list_events(first_fixed, last) != [NotificationEvent.RESOLVED] or last["exit_code"] != ExitCode.PASS:
        misses.append("night 18 did not exit 0 after exactly one resolution")
    return misses


def evaluate_nights(data: Data) -> Evaluation:
    misses = list_night_misses(data)
    return "; ".join(misses) or f"confirmed on its second night, after {HEALTHY_NIGHTS} quiet ones", not misses


def evaluate_comparisons(data: Data) -> Evaluation:
    """Each pair is compared with a history and without one."""
    are_right, has_all_pairs = [], True
    for groups in data["comparisons"].values():
        for pair in groups["regressed"]:
            are_right.append(pair["exit_code"] == ExitCode.REGRESSION and has_function(pair["output"]))
        are_right += [pair["exit_code"] == ExitCode.PASS for pair in (*groups["same"], *groups["fixed"])]
        has_all_pairs &= all(len(groups[group]) == count for group, count in _PAIR_COUNTS.items())
    return f"right in {sum(are_right)} of {len(are_right)} pairs", has_all_pairs and all(are_right)


def evaluate_healthy_pairs(data: Data) -> Evaluation:
    pairs = [pair for groups in data["comparisons"].values() for pair in groups["healthy"]]
    return f"{sum(pair['exit_code'] == ExitCode.REGRESSION for pair in pairs)} of {len(pairs)} pairs", None


def evaluate_duration(data: Data) -> Evaluation:
    durations_s = [night["duration_s"] for night in data["nights"]]
    if not durations_s:
        return "no night is complete", False
    return f"{format_range(durations_s, '.0f')} s", max(durations_s) <= NIGHT_LIMIT_S


def _describe_false_alarms(counts: Data) -> str:
    return f"{counts['failed']} of {counts['clusters']} clusters"


def _describe_detections(counts: Data) -> str:
    return f"{counts['confirmed']} of {counts['clusters']} slowdowns"


def evaluate_error_rates(data: Data) -> Evaluation:
    counts = data["usual"]
    missed = counts["clusters"] - counts["confirmed"]
    errors = (counts["failed"], missed, counts["worse_without_history"], counts["worse_with_history"])
    return _describe_false_alarms(counts), max(errors) <= MAX_ERROR_RATIO * counts["clusters"]


CASES = (
    Case(
        "regression",
        "Nights with kubelet 1.33.4",
        "change-detection",
        "confirmed on night 2, no false alarm",
        evaluate_nights,
    ),
    Case(
        "regression",
        "`compare` across kubelet releases",
        "change-detection",
        "only 1.33.4 is worse",
        evaluate_comparisons,
    ),
    Case("regression", "Healthy nights that `compare` calls worse", "change-detection", "", evaluate_healthy_pairs),
    Case("regression", "Duration of a night", "change-detection", "8 min", evaluate_duration),
)


def _define_simulated_case(title: str, variation: str, describe: Callable[[Data], str]) -> Case:
    return Case("nightly-error-rates", title, "change-detection", "", lambda data: (describe(data[variation]), None))


SIMULATED_CASES = (
    Case(
        "nightly-error-rates",
        "A false alarm in 90 simulated nights",
        "change-detection",
        "5% of each error",
        evaluate_error_rates,
    ),
    _define_simulated_case("The same with 1.5 times the variation", "noisier", _describe_false_alarms),
    _define_simulated_case("Confirmed on the second night", "usual", _describe_detections),
    _define_simulated_case("Confirmed with 1.5 times the variation", "noisier", _describe_detections),
)
