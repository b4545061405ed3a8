"""Render the results of the `recovery` and `restore` experiments for docs/benchmarks.md."""

from collections.abc import Iterator, Mapping
from statistics import median
from typing import Any

_LABELS = {
    "rke2": "RKE2 imitation",
    "incident-003": "Shared disk overloaded",
    "every etcd dead, units stopped": "All members down",
}


def render(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield one row per cluster layout and fault."""
    yield "| Cluster | Fault | Levels | Runs | Median | Slowest | Rolling restart |"
    yield "|---|---|---|---|---|---|---|"
    for flavour, fault in dict.fromkeys((run["flavour"], run["loss"]) for run in data["recoveries"]):
        group = [run for run in data["recoveries"] if (run["flavour"], run["loss"]) == (flavour, fault)]
        recoveries = [run for run in group if run["by"] == "recover"]
        times_s = [run["quorum_s"] for run in recoveries]
        levels = ", ".join(sorted({level for run in recoveries for level in run["rungs"]}))
        rolling = ", ".join(_format_time(run["quorum_s"]) for run in group if run["by"] != "recover")
        yield (
            f"| {_LABELS.get(flavour, flavour)} | {_LABELS.get(fault, fault)} | {levels} | {len(recoveries)} "
            f"| {median(times_s):.0f} s | {max(times_s):.0f} s | {rolling or '-'} |"
        )


def _format_time(quorum_s: float | None) -> str:
    return "no quorum" if quorum_s is None else f"{quorum_s:.0f} s"


def render_restore(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield one row per method, and their ratio."""
    yield "| Method | Runs | Median | Range |"
    yield "|---|---|---|---|"
    for method, label in (("stressor", "`stressor etcd restore`"), ("script", "Plain script")):
        times_s = data["times_s"][method]
        yield f"| {label} | {len(times_s)} | {median(times_s):.0f} s | {min(times_s):.0f} to {max(times_s):.0f} s |"
    yield ""
    yield f"The ratio is {data['ratio']:.2f}, with a snapshot of {data['snapshot_bytes'] / 2**20:.1f} MiB."
