"""Fill the marked sections of docs/benchmarks.md and bench/README.md from the recorded results."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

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
    stop_times,
)
from scripts.pages.results import load_benchmark
from scripts.pages.summary import Job, Row, build_row, is_in_manual, render_table

PAGE = ROOT / "docs" / "benchmarks.md"
DETAILS_PAGE = ROOT / "bench" / "README.md"
CASES = (
    *stop_times.CASES,
    *abort.CASES,
    *capacity.CASES,
    *searches.CASES,
    *services.CASES,
    *releases.CASES,
    *diagnosis.CASES,
    stop_times.RECOVERY_CASE,
    *recovery.CASES,
    *regression.CASES,
    *regression.SIMULATED_CASES,
    *sections.CASES,
)
"""The experiments' rows in the tables of results."""


def render_result_pages() -> Iterator[tuple[Path, str]]:
    """Yield the path and the up-to-date text of each page."""
    rows = [
        *benchmarks.list_abort_rows(load_benchmark("abort")),
        *(build_row(case) for case in CASES),
        *benchmarks.list_changepoint_rows(load_benchmark("changepoint")),
        *benchmarks.list_command_rows(load_benchmark("commands")),
    ]
    tables: dict[str, list[Row]] = {job: [] for job in Job}
    details = []
    for row in rows:
        if is_in_manual(row):
            tables[row.job].append(row)
        else:
            details.append(row)
    yield PAGE, _fill_tables(PAGE, tables)
    yield DETAILS_PAGE, _fill_tables(DETAILS_PAGE, {"details": details})


def _fill_tables(page: Path, tables: Mapping[str, Sequence[Row]]) -> str:
    text = page.read_text()
    for name, rows in tables.items():
        updated = replace_section(text, name, "\n".join(render_table(rows)) + "\n")
        if updated is None:
            raise ValueError(f"{page} has no markers for the section {name}. Restore them from git.")
        text = updated
    return text
