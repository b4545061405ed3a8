"""Leaks in etcd and the API servers. Go's memory use rises and falls with garbage collection, so the floor is
evaluated: the minimum in each sixth of the time."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from stressor.core.evidence import StepEvidence, Window
from stressor.core.findings import Figure, Finding
from stressor.core.knee import SLO_RATIO
from stressor.core.shortage import number
from stressor.model import Verdict

TOPIC = "resident_bytes"
ETCD, API = "etcd", "apiserver"
_WORDS = {ETCD: "the etcd on {}", API: "the API server on {}"}
PARTS = 6
"""Six floors are in rising order by chance once in 720."""
LEAST_HOLD_S = PARTS * 300.0
"""Memory grows until the API server compacts etcd, every five minutes (--etcd-compaction-interval). Each interval needs
one compaction."""
LEAST_BYTES = 128 * 2**20
"""Our own choice: warming caches take tens of MiB, and less endangers no node."""
TOLD_RATIO = 1.1
"""Our own choice: steady growth by this factor is reported, although it passes."""


@dataclass(frozen=True, slots=True)
class Growth:
    """One program's memory on one host: the floors in bytes, from `n` records. Empty if an interval has no record."""

    program: str
    host: str
    floors: tuple[float, ...]
    n: int

    @property
    def what(self) -> str:
        return _WORDS[self.program].format(self.host)

    @property
    def ratio(self) -> float | None:
        """The last floor divided by the first."""
        return self.floors[-1] / self.floors[0] if self.floors else None

    @property
    def steady(self) -> bool:
        """Whether every floor rose, the last by at least half the mean rise. A warming cache levels off."""
        rises = [later - sooner for sooner, later in pairwise(self.floors)]
        return bool(rises) and min(rises) > 0 and rises[-1] >= sum(rises) / len(rises) / 2

    @property
    def leaks(self) -> bool:
        """Whether it grew steadily, by the knee's factor and by MIN_LEAK_BYTES."""
        if not self.steady:
            return False
        first, last = self.floors[0], self.floors[-1]
        return last >= SLO_RATIO * first and last - first >= LEAST_BYTES


def record(least: Mapping[tuple[str, str], float]) -> Mapping[str, object]:
    """Build the fact of minimum resident bytes by program and host."""
    return {program: {host: int(size) for (of, host), size in least.items() if of == program} for program in _WORDS}


def growths(step: StepEvidence, held: Window) -> tuple[Growth, ...]:
    """Return the trend of each program that has records in the window."""
    found = defaultdict[tuple[str, str], list[tuple[int, float]]](list)
    for fact in step.facts:
        if fact.topic == TOPIC and held.from_s <= fact.at_s < held.to_s:
            part = int((fact.at_s - held.from_s) / held.length_s * PARTS)
            for key, size in _sizes(fact.data):
                found[key].append((part, size))
    return tuple(Growth(*key, _floors(told), len(told)) for key, told in sorted(found.items()))


def findings(found: Sequence[Growth]) -> Iterator[Finding]:
    """Report leaks in a step that lasted at least MIN_LEAK_HOLD_S."""
    for one in found:
        if one.leaks:
            advice = "find what accumulates (objects, watches, etcd's database), or take a heap profile"
            yield Finding(Verdict.FAIL, _grew(one), advice, code="memory-leak")
        elif one.steady and (one.ratio or 0.0) >= TOLD_RATIO:
            yield Finding(
                Verdict.PASS, _grew(one), "use a longer `hold` to see if it continues", code="memory-growth-minor"
            )
    silent = [one.what for one in found if not one.floors]
    unread = {one.program for one in found}.symmetric_difference(_WORDS)
    silent += (_WORDS[program].format("any host") for program in sorted(unread))
    if silent:
        text = f"could not check {', '.join(silent)} for memory leaks: metrics are missing"
        yield Finding(
            Verdict.UNKNOWN, text, "run `stressor preflight` to check access to them", code="memory-trend-unknown"
        )


def figures(found: Sequence[Growth]) -> Iterator[Figure]:
    """Yield each program's last floor and its ratio to the first."""
    for one in found:
        last = one.floors[-1] if one.floors else None
        yield Figure(f"{one.program}_resident_bytes", last, one.what, one.n)
        yield Figure(f"{one.program}_resident_growth_ratio", one.ratio, one.what, one.n)


def _sizes(data: Mapping[str, object]) -> Iterator[tuple[tuple[str, str], float]]:
    for program in _WORDS:
        hosts = data.get(program)
        if isinstance(hosts, Mapping):
            sizes = ((host, number(hosts, host) or 0.0) for host in hosts)
            yield from (((program, host), size) for host, size in sizes if size > 0)


def _floors(told: Sequence[tuple[int, float]]) -> tuple[float, ...]:
    parts = [[size for at, size in told if at == part] for part in range(PARTS)]
    return tuple(min(sizes) for sizes in parts) if all(parts) else ()


def _grew(one: Growth) -> str:
    first, last = (f"{size / 2**20:.0f} MiB" for size in (one.floors[0], one.floors[-1]))
    return f"the memory of {one.what} grew steadily from {first} to {last} under the same load"
