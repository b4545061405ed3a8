"""The results of the load experiments, for docs/benchmarks.md. The limits are those that the experiments assert."""

from collections import Counter
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any

from scripts.pages.long_soak import evaluate_long_soak
from scripts.pages.summary import Case, Detail, Evaluation, Job, format_range
from stressor.base.errors import ExitCode

PROBE_TOLERANCE, PROBE_TOLERANCE_MS = 0.15, 1
MIN_RATE_SHARE = 0.9
SUITE_LIMIT_MINUTES = 38
SLOW_LAB_CODES = {"fsync-rate-below-minimum", "fsync-p99-above-limit"}
"""The lab may really be too slow for etcd's limits. No other tool checks that, so these failures decide nothing."""
SLOW_BURST_CODE = "kubelet-startup-slow"
"""On two cores, the kubelets cannot start the default burst of `density` within its limit. That failure is expected."""
STARTUP_METRIC = "density/startup_mean_s"
PLANTED_SOAK_CODES = {"apiserver-restarted", "latency-drift", "memory-leak"}

Data = Mapping[str, Any]


def _describe_latencies(tool: str, data: Data) -> str:
    return f"p99 of {data['conditions']['saturated'][tool]['p99_ms']:.0f} ms"


def _evaluate_probe(data: Data) -> Evaluation:
    is_met = True
    for tools in data["conditions"].values():
        probe, vegeta = tools["probe"], tools["vegeta"]
        for key in ("p50_ms", "p99_ms"):
            if abs(probe[key] - vegeta[key]) > max(PROBE_TOLERANCE_MS, PROBE_TOLERANCE * vegeta[key]):
                is_met = False
    return _describe_latencies("probe", data), is_met


def _evaluate_pod_growth(data: Data) -> Evaluation:
    steps = data["growth"]
    lowest_share = min(step["offered_per_s"] / step["planned_per_s"] for step in steps)
    return f"{lowest_share:.0%} of the planned rate", lowest_share >= MIN_RATE_SHARE


def _evaluate_pod_throughput(data: Data) -> Evaluation:
    monitored_share = median(rates["pods"] / rates["monitored"] for rates in data["rounds"])
    return f"{monitored_share:.0%} of vegeta's rate", monitored_share >= MIN_RATE_SHARE


def _evaluate_placement(data: Data) -> Evaluation:
    saturated, idle = data["runs"]["saturated"], data["runs"]["idle"]
    if failed_count := sum(run["exit_code"] != ExitCode.PASS for run in (*saturated, *idle)):
        return f"{failed_count} runs did not pass", False
    saturated_ratios = format_range((run["value"] for run in saturated), ".2f")
    is_found = sum(run["low"] > 1 for run in saturated) >= len(saturated) - 1
    is_absent_at_idle = all(run["low"] <= 1 <= run["high"] for run in idle)
    return f"{saturated_ratios} times the latency beside a follower", is_found and is_absent_at_idle


def _describe_causes(causes: Sequence[Data]) -> str:
    texts = [f"`{cause['code']}`" if cause["code"] else cause["text"] for cause in causes]
    return ", ".join(dict.fromkeys(texts)) or "cause not recorded"


def _has_only_slow_lab_failures(causes: Sequence[Data]) -> bool:
    """A failure without a recorded cause may be a false FAIL, so it is never excused."""
    codes = {cause["code"] for cause in causes if cause["severity"] == "fail"}
    return bool(codes) and codes <= {*SLOW_LAB_CODES, SLOW_BURST_CODE}


def evaluate_healthy(data: Data) -> Evaluation:
    codes = Counter(code for suite in data.values() for code in suite["exit_codes"])
    passed, failed, inconclusive = codes[ExitCode.PASS], codes[ExitCode.FAILED], codes[ExitCode.INCONCLUSIVE]
    stopped = codes.total() - passed - failed - inconclusive
    text = f"{passed} of {codes.total()} runs pass"
    is_missed = inconclusive > 1 or stopped > 0
    for name, suite in data.items():
        exit_codes = [str(code) for code in suite["exit_codes"] if code != ExitCode.PASS]
        causes = suite.get("causes", ())
        if exit_codes:
            text += f"; {name} exits {' and '.join(exit_codes)} ({_describe_causes(causes)})"
        if ExitCode.FAILED in suite["exit_codes"] and not _has_only_slow_lab_failures(causes):
            is_missed = True
    if is_missed:
        return text, False
    return text, None if failed else True


def evaluate_suite(data: Data) -> Evaluation:
    gaps = f" ({', '.join(f'`{code}`' for code in data['gaps'])})" if data["gaps"] else ""
    text = f"{data['took_s'] / 60:.1f} minutes; {data['verdict']}{gaps}"
    return text, data["verdict"] == "READY" and data["took_s"] <= 60 * SUITE_LIMIT_MINUTES


def _evaluate_soak_faults(data: Data) -> Evaluation:
    control, faulty = data["control"], data["faults"]
    failed_codes = {finding["code"] for finding in faulty["findings"] if finding["severity"] == "fail"}
    found_count = len(PLANTED_SOAK_CODES & failed_codes)
    text = f"{found_count} of {len(PLANTED_SOAK_CODES)} faults found"
    return text, found_count == len(PLANTED_SOAK_CODES) and (control["verdict"], faulty["verdict"]) == ("pass", "fail")


def _evaluate_pod_startup(data: Data) -> Evaluation:
    false_count = sum(bool(night["regressions"]) for night in data["quiet"])
    statuses = [night["regressions"].get(STARTUP_METRIC, "undetected") for night in data["delayed"]]
    text = ", then ".join(statuses) + (f"; false alarms: {false_count}" if false_count else "")
    return text, not false_count and statuses == ["suspect", "confirmed"]


def _evaluate_in_use(data: Data) -> Evaluation:
    """Some commands are refused on purpose and then repeated as advised, so only the outcomes count."""
    commands = data["commands"]
    exit_codes = []
    for step in commands:
        subcommand = step["command"].split()[0]
        if subcommand in ("run", "nightly") and step["exit_code"] != ExitCode.REFUSED:
            exit_codes.append(step["exit_code"])
    text = f"{exit_codes.count(ExitCode.PASS)} of {len(exit_codes)} runs exit 0"
    # Smoke, the CPU search and two nights.
    return text, exit_codes == [ExitCode.PASS] * 4


_RATE_TARGET = f"at least {MIN_RATE_SHARE:.0%}"
CASES = (
    Case(
        "suite",
        "The suite staging-full",
        Job.READINESS,
        f"{SUITE_LIMIT_MINUTES} minutes, READY",
        evaluate_suite,
    ),
    Case("healthy", "Runs on a healthy lab", Job.READINESS, "1 inconclusive, none failed or stopped", evaluate_healthy),
    Case("long-soak", "A soak of two hours", Job.READINESS, "PASS, memory +10%, descriptors +0", evaluate_long_soak),
    Case(
        "probe",
        "Reported API latency",
        Job.READINESS,
        f"within {PROBE_TOLERANCE:.0%} or {PROBE_TOLERANCE_MS} ms",
        _evaluate_probe,
        describe_peer=lambda data: f"{_describe_latencies('vegeta', data)} with vegeta",
    ),
    Detail("api-distributed", "Paced API load from pods", Job.READINESS, _RATE_TARGET, _evaluate_pod_growth),
    Case("api-distributed", "Saturating API load from pods", Job.READINESS, _RATE_TARGET, _evaluate_pod_throughput),
    Detail("placement", "Load beside the etcd leader", Job.READINESS, "above 1 only under load", _evaluate_placement),
    Detail("soak-faults", "Faults during a soak", Job.READINESS, "all, and none in a control", _evaluate_soak_faults),
    Detail("in-use", "A cluster in use", Job.READINESS, "four runs exit 0", _evaluate_in_use),
    Detail("pod-startup", "Slower pod starts", Job.REGRESSION, "confirmed on night 2", _evaluate_pod_startup),
)
