"""The latency probe's results for one phase, by API server."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from operator import attrgetter

from stressor.base.common.codes import Code
from stressor.base.common.results import MIN_READINGS_RATIO, Finding, Measurement
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import list_latencies_s
from stressor.base.stats.sequential import LatencyComparison, compare_latency, estimate_median
from stressor.measure.workloads.base.analysis import PhaseEvidence, TimeWindow
from stressor.measure.workloads.base.metric import HIGHER, PERCENTILE, Metric

PROBE_SOURCE = "the latency probe"
"""The source of probe-based measurements. It identifies their series in the history."""
UNJUDGED_SCOPE = "API latency not judged"
"""What a verdict without the probe must say that it left out (I12)."""
MIN_ROUND_TRIP_S = 0.01
"""A GET on a local network takes a few milliseconds. If none is faster than this, the network probably adds to it."""
PROBE_MEDIAN = Metric("probe_{verb}_p50_s", HIGHER, PERCENTILE, decides=True)


@dataclass(frozen=True, slots=True)
class ProbedServer:
    """One API server's probe windows over the whole run, in time order, for the request type that verdicts use.
    `baseline` has those of the idle time before the phase."""

    name: str
    verb: ProbeVerb
    windows: Sequence[ProbeWindow]
    baseline: Sequence[ProbeWindow]

    @property
    def requests(self) -> str:
        """The request type for messages: "writes" or "reads"."""
        return "writes" if self.verb is ProbeVerb.WRITE else "reads"

    def get_windows(self, *spans: TimeWindow | None) -> list[ProbeWindow]:
        """Return the windows that lie entirely within one of the spans."""
        return [window for span in spans for window in _select_within(self.windows, span)]

    def get_covering_windows(self, *spans: TimeWindow | None) -> list[ProbeWindow]:
        """Like `get_windows`, but skip a span in which the probe was mostly silent: its latency is unknown (I4)."""
        return [window for span in spans if _is_covered(self.windows, span) for window in self.get_windows(span)]

    def compare_with_baseline(self, *spans: TimeWindow | None) -> LatencyComparison:
        """Compare the median latency in the spans with the baseline."""
        return compare_latency(self.baseline, self.get_covering_windows(*spans))


def list_probed_servers(phase: PhaseEvidence) -> tuple[ProbedServer, ...]:
    """Return the servers that the probe measured, or nothing if it did not run during the phase's load.

    Writes are used if they were sent both before and during the load, and GETs otherwise.
    """
    grouped = defaultdict[ProbeVerb, defaultdict[str, list[ProbeWindow]]](lambda: defaultdict(list))
    for window in phase.probe:
        grouped[window.verb][window.server].append(window)

    def is_sent_in(verb: ProbeVerb, *spans: TimeWindow | None) -> bool:
        return any(_is_covered(windows, span) for windows in grouped[verb].values() for span in spans)

    held = [step.held for step in phase.steps]
    under_load = [verb for verb in (ProbeVerb.WRITE, ProbeVerb.GET) if is_sent_in(verb, *held)]
    if not under_load:
        return ()
    verb = next((verb for verb in under_load if is_sent_in(verb, phase.before)), under_load[0])
    return tuple(
        ProbedServer(name, verb, windows, _select_within(windows, phase.before))
        for name, windows in sorted(grouped[verb].items())
    )


def _select_within(windows: Sequence[ProbeWindow], span: TimeWindow | None) -> list[ProbeWindow]:
    if span is None:
        return []
    first, end = (bisect_left(windows, at_s, key=attrgetter("from_s")) for at_s in (span.from_s, span.to_s))
    return [window for window in windows[first:end] if window.to_s <= span.to_s]


def _is_covered(windows: Sequence[ProbeWindow], span: TimeWindow | None) -> bool:
    """Return whether the windows cover enough of the span. Up to one window is always lost at its edges."""
    lengths_s = [window.to_s - window.from_s for window in _select_within(windows, span)]
    if span is None or not lengths_s:
        return False
    return sum(lengths_s) >= MIN_READINGS_RATIO * (span.length_s - lengths_s[0])


def measure_slowest_median(label: str, servers: Sequence[ProbedServer], *spans: TimeWindow | None) -> Measurement:
    """Measure the median latency of the slowest server in the spans. It is unknown if most requests failed."""
    name = f"{label}: {PROBE_MEDIAN.name.format(verb=servers[0].verb)}"
    estimates = (estimate_median(server.get_covering_windows(*spans)) for server in servers)
    slowest = max(filter(None, estimates), key=attrgetter("value_s"), default=None)
    if slowest is None:
        return Measurement(name, None, PROBE_SOURCE, 0)
    value_s, low_s, high_s = map(drop_unbounded, (slowest.value_s, slowest.low_s, slowest.high_s))
    return Measurement(name, value_s, PROBE_SOURCE, slowest.count, None, low_s, high_s)


def drop_unbounded(value: float | None) -> float | None:
    """Return None for the 0 or infinity of an open interval, which JSON and charts cannot show."""
    return value if value and value != float("inf") else None


def report_unjudged_latency(severity: Verdict) -> Finding:
    text = "API latency was not judged, because the latency probe did not measure it"
    advice = "remove `probe: off`, or apply the role from `stressor manifests rbac --profile run`"
    code = "latency-not-compared" if severity is Verdict.PASS else Code.LATENCY_NOT_JUDGED
    return Finding(severity, text, advice, code=code)


def report_long_round_trip(phase: PhaseEvidence, servers: Sequence[ProbedServer]) -> Iterator[Finding]:
    """Note if most of the baseline latency looks like a constant round trip, which makes every ratio smaller."""
    for server in servers:
        gets = [window for window in phase.probe if window.server == server.name and window.verb is ProbeVerb.GET]
        fastest_s = min(list_latencies_s(_select_within(gets, phase.before)), default=0.0)
        baseline = estimate_median(server.baseline)
        if baseline and drop_unbounded(fastest_s) and fastest_s >= max(MIN_ROUND_TRIP_S, baseline.value_s / 2):
            yield Finding(
                Verdict.PASS,
                f"even the fastest read from {server.name} took {format_duration(fastest_s)}, and idle"
                f" {server.requests} took {format_duration(baseline.value_s)}: a long network round trip makes"
                " slowdowns look smaller, so latency seems to rise at a higher load",
                "run stressor on a machine in the cluster's network",
                code="probe-round-trip-long",
            )
            return
