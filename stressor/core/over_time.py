"""Missing, NaN and infinite values are unknown and are not counted. An empty result is never a zero, and a result with
too few values is never valid."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.core.validity import MIN_READINGS_RATIO
from stressor.formatting import format_number

NO_SERIES = "no series; check the job and label names (--set)"


@wire.names("name from_unix_s to_unix_s problem")
@dataclass(frozen=True, slots=True)
class Span:
    """A time range in Unix seconds. If it could not be determined, `problem` is the reason."""

    name: str
    from_unix_s: float
    to_unix_s: float
    problem: str = ""

    @property
    def length_s(self) -> float:
        return self.to_unix_s - self.from_unix_s


@dataclass(frozen=True, slots=True)
class Sampled:
    """One series of a response: its labels and (Unix time, value) pairs. NaN and infinity are None."""

    labels: Mapping[str, str]
    values: tuple[tuple[float, float | None], ...]


@dataclass(frozen=True, slots=True)
class Answer:
    """A parsed Prometheus response. `warnings` mean that data is missing; `infos` are hints about the query."""

    series: tuple[Sampled, ...]
    warnings: tuple[str, ...] = ()
    infos: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Grid:
    """The Unix times at which a query is evaluated: `count` of them, `step_s` apart."""

    from_unix_s: float
    to_unix_s: float
    step_s: float
    count: int


@wire.names("labels n min mean p50 p99 max")
@dataclass(frozen=True, slots=True)
class Figures:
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
class Measured:
    """The result of one query over one span. It is valid if `problems` is empty.

    `query` is the text that was sent, if any. `n` of the `expected` evaluation times have a value.
    """

    name: str
    span: str
    asked: str
    n: int = 0
    expected: int = 0
    figures: tuple[Figures, ...] = ()
    problems: tuple[str, ...] = ()
    infos: tuple[str, ...] = ()


def grid(span: Span, step_s: float, looks_back_s: float) -> Grid:
    """Choose evaluation times so that no range selector reaches back before the span.

    If `step_s` is 0, evaluate once at the end. Raises ValueError if the span is too short.
    """
    from_unix_s = span.from_unix_s + looks_back_s
    if from_unix_s > span.to_unix_s:
        raise ValueError(
            f"the query looks back {format_number(looks_back_s)} s, but the span is only {span.length_s:.0f} s: "
            "earlier data would be included"
        )
    if not step_s:
        return Grid(span.to_unix_s, span.to_unix_s, 0.0, 1)
    count = 1 + (_ms(span.to_unix_s) - _ms(from_unix_s)) // _ms(step_s)
    return Grid(from_unix_s, span.to_unix_s, step_s, count)


def _ms(seconds: float) -> int:
    """Prometheus counts in milliseconds. Truncating a fraction could lose one evaluation."""
    return round(seconds * 1000)


def measured(name: str, span: str, asked: str, answer: Answer, expected: int) -> Measured:
    """Summarize a response that should have values at `expected` times."""
    known = {at for one in answer.series for at, value in one.values if value is not None}
    return Measured(
        name=name,
        span=span,
        asked=asked,
        n=len(known),
        expected=expected,
        figures=tuple(_figures(answer.series)),
        problems=tuple(_problems(answer, len(known), expected)),
        infos=answer.infos,
    )


def _problems(answer: Answer, n: int, expected: int) -> Iterator[str]:
    """A partial response is invalid, because the missing part may be the one that matters."""
    yield from (f"Prometheus warns: {text}" for text in answer.warnings)
    if not answer.series:
        yield NO_SERIES
    elif not n:
        yield "all values are NaN or infinite"
    elif n < MIN_READINGS_RATIO * expected:
        yield f"values at only {n} of {expected} evaluation times"


def _figures(series: Sequence[Sampled]) -> Iterator[Figures]:
    for one in series:
        known = sorted(value for _, value in one.values if value is not None)
        if known:
            yield Figures(
                labels=one.labels,
                n=len(known),
                min=known[0],
                mean=math.fsum(value / len(known) for value in known),
                p50=_nearest_rank(known, 50),
                p99=_nearest_rank(known, 99),
                max=known[-1],
            )


def _nearest_rank(ordered: Sequence[float], percent: int) -> float:
    """Below 100 values the 99th percentile is the largest one."""
    return ordered[-(-len(ordered) * percent // 100) - 1]
