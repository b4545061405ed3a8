"""Fill the marked sections of docs/benchmarks.md, and draw its charts, from the recorded results."""

from collections.abc import Iterator
from pathlib import Path

from bench.abort import table as abort_table
from bench.changepoint import page as changepoint_page
from bench.commands import results as command_results
from bench.section import replace_section
from scripts import ROOT
from scripts.pages import (
    abort,
    benchmarks,
    capacity,
    diagnosis,
    recovery,
    regression,
    releases,
    searches,
    sections,
    services,
    simulated_searches,
    stop_times,
)
from scripts.pages.machine import Origin, list_benchmark_origins, list_experiment_origins, render_origins
from scripts.pages.results import load_benchmark, load_results
from scripts.pages.summary import (
    build_row,
    describe_later_failure,
    list_measured_commits,
    render_subject,
    render_summary,
)

PAGE = ROOT / "docs" / "benchmarks.md"
CASES = (
    *stop_times.CASES,
    *abort.CASES,
    *searches.CASES,
    *capacity.CASES,
    *services.CASES,
    *releases.CASES,
    *diagnosis.CASES,
    *recovery.CASES,
    *regression.CASES,
    *regression.SIMULATED_CASES,
    *sections.CASES,
)
"""The experiments' rows in the tables of results."""
RENDERERS = {"abort": abort.render, "capacity-sim": simulated_searches.render, **sections.RENDERERS}
"""By experiment. Each takes the recorded `figures` and yields the lines of the section `experiment-NAME`."""


def render_result_pages() -> Iterator[tuple[Path, str]]:
    """Yield the path and up-to-date text of the benchmarks page and of each chart."""
    text = PAGE.read_text()
    for name, section in _render_sections():
        updated = replace_section(text, name, section)
        if updated is None:
            raise ValueError(f"{PAGE} has no markers for the section {name}. Restore them from git.")
        text = updated
    yield PAGE, text
    for name, draw in sections.CHARTS.items():
        for result in load_results(name):
            yield PAGE.parent / _get_chart_path(name), draw(result["figures"])


def _render_sections() -> Iterator[tuple[str, str]]:
    """Yield the name and the text of each marked section."""
    abort_results, changepoint_results = load_benchmark("abort"), load_benchmark("changepoint")
    rows = [
        *benchmarks.list_abort_rows(abort_results),
        *(build_row(case) for case in CASES),
        *benchmarks.list_changepoint_rows(changepoint_results),
    ]
    yield "summary", _join_lines(render_summary(rows))
    for anchor in dict.fromkeys(row.anchor for row in rows):
        yield f"results-{anchor}", _join_lines(render_subject(rows, anchor))
    origins = list(list_benchmark_origins(abort_results, changepoint_results))
    commands = load_benchmark("commands")
    origins.append(Origin(commands["made"]["cpu"], "bench-commands", commands["made"]["revision"]))
    yield "commands", command_results.render(commands)
    for result in load_results("*"):
        origins += list_experiment_origins(result, list_measured_commits(result))
    yield "origins", _join_lines(render_origins(origins))
    yield "abort", abort_table.render(abort_results)
    yield "changepoint", changepoint_page.render(changepoint_results)
    for name in RENDERERS:
        yield f"experiment-{name}", _join_lines(_render_experiment(name))


def _render_experiment(name: str) -> Iterator[str]:
    results = load_results(name)
    if not results:
        yield f"`{name}` has no result."
        return
    (result,) = results
    yield from RENDERERS[name](result["figures"])
    if "later_failure" in result:
        yield from ("", f"**Missed**: {describe_later_failure(result)}.")
    if name in sections.CHARTS:
        yield ""
        yield f"![Cost curves]({_get_chart_path(name)})"


def _join_lines(lines: Iterator[str]) -> str:
    return "\n".join(lines) + "\n"


def _get_chart_path(name: str) -> str:
    return f"pictures/cost-{name}.svg"
