"""The tables of results and targets in docs/benchmarks.md and bench/README.md."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from typing import Any

from scripts.pages.results import load_results
from stressor.base.common.markup import render_markdown_table

Evaluation = tuple[str, bool | None]
"""A result as text, and whether it meets its target. None means that the evidence cannot decide."""
_CPU_NAMES = {
    "AMD EPYC": "EPYC",
    "Intel(R) Xeon(R) Processor @ 2.00GHz": "Xeon",
    "x86_64": "?",
    "2 cores": "?",
    "not recorded": "?",
}
"""The short names that the page explains. Any other machine is shown in full."""


class Job(StrEnum):
    """A table of the page. The value names its marked section."""

    READINESS = "readiness"
    STOP = "stop"
    REGRESSION = "regression"
    COSTS = "costs"


class Status(StrEnum):
    MISSED = "Missed"
    UNDECIDED = "Undecided"
    NOT_MEASURED = "Not measured"
    MET = "Met"
    NO_TARGET = "No target"


@dataclass(frozen=True, slots=True)
class Row:
    """One result, in Markdown. `target` is empty if it has none."""

    experiment: str
    title: str
    job: Job
    result: str
    target: str
    status: Status
    cpu: str
    is_detail: bool = False


@dataclass(frozen=True, slots=True)
class Case:
    """A `Row` that an experiment measures.

    `evaluate` and `describe_peer` get the `figures` of the evidence file, whose name is by default the experiment's.
    """

    experiment: str
    title: str
    job: Job
    target: str
    evaluate: Callable[[Any], Evaluation]
    evidence: str = ""
    describe_peer: Callable[[Any], str] | None = None
    is_detail: bool = False


Detail = partial(Case, is_detail=True)
"""A case for the table in bench/README.md. See `is_in_manual`."""


def build_row(case: Case) -> Row:
    text, status, cpu = "no result", Status.NOT_MEASURED, ""
    if results := load_results(case.evidence or case.experiment):
        (result,) = results
        text, is_met = case.evaluate(result["figures"])
        if case.describe_peer:
            text += f" against {case.describe_peer(result['figures'])}"
        if "later_failure" in result:
            text, is_met = f"{text}; the experiment then failed without a result", False
        status = choose_status(is_met, case.target)
        # The rest of the description is the memory and the operating system.
        cpu = result["machine"].partition(", ")[0]
        if cpu.startswith("2 cores ("):
            cpu = cpu.removeprefix("2 cores (").removesuffix(")")
    return Row(case.experiment, case.title, case.job, text, case.target, status, cpu, case.is_detail)


def choose_status(is_met: bool | None, target: str) -> Status:
    # Also without a target: a trial that left load running is more than a slow result.
    if is_met is False:
        return Status.MISSED
    if not target:
        return Status.NO_TARGET
    return Status.MET if is_met else Status.UNDECIDED


def is_in_manual(row: Row) -> bool:
    """A detail stands in bench/README.md only while nothing is wrong with it, so the manual shows every miss."""
    return not row.is_detail or row.status not in (Status.MET, Status.NO_TARGET)


def render_table(rows: Iterable[Row]) -> Iterator[str]:
    cells = []
    for row in rows:
        status = "**MISSED**" if row.status is Status.MISSED else row.status
        target = f"{status}: {row.target}" if row.target else status
        cells.append((f"{row.title} (`{row.experiment}`)", row.result, target, _CPU_NAMES.get(row.cpu, row.cpu)))
    yield from render_markdown_table(("Case", "Result", "Target", "CPU"), cells, format_cell=str)


def format_range(values: Iterable[float], number_format: str) -> str:
    """Return `LOW to HIGH`, or one number if both read the same."""
    ordered = sorted(values)
    low, high = format(ordered[0], number_format), format(ordered[-1], number_format)
    return low if low == high else f"{low} to {high}"
