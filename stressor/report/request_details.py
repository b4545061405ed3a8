"""For `report --verbose`: every miss period, window, part and event of a phase."""

from collections.abc import Iterator, Sequence

from stressor.common.request_results import ObjectiveWindow, ServerRequests
from stressor.common.results import PhaseResult
from stressor.common.soak_results import SoakSegment
from stressor.common.text import format_item, format_row
from stressor.common.units import format_duration
from stressor.objective.render import describe_misses, describe_objective, format_time
from stressor.report.headline_requests import describe_event


def render_request_details(phase: PhaseResult) -> Iterator[str]:
    if (requests := phase.requests) is not None:
        title = f"{phase.phase}: {describe_objective(requests)}"
        yield from _render_list("REQUESTS", title, [_describe_server(server) for server in requests.servers])
        periods = []
        for period in requests.periods:
            periods.extend(describe_misses((period,), requests.objective, 1))
        yield from _render_list("MISSES", phase.phase, periods)
        yield from _render_list("WINDOWS", phase.phase, [_describe_window(window) for window in requests.windows])
    if phase.soak is not None:
        yield from _render_list("PARTS", phase.phase, [_describe_part(part) for part in phase.soak.segments])
    yield from _render_list("EVENTS", phase.phase, [describe_event(event) for event in phase.events])


def _render_list(label: str, title: str, items: Sequence[str]) -> Iterator[str]:
    if items:
        yield ""
        yield from format_row(label, title)
    for item in items:
        yield from format_item(item)


def _describe_server(server: ServerRequests) -> str:
    p99 = "unknown" if server.p99_s is None else format_duration(server.p99_s)
    counts = f"{server.sent:,} sent, {server.failed:,} failed, {server.slow:,} slow, {server.unknown:,} unknown"
    return f"{server.server}: {counts}; p99 {p99}"


def _describe_window(window: ObjectiveWindow) -> str:
    clauses = [f"{format_time(window.from_unix_s)} to {format_time(window.to_unix_s)} {window.verdict.upper()}"]
    for server in window.servers:
        if server.missed or server.unknown:
            clauses.append(f"{server.server}: {server.missed:,} of {server.sent:,} missed, {server.unknown:,} unknown")
    return "; ".join(clauses)


def _describe_part(part: SoakSegment) -> str:
    return f"run {part.run}, {format_time(part.from_unix_s)} to {format_time(part.to_unix_s)}: {part.end_text}"
