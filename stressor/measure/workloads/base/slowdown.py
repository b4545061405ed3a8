"""A slowdown relative to idle: its size in milliseconds, and whether it is a reason for advice."""

import math
from collections.abc import Iterable
from dataclasses import replace

from stressor.base.common.codes import Trait
from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Finding, LatencyChange
from stressor.base.common.units import format_duration
from stressor.base.model.signals import ProbeVerb
from stressor.base.stats.sequential import estimate_median
from stressor.measure.workloads.base.analysis import PhaseEvidence, TimeWindow
from stressor.measure.workloads.base.probe_latency import ProbedServer, list_probed_servers
from stressor.measure.workloads.base.requests import summarize_requests


def review_slowdown_advice(phase: PhaseEvidence, finding: Finding) -> Finding:
    """Return the finding without its advice, and with the reason, if a slowdown alone does not justify that advice."""
    if not finding.has_trait(Trait.SLOWDOWN) or not finding.advice:
        return finding
    servers = list_probed_servers(phase)
    if not servers or servers[0].verb is not ProbeVerb.WRITE:
        # The objective is about writes, and reads say little about etcd's write path.
        return replace(finding, text=f"{finding.text}; reads alone are no basis for advice", advice="")
    if has_wide_write_margin(phase):
        return replace(finding, text=f"{finding.text}; every step met the objective by a wide margin", advice="")
    return finding


def has_wide_write_margin(phase: PhaseEvidence) -> bool:
    """Return whether writes are known to have met the objective by a wide margin in every step."""
    summary = summarize_requests(phase)
    return summary is not None and summary.judged is RequestType.WRITES and summary.has_wide_margin


def measure_latency_change(server: ProbedServer, *spans: TimeWindow | None, has_risen: bool) -> LatencyChange | None:
    """Measure the probe's median in the baseline and in the spans. None if either is unknown or infinite."""
    idle, loaded = estimate_median(server.baseline), estimate_median(server.get_covering_windows(*spans))
    if idle is None or loaded is None:
        return None
    request_type = RequestType.WRITES if server.verb is ProbeVerb.WRITE else RequestType.READS
    return _drop_unusable(LatencyChange(server.name, request_type, idle.value_s, loaded.value_s, has_risen))


def select_largest_change(changes: Iterable[LatencyChange | None]) -> LatencyChange | None:
    known = [change for change in changes if change is not None]
    return max(known, key=lambda change: change.ratio, default=None)


def _drop_unusable(change: LatencyChange) -> LatencyChange | None:
    is_usable = 0 < change.idle_s < math.inf and 0 < change.loaded_s < math.inf
    return change if is_usable else None


def describe_latency_change(change: LatencyChange) -> str:
    """Describe a change, such as "median write from 7 ms to 12 ms (1.7 times) on cp-a"."""
    subject = "median write" if change.request_type is RequestType.WRITES else "only reads measured: median"
    latencies = f"from {format_duration(change.idle_s)} to {format_duration(change.loaded_s)}"
    return f"{subject} {latencies} ({change.ratio:.1f} times) on {change.server}"


def append_latency_change(text: str, change: LatencyChange | None) -> str:
    return text if change is None else f"{text}; {describe_latency_change(change)}"
