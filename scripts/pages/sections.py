"""The measured parts of docs/reliability.md and docs/scale.md, from docs/evidence/."""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from bench.section import placed
from scripts import ROOT
from scripts.pages.curves import Curve, drawn
from scripts.pages.results import format_provenance, load_result
from stressor.report.markdown import render_markdown_table


def _sim(seen: dict[str, Any]) -> Iterator[str]:
    yield f"**{seen['seeds']:,} seeds** in {seen['took_s'] / 60:.0f} min; none broke an invariant."
    yield f"Outcomes: {'; '.join(f'{end}: {n:,}' for end, n in sorted(seen['ends'].items()))}.\n"
    yield from render_markdown_table(("Bug injected into the controller", "Caught by"), list(seen["mutants"].items()))


def _scale(seen: dict[str, Any]) -> Iterator[str]:
    head = ("Hosts", "Length", "CPU, of a core", "Journal, an hour", "Controller state")
    yield from render_markdown_table(head, [_cost(**one) for one in seen["costs"]])
    for name, told in (("hour", "an hour of 10 hosts"), ("day", "a day of 3 hosts")):
        one = seen["report"][name]
        yield f"\n`stressor report` of {told}: {one['cpu_s']:.0f} s of CPU,"
        yield f"{_mib(one['memory_bytes'])}."


def _hosts(seen: list[dict[str, Any]]) -> Iterator[str]:
    head = ("Hosts", "CPU, of a core", "Memory", "Armed after", "Jitter of samples, p99")
    times = ("arming_s", "jitter_p99_s", "acknowledged_p99_s", "proven_p99_s")
    rows = [
        [str(one["hosts"]), f"{one['cores']:.0%}", _mib(one["sixths"][-1]["memory_bytes"])]
        + [f"not all: exit {one['exit_code']}" if one[name] is None else f"{one[name]:.3g} s" for name in times]
        for one in seen
    ]
    yield from render_markdown_table((*head, "Kill acknowledged, p99", "Proven, p99"), rows)


def _soak(seen: dict[str, Any]) -> Iterator[str]:
    rows = [
        [
            f"{5 * n} to {5 * n + 5}",
            _mib(one["memory_bytes"]),
            str(one["descriptors"]),
            str(one["threads"]),
        ]
        for n, one in enumerate(seen["sixths"])
    ]
    yield from render_markdown_table(("Minutes", "Memory", "Descriptors", "Threads"), rows)
    yield f"\nThe journal took {_mib(seen['journal_bytes'])};"
    yield f"preflight asks for {_mib(seen['foretold_bytes'])}."


def _nodes(seen: list[dict[str, Any]]) -> Iterator[str]:
    head = (
        "Nodes",
        "Pods accounted for",
        "Plan with a dry run",
        "Capacity check",
        "100 Jobs made",
    )
    times = ("plan_s", "ceilings_s", "create_s", "look_s")
    rows = [[f"{one['nodes']:,}", f"{one['pods']:,}", *(f"{one[name]} s" for name in times)] for one in seen]
    yield from render_markdown_table((*head, "One pod poll"), rows)


def _mib(size_bytes: float) -> str:
    return f"{size_bytes / 2**20:,.1f} MiB"


def _cost(hosts: int, length_s: int, cores: float, journal_bytes: int, state_bytes: int) -> list[str]:
    length = f"{length_s} s" if length_s < 3600 else f"{length_s // 3600} h"
    journal = f"{journal_bytes / length_s * 3600 / 2**20:,.0f} MiB"
    return [f"{hosts:,}", length, f"{cores:.1%}", journal, f"{state_bytes / 1024:.1f} KiB"]


def _page(seen: dict[str, Any]) -> Iterator[str]:
    yield f"An hour of 10 hosts, all signals as noise: {seen['size_bytes'] / 2**20:.2f} MiB,"
    yield f"first paint in Chromium after {seen['first_paint_s']:.2f} s,"
    yield f"{len(seen['requests'])} requests, {len(seen['violations'])} findings of axe."


def _scale_curves(seen: dict[str, Any]) -> str:
    costs = {one["hosts"]: one for one in seen["costs"]}.items()
    cpu = Curve("Controller, % of a core", [(hosts, 100 * one["cores"]) for hosts, one in costs])
    rates = [(hosts, one["journal_bytes"] / one["length_s"] / 1024) for hosts, one in costs]
    return drawn("hosts", (cpu, Curve("Journal, KiB a second", rates)))


def _hosts_curves(seen: list[dict[str, Any]]) -> str:
    titles = {
        "cores": "CPU, cores",
        "arming_s": "Armed after, s",
        "proven_p99_s": "Proven dead, p99, s",
    }
    return _curves(seen, "hosts", titles)


def _nodes_curves(seen: list[dict[str, Any]]) -> str:
    titles = {"plan_s": "Plan with a dry run, s", "look_s": "One pod poll, s"}
    return _curves(seen, "pods", titles)


def _curves(seen: list[dict[str, Any]], across: str, titles: Mapping[str, str]) -> str:
    points = {title: [(one[across], one[name]) for one in seen] for name, title in titles.items()}
    return drawn(across, [Curve(*one) for one in points.items()])


PICTURES: Mapping[str, Callable[[Any], str]] = {
    "scale": _scale_curves,
    "hosts": _hosts_curves,
    "nodes": _nodes_curves,
}
SECTIONS: Mapping[str, tuple[str, Callable[[Any], Iterator[str]]]] = {
    "hosts": ("scale", _hosts),
    "soak": ("scale", _soak),
    "nodes": ("scale", _nodes),
    "sim": ("reliability", _sim),
    "scale": ("scale", _scale),
    "page": ("watch", _page),
}


def page(name: str) -> tuple[Path, str]:
    """Return the path and updated text of the page that shows the result `name`."""
    stem, lines = SECTIONS[name]
    evidence = load_result(name)
    made = f"\n{format_provenance(name, evidence)}\n"
    if name in PICTURES:
        made = f"\n![Curves of the table above](pictures/cost-{name}.svg)\n{made}"
    path = ROOT / "docs" / f"{stem}.md"
    text = placed(path.read_text(), name, "\n".join((*lines(evidence["figures"]), made)))
    assert text is not None, f"{path} has no markers for {name}"
    return path, text


def picture(name: str) -> tuple[Path, str]:
    """Return the path and SVG of the result's curves."""
    path = ROOT / "docs" / "pictures" / f"cost-{name}.svg"
    return path, PICTURES[name](load_result(name)["figures"])
