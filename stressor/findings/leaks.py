"""Whether an etcd or an API server held more and more memory while a steady load was on.

Both are Go programs: their memory rises and falls with each collection of garbage. So the floor is
judged, the least that each held in every sixth of the time. `engine.accounts` writes the facts.
"""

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
"""So many floors stand in rising order by chance in one case of 720."""
LEAST_HOLD_S = PARTS * 300.0
"""API servers have etcd compacted every five minutes (--etcd-compaction-interval), and until then
everything grows: each part needs one."""
LEAST_BYTES = 128 * 2**20
"""Our own choice: caches that fill up take some tens of MiB, and less endangers no node."""
TOLD_RATIO = 1.1
"""Our own choice: steady growth by so much is told, though it passes."""


@dataclass(frozen=True, slots=True)
class Growth:
    """One program on one host in one step. `floors` in bytes, of `n` records; none where a part of
    the time has no record."""

    program: str
    host: str
    floors: tuple[float, ...]
    n: int

    @property
    def what(self) -> str:
        """Whose memory it is."""
        return _WORDS[self.program].format(self.host)

    @property
    def ratio(self) -> float | None:
        """Of the last floor to the first."""
        return self.floors[-1] / self.floors[0] if self.floors else None

    @property
    def steady(self) -> bool:
        """Whether it rose from each part to the next, and in the end at half of its mean pace at
        least: what fills up levels off."""
        rises = [later - sooner for sooner, later in pairwise(self.floors)]
        return bool(rises) and min(rises) > 0 and rises[-1] >= sum(rises) / len(rises) / 2

    @property
    def leaks(self) -> bool:
        """Steadily, by the multiple that makes a knee, and by LEAST_BYTES."""
        if not self.steady:
            return False
        first, last = self.floors[0], self.floors[-1]
        return last >= SLO_RATIO * first and last - first >= LEAST_BYTES


def record(least: Mapping[tuple[str, str], float]) -> Mapping[str, object]:
    """The fact of what each program held at least, by program and host."""
    return {program: {host: int(size) for (of, host), size in least.items() if of == program} for program in _WORDS}


def growths(step: StepEvidence, held: Window) -> tuple[Growth, ...]:
    """Of each program that said anything in that time."""
    found = defaultdict[tuple[str, str], list[tuple[int, float]]](list)
    for fact in step.facts:
        if fact.topic == TOPIC and held.from_s <= fact.at_s < held.to_s:
            part = int((fact.at_s - held.from_s) / held.length_s * PARTS)
            for key, size in _sizes(fact.data):
                found[key].append((part, size))
    return tuple(Growth(*key, _floors(told), len(told)) for key, told in sorted(found.items()))


def findings(found: Sequence[Growth]) -> Iterator[Finding]:
    """Of a step that was held for LEAST_HOLD_S."""
    for one in found:
        if one.leaks:
            advice = "find what piles up (objects, watches, etcd's db), or take a heap profile"
            yield Finding(Verdict.FAIL, _grew(one), advice)
        elif one.steady and (one.ratio or 0.0) >= TOLD_RATIO:
            yield Finding(Verdict.PASS, _grew(one), "hold for longer: does it go on?")
    silent = [one.what for one in found if not one.floors]
    unread = {one.program for one in found}.symmetric_difference(_WORDS)
    silent += (_WORDS[program].format("any host") for program in sorted(unread))
    if silent:
        text = f"whether memory leaks is not known of {', '.join(silent)}: its metrics did not say"
        yield Finding(Verdict.UNKNOWN, text, "stressor preflight says whether they can be read")


def figures(found: Sequence[Growth]) -> Iterator[Figure]:
    """The last floor of each, and how many times the first one that is."""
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
    return f"the memory of {one.what} grew all the time, from {first} to {last}, under the same load"
