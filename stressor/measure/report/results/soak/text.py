"""Describe the parts of a soak: loaded time, gaps, and why each part ended."""

from stressor.base.common.soak_results import SoakSummary
from stressor.base.common.units import format_loaded_time
from stressor.measure.report.results.soak.loads import describe_levels


def describe_soak_parts(summary: SoakSummary, limit: int) -> list[str]:
    """Return at most `limit` sentences: the totals, then the latest parts. One complete part needs none."""
    if len(summary.segments) <= 1 and summary.has_required_time:
        return []
    if summary.stages and len({segment.run for segment in summary.segments}) == 1:
        return []  # Its parts are its stages, which have a table.
    loads = {segment.load.planned for segment in summary.segments if segment.load}
    parts = []
    for number, segment in enumerate(summary.segments, start=1):
        length = format_loaded_time(segment.length_s) if segment.length_s else "no measured load"
        if segment.load and len(loads) > 1:
            length += f" at {segment.stage or describe_levels(segment.load)}"
        parts.append(f"part {number} (run {segment.run}): {length}; {segment.end_text}")
    if len(parts) >= limit:
        omitted = len(parts) - max(0, limit - 2)
        parts = [f"{omitted} of {len(parts)} parts are listed only with --verbose", *parts[omitted:]]
    return [_describe_totals(summary), *parts][:limit]


def _describe_totals(summary: SoakSummary) -> str:
    text = f"loaded for {format_loaded_time(summary.loaded_s)} of {format_loaded_time(summary.required_s)}"
    gaps_s = summary.gaps_s
    if not gaps_s:
        return text
    total = format_loaded_time(sum(gaps_s))
    gaps = f"1 gap of {total}" if len(gaps_s) == 1 else f"{len(gaps_s)} gaps of {total} in total"
    return f"{text}, with {gaps}; longest unbroken stretch {format_loaded_time(summary.longest_s)}"
