"""Render the output of `stressor metrics` as text and JSON."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.access.prometheus.query import QueryResult, SeriesStats, TimeSpan
from stressor.base import wire
from stressor.base.common.text import (
    RULE,
    escape_unprintable,
    format_compact,
    format_item,
    format_row,
    format_sample_count,
    format_timestamp,
    render_json_document,
)
from stressor.base.common.units import format_number
from stressor.base.errors import ExitCode

MAX_SERIES_SHOWN = 10
"""Series shown per query in text; a cluster may have thousands. JSON has all of them."""
_SMALL_UNITS = ((1e6, "u"), (1e9, "n"))
_NAME_WIDTH, _CELL_WIDTH = 28, 8
_HEADER = f"{'':<{_NAME_WIDTH}}" + "".join(f" {name:>{_CELL_WIDTH}}" for name in ("mean", "p50", "p99", "max"))


@dataclass(frozen=True, slots=True)
class MetricsReport:
    """The results of a metrics profile. `run` is empty if the user gave the time range."""

    profile: str
    prometheus: str
    run: str
    spans: tuple[TimeSpan, ...]
    queries: tuple[QueryResult, ...]

    @property
    def valid_count(self) -> int:
        """The number of valid results, one per query and span."""
        return sum(not result.problems for result in self.queries)

    @property
    def exit_code(self) -> ExitCode:
        """6 (inconclusive) if any result is invalid: a profile with gaps cannot be evaluated."""
        is_complete = bool(self.queries) and self.valid_count == len(self.queries)
        return ExitCode.PASS if is_complete else ExitCode.INCONCLUSIVE

    @property
    def verdict(self) -> str:
        """`pass` or `unknown`. No value is checked against a limit."""
        return "pass" if self.exit_code is ExitCode.PASS else "unknown"

    @property
    def next_command(self) -> str:
        """The command for the run's report, or empty without a run."""
        return f"stressor report {self.run}" if self.run else ""


def render_metrics_json(report: MetricsReport) -> str:
    facts = {
        "profile": report.profile,
        "prometheus": report.prometheus,
        "run": report.run,
        "spans": [_serialize_span(span) for span in report.spans],
        "queries": [wire.to_dict(result) for result in report.queries],
    }
    return render_json_document(report.verdict, report.exit_code, report.next_command, facts)


def _serialize_span(span: TimeSpan) -> dict[str, object]:
    """An unknown span has null times."""
    return wire.to_dict(span) | ({"from_unix_s": None, "to_unix_s": None} if span.problem else {})


def render_metrics_text(report: MetricsReport) -> str:
    """List each span's statistics and invalid queries, then the number of valid results."""
    lines = [*format_row("PROFILE", f"{report.profile}, queried from {report.prometheus}")]
    for span in report.spans:
        lines += _format_span(span, [result for result in report.queries if result.span == span.name])
    summary = f"{report.valid_count} of {len(report.queries)} queries have a valid result"
    if report.valid_count < len(report.queries):
        summary += "; -o json shows the queries as sent"
    lines += [RULE, *format_row(report.verdict.upper(), summary)]
    if report.next_command:
        lines += format_row("NEXT", report.next_command)
    return "\n".join(lines) + "\n"


def _format_span(span: TimeSpan, queries: Sequence[QueryResult]) -> Iterator[str]:
    yield ""
    if span.problem:
        yield from format_row("SPAN", f"{span.name}: {span.problem}")
        return
    name = f"{span.name}: " if span.name else ""
    yield from format_row("SPAN", f"{name}{format_timestamp(span.from_unix_s)}, {span.length_s:.0f} s")
    if any(result.stats for result in queries):
        yield f"{_HEADER}  n"
    for result in queries:
        yield from _format_query_stats(result)
    yield from _format_messages("INVALID", {result.name: result.problems for result in queries})
    yield from _format_messages("NOTE", {result.name: result.infos for result in queries})


def _format_query_stats(result: QueryResult) -> Iterator[str]:
    """List the largest series first, without the labels that all have in common."""
    if not result.stats:
        return
    if len(result.stats) == 1:
        yield from _format_stats_row(result.name, result.stats[0], result.expected)
        return
    yield escape_unprintable(result.name)
    common = set.intersection(*(set(series.labels.items()) for series in result.stats))
    largest = sorted(result.stats, key=lambda series: -series.max)
    for series in largest[:MAX_SERIES_SHOWN]:
        labels = [f"{name}={text}" for name, text in series.labels.items() if (name, text) not in common]
        yield from _format_stats_row("  " + (" ".join(labels) or "(no other labels)"), series, result.expected)
    if len(largest) > MAX_SERIES_SHOWN:
        yield f"  and {len(largest) - MAX_SERIES_SHOWN:,} more: -o json"


def _format_stats_row(name: str, series: SeriesStats, expected: int) -> Iterator[str]:
    """A long name gets separate lines. An instant query shows one value."""
    label = escape_unprintable(name)
    if len(label) > _NAME_WIDTH:
        indent = len(name) - len(name.lstrip())
        yield from format_item(label.strip(), indent)
        label = ""
    values = [series.mean, series.p50, series.p99, series.max][: 1 if expected == 1 else None]
    cells = "".join(f" {_format_cell(value):>{_CELL_WIDTH}}" for value in values)
    count = "" if expected == 1 else format_sample_count(series.n, expected)
    yield f"{label:<{_NAME_WIDTH}}{cells:<{4 * (1 + _CELL_WIDTH)}}  {count}".rstrip()


def _format_cell(value: float) -> str:
    """Where four digits do not fit a cell, show two; then millionths (`u`) or billionths (`n`)."""
    rounded = float(f"{value:.2g}")
    scaled = (f"{format_number(rounded * scale, 2)}{unit}" for scale, unit in _SMALL_UNITS)
    choices = (format_compact(value), format_compact(rounded), *(scaled if abs(value) < 1 else ()))
    return next((text for text in choices if len(text) <= _CELL_WIDTH), f"{value:.2g}")


def _format_messages(label: str, texts: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """List each distinct message once, with the queries that it applies to."""
    by_text: dict[str, list[str]] = {}
    for name, messages in texts.items():
        for text in messages:
            by_text.setdefault(text, []).append(name)
    for text, names in by_text.items():
        subject = f"all {len(texts)} queries" if len(names) == len(texts) > 1 else ", ".join(names)
        yield from format_row(label, f"{subject}: {text}")
