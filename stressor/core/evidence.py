"""What a phase showed, as values: the input of every judgement in `stressor.findings`.

Nothing is judged while load is on; all of this is taken from the journal afterwards, so an old run
can be judged again by newer rules. Times are seconds since the run's anchor.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from stressor.model import LoadResult


@dataclass(frozen=True, slots=True)
class Window:
    """A span of time, both ends included."""

    from_s: float
    to_s: float

    @property
    def length_s(self) -> float:
        """Seconds from its beginning to its end."""
        return self.to_s - self.from_s


@dataclass(frozen=True, slots=True)
class Series:
    """All readings of one signal at one source, in order of time. A value of None: asked, and no
    answer that counts. One good value is promised every `period_s`."""

    signal: str
    source: str
    period_s: float
    at_s: Sequence[float]
    values: Sequence[float | None]

    def within(self, window: Window) -> tuple[tuple[float, float | None], ...]:
        """(time, value) of each reading in the window."""
        first = bisect_left(self.at_s, window.from_s)
        end = bisect_right(self.at_s, window.to_s)
        return tuple(zip(self.at_s[first:end], self.values[first:end], strict=True))


@dataclass(frozen=True, slots=True)
class Fact:
    """Something that was looked up while a step was on: `topic` says what, `data` is its record."""

    at_s: float
    topic: str
    data: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class StepEvidence:
    """One step. `held` is the time that counts: after the warm-up, and until the first node's load
    ended; None: there was none. `seen` is the most marked processes that the guard of a node saw.
    `stopped`: the run was stopped while this step was on. `leader` is the host whose etcd had been
    made to lead for it, and `calm` the time from then on until its load; empty and None: nobody was
    made to."""

    index: int
    nodes: tuple[str, ...]
    params: Mapping[str, object]
    ordered_s: float
    held: Window | None
    results: tuple[LoadResult, ...] = ()
    seen: Mapping[str, int] = field(default_factory=dict)
    facts: tuple[Fact, ...] = ()
    stopped: bool = False
    leader: str = ""
    calm: Window | None = None


@dataclass(frozen=True, slots=True)
class PhaseEvidence:
    """One phase. `before` and `after` are the quiet times around it; None: there was none. `series`
    are those of the whole run, by signal and source; `apart` is the plan's `storage_apart`."""

    phase: str
    kind: str
    steps: tuple[StepEvidence, ...]
    series: Mapping[tuple[str, str], Series]
    before: Window | None = None
    after: Window | None = None
    apart: Mapping[str, str] = field(default_factory=dict)

    def of(self, signal: str) -> tuple[Series, ...]:
        """The series of a signal at all of its sources."""
        return tuple(one for (name, _), one in self.series.items() if name == signal)
