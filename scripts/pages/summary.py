"""The tables of results against peers and targets in docs/benchmarks.md."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from scripts.pages.results import load_results
from stressor.base.common.markup import render_markdown_table

Evaluation = tuple[str, bool | None]
"""A result as text, and whether it meets its target. None means that the evidence cannot decide."""


class Status(StrEnum):
    MISSED = "Missed"
    UNDECIDED = "Undecided"
    NOT_MEASURED = "Not measured"
    MET = "Met"
    NO_TARGET = "No target"


@dataclass(frozen=True, slots=True)
class Row:
    """One result, in Markdown. `anchor` is the heading of its subject, and `target` is empty if it has none.

    A row with a `peer` opens the page, and its title is a question. Any other row stands under its subject.
    """

    title: str
    anchor: str
    result: str
    target: str
    status: Status
    peer: str = ""
    experiment: str = ""


def list_measured_commits(result: Mapping[str, Any]) -> list[str]:
    """Return the commit of the wheel that an experiment installed, or else that of the checkout."""
    data = result["figures"]
    if "attempts" in data:
        return [data["attempts"][-1]["commit"]]
    if result["evidence"] == "healthy":
        # Its suites can be measured again one by one.
        return [suite.get("commit", result["revision"]) for suite in data.values()]
    return [data["commit"] if "commit" in data else result["revision"]]


@dataclass(frozen=True, slots=True)
class Case:
    """A `Row` that an experiment measures.

    `evaluate` and `describe_peer` get the `figures` of each evidence file. A result is one figure with its unit.
    `evidence` is a pattern for their names, by default the experiment's name.
    """

    experiment: str
    title: str
    anchor: str
    target: str
    evaluate: Callable[[Any], Evaluation]
    evidence: str = ""
    describe_peer: Callable[[Any], str] | None = None


def build_row(case: Case) -> Row:
    texts, outcomes, peers = [], [], []
    for result in load_results(case.evidence or case.experiment):
        text, is_met = case.evaluate(result["figures"])
        if "later_failure" in result:
            text, is_met = f"{text}; {describe_later_failure(result)}", False
        texts.append(text)
        outcomes.append(is_met)
        if case.describe_peer:
            peers.append(case.describe_peer(result["figures"]))
    text = "; ".join(texts) or "no result"
    status = choose_status(outcomes, case.target)
    return Row(case.title, case.anchor, text, case.target, status, "; ".join(peers), case.experiment)


def describe_later_failure(result: Mapping[str, Any]) -> str:
    return f"the experiment then failed at `{result['later_failure']['revision']}`, without a result"


def choose_status(outcomes: list[bool | None], target: str) -> Status:
    if not outcomes:
        return Status.NOT_MEASURED
    # Also without a target: a trial that left load running is more than a slow result.
    if False in outcomes:
        return Status.MISSED
    if not target:
        return Status.NO_TARGET
    return Status.UNDECIDED if None in outcomes else Status.MET


def render_summary(rows: Sequence[Row]) -> Iterator[str]:
    """Yield the table of questions, and then a link to each other target that is not met."""
    cells = []
    for row in rows:
        if row.peer:
            title = _format_link(row) + _format_experiment(row)
            cells.append((title, row.result, row.peer, _format_target(row)))
    head = ("Question", "stressor", "Compared with", "Target")
    yield from render_markdown_table(head, cells, format_cell=str)
    for status in (Status.MISSED, Status.UNDECIDED, Status.NOT_MEASURED):
        links = [f"- {_format_link(row)}" for row in rows if row.status is status and not row.peer]
        if links:
            yield from ("", f"**{status}** in the sections below:", "", *links)


def render_subject(rows: Sequence[Row], anchor: str) -> Iterator[str]:
    """Yield the table of one subject, without the questions."""
    cells = []
    for row in rows:
        if row.anchor == anchor and not row.peer:
            cells.append((row.title + _format_experiment(row), row.result, _format_target(row)))
    yield from render_markdown_table(("Case", "Result", "Target"), cells, format_cell=str)


def _format_link(row: Row) -> str:
    return f"[{row.title}](#{row.anchor})"


def _format_experiment(row: Row) -> str:
    return f" (`{row.experiment}`)" if row.experiment else ""


def _format_target(row: Row) -> str:
    status = "**MISSED**" if row.status is Status.MISSED else row.status
    return f"{status}: {row.target}" if row.target else status


def format_range(values: Iterable[float], number_format: str) -> str:
    """Return `LOW to HIGH`, or one number if both read the same."""
    ordered = sorted(values)
    low, high = format(ordered[0], number_format), format(ordered[-1], number_format)
    return low if low == high else f"{low} to {high}"
