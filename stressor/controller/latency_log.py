"""API latency during one interval of a run, and its comparison with a baseline.

The latency probe is used where it has data. Otherwise the /readyz samples are, which give only a point estimate.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from statistics import median

from stressor.common.units import format_duration
from stressor.model import ProbeVerb, ProbeWindow, Sample
from stressor.stats.knee import MIN_SAMPLES, SLO_RATIO
from stressor.stats.latency import count_by_bucket, list_latencies_s
from stressor.stats.sequential import LatencyDecision, compare_latency, is_baseline_precise

READYZ_SIGNAL = "apiserver_readyz_s"
MAX_WINDOWS = 300
"""Per server and request type. Only the last five minutes of a longer interval are kept, which bounds memory."""
MIN_COVERAGE = 0.5
"""The share of a hold that the probe must cover. With less, it may have missed the slow part."""
MAX_DELAY_S = 4.0
"""From the end of a probe window until it arrives, at most. A window waits for its slowest request."""
_READYZ = "readyz"
_INSTRUMENTS = (ProbeVerb.WRITE.value, ProbeVerb.GET.value, _READYZ)
"""In order of preference. The probe sends no writes in storage phases."""

_Series = Mapping[str, tuple[ProbeWindow, ...]]
"""Windows by server."""


@dataclass(frozen=True, slots=True)
class LatencyLog:
    """The windows that lie between `from_s` and `to_s`, by instrument and server. The default accepts none."""

    from_s: float = math.inf
    to_s: float = math.inf
    series: Mapping[str, _Series] = field(default_factory=dict)

    def add_probe_windows(self, windows: Iterable[ProbeWindow]) -> "LatencyLog":
        return self._add((window.verb.value, window) for window in windows if window.verb.value in _INSTRUMENTS)

    def add_readyz_sample(self, sample: Sample) -> "LatencyLog":
        """A failed request counts as a timeout."""
        if not self.from_s <= sample.at_s <= self.to_s:
            return self
        counts = count_by_bucket((sample.value,)) if sample.value is not None and math.isfinite(sample.value) else ()
        window = ProbeWindow(sample.source, ProbeVerb.GET, sample.at_s, sample.at_s, counts, timeouts=int(not counts))
        return self._add(((_READYZ, window),))

    def _add(self, windows: Iterable[tuple[str, ProbeWindow]]) -> "LatencyLog":
        added = [entry for entry in windows if self.from_s <= entry[1].from_s and entry[1].to_s <= self.to_s]
        if not added:
            return self
        series = {instrument: dict(servers) for instrument, servers in self.series.items()}
        for instrument, window in added:
            servers = series.setdefault(instrument, {})
            servers[window.server] = (*servers.get(window.server, ())[1 - MAX_WINDOWS :], window)
        return LatencyLog(self.from_s, self.to_s, series)

    def list_probe_windows(self) -> list[ProbeWindow]:
        probed = [servers for instrument, servers in self.series.items() if instrument != _READYZ]
        return [window for servers in probed for windows in servers.values() for window in windows]

    def restrict_to(self, from_s: float, to_s: float) -> "LatencyLog":
        """Return the part of the log that lies in a shorter interval."""
        series = {
            instrument: {
                server: tuple(window for window in windows if from_s <= window.from_s and window.to_s <= to_s)
                for server, windows in servers.items()
            }
            for instrument, servers in self.series.items()
        }
        return LatencyLog(from_s, to_s, series)

    def select_latest(self, count: int, at_s: float) -> "LatencyLog":
        """Return each series' last `count` windows of a second each, unless they are too old to describe `at_s`."""
        recent = self.restrict_to(at_s - count - MAX_DELAY_S, math.inf)
        series = {
            instrument: {server: windows[-count:] for server, windows in servers.items()}
            for instrument, servers in recent.series.items()
        }
        return replace(self, series=series)

    def drop_sparse_probe_series(self) -> "LatencyLog":
        """Remove the probe's series that cover too little of the interval, as after the probe died."""
        needed_s = MIN_COVERAGE * min(self.to_s - self.from_s, MAX_WINDOWS)
        series = {
            instrument: {
                server: windows
                for server, windows in servers.items()
                if instrument == _READYZ or sum(window.to_s - window.from_s for window in windows) >= needed_s
            }
            for instrument, servers in self.series.items()
        }
        return replace(self, series=series)

    def is_precise_baseline(self) -> bool:
        """Return whether a longer baseline would add little. Without the probe, that takes twice the /readyz samples of
        one median."""
        for instrument in _INSTRUMENTS:
            if servers := self.series.get(instrument):
                if instrument == _READYZ:
                    return all(len(windows) >= 2 * MIN_SAMPLES for windows in servers.values())
                return all(map(is_baseline_precise, servers.values()))
        return False


@dataclass(frozen=True, slots=True)
class Slowdown:
    """Median latency as a multiple of the baseline, at the server that decides the comparison."""

    server: str
    ratio: float
    decision: LatencyDecision
    is_from_probe: bool
    baseline_s: float
    is_write: bool

    @property
    def is_high(self) -> bool:
        """Whether latency is above the limit: by the interval if that decides, else by the point estimate."""
        if self.decision is LatencyDecision.UNDECIDED:
            return self.ratio > SLO_RATIO
        return self.decision is LatencyDecision.ABOVE

    def describe(self) -> str:
        requests = "write" if self.is_write else "read"
        subject = f"{requests if self.is_from_probe else '/readyz'} latency at {self.server}"
        if math.isinf(self.ratio):
            return f"{subject}: most requests failed"
        change = f"from {format_duration(self.baseline_s)} to {format_duration(self.baseline_s * self.ratio)}"
        return f"{subject} went {change} ({self.ratio:.2f} times, limit {SLO_RATIO:g})"


_SEVERITY = (LatencyDecision.WITHIN, LatencyDecision.UNDECIDED, LatencyDecision.ABOVE)


def measure_slowdown(
    baseline: LatencyLog, loaded: Sequence[LatencyLog], *, min_samples: int = MIN_SAMPLES
) -> Slowdown | None:
    """Compare the pooled `loaded` logs with the baseline, and return the worst server's result.

    An instrument counts only if it has data for every server of its baseline. None if no instrument does (I4).
    """
    for instrument in _INSTRUMENTS:
        results = [
            _compare_server(instrument, server, idle, _pool_windows(loaded, instrument, server), min_samples)
            for server, idle in baseline.series.get(instrument, {}).items()
        ]
        known = [result for result in results if result is not None]
        if known and len(known) == len(results):
            return max(known, key=lambda result: (_SEVERITY.index(result.decision), result.ratio))
    return None


def _pool_windows(logs: Iterable[LatencyLog], instrument: str, server: str) -> list[ProbeWindow]:
    return [window for log in logs for window in log.series.get(instrument, {}).get(server, ())]


def _compare_server(
    instrument: str, server: str, idle: Sequence[ProbeWindow], loaded: Sequence[ProbeWindow], min_samples: int
) -> Slowdown | None:
    idle_s, loaded_s = list_latencies_s(idle), list_latencies_s(loaded)
    if len(idle_s) < MIN_SAMPLES or len(loaded_s) < min_samples or math.isinf(baseline_s := median(idle_s)):
        return None
    is_from_probe = instrument != _READYZ
    decision = compare_latency(idle, loaded).decision if is_from_probe else LatencyDecision.UNDECIDED
    is_write = instrument == ProbeVerb.WRITE.value
    return Slowdown(server, median(loaded_s) / baseline_s, decision, is_from_probe, baseline_s, is_write)
