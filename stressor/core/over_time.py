"""Missing, NaN and infinite values are unknown and are not counted. An empty result is never a zero, and a result with
too few values is never valid."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.common.results import MIN_READINGS_RATIO
from stressor.common.units import format_number

NO_SERIES = "no series; check the job and label names (--set)"


@wire.names("name from_unix_s to_unix_s problem")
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


@wire.names("labels n min mean p50 p99 max")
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


@wire.names("name span asked n expected figures problems infos")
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
