"""Query Prometheus over its HTTP API, and run the queries of a metrics profile."""

import math
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol
from urllib.parse import urlencode

from stressor.access.net.client import (
    UntrustedServerError,
    WebClient,
    create_trust_context,
    parse_server_url,
    read_secret,
)
from stressor.access.net.http import HttpResponse
from stressor.access.prometheus.query import (
    MAX_POINTS,
    MIN_RATE_STEPS,
    RATE_INTERVAL,
    EvaluationGrid,
    MetricsProfile,
    PromQuery,
    QueryResult,
    TimeSpan,
    build_evaluation_grid,
    find_lookback_s,
    format_promql_duration,
    has_too_many_points,
    parse_query_response,
    substitute_ranges,
    summarize_response,
)
from stressor.base.common.concurrency import Deadline
from stressor.base.common.text import format_timestamp
from stressor.base.errors import ConfigError, RemoteError

_CREDENTIALS_HINT = "pass a token with --token-file"


@dataclass(frozen=True, slots=True)
class PrometheusClient:
    """A client for the Prometheus HTTP API."""

    web: WebClient

    def request(self, path: str, params: Mapping[str, str], deadline_s: float) -> HttpResponse:
        """GET `path` with `params`, and return the response whatever its status.

        Raises RemoteError if no complete response arrives within `deadline_s`, including DNS and the handshake.
        """
        try:
            return self.web.get(f"{path}?{urlencode(params)}", deadline_s)
        except UntrustedServerError as error:
            raise RemoteError(f"{error}; pass its CA with --ca-file") from error


def create_prometheus_client(
    url: str, token_file: Path | None = None, ca_file: Path | None = None, uses_proxy: bool = False
) -> PrometheusClient:
    """Raises ConfigError for an invalid URL, unreadable files, or a token that would be sent unencrypted."""
    option = "--prometheus"
    try:
        server_url = parse_server_url(url.rstrip("/"), _CREDENTIALS_HINT)
        if "?" in server_url.path:
            raise ValueError(f"the URL must not contain a query; {_CREDENTIALS_HINT}")
        option = f"--ca-file {ca_file}"
        tls = create_trust_context(ca_file) if server_url.scheme == "https" else None
        # The path is not shown, because the token itself may stand in its place.
        option = "--token-file"
        token = "" if token_file is None else read_secret(token_file, "token")
        direct = WebClient(server_url.netloc, server_url, tls, token)
        option = "--prometheus-proxy"
        web = direct.apply_proxy_choice(uses_proxy, "add --prometheus-proxy")
    except ValueError as error:
        raise ConfigError((f"{option}: {error}",)) from error
    if token and not server_url.is_private:
        raise ConfigError(("--token-file: the token would be sent unencrypted: use https://",))
    return PrometheusClient(web)


QUERY_TIMEOUT_S = 30.0
"""Heavier queries would take capacity from the cluster's monitoring."""
MIN_QUERY_TIME_S = 0.1
"""With less time remaining, a query is not sent."""
LONG_RANGE_S = 300
"""Holds two scrapes of any useful interval: Prometheus drops a series that has no sample for this long."""


class PrometheusServer(Protocol):
    """Prometheus or a compatible server."""

    def request(self, path: str, params: Mapping[str, str], deadline_s: float) -> HttpResponse:
        """Send a GET. Raises RemoteError."""
        ...


def run_queries(
    profile: MetricsProfile, spans: Iterable[TimeSpan], server: PrometheusServer, timeout_s: float
) -> tuple[QueryResult, ...]:
    """Run each query over each span, one at a time, within `timeout_s` in total. An error affects only its query."""
    deadline = Deadline.after(timeout_s)
    pending = [(span, query) for span in spans for query in profile.queries]
    problem = _check_server(server, profile.step_s, min(QUERY_TIMEOUT_S, timeout_s))
    if problem:
        return tuple(QueryResult(query.name, span.name, "", problems=(problem,)) for span, query in pending)
    return tuple(_run_query(query, profile.step_s, span, server, deadline) for span, query in pending)


def _check_server(server: PrometheusServer, step_s: float, deadline_s: float) -> str:
    """Return why no query can have a valid result, or empty.

    Spans use the local clock. If the server's differs by more than a step, queries would cover the wrong time.
    """
    try:
        before_s = time.time()
        response = server.request("/api/v1/query", {"query": "time()"}, deadline_s)
        after_s = time.time()
        ((_, server_s),) = parse_query_response(response.status, response.body).series[0].values
    except (ValueError, IndexError, RemoteError) as error:
        return str(error)
    if server_s is not None and before_s - step_s <= server_s <= after_s + step_s:
        return ""
    return f"clock skew: the server's time is {format_timestamp(server_s)}, the local time {format_timestamp(after_s)}"


def _run_query(
    query: PromQuery, step_s: float, span: TimeSpan, server: PrometheusServer, deadline: Deadline
) -> QueryResult:
    text = ""
    try:
        if span.problem:
            raise ValueError(span.problem)
        elapsed_s = max(1, math.floor(span.length_s))
        text = substitute_ranges(query.text, elapsed_s, max(elapsed_s, math.ceil(MIN_RATE_STEPS * step_s)))
        # Only $rate_interval may include data from before the span.
        lookback_s = find_lookback_s(substitute_ranges(query.text, elapsed_s, elapsed_s))
        eval_grid = build_evaluation_grid(span, 0.0 if query.instant else step_s, lookback_s)
        remaining_s = min(QUERY_TIMEOUT_S, deadline.remaining_s())
        if remaining_s < MIN_QUERY_TIME_S:
            raise ValueError("not sent: the time limit was reached (--timeout)")
        response = server.request(*_build_request(text, eval_grid, remaining_s), remaining_s)
        if has_too_many_points(response.status, response.body):
            raise ValueError(_describe_point_limit(span, eval_grid))
        parsed = parse_query_response(response.status, response.body)
    except (ValueError, RemoteError) as error:
        return QueryResult(query.name, span.name, text, problems=(str(error),))
    result = summarize_response(query.name, span.name, text, parsed, eval_grid.count)
    if not parsed.series and not parsed.warnings and _is_range_too_short(query, text, span, server, deadline):
        problem = (
            f"the range of {find_lookback_s(text):g} s holds too few scrapes, although one of {LONG_RANGE_S} s has "
            f"a value: use [${RATE_INTERVAL}] in the query, and set --step to the scrape interval"
        )
        return replace(result, problems=(problem,))
    return result


def _is_range_too_short(
    query: PromQuery, sent_text: str, span: TimeSpan, server: PrometheusServer, deadline: Deadline
) -> bool:
    """Return whether a query without a result has one with longer ranges. That value is never used."""
    text = substitute_ranges(query.text, LONG_RANGE_S, LONG_RANGE_S)
    remaining_s = min(QUERY_TIMEOUT_S, deadline.remaining_s())
    if find_lookback_s(text) <= find_lookback_s(sent_text) or remaining_s < MIN_QUERY_TIME_S:
        return False
    try:
        response = server.request(
            *_build_request(text, build_evaluation_grid(span, 0.0, 0.0), remaining_s), remaining_s
        )
        return bool(parse_query_response(response.status, response.body).series)
    except ValueError, RemoteError:
        return False


def _describe_point_limit(span: TimeSpan, eval_grid: EvaluationGrid) -> str:
    """The suggested step is for the whole span, so that it fits every query of the profile."""
    limit = MAX_POINTS
    step = format_promql_duration(max(1, math.ceil(span.length_s / limit)))
    return (
        f"the query needs {eval_grid.count:,} points per series, and Prometheus allows {limit:,}:"
        f" use --step {step} or more (`step` in the profile)"
    )


def _build_request(text: str, eval_grid: EvaluationGrid, remaining_s: float) -> tuple[str, dict[str, str]]:
    """Pass `timeout`, so that Prometheus stops evaluating when the client gives up."""
    params = {"query": text, "timeout": format_promql_duration(remaining_s)}
    if not eval_grid.step_s:
        return "/api/v1/query", {**params, "time": f"{eval_grid.to_unix_s:.3f}"}
    start, end = f"{eval_grid.from_unix_s:.3f}", f"{eval_grid.to_unix_s:.3f}"
    step = format_promql_duration(eval_grid.step_s)
    return "/api/v1/query_range", {**params, "start": start, "end": end, "step": step}
