"""Was an etcd slow while a phase's load was on? Its own fsyncs then, against the quiet around it.

Whose doing that was stays open here. The load came once, not in an order drawn by lot, and without
a sham beside it: CPU work alone has made fsyncs 3.6 times slower (`core.pulses`), and whatever else
was on at that time would be blamed on the disk. `findings.isolation` asks for the cause.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import comb
from statistics import median

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence, Window
from stressor.core.findings import Finding
from stressor.core.signflip import ALPHA
from stressor.findings.part import span
from stressor.model import Verdict

SIGNAL = "etcd_wal_fsync_mean_s"
LEAST_SLOWDOWN = 2.0
"""The same as for pulses (`core.pulses`)."""
LEAST_READINGS = 3
"""Of one a second, in the quiet as under load: a single long fsync is no slowdown."""


@dataclass(frozen=True, slots=True)
class _Pair:
    """What one etcd said around the load, and during one step."""

    host: str
    step: StepEvidence
    quiet_s: Sequence[float]
    loaded_s: Sequence[float]

    @property
    def slowdown(self) -> float:
        """How many times as long a typical fsync took."""
        return median(self.loaded_s) / median(self.quiet_s)

    @property
    def chance(self) -> float:
        """Of all ways to deal the readings out, the share in which as many of the slowest fall into
        the step. Seconds next to each other resemble each other: it is a sieve, and no proof."""
        loaded, longest_s = len(self.loaded_s), max(self.quiet_s)
        beyond = sum(one > longest_s for one in self.loaded_s)
        return comb(loaded, beyond) / comb(loaded + len(self.quiet_s), beyond)


def quiet_means_s(phase: PhaseEvidence) -> Mapping[str, float]:
    """The mean fsync of each etcd before the load, by its host; without those that said too little.
    The median over seconds."""
    found = {one.source: _known(one, phase.before) for one in phase.of(SIGNAL)}
    return {host: median(values) for host, values in found.items() if len(values) >= LEAST_READINGS}


def slowed(phase: PhaseEvidence) -> Iterator[Finding]:
    """Each etcd whose fsyncs took a multiple of their time in a step, with its worst one, where
    chance would show so much in one phase of twenty at most, however many etcds and steps it has
    (Bonferroni). Steps that were stopped count as well: this is what stops one."""
    pairs = list(_pairs(phase))
    worst: dict[str, _Pair] = {}
    for one in sorted(pairs, key=lambda pair: pair.slowdown):
        if one.slowdown >= LEAST_SLOWDOWN and one.chance * len(pairs) <= ALPHA:
            worst[one.host] = one
    yield from map(_finding, worst.values())


def _pairs(phase: PhaseEvidence) -> Iterator[_Pair]:
    """Without those that said too little, and steps whose load nobody saw."""
    for one in phase.of(SIGNAL):
        quiet_s = _known(one, phase.before) + _known(one, phase.after)
        for step in phase.steps:
            loaded_s = _known(one, step.held) if any(step.seen.values()) else []
            if min(len(quiet_s), len(loaded_s)) >= LEAST_READINGS:
                yield _Pair(one.source, step, quiet_s, loaded_s)


def _known(series: Series, window: Window | None) -> list[float]:
    readings = () if window is None else series.within(window)
    return [value for _, value in readings if value]


def _finding(found: _Pair) -> Finding:
    spans = f"{span(median(found.quiet_s))} in the quiet, {span(median(found.loaded_s))} then"
    return Finding(
        Verdict.UNKNOWN,
        f"the fsyncs of the etcd on {found.host} took {found.slowdown:.1f} times as long during "
        f"step {found.step.index} ({spans}): it shares the load's disk, or other work was on",
        "the `isolation` suite tells them apart; until then, no storage load beside this etcd",
    )
