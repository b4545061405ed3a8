"""The measured parts of docs/reliability.md and docs/scale.md, from docs/evidence/."""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from bench.section import replace_section
from scripts import ROOT
from scripts.pages.curves import Curve, render_curves
from scripts.pages.results import format_provenance, load_result
from stressor.report.markdown import render_markdown_table


def _render_sim(data: dict[str, Any]) -> Iterator[str]:
    yield f"**{data['seeds']:,} seeds** in {data['took_s'] / 60:.0f} min; none broke an invariant."
    yield f"Outcomes: {'; '.join(f'{end}: {n:,}' for end, n in sorted(data['ends'].items()))}.\n"
    yield from render_markdown_table(("Bug injected into the controller", "Caught by"), list(data["mutants"].items()))


def _render_scale(data: dict[str, Any]) -> Iterator[str]:
    head = ("Hosts", "Length", "CPU, of a core", "Journal, an hour", "Controller state")
    yield from render_markdown_table(head, [_format_cost_row(**entry) for entry in data["costs"]])
    for name, label in (("hour", "an hour of 10 hosts"), ("day", "a day of 3 hosts")):
        entry = data["report"][name]
        yield f"\n`stressor report` of {label}: {entry['cpu_s']:.0f} s of CPU,"
        yield f"{_format_mib(entry['memory_bytes'])}."


def _render_hosts(data: list[dict[str, Any]]) -> Iterator[str]:
    head = ("Hosts", "CPU, of a core", "Memory", "Armed after", "Jitter of samples, p99")
    times = ("arming_s", "jitter_p99_s", "acknowledged_p99_s", "proven_p99_s")
    rows = [
        [str(entry["hosts"]), f"{entry['cores']:.0%}", _format_mib(entry["sixths"][-1]["memory_bytes"])]
        + [f"not all: exit {entry['exit_code']}" if entry[name] is None else f"{entry[name]:.3g} s" for name in times]
        for entry in data
    ]
    yield from render_markdown_table((*head, "Kill acknowledged, p99", "Proven, p99"), rows)


def _render_soak(data: dict[str, Any]) -> Iterator[str]:
    rows = [
        [
            f"{5 * n} to {5 * n + 5}",
            _format_mib(entry["memory_bytes"]),
            str(entry["descriptors"]),
            str(entry["threads"]),
        ]
        for n, entry in enumerate(data["sixths"])
    ]
    yield from render_markdown_table(("Minutes", "Memory", "Descriptors", "Threads"), rows)
    yield f"\nThe journal took {_format_mib(data['journal_bytes'])};"
    yield f"preflight asks for {_format_mib(data['foretold_bytes'])}."


def _render_nodes(data: list[dict[str, Any]]) -> Iterator[str]:
    head = ("Nodes", "Pods accounted for", "Plan with a dry run", "Capacity check", "100 Jobs made")
    times = ("plan_s", "ceilings_s", "create_s", "look_s")
    rows = [[f"{entry['nodes']:,}", f"{entry['pods']:,}", *(f"{entry[name]} s" for name in times)] for entry in data]
    yield from render_markdown_table((*head, "One pod poll"), rows)


def _format_mib(size_bytes: float) -> str:
    return f"{size_bytes / 2**20:,.1f} MiB"


def _format_cost_row(hosts: int, length_s: int, cores: float, journal_bytes: int, state_bytes: int) -> list[str]:
    length = f"{length_s} s" if length_s < 3600 else f"{length_s // 3600} h"
    journal = f"{journal_bytes / length_s * 3600 / 2**20:,.0f} MiB"
    return [f"{hosts:,}", length, f"{cores:.1%}", journal, f"{state_bytes / 1024:.1f} KiB"]


def _render_page_cost(data: dict[str, Any]) -> Iterator[str]:
    yield f"An hour of 10 hosts, all signals as noise: {data['size_bytes'] / 2**20:.2f} MiB,"
    yield f"first paint in Chromium after {data['first_paint_s']:.2f} s,"
    yield f"{len(data['requests'])} requests, {len(data['violations'])} findings of axe."


def _draw_scale_curves(data: dict[str, Any]) -> str:
    costs = {entry["hosts"]: entry for entry in data["costs"]}.items()
    cpu = Curve("Controller, % of a core", [(hosts, 100 * entry["cores"]) for hosts, entry in costs])
    rates = [(hosts, entry["journal_bytes"] / entry["length_s"] / 1024) for hosts, entry in costs]
    return render_curves("hosts", (cpu, Curve("Journal, KiB a second", rates)))


def _draw_hosts_curves(data: list[dict[str, Any]]) -> str:
    titles = {"cores": "CPU, cores", "arming_s": "Armed after, s", "proven_p99_s": "Proven dead, p99, s"}
    return _draw_curves(data, "hosts", titles)


def _draw_nodes_curves(data: list[dict[str, Any]]) -> str:
    titles = {"plan_s": "Plan with a dry run, s", "look_s": "One pod poll, s"}
    return _draw_curves(data, "pods", titles)


def _draw_curves(data: list[dict[str, Any]], x_key: str, titles: Mapping[str, str]) -> str:
    points = {title: [(entry[x_key], entry[name]) for entry in data] for name, title in titles.items()}
    return render_curves(x_key, [Curve(*entry) for entry in points.items()])


PICTURES: Mapping[str, Callable[[Any], str]] = {
    "scale": _draw_scale_curves,
    "hosts": _draw_hosts_curves,
    "nodes": _draw_nodes_curves,
}
SECTIONS: Mapping[str, tuple[str, Callable[[Any], Iterator[str]]]] = {
    "hosts": ("scale", _render_hosts),
    "soak": ("scale", _render_soak),
    "nodes": ("scale", _render_nodes),
    "sim": ("reliability", _render_sim),
    "scale": ("scale", _render_scale),
    "page": ("watch", _render_page_cost),
}


def render_page(name: str) -> tuple[Path, str]:
    """Return the path and updated text of the page that shows the result `name`."""
    stem, lines = SECTIONS[name]
    evidence = load_result(name)
    footer = f"\n{format_provenance(name, evidence)}\n"
    if name in PICTURES:
        footer = f"\n![Curves of the table above](pictures/cost-{name}.svg)\n{footer}"
    path = ROOT / "docs" / f"{stem}.md"
    text = replace_section(path.read_text(), name, "\n".join((*lines(evidence["figures"]), footer)))
    assert text is not None, f"{path} has no markers for {name}"
    return path, text


def render_picture(name: str) -> tuple[Path, str]:
    """Return the path and SVG of the result's curves."""
    path = ROOT / "docs" / "pictures" / f"cost-{name}.svg"
    return path, PICTURES[name](load_result(name)["figures"])
