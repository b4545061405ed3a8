"""Inputs and helpers shared by the analyses of all workloads.

Evidence is read from the journal after the load, so an old run can be evaluated again by newer rules. Times are seconds
since the run's anchor.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from stressor.model import LoadResult


@dataclass(frozen=True, slots=True)
class TimeWindow:
    """A time interval, including both ends."""

    from_s: float
    to_s: float

    @property
    def length_s(self) -> float:
        return self.to_s - self.from_s


@dataclass(frozen=True, slots=True)
class SignalSeries:
    """The readings of one signal at one source, in time order. None is a failed reading. One good value is expected
    every `period_s`."""

    signal: str
    source: str
    period_s: float
    at_s: Sequence[float]
    values: Sequence[float | None]

    def get_readings(self, window: TimeWindow) -> tuple[tuple[float, float | None], ...]:
        """Return (time, value) for each reading in the window."""
        first = bisect_left(self.at_s, window.from_s)
        end = bisect_right(self.at_s, window.to_s)
        return tuple(zip(self.at_s[first:end], self.values[first:end], strict=True))


@dataclass(frozen=True, slots=True)
class StepFact:
    """A record collected during a step. `topic` identifies the format of `data`."""

    at_s: float
    topic: str
    data: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class StepEvidence:
    """The evidence of one step.

    `held` is the measured window, from the end of the warm-up until the first node's load ended. `seen` is the peak
    number of marked processes that each node's guard saw. `stopped`: the run was stopped during the step. If etcd
    leadership was transferred for the step, `leader` is the new leader's host and `idle` the window from the transfer
    until the load.
    """

    index: int
    nodes: tuple[str, ...]
    params: Mapping[str, object]
    ordered_s: float
    held: TimeWindow | None
    results: tuple[LoadResult, ...] = ()
    seen: Mapping[str, int] = field(default_factory=dict)
    facts: tuple[StepFact, ...] = ()
    stopped: bool = False
    leader: str = ""
    idle: TimeWindow | None = None


@dataclass(frozen=True, slots=True)
class PhaseEvidence:
    """The evidence of one phase. `before` and `after` are the idle windows around it, if any. `series` covers the whole
    run, by signal and source. `isolation_proofs` says, by etcd host, why no load shares its storage."""

    phase: str
    kind: str
    steps: tuple[StepEvidence, ...]
    series: Mapping[tuple[str, str], SignalSeries]
    before: TimeWindow | None = None
    after: TimeWindow | None = None
    isolation_proofs: Mapping[str, str] = field(default_factory=dict)

    def get_series(self, signal: str) -> tuple[SignalSeries, ...]:
        """Return the series of a signal at all sources."""
        return tuple(series for (name, _), series in self.series.items() if name == signal)
