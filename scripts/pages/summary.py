"""The table of results against peers and targets, at the top of docs/benchmarks.md."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from scripts.pages.results import load_results
from stressor.report.markdown import render_markdown_table

Evaluation = tuple[str, bool | None]
"""A result as text, and whether it meets its target. None means that the evidence cannot decide."""


class Status(StrEnum):
    """In the order of the table."""

    MISSED = "Missed"
    UNDECIDED = "Undecided"
    NOT_MEASURED = "Not measured"
    MET = "Met"
    NO_TARGET = "No target"


@dataclass(frozen=True, slots=True)
class Row:
    """`title` and `result` are Markdown."""

    title: str
    result: str
    target: str
    status: Status


@dataclass(frozen=True, slots=True)
class Case:
    """A row that an experiment measures. `anchor` is the heading of its method, and `target` is empty if it has none.

    `evaluate` gets the `figures` of each evidence file. `evidence` is a pattern for their names, by default the
    experiment's name.
    """

    experiment: str
    title: str
    anchor: str
    target: str
    evaluate: Callable[[Any], Evaluation]
    evidence: str = ""


def build_row(case: Case) -> Row:
    title = f"[{case.title}](#{case.anchor}) (`{case.experiment}`)"
    results = load_results(case.evidence or case.experiment)
    if not results:
        return Row(title, "no result", case.target, Status.NOT_MEASURED)
    texts, outcomes = [], []
    for result in results:
        text, is_met = case.evaluate(result["figures"])
        texts.append(text)
        outcomes.append(is_met)
    status = choose_status(outcomes) if case.target else Status.NO_TARGET
    return Row(title, "; ".join(texts), case.target, status)


def choose_status(outcomes: list[bool | None]) -> Status:
    if False in outcomes:
        return Status.MISSED
    if None in outcomes:
        return Status.UNDECIDED
    return Status.MET


def render_summary(rows: Sequence[Row]) -> Iterator[str]:
    """Yield one table, with a heading row for each status. A missed result is bold."""
    cells = []
    for status in Status:
        group = [row for row in rows if row.status is status]
        if group:
            cells.append((f"**{status.upper()}**", "", ""))
        for row in group:
            result = f"**{row.result}**" if status is Status.MISSED else row.result
            cells.append((row.title, result, row.target))
    yield from render_markdown_table(("Case", "Result", "Target"), cells, format_cell=str)


def format_range(values: Iterable[float], number_format: str) -> str:
    """Return `LOW to HIGH`, or one number if both read the same."""
    ordered = sorted(values)
    low, high = format(ordered[0], number_format), format(ordered[-1], number_format)
    return low if low == high else f"{low} to {high}"
