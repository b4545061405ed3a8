"""Queries run one at a time. An error is recorded for its query and the next one runs; none is skipped."""

import math
import time
from collections.abc import Iterable, Mapping
from typing import Protocol

from stressor.core.over_time import Grid, Measured, Span, grid, measured
from stressor.core.promql import ELAPSED, Profile, Query, duration, filled, looks_back_s
from stressor.errors import RemoteError
from stressor.probes import prometheus_api
from stressor.remote.deadline import Deadline
from stressor.remote.http import HttpAnswer
from stressor.report.lines import moment

QUERY_S = 30.0
"""Heavier queries would take capacity from the cluster's monitoring."""
LEAST_S = 0.1
"""With less time remaining, a query is not sent."""


class Server(Protocol):
    """Prometheus or a compatible server."""

    def ask(self, path: str, asked: Mapping[str, str], deadline_s: float) -> HttpAnswer:
        """Send a GET. Raises RemoteError."""
        ...


def collect(profile: Profile, spans: Iterable[Span], server: Server, timeout_s: float) -> tuple[Measured, ...]:
    """Run each query over each span, in order, within `timeout_s` in total."""
    deadline = Deadline.after(timeout_s)
    asked = [(span, query) for span in spans for query in profile.queries]
    trouble = _trouble(server, profile.step_s, min(QUERY_S, timeout_s))
    if trouble:
        return tuple(Measured(query.name, span.name, "", problems=(trouble,)) for span, query in asked)
    return tuple(_measure(query, profile.step_s, span, server, deadline) for span, query in asked)


def _trouble(server: Server, step_s: float, deadline_s: float) -> str:
    """Return why no query can have a valid result, or empty.

    Spans use the local clock. If the server's differs by more than a step, queries would cover the wrong time.
    """
    try:
        before_s = time.time()
        answer = server.ask("/api/v1/query", {"query": "time()"}, deadline_s)
        after_s = time.time()
        ((_, there_s),) = prometheus_api.parse(answer.status, answer.body).series[0].values
    except (ValueError, IndexError, RemoteError) as error:
        return str(error)
    if there_s is not None and before_s - step_s <= there_s <= after_s + step_s:
        return ""
    return f"clock skew: the server's time is {moment(there_s)}, the local time {moment(after_s)}"


def _measure(query: Query, step_s: float, span: Span, server: Server, deadline: Deadline) -> Measured:
    text = ""
    try:
        if span.problem:
            raise ValueError(span.problem)
        text = filled(query.text, {ELAPSED: duration(max(1, math.floor(span.length_s)))})
        at = grid(span, 0.0 if query.instant else step_s, looks_back_s(text))
        left_s = min(QUERY_S, deadline.remaining_s())
        if left_s < LEAST_S:
            raise ValueError("not sent: the time limit was reached (--timeout)")
        answer = server.ask(*_request(text, at, left_s), left_s)
        if prometheus_api.has_too_many_points(answer.status, answer.body):
            raise ValueError(_describe_point_limit(span, at))
        found = prometheus_api.parse(answer.status, answer.body)
    except (ValueError, RemoteError) as error:
        return Measured(query.name, span.name, text, problems=(str(error),))
    return measured(query.name, span.name, text, found, at.count)


def _describe_point_limit(span: Span, at: Grid) -> str:
    """The suggested step is for the whole span, so that it fits every query of the profile."""
    limit = prometheus_api.MAX_POINTS
    step = duration(max(1, math.ceil(span.length_s / limit)))
    return (
        f"the query needs {at.count:,} points per series, and Prometheus allows {limit:,}:"
        f" use --step {step} or more (`step` in the profile)"
    )


def _request(text: str, at: Grid, left_s: float) -> tuple[str, dict[str, str]]:
    """Pass `timeout`, so that Prometheus stops evaluating when the client gives up."""
    asked = {"query": text, "timeout": duration(left_s)}
    if not at.step_s:
        return "/api/v1/query", {**asked, "time": f"{at.to_unix_s:.3f}"}
    start, end = f"{at.from_unix_s:.3f}", f"{at.to_unix_s:.3f}"
    return "/api/v1/query_range", {**asked, "start": start, "end": end, "step": duration(at.step_s)}
