"""Render the results of the capacity, soak and pod start-up experiments for docs/benchmarks.md."""

from collections.abc import Callable, Iterator, Mapping
from statistics import median
from typing import Any

from stressor.report.markdown import render_markdown_table


def _render_probe(data: dict[str, Any]) -> Iterator[str]:
    head = ("Node", "Probe p50", "vegeta p50", "Probe p99", "vegeta p99")
    rows = [
        [condition, *(f"{tools[tool][key]:.1f} ms" for key in ("p50_ms", "p99_ms") for tool in ("probe", "vegeta"))]
        for condition, tools in data["conditions"].items()
    ]
    yield from render_markdown_table(head, rows)


def _render_knee(data: dict[str, Any]) -> Iterator[str]:
    labels = {
        "quota": (data["quota_cores"], "Up to saturation"),
        "higher_quota": (data["higher_quota_cores"], "Up to saturation"),
        "light_load": (data["quota_cores"], "Up to 15% of the quota"),
    }
    rows = [
        [
            f"{labels[name][0]:g} cores",
            labels[name][1],
            ", ".join(map(_format_knee, runs)),
            f"{max(run['took_s'] for run in runs)} s",
        ]
        for name, runs in data["runs"].items()
    ]
    yield from render_markdown_table(("Node's quota", "Load", "Knee of each run, in cores", "Longest run"), rows)


def _format_knee(run: Mapping[str, Any]) -> str:
    if run["exit_code"]:
        return f"exit {run['exit_code']}"
    return "none" if run["value"] is None else f"{run['value']:.2f}"


def _render_placement(data: dict[str, Any]) -> Iterator[str]:
    rows = [[name, ", ".join(map(_format_ratio, runs))] for name, runs in data["runs"].items()]
    yield from render_markdown_table(("Loaded node", "Leader over follower in each run, with its 95% interval"), rows)


def _format_ratio(run: Mapping[str, Any]) -> str:
    if run["exit_code"]:
        return f"exit {run['exit_code']}"
    return f"{run['value']:.2f} ({run['low']:.2f} to {run['high']:.2f})"


def _render_healthy(data: dict[str, Any]) -> Iterator[str]:
    rows = [[name, ", ".join(map(str, r["exit_codes"])), f"{r['took_s']:.0f} s"] for name, r in data.items()]
    yield from render_markdown_table(("Suite", "Exit codes", "Median time"), rows)


def _render_suite(data: dict[str, Any]) -> Iterator[str]:
    yield f"The command took {data['took_s'] / 60:.0f} minutes and exited with code {data['exit_code']}."
    yield ""
    rows = [[phase["phase"], phase["verdict"].upper(), phase["measured"]] for phase in data["phases"]]
    yield from render_markdown_table(("Phase", "Verdict", "Result"), rows)


def _render_soak_faults(data: dict[str, Any]) -> Iterator[str]:
    rows = []
    for label, outcome in (("None", data["control"]), ("All three", data["faults"])):
        codes = dict.fromkeys(f"`{entry['code']}`" for entry in outcome["findings"] if entry["severity"] == "fail")
        rows.append([label, outcome["verdict"].upper(), ", ".join(codes) or "none"])
    yield from render_markdown_table(("Faults", "Verdict", "Failed findings"), rows)


def _render_pod_startup(data: dict[str, Any]) -> Iterator[str]:
    groups = {f"1 to {len(data['quiet'])}": data["quiet"]}
    groups |= {f"Delayed, {number}": [night] for number, night in enumerate(data["delayed"], 1)}
    rows = []
    for label, nights in groups.items():
        times_s = sorted({round(night["startup_s"], 2) for night in nights})
        standings = {standing for night in nights for standing in night["regressions"].values()}
        span = f"{times_s[0]} to {times_s[-1]}" if len(times_s) > 1 else str(times_s[0])
        rows.append([label, f"{span} s", ", ".join(sorted(standings)) or "none"])
    yield from render_markdown_table(("Night", "Mean pod start-up", "Regressions"), rows)
    yield ""
    yield f"Nights that measured nothing and were repeated: {len(data['repeated'])}."


def _render_api_distributed(data: dict[str, Any]) -> Iterator[str]:
    rows = [
        [str(step["pods"]), f"{step['planned_per_s']:,}", f"{step['offered_per_s']:,.0f}"] for step in data["growth"]
    ]
    yield from render_markdown_table(("Pods", "Planned requests/s", "Offered requests/s"), rows)
    yield ""
    labels = {
        "pods": "Pods",
        "monitored": "vegeta alone, during a run's baseline",
        "alone": "vegeta alone, without a run",
    }
    rows = [
        [
            label,
            ", ".join(f"{rates[key]:.0f}" for rates in data["rounds"]),
            "" if key == "pods" else f"{median(rates['pods'] / rates[key] for rates in data['rounds']):.0%}",
        ]
        for key, label in labels.items()
    ]
    yield from render_markdown_table(("Saturated by", "Requests/s of each round", "The pods reach (median)"), rows)


RENDERERS: Mapping[str, Callable[[Any], Iterator[str]]] = {
    "api-distributed": _render_api_distributed,
    "healthy": _render_healthy,
    "knee": _render_knee,
    "placement": _render_placement,
    "pod-startup": _render_pod_startup,
    "probe": _render_probe,
    "soak-faults": _render_soak_faults,
    "suite": _render_suite,
}
