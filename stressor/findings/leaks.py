"""Leaks in etcd and the API servers. Go's memory use rises and falls with garbage collection, so the floor is
evaluated: the minimum in each sixth of the time."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from stressor.common.results import Finding, Measurement
from stressor.core.evidence import StepEvidence, TimeWindow
from stressor.core.shortage import get_number
from stressor.model import Verdict
from stressor.stats.knee import SLO_RATIO

RESIDENT_BYTES_TOPIC = "resident_bytes"
ETCD_PROGRAM, APISERVER_PROGRAM = "etcd", "apiserver"
_PROGRAM_SOURCES = {ETCD_PROGRAM: "the etcd on {}", APISERVER_PROGRAM: "the API server on {}"}
LEAK_INTERVALS = 6
"""Six floors are in rising order by chance once in 720."""
MIN_LEAK_HOLD_S = LEAK_INTERVALS * 300.0
"""Memory grows until the API server compacts etcd, every five minutes (--etcd-compaction-interval). Each interval needs
one compaction."""
MIN_LEAK_BYTES = 128 * 2**20
"""Our own choice: warming caches take tens of MiB, and less endangers no node."""
REPORTED_GROWTH_RATIO = 1.1
"""Our own choice: steady growth by this factor is reported, although it passes."""


@dataclass(frozen=True, slots=True)
class MemoryTrend:
    """One program's memory on one host: the floors in bytes, from `n` records. Empty if an interval has no record."""

    program: str
    host: str
    floors: tuple[float, ...]
    n: int

    @property
    def subject(self) -> str:
        return _PROGRAM_SOURCES[self.program].format(self.host)

    @property
    def ratio(self) -> float | None:
        """The last floor divided by the first."""
        return self.floors[-1] / self.floors[0] if self.floors else None

    @property
    def is_steady(self) -> bool:
        """Whether every floor rose, the last by at least half the mean rise. A warming cache levels off."""
        rises = [later - earlier for earlier, later in pairwise(self.floors)]
        return bool(rises) and min(rises) > 0 and rises[-1] >= sum(rises) / len(rises) / 2

    @property
    def is_leak(self) -> bool:
        """Whether it grew steadily, by the knee's factor and by MIN_LEAK_BYTES."""
        if not self.is_steady:
            return False
        first, last = self.floors[0], self.floors[-1]
        return last >= SLO_RATIO * first and last - first >= MIN_LEAK_BYTES


def build_resident_bytes_fact(minimums: Mapping[tuple[str, str], float]) -> Mapping[str, object]:
    """Build the fact of minimum resident bytes by program and host."""
    return {
        program: {host: int(size) for (owner, host), size in minimums.items() if owner == program}
        for program in _PROGRAM_SOURCES
    }


def measure_memory_trends(step: StepEvidence, held: TimeWindow) -> tuple[MemoryTrend, ...]:
    """Return the trend of each program that has records in the window."""
    by_process = defaultdict[tuple[str, str], list[tuple[int, float]]](list)
    for fact in step.facts:
        if fact.topic == RESIDENT_BYTES_TOPIC and held.from_s <= fact.at_s < held.to_s:
            part = int((fact.at_s - held.from_s) / held.length_s * LEAK_INTERVALS)
            for key, size in _parse_resident_sizes(fact.data):
                by_process[key].append((part, size))
    return tuple(
        MemoryTrend(*key, _compute_floors(records), len(records)) for key, records in sorted(by_process.items())
    )


def report_memory_trends(trends: Sequence[MemoryTrend]) -> Iterator[Finding]:
    """Report leaks in a step that lasted at least MIN_LEAK_HOLD_S."""
    for trend in trends:
        if trend.is_leak:
            advice = "find what accumulates (objects, watches, etcd's database), or take a heap profile"
            yield Finding(Verdict.FAIL, _describe_growth(trend), advice, code="memory-leak")
        elif trend.is_steady and (trend.ratio or 0.0) >= REPORTED_GROWTH_RATIO:
            yield Finding(
                Verdict.PASS,
                _describe_growth(trend),
                "use a longer `hold` to see if it continues",
                code="memory-growth-minor",
            )
    unknown = [trend.subject for trend in trends if not trend.floors]
    unread = {trend.program for trend in trends}.symmetric_difference(_PROGRAM_SOURCES)
    unknown += (_PROGRAM_SOURCES[program].format("any host") for program in sorted(unread))
    if unknown:
        text = f"could not check {', '.join(unknown)} for memory leaks: metrics are missing"
        yield Finding(
            Verdict.UNKNOWN, text, "run `stressor preflight` to check access to them", code="memory-trend-unknown"
        )


def measure_memory_growth(trends: Sequence[MemoryTrend]) -> Iterator[Measurement]:
    """Yield each program's last floor and its ratio to the first."""
    for trend in trends:
        last = trend.floors[-1] if trend.floors else None
        yield Measurement(f"{trend.program}_resident_bytes", last, trend.subject, trend.n)
        yield Measurement(f"{trend.program}_resident_growth_ratio", trend.ratio, trend.subject, trend.n)


def _parse_resident_sizes(data: Mapping[str, object]) -> Iterator[tuple[tuple[str, str], float]]:
    for program in _PROGRAM_SOURCES:
        hosts = data.get(program)
        if isinstance(hosts, Mapping):
            sizes = ((host, get_number(hosts, host) or 0.0) for host in hosts)
            yield from (((program, host), size) for host, size in sizes if size > 0)


def _compute_floors(records: Sequence[tuple[int, float]]) -> tuple[float, ...]:
    parts = [[size for index, size in records if index == part] for part in range(LEAK_INTERVALS)]
    return tuple(min(sizes) for sizes in parts) if all(parts) else ()


def _describe_growth(trend: MemoryTrend) -> str:
    first, last = (f"{size / 2**20:.0f} MiB" for size in (trend.floors[0], trend.floors[-1]))
    return f"the memory of {trend.subject} grew steadily from {first} to {last} under the same load"
