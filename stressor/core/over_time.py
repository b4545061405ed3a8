"""What a Prometheus says of a span of time, as figures that say how many values stand behind them.

A value that is missing, NaN or infinite is unknown and counts for nothing. So a query that came to
nothing is never a zero, and one with too little is never valid.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.core.validity import LEAST_SHARE
from stressor.formatting import format_number

NO_SERIES = "no series; are jobs and labels called otherwise there? (--set)"


@wire.names("name from_unix_s to_unix_s problem")
@dataclass(frozen=True, slots=True)
class Span:
    """A time to ask about, in Unix seconds. `problem` says why there is none; it is empty else."""

    name: str
    from_unix_s: float
    to_unix_s: float
    problem: str = ""

    @property
    def length_s(self) -> float:
        """Seconds from its beginning to its end."""
        return self.to_unix_s - self.from_unix_s


@dataclass(frozen=True, slots=True)
class Sampled:
    """One series of an answer: its labels, and a value for each Unix time. None: not a number."""

    labels: Mapping[str, str]
    values: tuple[tuple[float, float | None], ...]


@dataclass(frozen=True, slots=True)
class Answer:
    """What a Prometheus answered. `warnings`: something is missing in it; `infos`: it found
    something odd about the query."""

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
    """A series over a span. `n` values are known, of as many as its query has times; percentiles
    are the smallest value that so many of them do not exceed."""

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
    """One query over one span. `problems` say why it is not valid; empty: it is. `asked` is the
    query as it was sent, empty where it was not. At `n` of `expected` times something was known."""

    name: str
    span: str
    asked: str
    n: int = 0
    expected: int = 0
    figures: tuple[Figures, ...] = ()
    problems: tuple[str, ...] = ()
    infos: tuple[str, ...] = ()


def grid(span: Span, step_s: float, looks_back_s: float) -> Grid:
    """When to evaluate, so that no range reaches into what was before the span. Raises ValueError
    where the span is too short for that. `step_s` 0: once, at its end."""
    from_unix_s = span.from_unix_s + looks_back_s
    if from_unix_s > span.to_unix_s:
        raise ValueError(
            f"it looks back {format_number(looks_back_s)} s, and there are {span.length_s:.0f} s: "
            "what was before would count, too"
        )
    if not step_s:
        return Grid(span.to_unix_s, span.to_unix_s, 0.0, 1)
    count = 1 + (_ms(span.to_unix_s) - _ms(from_unix_s)) // _ms(step_s)
    return Grid(from_unix_s, span.to_unix_s, step_s, count)


def _ms(seconds: float) -> int:
    """Prometheus counts in these: a fraction lost would be a value too few."""
    return round(seconds * 1000)


def measured(name: str, span: str, asked: str, answer: Answer, expected: int) -> Measured:
    """The figures of an answer that should have values for `expected` times."""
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
    """A part of an answer is no answer: what is missing may be what matters."""
    yield from (f"Prometheus warns: {text}" for text in answer.warnings)
    if not answer.series:
        yield NO_SERIES
    elif not n:
        yield "no value is a number"
    elif n < LEAST_SHARE * expected:
        yield f"values for {n} of {expected} times"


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
