"""Evaluate the experiments `regression` and `nightly-error-rates`, and describe their results for docs/benchmarks.md.

The first holds `runs` (single runs with their metrics), `pairs` (`compare` of those, by group), `nights` (each replayed
with the evaluating commit) and `incomplete` (attempts that were repeated).
"""

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Any

from scripts.pages.summary import Case, Detail, Evaluation, Job, format_range
from stressor.base.errors import ExitCode
from stressor.measure.notify.messages import NotificationEvent


class Mode(StrEnum):
    """A NIGHT is `stressor nightly`, and the others are `stressor run`. Only PROFILES has more than the default role.

    BUSY is beside stress-ng. SLOW is on a node that starts 0.3 pods a second.
    """

    QUIET = "quiet"
    BUSY = "busy"
    PROFILES = "profiles"
    SLOW = "slow"
    NIGHT = "night"


HEALTHY, REGRESSED, FIXED = "1.32.3", "1.33.4", "1.34.3"
NIGHTS = (HEALTHY, HEALTHY, HEALTHY, REGRESSED, REGRESSED, FIXED, FIXED)
PLAN = (
    *((kubelet, mode) for kubelet in (HEALTHY, REGRESSED, FIXED) for mode in (Mode.QUIET, Mode.BUSY)),
    (HEALTHY, Mode.PROFILES),
    (REGRESSED, Mode.PROFILES),
    (HEALTHY, Mode.SLOW),
    *((kubelet, Mode.NIGHT) for kubelet in NIGHTS),
)
ALLOCATION = "pod-work/kubelet_allocated_per_start_bytes"
NIGHT_LIMIT_S = 360.0
MAX_FAILED_RATIO, MIN_PASSED_RATIO, MIN_CONFIRMED_RATIO = 0.05, 0.95, 0.9
_FUNCTION = re.compile(r"getAllocatedPods|UpdatePodFromAllocation|updatePodFromAllocation|PodResourceInfoMap")
"""The function that regressed, and those that it calls."""
_PAIR_COUNTS = {"regressed": 4, "healthy": 10, "profiles": 1}
_SLOW_FAULTS = ("creep", "latency_100", "latency_100_after_slow_night")
_REQUIRED_FAULTS = {
    "quiet": ("starts_20", "allocation_40", *_SLOW_FAULTS),
    "lab": ("starts_50", "allocation_40", *_SLOW_FAULTS),
    "noisier": ("allocation_40", *_SLOW_FAULTS),
}
"""By the level of noise."""

Data = Mapping[str, Any]


def is_count(metric: str) -> bool:
    return "_allocated_per_" in metric or metric.endswith("_per_start_count")


def has_function(text: str) -> bool:
    """A terminal's line may end inside a long name."""
    return _FUNCTION.search("".join(text.split())) is not None


def evaluate_nights(data: Data) -> Evaluation:
    # While the variation is assumed, a slow night cannot be told. That is no alarm.
    healthy = (ExitCode.PASS, ExitCode.INCONCLUSIVE)
    expected = [
        *[(healthy, [])] * 3,
        ((ExitCode.INCONCLUSIVE,), [NotificationEvent.SUSPECTED]),
        ((ExitCode.REGRESSION,), [NotificationEvent.CONFIRMED]),
        ((ExitCode.REGRESSION,), []),
        (healthy, [NotificationEvent.RESOLVED]),
    ]
    if tuple(night["kubelet"] for night in data["nights"]) != NIGHTS:
        return f"{len(data['nights'])} of {len(NIGHTS)} nights", False
    misses = []
    for number, (night, (wanted_codes, wanted_events)) in enumerate(zip(data["nights"], expected, strict=True), 1):
        events = [message["event"] for message in night["messages"]]
        if night["exit_code"] not in wanted_codes or events != wanted_events:
            misses.append(f"night {number} exited {night['exit_code']} and sent {', '.join(events) or 'nothing'}")
    codes = " ".join(str(night["exit_code"]) for night in data["nights"])
    return "; ".join(misses) or f"suspected, confirmed and resolved; exit codes {codes}", not misses


def evaluate_comparisons(data: Data) -> Evaluation:
    groups = data["pairs"]
    are_right = [
        pair["exit_code"] == ExitCode.REGRESSION and ALLOCATION in pair["worse"] for pair in groups["regressed"]
    ]
    are_right += [not any(map(is_count, pair["worse"])) for pair in groups["healthy"]]
    are_right += [has_function(pair["output"]) for pair in groups["profiles"]]
    has_all_pairs = all(len(groups[group]) == count for group, count in _PAIR_COUNTS.items())
    return f"right in {sum(are_right)} of {len(are_right)} pairs", has_all_pairs and all(are_right)


def _list_ratios(data: Data, mode: Mode, metric: str) -> list[float]:
    """Divide each run's value in this mode by that of the quiet run with its kubelet."""
    quiet = {run["kubelet"]: run["metrics"] for run in data["runs"] if run["mode"] == Mode.QUIET}
    return [run["metrics"][metric] / quiet[run["kubelet"]][metric] for run in data["runs"] if run["mode"] == mode]


def describe_busy_runs(data: Data) -> Evaluation:
    counts = [
        ratio for name in filter(is_count, data["runs"][0]["metrics"]) for ratio in _list_ratios(data, Mode.BUSY, name)
    ]
    starts = _list_ratios(data, Mode.BUSY, "pod-fill/startup_mean_s")
    return f"counts {format_range(counts, '.2f')}, start time {format_range(starts, '.2f')}", None


def describe_slow_node(data: Data) -> Evaluation:
    return format_range(_list_ratios(data, Mode.SLOW, ALLOCATION), ".2f"), None


def evaluate_duration(data: Data) -> Evaluation:
    durations_s = [night["duration_s"] for night in data["nights"]]
    if not durations_s:
        return "no night is complete", False
    return f"{format_range(durations_s, '.0f')} s", max(durations_s) <= NIGHT_LIMIT_S


def evaluate_false_alarms(data: Data) -> Evaluation:
    is_met = all(counts["failed"] <= MAX_FAILED_RATIO * counts["clusters"] for counts in data.values())
    return (
        f"{' / '.join(str(data[noise]['failed']) for noise in _REQUIRED_FAULTS)} of {data['lab']['clusters']}",
        is_met,
    )


def evaluate_passed_nights(data: Data) -> Evaluation:
    ratios = [data[noise]["passed_nights"] / data[noise]["later_nights"] for noise in _REQUIRED_FAULTS]
    return " / ".join(f"{ratio:.1%}" for ratio in ratios), min(ratios) >= MIN_PASSED_RATIO


def evaluate_night_cost(data: Data) -> Evaluation:
    return f"{data['cpu_s']:.1f} s of CPU time, {data['peak_mib']} MiB", data["cpu_s"] <= 2 and data["peak_mib"] <= 150


def _define_fault_case(title: str, fault: str, target: str) -> Case:
    def evaluate_fault(data: Data) -> Evaluation:
        required = [data[noise] for noise, faults in _REQUIRED_FAULTS.items() if fault in faults]
        is_met = all(counts[fault] >= MIN_CONFIRMED_RATIO * counts["clusters"] for counts in required)
        return (
            f"{' / '.join(str(data[noise][fault]) for noise in _REQUIRED_FAULTS)} of {data['lab']['clusters']}",
            is_met,
        )

    return Case("nightly-error-rates", title, Job.REGRESSION, target, evaluate_fault)


CASES = (
    Case("regression", "Nights with kubelet 1.33.4", Job.REGRESSION, "no other message", evaluate_nights),
    Case(
        "regression", "`compare` across kubelet releases", Job.REGRESSION, "only 1.33.4 adds work", evaluate_comparisons
    ),
    Case("regression", "A busy machine against a quiet one", Job.REGRESSION, "", describe_busy_runs),
    Detail("regression", "Allocation on a slow node against a quiet one", Job.REGRESSION, "", describe_slow_node),
    Case("regression", "Duration of a night", Job.REGRESSION, f"{NIGHT_LIMIT_S:.0f} s", evaluate_duration),
)
SIMULATED_CASES = (
    Case("nightly-error-rates", "Healthy clusters that ever exit 8", Job.REGRESSION, "5%", evaluate_false_alarms),
    Case("nightly-error-rates", "Healthy nights that exit 0", Job.REGRESSION, "at least 95%", evaluate_passed_nights),
    _define_fault_case("Starts 20% slower, confirmed", "starts_20", "at least 90% at 2% noise"),
    _define_fault_case("Starts 50% slower, confirmed", "starts_50", "at least 90% at 15% noise"),
    _define_fault_case("40% more allocation, confirmed", "allocation_40", "at least 90%"),
    _define_fault_case("Starts 3% slower each night, confirmed before they double", "creep", "at least 90%"),
    _define_fault_case("Doubled API latency, confirmed within five nights", "latency_100", "at least 90%"),
    _define_fault_case("The same, after one slow early night", "latency_100_after_slow_night", "at least 90%"),
    Case("nightly-cost", "Analysis of a night after 900 others", Job.REGRESSION, "2 s, 150 MiB", evaluate_night_cost),
)
