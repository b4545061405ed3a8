"""Join the parts of a soak into one result. The worst part decides, and too little loaded time is inconclusive.

Leaks and pressure are judged within each part only: a process may have been restarted in a gap.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from stressor.common.request_results import RequestType
from stressor.common.results import Finding, Measurement, PhaseResult, SoakPart
from stressor.common.soak_results import SoakSummary, TimelineEvent
from stressor.common.verdict import merge_verdicts
from stressor.model import Verdict
from stressor.objective.render import format_length
from stressor.objective.summary import join_summaries
from stressor.workloads.base.analysis import sort_findings
from stressor.workloads.base.probe_latency import UNJUDGED_SCOPE
from stressor.workloads.base.requests import UNPROBED_SCOPE
from stressor.workloads.soak.analysis import STABILITY_BY_VERDICT
from stressor.workloads.soak.events import limit_timeline
from stressor.workloads.soak.joined_drift import report_drift_across_parts
from stressor.workloads.soak.trends import MIN_LEAK_HOLD_S

_SCOPE_BY_FINDING = {
    "api-servers-not-probed": UNPROBED_SCOPE,
    "soak-light-load": "light load",
    "soak-load-unknown": "node sizes unknown",
}


def join_parts(parts: Sequence[SoakPart]) -> PhaseResult:
    """Join one or more parts, in time order."""
    segments = tuple(segment for part in parts for segment in part.summary.segments)
    summary = replace(parts[-1].summary, segments=segments)
    missing_time = _explain_missing_time(summary)
    if len(parts) == 1 and not missing_time:
        return parts[0].result
    result = parts[0].result if len(parts) == 1 else _merge_results(parts)
    if missing_time:
        verdict = merge_verdicts((result.verdict, Verdict.UNKNOWN))
        result = replace(result, verdict=verdict, reasons=(missing_time, *result.reasons))
    return replace(result, soak=summary, measured=_summarize_result(result, summary, parts))


def _explain_missing_time(summary: SoakSummary) -> str:
    if not summary.has_required_time:
        return f"the load was held for only {format_length(summary.loaded_s)} of {format_length(summary.required_s)}"
    return "the soak did not reach the end of its cool-down" if summary.is_resumable else ""


def _merge_results(parts: Sequence[SoakPart]) -> PhaseResult:
    findings = list(report_drift_across_parts(parts))
    verdicts = [finding.severity for finding in findings]
    reasons: list[str] = []
    measurements: list[Measurement] = []
    events: list[TimelineEvent] = []
    for part in parts:
        result, label = part.result, f"run {part.run}"
        verdicts.append(result.verdict)
        findings += [_label_finding(finding, part, parts) for finding in result.findings]
        reasons += [f"{label}: {reason}" for reason in result.reasons]
        measurements += [replace(entry, source=f"{entry.source}, in {label}") for entry in result.measurements]
        events += result.events
    summaries = [part.result.requests for part in parts if part.result.requests is not None]
    longest = max(parts, key=lambda part: part.summary.loaded_s)
    return replace(
        longest.result,
        verdict=merge_verdicts(verdicts),
        bottleneck=_join_distinct((part.result.bottleneck for part in parts), "; "),
        confidence="",
        measurements=tuple(measurements),
        reasons=tuple(reasons),
        findings=sort_findings(dict.fromkeys(findings)),
        curve=(),
        requests=join_summaries(summaries) if summaries else None,
        events=limit_timeline(events),
    )


def _label_finding(finding: Finding, part: SoakPart, parts: Sequence[SoakPart]) -> Finding:
    """Name the finding's run, unless every part has it."""
    if all(finding in other.result.findings for other in parts):
        return finding
    has_long_part = any(other.summary.longest_s >= MIN_LEAK_HOLD_S for other in parts)
    if finding.code == "soak-too-short" and has_long_part:
        # Without the advice to soak for longer.
        return Finding(finding.severity, f"run {part.run}: {finding.text}", code="soak-part-too-short")
    # `load-stopped` would say that the latest run was stopped.
    code = "soak-part-stopped" if finding.code == "load-stopped" and part is not parts[-1] else finding.code
    return replace(finding, text=f"run {part.run}: {finding.text}", code=code)


def _summarize_result(result: PhaseResult, summary: SoakSummary, parts: Sequence[SoakPart]) -> str:
    if not summary.loaded_s:
        return "no load was held"
    text = f"{STABILITY_BY_VERDICT[result.verdict]} over {format_length(summary.loaded_s)}"
    if len(summary.segments) > 1:
        text += f" in {len(summary.segments)} parts"
    # What narrowed one part's verdict narrows the whole (I12).
    scopes = [_SCOPE_BY_FINDING.get(finding.code, "") for finding in result.findings]
    if result.requests is not None and result.requests.judged is RequestType.READS:
        scopes.append("judged on reads only")
    if any(part.summary.loaded_s and part.result.requests is None for part in parts):
        scopes.append(UNJUDGED_SCOPE)
    return _join_distinct((text, *scopes), ", ")


def _join_distinct(texts: Iterable[str], separator: str) -> str:
    return separator.join(text for text in dict.fromkeys(texts) if text)
