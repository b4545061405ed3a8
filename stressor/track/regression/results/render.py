"""Render how the input was read, with the option that overrides each guess."""

from collections.abc import Iterator, Sequence
from typing import Any

from stressor.base.common.text import format_name_list, format_timestamp
from stressor.track.regression.model import RunHistory
from stressor.track.regression.results.model import InputSummary
from stressor.track.regression.results.paths import get_name_pattern

MAX_SHOWN_NAMES = 12
MAX_SHOWN_FILE_KINDS = 50
MAX_SHOWN_PROBLEMS = 10
"""In text. JSON lists all."""


def describe_input(history: RunHistory, summary: InputSummary) -> Iterator[tuple[str, str]]:
    """Yield the label and text of each row."""
    files = f" in {summary.files} files" if summary.files > 1 else ""
    runs = f"{summary.runs} run{'s' * (summary.runs > 1)} up to {format_timestamp(history.runs[-1].at_s)}"
    yield "INPUT", f"{', '.join(summary.formats)}{files}: {runs}, {summary.series} series"
    yield "TIME", f"from {', '.join(summary.time_fields)}"
    grouping = f"by {', '.join(summary.run_fields) or 'time'}"
    if summary.aggregate:
        options = "--run-column, --run-gap, --aggregate"
        grouping += f"; {summary.samples} samples, of which each run has the {summary.aggregate} ({options})"
    yield "RUNS", grouping
    if summary.series_labels:
        yield "SERIES", f"split by {', '.join(summary.series_labels)} (--label keeps one together)"
    for unit in dict.fromkeys(summary.units.values()):
        metrics = [metric for metric, metric_unit in summary.units.items() if metric_unit == unit]
        yield "UNIT", f"{unit or 'plain numbers'}: {format_name_list(metrics, MAX_SHOWN_NAMES)}"
    if summary.labels:
        labels = format_name_list(summary.labels, MAX_SHOWN_NAMES)
        yield "LABELS", f"not read as metrics: {labels} (--series splits by one)"
    if summary.ignored:
        yield "IGNORED", format_name_list(summary.ignored)
    if summary.ignored_files:
        yield "IGNORED", format_name_list(_describe_file_kinds(summary.ignored_files), MAX_SHOWN_FILE_KINDS)
    for problem in summary.problems[:MAX_SHOWN_PROBLEMS]:
        yield "PROBLEM", problem.message
    if len(summary.problems) > MAX_SHOWN_PROBLEMS:
        yield "PROBLEM", f"and {len(summary.problems) - MAX_SHOWN_PROBLEMS} more; `-o json` lists all"


def _describe_file_kinds(paths: Sequence[str]) -> Iterator[str]:
    """Yield one path for each kind of file. JSON comes first, because it may have measurements that were not read."""
    kinds: dict[str, list[str]] = {}
    for path in sorted(paths, key=lambda path: not path.endswith(".json")):
        kinds.setdefault(get_name_pattern(path), []).append(path)
    for first, *others in kinds.values():
        yield f"{first} (and {len(others)} like it)" if others else first


def input_to_dict(summary: InputSummary) -> dict[str, Any]:
    """Return the JSON key `input`."""
    return {
        "formats": list(summary.formats),
        "files": summary.files,
        "runs": summary.runs,
        "series": summary.series,
        "samples": summary.samples,
        "aggregate": summary.aggregate,
        "time": list(summary.time_fields),
        "run": list(summary.run_fields),
        "series_labels": list(summary.series_labels),
        "labels": list(summary.labels),
        "units": dict(summary.units),
        "ignored": [*summary.ignored, *summary.ignored_files],
        "problems": [problem.message for problem in summary.problems],
    }
