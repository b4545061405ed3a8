"""For `report --verbose`: every trial, miss period, window, part and event of a phase."""

from collections.abc import Iterator, Sequence

from stressor.base.common.request_results import MissPeriod, ObjectiveWindow, ServerRequests
from stressor.base.common.results import PhaseResult
from stressor.base.common.soak_results import SoakSegment
from stressor.base.common.text import format_item, format_row
from stressor.base.common.units import format_duration
from stressor.base.model.plans import Objective
from stressor.base.objective.render import describe_misses, describe_objective, format_time
from stressor.measure.report.results.headline_requests import describe_event
from stressor.measure.report.results.search.text import describe_trial


def render_trials(phase: PhaseResult) -> Iterator[str]:
    capacity = phase.capacity
    if capacity is not None and capacity.search is not None:
        trials = [describe_trial(trial, capacity.unit) for trial in capacity.search.trials]
        yield from _render_list("TRIALS", phase.phase, trials)


def render_request_details(phase: PhaseResult) -> Iterator[str]:
    if (requests := phase.requests) is not None:
        title = f"{phase.phase}: {describe_objective(requests)}"
        yield from _render_list("REQUESTS", title, [_describe_server(server) for server in requests.servers])
        yield from _render_list("MISSES", phase.phase, _describe_periods(requests.periods, requests.objective))
        expected = _describe_periods(requests.expected_periods, requests.objective)
        yield from _render_list("EXPECTED", f"{phase.phase}: misses under the trials' load", expected)
        yield from _render_list("WINDOWS", phase.phase, [_describe_window(window) for window in requests.windows])
    if phase.soak is not None:
        yield from _render_list("PARTS", phase.phase, [_describe_part(part) for part in phase.soak.segments])
    yield from _render_list("EVENTS", phase.phase, [describe_event(event) for event in phase.events])


def _describe_periods(periods: Sequence[MissPeriod], objective: Objective) -> list[str]:
    sentences = []
    for period in periods:
        sentences.extend(describe_misses((period,), objective, 1))
    return sentences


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
