"""Render the access, scale, simulation and HTML report results for docs/benchmarks.md."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from scripts.pages.curves import Curve, render_curves
from stressor.report.markdown import render_markdown_table


def _render_sim(data: dict[str, Any]) -> Iterator[str]:
    yield f"No invariant was violated in {data['seeds']:,} seeds ({data['took_s'] / 60:.0f} minutes)."
    yield f"The simulation caught {len(data['mutants'])} bugs that were deliberately injected into the controller."


def _render_capacity_sim(data: dict[str, Any]) -> Iterator[str]:
    head = ("Search", "Model", "Answers", "Share of true capacity", "Highest", "Gates fired", "Minutes", "Most steps")
    rows = []
    for row in data["rows"]:
        share, steps = row["share"], row["steps"]
        shares = [f"{share['median']:.0%}", f"{share['max']:.0%}"] if share else ["", ""]
        answers, used = f"{row['answers']} of {row['runs']}", f"{steps['most']} of {steps['budget']}"
        minutes = f"{row['median_minutes']:.0f}"
        rows.append([row["resource"], row["model"], answers, *shares, str(row["gates"]), minutes, used])
    yield from render_markdown_table(head, rows)


def _render_scale(data: dict[str, Any]) -> Iterator[str]:
    head = ("Hosts", "Duration", "CPU (one core)", "Journal per hour")
    yield from render_markdown_table(head, [_format_cost_row(entry) for entry in data["costs"]])
    yield ""
    reports = data["report"]
    commands = {
        "stressor status, one day": data["status"],
        "stressor report, six hours in the format of 0.1.0": reports["unpacked"],
    }
    rows = [[name, f"{cost['cpu_s']:.1f} s", _format_mib(cost["memory_bytes"])] for name, cost in commands.items()]
    yield from render_markdown_table(("Reading a run on 3 hosts", "CPU", "Memory"), rows)
    yield ""
    ratio = reports["unpacked"]["cpu_s"] / data["parsing_s"]
    yield f"The last takes {ratio:.1f} times as long as parsing that file's JSON."


def _render_report(data: dict[str, Any]) -> Iterator[str]:
    rows = []
    for report in data["reports"]:
        hour, day = report["hour"], report["day"]
        cpu = (f"{hour['cpu_s']:.1f} s", f"{day['cpu_s']:.1f} s", f"{day['cpu_s'] / hour['cpu_s']:.2f}")
        hour_bytes, day_bytes = hour["memory_bytes"], day["memory_bytes"]
        memory = (_format_mib(hour_bytes), _format_mib(day_bytes), f"{day_bytes / hour_bytes:.2f}")
        rows.append([f"{report['error_share']:.1%}", report["output"], *cpu, *memory])
    head = ("Failed requests", "Output", "CPU, 1 h", "CPU, 24 h", "Ratio", "Memory, 1 h", "Memory, 24 h", "Ratio")
    yield from render_markdown_table(head, rows)
    yield ""
    hour, day = data["soaks"][-1]["hour"], data["soaks"][-1]["day"]
    yield f"With failed requests, the journal grows by {_format_mib(day['journal_bytes'] / 24)} an hour."
    yield f"The controller's state and buffers, serialised, take {hour['state_bytes'] // 1024} KiB after an hour"
    yield f"and {day['state_bytes'] // 1024} KiB after a day."


def _render_hosts(data: list[dict[str, Any]]) -> Iterator[str]:
    head = ("Hosts", "CPU (one core)", "Memory", "Arming", "Sample jitter, p99", "Kill acknowledged, p99")
    times = ("arming_s", "jitter_p99_s", "acknowledged_p99_s", "proven_p99_s")
    rows = [
        [str(entry["hosts"]), f"{entry['cores']:.0%}", _format_mib(entry["sixths"][-1]["memory_bytes"])]
        + [f"not all: exit {entry['exit_code']}" if entry[name] is None else f"{entry[name]:.3g} s" for name in times]
        for entry in data
    ]
    yield from render_markdown_table((*head, "Verified, p99"), rows)
    codes = data[-1]["exit_codes"]
    yield ""
    yield f"The last row is the median by CPU of {len(codes)} runs; {codes.count(130)} verified every host."


def _render_soak(data: dict[str, Any]) -> Iterator[str]:
    first, last = data["sixths"][0], data["sixths"][-1]
    yield f"Over 30 minutes with three hosts, memory went from {_format_mib(first['memory_bytes'])} to"
    yield f"{_format_mib(last['memory_bytes'])}, file descriptors from {first['descriptors']} to {last['descriptors']}"
    yield f"and threads from {first['threads']} to {last['threads']}."
    yield f"The journal took {_format_mib(data['journal_bytes'])}."


def _render_nodes(data: list[dict[str, Any]]) -> Iterator[str]:
    head = ("Nodes", "Pods", "Plan with dry run", "Capacity check", "Create 100 Jobs", "With kubectl", "List pods")
    times = ("plan_s", "ceilings_s", "create_s", "kubectl_s", "look_s")
    rows = [[f"{entry['nodes']:,}", f"{entry['pods']:,}", *(f"{entry[name]} s" for name in times)] for entry in data]
    yield from render_markdown_table(head, rows)


def _render_access(data: dict[str, list[dict[str, Any]]]) -> Iterator[str]:
    head = ("Lab profile", "`init`", "`preflight --prepare`", "`run cpu`", "stressor abort, API frozen")
    rows = [
        [profile, *(f"exit {step['exit_code']}, {step['took_s']:.0f} s" for step in steps[: len(head) - 1])]
        for profile, steps in data.items()
    ]
    yield from render_markdown_table(head, rows)


def _render_help(data: dict[str, Any]) -> Iterator[str]:
    times_s = data["median_s"]
    slowest = max(times_s, key=times_s.__getitem__)
    yield f"`stressor abort --help` takes {times_s['abort']:.2f} s. The slowest of {len(times_s)} commands is"
    yield f"`{slowest}`, at {times_s[slowest] / times_s['abort']:.1f} times that (medians of {data['rounds']} rounds)."


def _render_preflight(data: dict[str, Any]) -> Iterator[str]:
    times_s = data["times_s"]
    yield f"Preflight of {data['hosts']} hosts took {min(times_s)} to {max(times_s)} s in {len(times_s)} runs."
    yield f"The target is {data['target_s']:g} s."


def _format_mib(size_bytes: float) -> str:
    return f"{size_bytes / 2**20:,.1f} MiB"


def _format_cost_row(cost: Mapping[str, Any]) -> list[str]:
    length_s = cost["length_s"]
    length = f"{length_s} s" if length_s < 3600 else f"{length_s // 3600} h"
    journal = f"{cost['journal_bytes'] / length_s * 3600 / 2**20:,.1f} MiB"
    return [f"{cost['hosts']:,}", length, f"{cost['cores']:.1%}", journal]


def _render_page_cost(data: dict[str, Any]) -> Iterator[str]:
    yield f"A report on one hour of 10 hosts is {data['size_bytes'] / 2**20:.2f} MiB. Chromium paints it in"
    yield f"{data['first_paint_s']:.2f} s, with {len(data['requests'])} network requests and"
    yield f"{len(data['violations'])} axe accessibility violations."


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
    "access": _render_access,
    "help": _render_help,
    "hosts": _render_hosts,
    "soak": _render_soak,
    "nodes": _render_nodes,
    "preflight": _render_preflight,
    "sim": _render_sim,
    "capacity-sim": _render_capacity_sim,
    "report": _render_report,
    "scale": _render_scale,
    "page": _render_page_cost,
}
