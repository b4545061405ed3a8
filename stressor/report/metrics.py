"""Render the output of `stressor metrics` as text and JSON."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.core.over_time import Figures, Measured, Span
from stressor.errors import ExitCode
from stressor.formatting import format_number
from stressor.report.document import document
from stressor.report.lines import RULE, ascii_only, item, moment, number, observed, row

SHOWN = 10
"""Series shown per query in text; a cluster may have thousands. JSON has all of them."""
_SMALL_UNITS = ((1e6, "u"), (1e9, "n"))
_NAME, _CELL = 28, 8
_HEAD = f"{'':<{_NAME}}" + "".join(f" {name:>{_CELL}}" for name in ("mean", "p50", "p99", "max"))


@dataclass(frozen=True, slots=True)
class Collected:
    """The results of a metrics profile. `run` is empty if the user gave the time range."""

    profile: str
    prometheus: str
    run: str
    spans: tuple[Span, ...]
    queries: tuple[Measured, ...]

    @property
    def valid(self) -> int:
        """The number of valid results, one per query and span."""
        return sum(not one.problems for one in self.queries)

    @property
    def exit_code(self) -> ExitCode:
        """6 (inconclusive) if any result is invalid: a profile with gaps cannot be evaluated."""
        whole = bool(self.queries) and self.valid == len(self.queries)
        return ExitCode.PASS if whole else ExitCode.INCONCLUSIVE

    @property
    def verdict(self) -> str:
        """`pass` or `unknown`. No value is checked against a limit."""
        return "pass" if self.exit_code is ExitCode.PASS else "unknown"

    @property
    def next_command(self) -> str:
        """The command for the run's report, or empty without a run."""
        return f"stressor report {self.run}" if self.run else ""


def metrics_json(found: Collected) -> str:
    facts = {
        "profile": found.profile,
        "prometheus": found.prometheus,
        "run": found.run,
        "spans": [_span_json(span) for span in found.spans],
        "queries": [wire.to_dict(one) for one in found.queries],
    }
    return document(found.verdict, found.exit_code, found.next_command, facts)


def _span_json(span: Span) -> dict[str, object]:
    """An unknown span has null times."""
    times = (None, None) if span.problem else (span.from_unix_s, span.to_unix_s)
    names = ("from_unix_s", "to_unix_s")
    return {"name": span.name, **dict(zip(names, times, strict=True)), "problem": span.problem}


def metrics_text(found: Collected) -> str:
    """List each span's statistics and invalid queries, then the number of valid results."""
    lines = [*row("PROFILE", f"{found.profile}, queried from {found.prometheus}")]
    for span in found.spans:
        lines += _span(span, [one for one in found.queries if one.span == span.name])
    told = f"{found.valid} of {len(found.queries)} queries have a valid result"
    if found.valid < len(found.queries):
        told += "; -o json shows the queries as sent"
    lines += [RULE, *row(found.verdict.upper(), told)]
    if found.next_command:
        lines += row("NEXT", found.next_command)
    return "\n".join(lines) + "\n"


def _span(span: Span, queries: Sequence[Measured]) -> Iterator[str]:
    yield ""
    if span.problem:
        yield from row("SPAN", f"{span.name}: {span.problem}")
        return
    name = f"{span.name}: " if span.name else ""
    yield from row("SPAN", f"{name}{moment(span.from_unix_s)}, {span.length_s:.0f} s")
    if any(one.figures for one in queries):
        yield f"{_HEAD}  n"
    for one in queries:
        yield from _figures(one)
    yield from _told("INVALID", {one.name: one.problems for one in queries})
    yield from _told("NOTE", {one.name: one.infos for one in queries})


def _figures(one: Measured) -> Iterator[str]:
    """List the largest series first, without the labels that all have in common."""
    if not one.figures:
        return
    if len(one.figures) == 1:
        yield from _row(one.name, one.figures[0], one.expected)
        return
    yield ascii_only(one.name)
    common = set.intersection(*(set(series.labels.items()) for series in one.figures))
    largest = sorted(one.figures, key=lambda series: -series.max)
    for series in largest[:SHOWN]:
        own = [f"{name}={text}" for name, text in series.labels.items() if (name, text) not in common]
        yield from _row("  " + (" ".join(own) or "(no other labels)"), series, one.expected)
    if len(largest) > SHOWN:
        yield f"  and {len(largest) - SHOWN:,} more: -o json"


def _row(name: str, series: Figures, expected: int) -> Iterator[str]:
    """A long name gets separate lines. An instant query shows one value."""
    shown = ascii_only(name)
    if len(shown) > _NAME:
        indent = len(name) - len(name.lstrip())
        yield from item(shown.strip(), indent)
        shown = ""
    values = [series.mean, series.p50, series.p99, series.max][: 1 if expected == 1 else None]
    cells = "".join(f" {_cell(value):>{_CELL}}" for value in values)
    count = "" if expected == 1 else observed(series.n, expected)
    yield f"{shown:<{_NAME}}{cells:<{4 * (1 + _CELL)}}  {count}".rstrip()


def _cell(value: float) -> str:
    """Where four digits do not fit a cell, show two; then millionths (`u`) or billionths (`n`)."""
    rounded = float(f"{value:.2g}")
    scaled = (f"{format_number(rounded * scale, 2)}{unit}" for scale, unit in _SMALL_UNITS)
    choices = (number(value), number(rounded), *(scaled if abs(value) < 1 else ()))
    return next((text for text in choices if len(text) <= _CELL), f"{value:.2g}")


def _told(label: str, texts: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """List each distinct message once, with the queries that it applies to."""
    by_text: dict[str, list[str]] = {}
    for name, said in texts.items():
        for text in said:
            by_text.setdefault(text, []).append(name)
    for text, names in by_text.items():
        who = f"all {len(texts)} queries" if len(names) == len(texts) > 1 else ", ".join(names)
        yield from row(label, f"{who}: {text}")
