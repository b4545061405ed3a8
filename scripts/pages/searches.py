"""Render the lab's checks of the capacity searches for docs/benchmarks.md. Each case has its own evidence file."""

from collections.abc import Iterator, Mapping
from typing import Any

from scripts.pages.results import FOLDER, load_result, render_result
from stressor.report.markdown import render_markdown_table

_PLANTED = (
    ("planted-writes", "planted-write-rate", "A webhook's writes, as requests/s"),
    ("planted-pods", "planted-pod-rate", "A network plug-in's pods/s"),
    ("planted-ips", "planted-addresses", "A network plug-in's addresses"),
    ("planted-iops", "planted-iops", "A volume's IOPS"),
)
"""The experiment, the prefix of its evidence files, and what it limits."""


def _render_planted_limits() -> Iterator[str]:
    rows, machines = [], set()
    for experiment, prefix, title in _PLANTED:
        results = [load_result(path.stem) for path in FOLDER.glob(f"{prefix}-*.json")]
        if not results:
            rows.append([title, "not measured", "", "", "", "", f"`{experiment}`"])
        for result in sorted(results, key=lambda result: result["figures"]["truth"]):
            search = result["figures"]
            found = (f"{search['truth']:g}", f"{search['carried']:.3g}", f"{search['error_ratio']:+.1%}")
            source = f"`{experiment}`, {result['date']}, {result['revision']}"
            rows.append([title, *found, search["ended_by"], _format_slowest_end(search), source])
            machines.add(result["machine"])
    head = ("Planted limit", "True", "Found", "Error", "Ended by", "Slowest early end", "Experiment")
    yield from render_markdown_table(head, rows)
    if machines:
        yield ""
        yield f"Machine: {'; '.join(sorted(machines))}."


def _format_slowest_end(search: Mapping[str, Any]) -> str:
    return f"{max(search['stop_s']):.1f} s" if search["stop_s"] else "none"


def _render_api_repeats(data: Mapping[str, Any]) -> Iterator[str]:
    rows = []
    for name, search in data["searches"].items():
        rows.append([name, f"{search['carried']:.0f}", search["ended_by"], _format_slowest_end(search)])
    yield from render_markdown_table(("Search", "Requests/s", "Ended by", "Slowest early end"), rows)
    yield ""
    rates = ", ".join(f"{rate_per_s:.0f}" for rate_per_s in data["vegeta_per_s"])
    yield f"The answers span {data['spread_ratio']:.0%} of their median. Without a rate limit, vegeta reached"
    yield f"{rates} requests/s after them, which span {data['vegeta_spread_ratio']:.0%}."


def _render_confirmation(data: Mapping[str, Any]) -> Iterator[str]:
    search = data["search"]
    yield f"The search answered {search['carried']:.3g} a second. What ended it: {search['limited_by']}."
    yield ""
    rows = []
    for run in (data["at_answer"], data["above"]):
        misses = (f"{run['load_miss_ratio']:.1%}", f"{run['probe_miss_ratio']:.1%}")
        rows.append([f"{run['offered_per_s']:.3g}", *misses, str(run["slow_seconds"])])
    yield from render_markdown_table(("Rate", "Load's misses", "Probe's misses", "Slow seconds in a row"), rows)


def _render_quick_start(data: Mapping[str, Any]) -> Iterator[str]:
    yield f"`run capacity` took {data['took_s'] / 60:.0f} minutes and exited with code {data['exit_code']}."
    yield f"Its first answer came after {data['first_answer_s']} s, and its report had {data['report_lines']} lines."
    yield ""
    yield from render_markdown_table(("Phase", "Answer"), [list(answer) for answer in data["answers"].items()])


def render_sections() -> Iterator[tuple[str, str]]:
    """Yield the name and the text of each section."""
    yield "planted-limits", "\n".join((*_render_planted_limits(), ""))
    cases = (
        ("api-rate", "api-rate-repeats", _render_api_repeats),
        ("api-rate", "api-rate-against-vegeta", _render_confirmation),
        ("pod-rate", "pod-rate-against-kubectl", _render_confirmation),
        ("quick-start", "quick-start", _render_quick_start),
    )
    for experiment, name, render in cases:
        yield name, render_result(experiment, name, render)
