"""Compare two runs: their measurements, component versions and cluster configuration."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from math import isfinite

from stressor import wire
from stressor.core.findings import Measurement
from stressor.core.past import NOT_MEASURED, PastFigure, PastPhase, PastRun

Key = tuple[str, str, str]
"""Phase, name and source."""


class Change(StrEnum):
    """UNPROVEN: the values differ, but one has no known interval. UNKNOWN: a value is missing or invalid."""

    NONE = "none"
    PROVEN = "proven"
    UNPROVEN = "unproven"
    UNKNOWN = "unknown"


@wire.names("figure doubt")
@dataclass(frozen=True, slots=True)
class Side:
    """A measurement in one of the two runs; None if that run lacks it."""

    figure: Measurement | None
    doubt: str

    @property
    def value(self) -> float | None:
        """The measured value, even if it is invalid."""
        return None if self.figure is None else self.figure.value


@wire.names("phase name source before after change")
@dataclass(frozen=True, slots=True)
class Difference:
    """One measurement in both runs. In `source`, `*` stands for any host."""

    phase: str
    name: str
    source: str
    before: Side
    after: Side
    change: Change

    @property
    def ratio(self) -> float | None:
        """The relative change from the first value, or None if it is undefined."""
        old, new = self.before.value, self.after.value
        if old is None or new is None or self.change is Change.UNKNOWN or old == 0:
            return None
        ratio = (new - old) / abs(old)
        return ratio if isfinite(ratio) else None


@wire.names("component before after nodes")
@dataclass(frozen=True, slots=True)
class Upgrade:
    """A component whose version changed, and the affected nodes (none for stressor itself)."""

    component: str
    before: str
    after: str
    nodes: tuple[str, ...]


def upgrades(before: PastRun, after: PastRun) -> tuple[Upgrade, ...]:
    """Return the version changes of the components that both runs recorded."""
    new = {(one.node, one.component): one.version for one in after.versions}
    moved: dict[tuple[str, str, str], list[str]] = {}
    if before.version and after.version and before.version != after.version:
        moved["stressor", before.version, after.version] = []
    for one in before.versions:
        now = new.get((one.node, one.component), one.version)
        if now != one.version:
            moved.setdefault((one.component, one.version, now), []).append(one.node)
    return tuple(Upgrade(*what, tuple(nodes)) for what, nodes in moved.items())


def compare(before: PastRun, after: PastRun) -> tuple[Difference, ...]:
    """Compare every measurement that either run has, in run order."""
    by_host = _by_host(before) | _by_host(after)
    old, new = _figures(before, by_host), _figures(after, by_host)
    return tuple(
        _difference(key, old.get(key) or _none(before, key), new.get(key) or _none(after, key))
        for key in dict.fromkeys((*old, *new))
    )


def _each(run: PastRun) -> Iterator[tuple[PastPhase, PastFigure]]:
    return ((phase, figure) for phase in run.phases for figure in phase.figures)


def _by_host(run: PastRun) -> frozenset[Key]:
    """Return the measurements that exist once for each of several hosts."""
    found = Counter((phase.phase, one.figure.name, one.place) for phase, one in _each(run))
    return frozenset(key for key, count in found.items() if count > 1)


def _figures(run: PastRun, by_host: frozenset[Key]) -> Mapping[Key, Side]:
    found = {}
    for phase, one in _each(run):
        key = (phase.phase, one.figure.name, one.place)
        known = (*key[:2], one.figure.source) if key in by_host else key
        missing = NOT_MEASURED if one.figure.value is None else ""
        found[known] = Side(one.figure, phase.doubt or missing)
    return found


def _none(run: PastRun, key: Key) -> Side:
    doubts = (one.doubt for one in run.phases if one.phase == key[0])
    return Side(None, next(doubts, "no such phase") or NOT_MEASURED)


def _difference(key: Key, before: Side, after: Side) -> Difference:
    return Difference(*key, before, after, _change(before, after))


def _change(before: Side, after: Side) -> Change:
    """Treat overlapping intervals as no difference.

    This is conservative: it misses some differences that a test would find, and has fewer false positives (Schenker and
    Gentleman, The American Statistician 55, 2001).
    """
    old, new = before.figure, after.figure
    if old is None or new is None or before.doubt or after.doubt:
        return Change.UNKNOWN
    if old.value == new.value:
        return Change.NONE
    first, second = _interval(old), _interval(new)
    if first[0] <= second[1] and second[0] <= first[1]:
        return Change.NONE
    return Change.PROVEN if _precise(old) and _precise(new) else Change.UNPROVEN


def _precise(figure: Measurement) -> bool:
    return figure.low is not None and figure.high is not None


def _interval(figure: Measurement) -> tuple[float, float]:
    """Without a known interval, return the value itself."""
    value = figure.value
    assert value is not None
    if figure.low is None or figure.high is None:
        return value, value
    return min(figure.low, value), max(figure.high, value)
