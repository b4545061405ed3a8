"""The results on cost, access and simulation, for docs/benchmarks.md."""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from statistics import median
from typing import Any

from scripts.pages.curves import Curve, render_curves
from scripts.pages.summary import Case, Evaluation, format_range
from stressor.base.common.markup import render_markdown_table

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


def _render_hosts(data: list[dict[str, Any]]) -> Iterator[str]:
    head = ("Hosts", "CPU", "Memory", "Arming", "Sample jitter", "Kill acknowledged", "Verified")
    rows = []
    # The chart shows the sizes between.
    for entry in (data[0], data[-1]):
        row = [str(entry["hosts"]), f"{entry['cores']:.0%}", _format_mib(entry["sixths"][-1]["memory_bytes"])]
        for name in ("arming_s", "jitter_p99_s", "acknowledged_p99_s", "proven_p99_s"):
            row.append(f"not all: exit {entry['exit_code']}" if entry[name] is None else f"{entry[name]:.3g}")
        rows.append(row)
    yield from render_markdown_table(head, rows)
    codes = data[-1]["exit_codes"]
    yield ""
    yield f"The last row is the median by CPU of {len(codes)} runs; {codes.count(130)} verified every host."


def _render_scale(data: dict[str, Any]) -> Iterator[str]:
    costs = data["costs"]
    cpu = ["CPU", *(f"{cost['cores']:.1%}" for cost in costs)]
    journal = ["Journal, MiB/h", *(f"{cost['journal_bytes'] / cost['length_s'] * 3600 / 2**20:.1f}" for cost in costs)]
    yield from render_markdown_table(["Hosts", *(f"{cost['hosts']:,}" for cost in costs)], [cpu, journal])
    status, report = data["status"], data["report"]["unpacked"]
    yield ""
    yield f"With 3 hosts, `status` of a day takes {status['cpu_s']:.1f} s of CPU."
    yield f"`report` of six hours in the format of 0.1.0 takes {report['cpu_s']:.1f} s."


def _render_nodes(data: list[dict[str, Any]]) -> Iterator[str]:
    head = ("Nodes", "Pods", "Dry run", "Capacity check", "Create 100 Jobs", "With kubectl", "List pods")
    times = ("plan_s", "ceilings_s", "create_s", "kubectl_s", "look_s")
    rows = [[f"{entry['nodes']:,}", f"{entry['pods']:,}", *(str(entry[name]) for name in times)] for entry in data]
    yield from render_markdown_table(head, rows)


def _format_mib(size_bytes: float) -> str:
    return f"{size_bytes / 2**20:,.1f} MiB"


def _draw_scale_curves(data: dict[str, Any]) -> str:
    costs = {entry["hosts"]: entry for entry in data["costs"]}.items()
    cpu = Curve("Controller, % of a core", [(hosts, 100 * entry["cores"]) for hosts, entry in costs])
    rates = [(hosts, entry["journal_bytes"] / entry["length_s"] / 1024) for hosts, entry in costs]
    return render_curves("hosts", (cpu, Curve("Journal, KiB/s", rates)))


def _draw_hosts_curves(data: list[dict[str, Any]]) -> str:
    titles = {"cores": "CPU, cores", "arming_s": "Armed after, s", "proven_p99_s": "Verified, p99, s"}
    return _draw_curves(data, "hosts", titles)


def _draw_nodes_curves(data: list[dict[str, Any]]) -> str:
    titles = {"plan_s": "Plan with a dry run, s", "look_s": "One pod poll, s"}
    return _draw_curves(data, "pods", titles)


def _draw_curves(data: list[dict[str, Any]], x_key: str, titles: Mapping[str, str]) -> str:
    points = {title: [(entry[x_key], entry[name]) for entry in data] for name, title in titles.items()}
    return render_curves(x_key, [Curve(*entry) for entry in points.items()])


CHARTS: Mapping[str, Callable[[Any], str]] = {
    "scale": _draw_scale_curves,
    "hosts": _draw_hosts_curves,
    "nodes": _draw_nodes_curves,
}
RENDERERS: Mapping[str, Callable[[Any], Iterator[str]]] = {
    "hosts": _render_hosts,
    "scale": _render_scale,
    "nodes": _render_nodes,
}
_COSTS = "other-costs"
CASES = (
    Case("access", "Access profiles", "whole-runs", "all exit 0", _evaluate_access),
    Case("sim", "Fault simulation", "simulation", "none, and every planted bug caught", _evaluate_sim),
    Case(
        "report",
        "CPU to report a day, against an hour",
        _COSTS,
        f"{MAX_REPORT_CPU_RATIO} times",
        partial(_evaluate_report, "cpu_s", MAX_REPORT_CPU_RATIO),
    ),
    Case(
        "report",
        "Memory to report a day, against an hour",
        _COSTS,
        f"{MAX_REPORT_MEMORY_RATIO} times",
        partial(_evaluate_report, "memory_bytes", MAX_REPORT_MEMORY_RATIO),
    ),
    Case("help", "Slowest `--help`", _COSTS, f"{MAX_HELP_RATIO} times", _evaluate_help),
    Case("preflight", "Preflight", _COSTS, "10 s", _evaluate_preflight),
    Case("soak", "Growth in 30 minutes", _COSTS, f"{MAX_SOAK_GROWTH_MIB} MiB", _evaluate_soak),
    Case("page", "HTML report", _COSTS, "", _evaluate_page),
)
