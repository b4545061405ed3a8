"""API latency around a phase: recovery to the baseline after the load, and server-side latency by verb."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.common.results import Finding, Measurement, PhaseResult
from stressor.core.evidence import PhaseEvidence, SignalSeries, TimeWindow
from stressor.core.hysteresis import LatencyRecovery, LatencyRecoveryState, evaluate_latency_recovery
from stressor.findings.order import sort_findings
from stressor.model import Verdict

READYZ_LATENCY_SIGNAL = "apiserver_readyz_s"
MIN_COOL_DOWN_S = 10.0
"""Twice the samples of one median. A shorter slowdown may just be the load's pods terminating."""


def add_api_recovery(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """Append post-load API latency measurements and findings. The verdict is unchanged. Nothing is added if the load
    was stopped."""
    if phase.after is None or any(step.stopped for step in phase.steps):
        return result
    recoveries = {
        series.source: evaluate_server_recovery(phase, series) for series in phase.get_series(READYZ_LATENCY_SIGNAL)
    }
    added = tuple(_report_recovery(recoveries, phase.after.length_s))
    findings = sort_findings((*result.findings, *added)) if added else result.findings
    return replace(result, measurements=(*result.measurements, *measure_recovery_time(recoveries)), findings=findings)


def _report_recovery(recoveries: Mapping[str, LatencyRecovery], cool_down_s: float) -> Iterator[Finding]:
    slow = list(describe_unrecovered_servers(recoveries))
    if slow and cool_down_s >= MIN_COOL_DOWN_S:
        advice = "before more load, run `stressor diagnose` and check that host for other work"
        yield from (Finding(Verdict.UNKNOWN, text, advice, code="api-latency-not-recovered") for text in slow)
    elif slow:
        reason = f"it was still high when the {cool_down_s:.0f} s cool-down ended"
        recoveries = {"": LatencyRecovery(LatencyRecoveryState.UNKNOWN, reason=reason)}
    advice = "set `cool_down` to at least 15s and `baseline` to at least 10s"
    yield from (
        Finding(Verdict.PASS, finding.text, advice, code=finding.code)
        for finding in report_unconfirmed_recovery(recoveries)
    )


def evaluate_server_recovery(
    phase: PhaseEvidence, server: SignalSeries, since_s: float | None = None
) -> LatencyRecovery:
    """Compare one server's latency after the phase with its baseline. `since_s` is the end of the load, by default the
    time at which the hosts were proven clean."""
    if phase.before is None or phase.after is None:
        return LatencyRecovery(LatencyRecoveryState.UNKNOWN, reason="there was no baseline or no cool-down")
    baseline = [value for _, value in server.get_readings(phase.before) if value]
    window = TimeWindow(phase.after.from_s if since_s is None else since_s, phase.after.to_s)
    later = [(at_s - window.from_s, value) for at_s, value in server.get_readings(window)]
    return evaluate_latency_recovery(baseline, later, end_s=window.length_s, period_s=server.period_s)


def describe_unrecovered_servers(recoveries: Mapping[str, LatencyRecovery]) -> Iterator[str]:
    """Yield a message for each server whose latency did not return to baseline."""
    for name, recovery in recoveries.items():
        if recovery.state is LatencyRecoveryState.NOT_RECOVERED:
            yield (
                f"{name} still took {recovery.ratio or 0.0:.1f} times its baseline latency after the load: "
                "it has not recovered, or other work is slowing it"
            )


def report_unconfirmed_recovery(recoveries: Mapping[str, LatencyRecovery]) -> Iterator[Finding]:
    """Yield a finding if recovery could not be determined for some server."""
    reasons = dict.fromkeys(
        recovery.reason for recovery in recoveries.values() if recovery.state is LatencyRecoveryState.UNKNOWN
    )
    if reasons:
        text = f"could not confirm that API latency returned to baseline: {'; '.join(reasons)}"
        yield Finding(Verdict.UNKNOWN, text, "set `cool_down` to at least 15s", code="api-recovery-unconfirmed")


def measure_recovery_time(recoveries: Mapping[str, LatencyRecovery]) -> Iterator[Measurement]:
    """Yield the longest recovery time, if all servers recovered."""
    times_s = [recovery.within_s for recovery in recoveries.values() if recovery.within_s is not None]
    if times_s and len(times_s) == len(recoveries):
        yield Measurement("back_to_quiet_within_s", max(times_s), "a client of each API server")
