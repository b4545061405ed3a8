"""The results on cost, access and simulation, for docs/benchmarks.md."""

from functools import partial
from statistics import median
from typing import Any

from scripts.pages.summary import Case, Detail, Evaluation, Job, format_range

MAX_REPORT_CPU_RATIO, MAX_REPORT_MEMORY_RATIO, MAX_HELP_RATIO, MAX_SOAK_GROWTH_MIB = 3, 1.5, 2, 4
SIM_SEEDS = 50_000


def _evaluate_sim(data: dict[str, Any]) -> Evaluation:
    """A violation ends the experiment before it records a result, which `build_row` shows as a miss."""
    mutants = data["mutants"]
    caught_count = sum(map(bool, mutants.values()))
    text = f"no violation in {data['seeds']:,} seeds"
    if caught_count < len(mutants):
        return f"only {caught_count} of {len(mutants)} planted bugs were caught", False
    return text, True if data["seeds"] >= SIM_SEEDS else None


def _evaluate_report(key: str, limit: float, data: dict[str, Any]) -> Evaluation:
    ratio = max(report["day"][key] / report["hour"][key] for report in data["reports"])
    return f"{ratio:.2f} times", ratio <= limit


def _evaluate_access(data: dict[str, list[dict[str, Any]]]) -> Evaluation:
    failed = [profile for profile, steps in data.items() if any(step["exit_code"] for step in steps)]
    return f"{len(data) - len(failed)} of {len(data)} profiles", not failed


def _evaluate_help(data: dict[str, Any]) -> Evaluation:
    times_s = data["median_s"]
    ratio = max(times_s.values()) / times_s["abort"]
    return f"{ratio:.1f} times that of `abort`", ratio <= MAX_HELP_RATIO


def _evaluate_preflight(data: dict[str, Any]) -> Evaluation:
    times_s = data["times_s"]
    return f"{format_range(times_s, '.1f')} s on {data['hosts']} hosts", median(times_s) < data["target_s"]


def _evaluate_soak(data: dict[str, Any]) -> Evaluation:
    first, last = data["sixths"][0], data["sixths"][-1]
    growth_mib = (last["memory_bytes"] - first["memory_bytes"]) / 2**20
    return f"{growth_mib:+.1f} MiB", growth_mib < MAX_SOAK_GROWTH_MIB


def _evaluate_page(data: dict[str, Any]) -> Evaluation:
    return f"painted in {data['first_paint_s']:.2f} s", None


def _describe_hosts(data: list[dict[str, Any]]) -> Evaluation:
    largest = data[-1]
    memory_mib = largest["sixths"][-1]["memory_bytes"] / 2**20
    text = f"{largest['cores']:.0%} of a core and {memory_mib:.0f} MiB for {largest['hosts']} hosts"
    exit_codes = largest["exit_codes"]
    if unverified_count := len(exit_codes) - exit_codes.count(130):
        return f"{text}; {unverified_count} of {len(exit_codes)} runs did not verify every host", False
    return f"{text}, armed in {largest['arming_s']:.0f} s", None


def _describe_journal(data: dict[str, Any]) -> Evaluation:
    texts = []
    for cost in (data["costs"][0], data["costs"][-1]):
        hourly_mib = cost["journal_bytes"] / cost["length_s"] * 3600 / 2**20
        texts.append(f"{hourly_mib:.1f} MiB for {cost['hosts']:,} hosts")
    return ", ".join(texts), None


def _describe_nodes(data: list[dict[str, Any]]) -> Evaluation:
    largest = data[-1]
    creation = f"100 Jobs in {largest['create_s']:.0f} s against {largest['kubectl_s']:.0f} s with kubectl"
    return f"{largest['nodes']:,} nodes: a dry run in {largest['plan_s']:.0f} s, {creation}", None


CASES = (
    Detail("access", "Access profiles", Job.READINESS, "all exit 0", _evaluate_access),
    Case("sim", "Fault simulation", Job.STOP, "none, and every planted bug caught", _evaluate_sim),
    Case("hosts", "A run on many hosts", Job.COSTS, "", _describe_hosts),
    Case("scale", "An hour of journal", Job.COSTS, "", _describe_journal),
    Case("nodes", "A large cluster", Job.COSTS, "", _describe_nodes),
    Case("preflight", "Preflight", Job.COSTS, "10 s", _evaluate_preflight),
    Detail(
        "report",
        "CPU to report a day, against an hour",
        Job.COSTS,
        f"{MAX_REPORT_CPU_RATIO} times",
        partial(_evaluate_report, "cpu_s", MAX_REPORT_CPU_RATIO),
    ),
    Detail(
        "report",
        "Memory to report a day, against an hour",
        Job.COSTS,
        f"{MAX_REPORT_MEMORY_RATIO} times",
        partial(_evaluate_report, "memory_bytes", MAX_REPORT_MEMORY_RATIO),
    ),
    Detail("help", "Slowest `--help`", Job.COSTS, f"{MAX_HELP_RATIO} times", _evaluate_help),
    Detail("soak", "Growth in 30 minutes", Job.COSTS, f"{MAX_SOAK_GROWTH_MIB} MiB", _evaluate_soak),
    Detail("page", "HTML report", Job.COSTS, "", _evaluate_page),
)
