"""etcd's fsyncs under load, compared with the idle time around it. This does not establish the cause: there is no
randomisation and no sham, and CPU work alone has slowed fsyncs 3.6 times. The `isolation` workload does."""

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
"""The same as for isolation pulses."""
LEAST_READINGS = 3
"""Both idle and under load, at one per second: a single long fsync is not a slowdown."""


@dataclass(frozen=True, slots=True)
class _Pair:
    """One etcd's fsync readings while idle and during one step."""

    host: str
    step: StepEvidence
    quiet_s: Sequence[float]
    loaded_s: Sequence[float]

    @property
    def slowdown(self) -> float:
        return median(self.loaded_s) / median(self.quiet_s)

    @property
    def chance(self) -> float:
        """The probability that as many of the slowest readings fall in the step by chance. Adjacent readings are
        correlated, so this is a filter, not a proof."""
        loaded, longest_s = len(self.loaded_s), max(self.quiet_s)
        beyond = sum(one > longest_s for one in self.loaded_s)
        return comb(loaded, beyond) / comb(loaded + len(self.quiet_s), beyond)


def quiet_means_s(phase: PhaseEvidence) -> Mapping[str, float]:
    """Return each etcd's median of per-second mean fsyncs before the load, where there are enough readings."""
    found = {one.source: _known(one, phase.before) for one in phase.of(SIGNAL)}
    return {host: median(values) for host, values in found.items() if len(values) >= LEAST_READINGS}


def slowed(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report the worst step of each etcd whose fsyncs slowed significantly (5 %, Bonferroni-corrected). Stopped steps
    count too, because a slowdown is what stops them."""
    pairs = list(_pairs(phase))
    worst: dict[str, _Pair] = {}
    for one in sorted(pairs, key=lambda pair: pair.slowdown):
        if one.slowdown >= LEAST_SLOWDOWN and one.chance * len(pairs) <= ALPHA:
            worst[one.host] = one
    yield from map(_finding, worst.values())


def _pairs(phase: PhaseEvidence) -> Iterator[_Pair]:
    """Skip etcds with too few readings, and steps whose load no guard saw."""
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
    spans = f"{span(median(found.quiet_s))} idle, {span(median(found.loaded_s))} under load"
    return Finding(
        Verdict.UNKNOWN,
        f"fsyncs of etcd on {found.host} took {found.slowdown:.1f} times as long during "
        f"step {found.step.index} ({spans}): it shares the load's disk, or other work was running",
        "run the `isolation` suite to find out; until then, keep storage load away from this etcd",
        code="etcd-fsync-slowed",
    )
