"""Build PromQL queries from variables, parse Prometheus responses, and summarize them over a time span.

Clusters name their scrape jobs, namespaces and labels differently. `$name` outside a string is replaced by exactly one
token (a quoted string, a label name or a duration), so no value can alter the query around it.

Missing, NaN and infinite values are unknown and are not counted. An empty result is never a zero, and a result with too
few values is never valid.
"""

import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from stressor.base import wire
from stressor.base.common.lenient_json import parse_json_object
from stressor.base.common.results import MIN_READINGS_RATIO
from stressor.base.common.units import format_number
from stressor.base.stats.changepoint import WorseDirection

ELAPSED = "elapsed"
"""The built-in variable with the length of the queried span."""
RATE_INTERVAL = "rate_interval"
"""The same, but at least MIN_RATE_STEPS steps, so it may begin before a short span. A profile may declare its own."""
MIN_RATE_STEPS = 2.5
"""rate() needs two scrapes, which are taken to be a step apart. The half is for a late scrape."""

_TOKEN_PATTERN = re.compile(
    r"""
    (?P<string>"(?:[^"\\]|\\.)*" | '(?:[^'\\]|\\.)*' | `[^`]*`)   # a $ in one ends a regex
    | \#[^\n]*                                        # comments
    | \$(?P<name>\w*)
    | (?P<stray>["'`])                                # an unterminated string
    """,
    re.VERBOSE | re.DOTALL,
)
_LABEL = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_RANGE = re.compile(r"\[([^\]:]*)")
_DURATION = re.compile(r"(?:\d+(?:ms|[smhdwy]))+")
_DURATION_PART = re.compile(r"(\d+)(ms|[smhdwy])")
_SECONDS_PER_UNIT = {"ms": 1e-3, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800, "y": 31536000}


class VariableKind(StrEnum):
    """A variable is a label value, a label name or a duration."""

    VALUE = "value"
    LABEL = "label"
    DURATION = "duration"


@dataclass(frozen=True, slots=True)
class PromQuery:
    """A query of a profile, with all variables substituted except the built-in ones.

    An `instant` query is evaluated once, at the end of a span. `worse` is the direction of a regression.
    """

    name: str
    text: str
    instant: bool
    worse: WorseDirection = WorseDirection.EITHER


@dataclass(frozen=True, slots=True)
class MetricsProfile:
    """A set of queries that run together."""

    name: str
    step_s: float
    queries: tuple[PromQuery, ...]


def quote_promql_string(text: str) -> str:
    """Quote `text` as a PromQL string, which accepts JSON's escapes. Raises ValueError for invalid Unicode."""
    text.encode("utf-8")
    return json.dumps(text, ensure_ascii=False)


def validate_label_name(text: str) -> str:
    """Return `text` if it is a valid label name. Raises ValueError."""
    if _LABEL.fullmatch(text):
        return text
    raise ValueError(f"`{text}` is not a valid label name: use letters, digits and underscores")


def format_promql_duration(seconds: float) -> str:
    """Format a PromQL duration, which has no fractions. Raises ValueError below 1 ms."""
    if seconds < 1e-3:
        raise ValueError("must be at least 1ms")
    whole_ms = round(seconds * 1000)
    return f"{whole_ms}ms" if whole_ms % 1000 else f"{whole_ms // 1000}s"


def find_variables(query: str) -> frozenset[str]:
    """Return the variables that `query` uses. Raises ValueError for an unterminated string or a bare `$`."""
    return frozenset(_iter_variable_names(query))


def _iter_variable_names(query: str) -> Iterator[str]:
    for match in _TOKEN_PATTERN.finditer(query):
        if match["stray"]:
            raise ValueError(f"a string that begins with {match['stray']} is not terminated")
        if match["name"] == "":
            raise ValueError("a `$` outside a string must be followed by a variable name")
        if match["name"]:
            yield match["name"]


def find_quoted_variables(query: str) -> frozenset[str]:
    """Return the `$name` references inside strings, which are not substituted."""
    strings = (match["string"] or "" for match in _TOKEN_PATTERN.finditer(query))
    return frozenset(name for text in strings for name in re.findall(r"\$(\w+)", text))


def substitute_variables(query: str, tokens: Mapping[str, str]) -> str:

    def replace_match(match: re.Match[str]) -> str:
        return tokens[match["name"]] if match["name"] else match[0]

    return _TOKEN_PATTERN.sub(replace_match, query)


def substitute_ranges(query: str, elapsed_s: float, rate_interval_s: float) -> str:
    """Substitute the built-in variables."""
    ranges_s = {ELAPSED: elapsed_s, RATE_INTERVAL: rate_interval_s}
    return substitute_variables(query, {name: format_promql_duration(range_s) for name, range_s in ranges_s.items()})


def find_lookback_s(query: str) -> float:
    """Return the longest range selector, as in `x[5m]`, or 0. Raises ValueError if one is not a plain duration."""
    bare = _TOKEN_PATTERN.sub(" ", query)
    return max((_parse_range_s(selector.strip()) for selector in _RANGE.findall(bare)), default=0.0)


def _parse_range_s(text: str) -> float:
    if not _DURATION.fullmatch(text):
        raise ValueError(f"`[{text}]` is not a valid range: write it like [5m]")
    return sum(int(count) * _SECONDS_PER_UNIT[unit] for count, unit in _DURATION_PART.findall(text))


NO_SERIES = "no series; check the job and label names (--set)"


@wire.names()
@dataclass(frozen=True, slots=True)
class TimeSpan:
    """A time range in Unix seconds. If it could not be determined, `problem` is the reason."""

    name: str
    from_unix_s: float
    to_unix_s: float
    problem: str = ""

    @property
    def length_s(self) -> float:
        return self.to_unix_s - self.from_unix_s


@dataclass(frozen=True, slots=True)
class SampledSeries:
    """One series of a response: its labels and (Unix time, value) pairs. NaN and infinity are None."""

    labels: Mapping[str, str]
    values: tuple[tuple[float, float | None], ...]


@dataclass(frozen=True, slots=True)
class QueryResponse:
    """A parsed Prometheus response. `warnings` mean that data is missing; `infos` are hints about the query."""

    series: tuple[SampledSeries, ...]
    warnings: tuple[str, ...] = ()
    infos: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class EvaluationGrid:
    """The Unix times at which a query is evaluated: `count` of them, `step_s` apart."""

    from_unix_s: float
    to_unix_s: float
    step_s: float
    count: int


@wire.names()
@dataclass(frozen=True, slots=True)
class SeriesStats:
    """Statistics of the `n` known values of a series over a span. Percentiles use the nearest rank."""

    labels: Mapping[str, str]
    n: int
    min: float
    mean: float
    p50: float
    p99: float
    max: float


@wire.names(renamed={"query": "asked", "stats": "figures"})
@dataclass(frozen=True, slots=True)
class QueryResult:
    """The result of one query over one span. It is valid if `problems` is empty.

    `query` is the text that was sent, if any. `n` of the `expected` evaluation times have a value.
    """

    name: str
    span: str
    query: str
    n: int = 0
    expected: int = 0
    stats: tuple[SeriesStats, ...] = ()
    problems: tuple[str, ...] = ()
    infos: tuple[str, ...] = ()


def build_evaluation_grid(span: TimeSpan, step_s: float, lookback_s: float) -> EvaluationGrid:
    """Choose evaluation times so that no range selector reaches back before the span.

    If `step_s` is 0, evaluate once at the end. Raises ValueError if the span is too short.
    """
    from_unix_s = span.from_unix_s + lookback_s
    if from_unix_s > span.to_unix_s:
        raise ValueError(
            f"the query looks back {format_number(lookback_s)} s, but the span is only {span.length_s:.0f} s: "
            "earlier data would be included"
        )
    if not step_s:
        return EvaluationGrid(span.to_unix_s, span.to_unix_s, 0.0, 1)
    count = 1 + (_to_ms(span.to_unix_s) - _to_ms(from_unix_s)) // _to_ms(step_s)
    return EvaluationGrid(from_unix_s, span.to_unix_s, step_s, count)


def _to_ms(seconds: float) -> int:
    """Prometheus counts in milliseconds. Truncating a fraction could lose one evaluation."""
    return round(seconds * 1000)


def summarize_response(name: str, span: str, query: str, response: QueryResponse, expected: int) -> QueryResult:
    """Summarize a response that should have values at `expected` times."""
    timestamps = {timestamp for item in response.series for timestamp, value in item.values if value is not None}
    return QueryResult(
        name=name,
        span=span,
        query=query,
        n=len(timestamps),
        expected=expected,
        stats=tuple(_compute_stats(response.series)),
        problems=tuple(_find_problems(response, len(timestamps), expected)),
        infos=response.infos,
    )


def _find_problems(response: QueryResponse, n: int, expected: int) -> Iterator[str]:
    """A partial response is invalid, because the missing part may be the one that matters."""
    yield from (f"Prometheus warns: {text}" for text in response.warnings)
    if not response.series:
        yield NO_SERIES
    elif not n:
        yield "all values are NaN or infinite"
    elif n < MIN_READINGS_RATIO * expected:
        yield f"values at only {n} of {expected} evaluation times"


def _compute_stats(series: Sequence[SampledSeries]) -> Iterator[SeriesStats]:
    for item in series:
        values = sorted(value for _, value in item.values if value is not None)
        if values:
            yield SeriesStats(
                labels=item.labels,
                n=len(values),
                min=values[0],
                mean=math.fsum(value / len(values) for value in values),
                p50=_compute_percentile(values, 50),
                p99=_compute_percentile(values, 99),
                max=values[-1],
            )


def _compute_percentile(ordered: Sequence[float], percent: int) -> float:
    """Below 100 values the 99th percentile is the largest one."""
    return ordered[-(-len(ordered) * percent // 100) - 1]


MAX_POINTS = 11_000
"""Per series of a range query. Prometheus has no setting for it; some other servers allow more."""
_MAX_MESSAGE_CHARS = 300
"""Messages from the server are truncated to this length."""
INFO_PREFIX = "PromQL info:"
"""Marks a hint about a query. Prometheus 2.47 to 2.53 return these among the warnings (prometheus#14135)."""

_STATUS_HINTS = {
    **dict.fromkeys((401, 403), "pass a token that may run queries with --token-file"),
    404: "check the address in --prometheus, including any path prefix",
    429: "a gateway limits the request rate; try later, or with fewer queries",
    **dict.fromkeys((502, 503), "Prometheus is not ready, or a gateway cannot reach it; try later"),
    504: "a gateway timed out; use a larger --step, or raise its timeout",
}


def parse_query_response(status: int, body: bytes) -> QueryResponse:
    """Parse a matrix, vector or scalar result. Raises ValueError for an error or an incomplete response."""
    document = parse_json_object(body)
    if document.get("status") == "success" and status == 200:
        messages, infos = (tuple(_read_messages(document.get(key))) for key in ("warnings", "infos"))
        warnings = tuple(text for text in messages if not text.startswith(INFO_PREFIX))
        hints = tuple(text for text in messages if text.startswith(INFO_PREFIX))
        return QueryResponse(tuple(_parse_series(document.get("data"))), warnings, hints + infos)
    if document.get("status") == "error":
        raise ValueError(f"Prometheus error: {str(document.get('error'))[:_MAX_MESSAGE_CHARS]}")
    raise ValueError(f"HTTP {status}: {_explain_http_status(status)}")


def has_too_many_points(status: int, body: bytes) -> bool:
    """Return whether a range query exceeded MAX_POINTS. Query frontends send the same text, not always as JSON."""
    return status != 200 and b"exceeded maximum resolution" in body


def _explain_http_status(status: int) -> str:
    if 300 <= status < 400:
        return "redirects are not followed; give the final URL in --prometheus"
    return _STATUS_HINTS.get(status, "not a Prometheus API response")


def _read_messages(value: object) -> Iterator[str]:
    if isinstance(value, list):
        yield from (str(text)[:_MAX_MESSAGE_CHARS] for text in value)


def _parse_series(data: Any) -> Iterator[SampledSeries]:
    if isinstance(data, dict) and data.get("resultType") == "string":
        raise ValueError("the query yields a string, not numbers")
    try:
        kind, result = data["resultType"], data["result"]
        if kind == "scalar":
            yield SampledSeries({}, (_parse_sample(result),))
            return
        for entry in result:
            # A native histogram has no `value`.
            pairs = ([entry["value"]] if "value" in entry else ()) if kind == "vector" else entry.get("values", ())
            labels = {str(name): str(value) for name, value in entry["metric"].items()}
            yield SampledSeries(labels, tuple(map(_parse_sample, pairs)))
    except (TypeError, KeyError, AttributeError, ValueError, OverflowError) as error:
        raise ValueError("incomplete Prometheus response") from error


def _parse_sample(pair: Any) -> tuple[float, float | None]:
    """All values arrive as text. NaN and infinity become None."""
    timestamp, text = pair
    value = float(text)
    return float(timestamp), value if math.isfinite(value) else None
