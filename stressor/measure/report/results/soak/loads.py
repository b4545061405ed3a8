"""Describe the load of a soak: its levels, the totals that it held together, its stages and its parts."""

from collections.abc import Sequence
from dataclasses import astuple

from stressor.base.common.request_results import RequestType
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO, SoakLoad, SoakStage, SoakSummary
from stressor.base.common.units import format_amount, format_duration, format_loaded_time
from stressor.measure.soak.stage_results import list_good_stages

STAGE_TABLE_CAPTION = "planned cores, memory and pods on each node, and requests in all"
NOT_STARTED = "not started"
_UNITS = ("cores", "bytes", "pods", "requests/s")
_TITLES = ("CPU", "memory", "pods", "requests")
"""Both are in the order of `LoadAmounts`."""


def describe_levels(load: SoakLoad) -> str:
    """Return, for example, "0.5 cores, 1 GiB per node, 200 requests/s"."""
    return ", ".join(list_levels(load))


def list_levels(load: SoakLoad) -> list[str]:
    """Describe the load of each node, then that of the API."""
    *on_node, requests_per_s = astuple(load.planned)
    amounts = [format_amount(amount, unit) for amount, unit in zip(on_node, _UNITS, strict=False) if amount]
    texts = [f"{', '.join(amounts)} per node"] if amounts else []
    if requests_per_s:
        texts.append(format_amount(requests_per_s, "requests/s"))
    return texts


def describe_soak_load(summary: SoakSummary) -> list[str]:
    """Give the totals of the highest good stage, or the levels and totals of a soak's last part."""
    loads = [segment.load for segment in summary.segments if segment.load]
    good = list_good_stages(summary.stages)
    sentences = []
    if good and good[-1].load:
        sentences.append(f"at {good[-1].share}, {_describe_totals(good[-1].load)}")
    elif loads and not summary.stages:
        part = "in the last part, " if len({load.planned for load in loads}) > 1 else ""
        sentences.append(f"{part}planned {describe_levels(loads[-1])}; {_describe_totals(loads[-1])}")
    left_out = {title: reason for load in loads for title, reason in load.left_out.items()}
    return sentences + [f"{title}: left out, because {reason}" for title, reason in left_out.items()]


def _describe_totals(load: SoakLoad) -> str:
    """What was only planned is never called held (I12)."""
    if load.held is None:
        return "the loads were stopped before they reported what they held"
    held_texts, unknown_titles = [], []
    for title, unit, level, held in zip(_TITLES, _UNITS, astuple(load.planned), astuple(load.held), strict=True):
        if not level:
            continue
        planned = level if unit == "requests/s" else level * load.node_count
        if held is None:
            unknown_titles.append(title)
        elif held < MIN_DELIVERED_RATIO * planned:
            held_texts.append(f"only {format_amount(held, unit)} of {format_amount(planned, unit)}")
        else:
            held_texts.append(format_amount(held, unit))
    clauses = []
    if held_texts:
        clauses.append(f"held together on {format_amount(load.node_count, 'nodes')}: {', '.join(held_texts)}")
    if unknown_titles:
        clauses.append(f"no result for {', '.join(unknown_titles)}")
    return "; ".join(clauses)


def build_stage_table(stages: Sequence[SoakStage]) -> list[list[str]]:
    """Return the head, then a row for each stage. A column without any value is left out."""
    judged = {stage.judged for stage in stages if stage.judged}
    latency = "read p99" if judged == {RequestType.READS} else "p99" if RequestType.READS in judged else "write p99"
    has_one_phase = len({stage.phase for stage in stages}) == 1
    rows = []
    for stage in stages:
        name = stage.share if has_one_phase else f"{stage.phase} {stage.share}"
        cells = [""] * 7 if stage.verdict is None else [*_format_levels(stage), *_format_measurements(stage)]
        rows.append([name, *cells, stage.verdict.upper() if stage.verdict else NOT_STARTED])
    head = ["stage", "cores", "memory", "pods", "req/s", latency, "fsync", "checks", "verdict"]
    used = [index for index in range(len(head)) if any(row[index] for row in rows)]
    return [[row[index] for index in used] for row in (head, *rows)]


def describe_stage(stage: SoakStage) -> str:
    """Give a stage's row as one line."""
    head, row = build_stage_table([stage])
    return "; ".join(f"{name} {cell}" for name, cell in zip(head, row, strict=True))


def _format_levels(stage: SoakStage) -> list[str]:
    amounts = astuple(stage.load.planned) if stage.load else (None,) * len(_UNITS)
    cells = []
    for amount, unit in zip(amounts, _UNITS, strict=True):
        cells.append("" if not amount else format_amount(amount, unit if unit == "bytes" else ""))
    return cells


def _format_measurements(stage: SoakStage) -> list[str]:
    server, p99 = stage.slowest_server, "unknown"
    if server is not None:
        p99 = "no answer" if server.p99_s is None else format_duration(server.p99_s)
    fsync = "unknown" if stage.fsync_s is None else format_duration(stage.fsync_s)
    checks = f"{stage.failed_health_checks} failed" if stage.failed_health_checks else "all ok"
    return [p99, fsync, checks if stage.health_checks else ""]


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
    return [_describe_loaded_time(summary), *parts][:limit]


def _describe_loaded_time(summary: SoakSummary) -> str:
    text = f"loaded for {format_loaded_time(summary.loaded_s)} of {format_loaded_time(summary.required_s)}"
    gaps_s = summary.gaps_s
    if not gaps_s:
        return text
    total = format_loaded_time(sum(gaps_s))
    gaps = f"1 gap of {total}" if len(gaps_s) == 1 else f"{len(gaps_s)} gaps of {total} in total"
    return f"{text}, with {gaps}; longest unbroken stretch {format_loaded_time(summary.longest_s)}"
