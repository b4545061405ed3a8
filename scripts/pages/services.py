"""The targets and the results of the experiments with health checks and churn."""

from collections.abc import Mapping
from typing import Any

from scripts.pages.summary import Detail, Evaluation, Job, format_range

Data = Mapping[str, Any]
MIN_FOUND_SHARE, MAX_FOUND_SHARE, MAX_STOP_S = 0.7, 1.05, 10
SETTLED_PERIOD, MAX_MEMORY_GROWTH = 2, 0.1
MAX_EXTRA_JOBS = 2
"""At 0.2 pods a second, one or two Jobs of the churn exist at a time."""


def evaluate_service_limit(data: Data) -> Evaluation:
    share = data["carried"] / data["truth"]
    text = f"{share:.0%} of the planted level"
    return text, MIN_FOUND_SHARE <= share <= MAX_FOUND_SHARE and data["component"] == "the service shop"


def evaluate_service_stops(data: Data) -> Evaluation:
    passed, exits_s = data["exit_codes"].count(0), data["exit_s"].values()
    text = f"exit 99 after {format_range(exits_s, '.1f')} s"
    if passed < 10:
        text += f"; only {passed} of 10 runs with rare failures pass"
    return text, max(exits_s) <= MAX_STOP_S and passed == 10 and data["failed_requests"] > 0


def evaluate_leftovers(data: Data) -> Evaluation:
    failures = [text.partition(":")[0] for text in data["failures"]]
    is_met = data["exit_code"] == 7 and failures == ["ended pods keep leaving shims on worker-a"]
    return "; ".join(failures) or "no failure", is_met


def evaluate_churn_hour(data: Data) -> Evaluation:
    settled, *later = data["usage"][SETTLED_PERIOD:]
    growth = max(period["memory_bytes"] for period in later) / settled["memory_bytes"] - 1
    most_jobs = max(period["most_jobs"] for period in later)
    is_level = growth <= MAX_MEMORY_GROWTH and most_jobs <= settled["most_jobs"] + MAX_EXTRA_JOBS
    text = f"{growth:+.1%} memory" + (f"; exit {data['exit_code']}" if data["exit_code"] else "")
    return text, data["exit_code"] == 0 and is_level


CASES = (
    Detail("health-check-limit", "A service as the limit", Job.READINESS, "70% to 105%, named", evaluate_service_limit),
    Detail("health-check-stops", "A service that fails", Job.STOP, f"{MAX_STOP_S} s; all pass", evaluate_service_stops),
    Detail("churn-leftovers", "Leftovers of pods", Job.READINESS, "only the planted fault", evaluate_leftovers),
    Detail("churn-hour", "An hour of churn", Job.READINESS, "PASS, memory +10%, Jobs level", evaluate_churn_hour),
)
