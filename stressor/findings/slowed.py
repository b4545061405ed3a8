"""etcd's fsyncs under load, compared with the idle time around it. This does not establish the cause: there is no
randomisation and no sham, and CPU work alone has slowed fsyncs 3.6 times. The `isolation` workload does."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import comb
from statistics import median

from stressor.common.results import Finding
from stressor.core.evidence import PhaseEvidence, SignalSeries, StepEvidence, TimeWindow
from stressor.findings.part import format_latency
from stressor.model import Verdict
from stressor.stats.inference import ALPHA

FSYNC_MEAN_SIGNAL = "etcd_wal_fsync_mean_s"
MIN_SLOWDOWN = 2.0
"""The same as for isolation pulses."""
MIN_READINGS = 3
"""Both idle and under load, at one per second: a single long fsync is not a slowdown."""


@dataclass(frozen=True, slots=True)
class _FsyncComparison:
    """One etcd's fsync readings while idle and during one step."""

    host: str
    step: StepEvidence
    idle_s: Sequence[float]
    loaded_s: Sequence[float]

    @property
    def slowdown(self) -> float:
        return median(self.loaded_s) / median(self.idle_s)

    @property
    def p_value(self) -> float:
        """The probability that as many of the slowest readings fall in the step by chance. Adjacent readings are
        correlated, so this is a filter, not a proof."""
        loaded, longest_s = len(self.loaded_s), max(self.idle_s)
        beyond = sum(value_s > longest_s for value_s in self.loaded_s)
        return comb(loaded, beyond) / comb(loaded + len(self.idle_s), beyond)


def compute_baseline_fsync_s(phase: PhaseEvidence) -> Mapping[str, float]:
    """Return each etcd's median of per-second mean fsyncs before the load, where there are enough readings."""
    by_host = {
        series.source: _get_positive_values(series, phase.before) for series in phase.get_series(FSYNC_MEAN_SIGNAL)
    }
    return {host: median(values) for host, values in by_host.items() if len(values) >= MIN_READINGS}


def report_etcd_slowdowns(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report the worst step of each etcd whose fsyncs slowed significantly (5 %, Bonferroni-corrected). Stopped steps
    count too, because a slowdown is what stops them."""
    pairs = list(_iter_comparisons(phase))
    worst: dict[str, _FsyncComparison] = {}
    for comparison in sorted(pairs, key=lambda pair: pair.slowdown):
        if comparison.slowdown >= MIN_SLOWDOWN and comparison.p_value * len(pairs) <= ALPHA:
            worst[comparison.host] = comparison
    yield from map(_build_slowdown_finding, worst.values())


def _iter_comparisons(phase: PhaseEvidence) -> Iterator[_FsyncComparison]:
    """Skip etcds with too few readings, and steps whose load no guard saw."""
    for series in phase.get_series(FSYNC_MEAN_SIGNAL):
        idle_s = _get_positive_values(series, phase.before) + _get_positive_values(series, phase.after)
        for step in phase.steps:
            loaded_s = _get_positive_values(series, step.held) if any(step.seen.values()) else []
            if min(len(idle_s), len(loaded_s)) >= MIN_READINGS:
                yield _FsyncComparison(series.source, step, idle_s, loaded_s)


def _get_positive_values(series: SignalSeries, window: TimeWindow | None) -> list[float]:
    readings = () if window is None else series.get_readings(window)
    return [value for _, value in readings if value]


def _build_slowdown_finding(comparison: _FsyncComparison) -> Finding:
    latencies = (
        f"{format_latency(median(comparison.idle_s))} idle, {format_latency(median(comparison.loaded_s))} under load"
    )
    return Finding(
        Verdict.UNKNOWN,
        f"fsyncs of etcd on {comparison.host} took {comparison.slowdown:.1f} times as long during "
        f"step {comparison.step.index} ({latencies}): it shares the load's disk, or other work was running",
        "run the `isolation` suite to find out; until then, keep storage load away from this etcd",
        code="etcd-fsync-slowed",
    )
