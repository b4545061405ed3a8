"""Render the results of the `diagnosis` experiment for docs/benchmarks.md."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Any

_FAULT_LABELS = {
    None: "None",
    "stopped": "Stopped process",
    "its disk hangs": "Hung disk",
    "nobody reads its log": "Full log pipe",
}


def render(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield one row per injected fault, then each member that was wrongly reported as wedged."""
    runs = [run for run in data["runs"] if run["problem"] is None]
    yield f"The recorded result covers {len(runs)} of the {data['of']} runs (seed {data['seed']})."
    yield ""
    yield "| Injected fault | Runs | Inconclusive | Detected | Wrongly reported as wedged | Median time | Slowest |"
    yield "|---|---|---|---|---|---|---|"
    for fault in dict.fromkeys(run["wedge"] for run in runs):
        yield _format_row(fault, [run for run in runs if run["wedge"] == fault])
    if false_positives := [(run["run"], member) for run in runs for member in run["accused"]]:
        yield from ("", "False positives:", "")
    for label, member in false_positives:
        yield f"- {label}: {member['host']} {member['state']}: {'; '.join(member['evidence'])[:300]}"


def _format_row(fault: str | None, runs: Sequence[Mapping[str, Any]]) -> str:
    times_s = [run["took_s"] for run in runs]
    cells = (
        _FAULT_LABELS.get(fault, fault),
        len(runs),
        sum(not run["answered"] for run in runs),
        "-" if fault is None else sum(run["named"] is True for run in runs),
        sum(len(run["accused"]) for run in runs),
        f"{median(times_s):.0f} s",
        f"{max(times_s):.0f} s",
    )
    return f"| {' | '.join(map(str, cells))} |"
