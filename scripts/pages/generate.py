"""Fill the marked sections of docs/benchmarks.md, and draw its charts, from docs/evidence/."""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from bench.section import replace_section
from scripts import ROOT
from scripts.pages import abort, capacity, diagnosis, nightly, recovery, searches, sections, stop_times
from scripts.pages.results import load_result, render_result

PAGE = ROOT / "docs" / "benchmarks.md"
RENDERERS: Mapping[str, Callable[[Any], Iterator[str]]] = {
    "abort": abort.render,
    "diagnosis": diagnosis.render,
    "nightly": nightly.render,
    "recovery": recovery.render,
    "restore": recovery.render_restore,
    **capacity.RENDERERS,
    **sections.RENDERERS,
    **stop_times.RENDERERS,
}
"""By experiment. Each takes the recorded `figures` and yields the lines of the section `experiment-NAME`."""


def render_result_pages() -> Iterator[tuple[Path, str]]:
    """Yield the path and up-to-date text of the benchmarks page and of each chart."""
    text = PAGE.read_text()
    rendered = [(name, _render_section(name)) for name in RENDERERS]
    for name, section in (*rendered, *searches.render_sections()):
        updated = replace_section(text, f"experiment-{name}", section)
        if updated is None:
            raise ValueError(f"{PAGE} has no markers for the section experiment-{name}")
        text = updated
    yield PAGE, text
    for name, draw in sections.CHARTS.items():
        yield PAGE.parent / _get_chart_path(name), draw(load_result(name)["figures"])


def _render_section(name: str) -> str:
    charts = [f"![Chart of the table above]({_get_chart_path(name)})"] if name in sections.CHARTS else []
    return render_result(name, name, RENDERERS[name], *charts)


def _get_chart_path(name: str) -> str:
    return f"pictures/cost-{name}.svg"
