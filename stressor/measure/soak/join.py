"""Join the parts of a soak into one result. The worst part decides, and too little loaded time is inconclusive.

Pressure is judged within each part only. A part's leak check already includes the parts before it.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import chain

from stressor.base.common.codes import Code
from stressor.base.common.request_results import RequestSummary, RequestType, ServerRequests
from stressor.base.common.results import Finding, Measurement, PhaseResult, SoakPart
from stressor.base.common.soak_results import SoakSummary, TimelineEvent
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_length
from stressor.measure.soak.analysis import STABILITY_BY_VERDICT
from stressor.measure.soak.events import limit_timeline
from stressor.measure.soak.joined_drift import report_drift_across_parts
from stressor.measure.soak.stage_results import conclude_stage, describe_stage_answer
from stressor.measure.workloads.base.analysis import sort_findings
from stressor.measure.workloads.base.probe_latency import UNJUDGED_SCOPE
from stressor.measure.workloads.base.requests import UNPROBED_SCOPE

_SCOPE_BY_FINDING = {
    Code.API_SERVERS_NOT_PROBED: UNPROBED_SCOPE,
    Code.SOAK_LIGHT_LOAD: "light load",
    Code.SOAK_LOAD_UNKNOWN: "node sizes unknown",
}


def join_parts(parts: Sequence[SoakPart]) -> PhaseResult:
    """Join one or more parts, in time order."""
    # A damaged record does not say which stage it was, so then no stage can be said to hold (I11).
    return _join_stages(parts) if all(part.summary.stages for part in parts) else _join_runs(parts)


def _join_runs(parts: Sequence[SoakPart]) -> PhaseResult:
    segments = tuple(segment for part in parts for segment in part.summary.segments)
    summary = replace(parts[-1].summary, segments=segments, stages=())
    missing_time = _explain_missing_time(summary)
    if len(parts) == 1 and not missing_time:
        return parts[0].result
    result = parts[0].result
    if len(parts) > 1:
        labels = [f"run {part.run}" for part in parts]
        result = _merge_results([part.result for part in parts], labels, report_drift_across_parts(parts))
    if missing_time:
        verdict = merge_verdicts((result.verdict, Verdict.UNKNOWN))
        result = replace(result, verdict=verdict, reasons=(missing_time, *result.reasons))
    return replace(result, soak=summary, measured=_summarize_result(result, summary, parts))


def _explain_missing_time(summary: SoakSummary) -> str:
    if not summary.has_required_time:
        return f"the load was held for only {format_length(summary.loaded_s)} of {format_length(summary.required_s)}"
    return "the soak did not reach the end of its cool-down" if summary.is_resumable else ""


def _join_stages(parts: Sequence[SoakPart]) -> PhaseResult:
    """Each stage is judged by its own parts, so no drift spans two loads."""
    stages, results = [], []
    for planned in parts[0].summary.stages:
        stage_parts = [part for part in parts if part.summary.segments[0].stage == planned.share]
        if not stage_parts:
            stages.append(planned)
            continue
        result = _join_runs(stage_parts)
        stages.append(conclude_stage(result, [part.summary.stages[0] for part in stage_parts]))
        results.append(result)
    labels = [f"stage {stage.share}" for stage in stages if stage.verdict is not None]
    result = _merge_results(_drop_lower_load_notes(results), labels)
    segments = tuple(segment for part in parts for segment in part.summary.segments)
    required_s = parts[0].summary.required_s * len(stages)
    return replace(
        result,
        verdict=merge_verdicts(stage.verdict or Verdict.UNKNOWN for stage in stages),
        measured=_join_distinct((describe_stage_answer(stages), *_list_scopes(result, parts)), "; "),
        soak=SoakSummary(required_s, segments, parts[-1].summary.is_resumable, tuple(stages)),
    )


def _drop_lower_load_notes(results: Sequence[PhaseResult]) -> list[PhaseResult]:
    """A low stage is light on purpose. Only the highest one that passed says whether the answer rests on light load."""
    highest = next((result for result in reversed(results) if result.verdict is Verdict.PASS), None)
    remaining = []
    for result in results:
        if result is not highest:
            findings = tuple(finding for finding in result.findings if finding.code != Code.SOAK_LIGHT_LOAD)
            result = replace(result, findings=findings)
        remaining.append(result)
    return remaining


def _rank_missing_checks(result: PhaseResult) -> tuple[bool, int]:
    """The stage or part that checked the least says what the soak may claim to have checked (I12)."""
    is_too_short = result.has_finding(Code.SOAK_TOO_SHORT) or result.has_finding(Code.SOAK_STAGES_TOO_SHORT)
    return is_too_short, sum(finding.severity is Verdict.UNKNOWN for finding in result.findings)


def _merge_results(
    results: Sequence[PhaseResult], labels: Sequence[str], shared_findings: Iterable[Finding] = ()
) -> PhaseResult:
    """Merge results in time order. The labels, such as "run r1", mark what came from each."""
    findings = list(shared_findings)
    verdicts = [finding.severity for finding in findings]
    reasons: list[str] = []
    measurements: list[Measurement] = []
    events: list[TimelineEvent] = []
    for label, result in zip(labels, results, strict=True):
        verdicts.append(result.verdict)
        findings += [
            _label_finding(finding, label, results, is_last=result is results[-1]) for finding in result.findings
        ]
        reasons += [f"{label}: {reason}" for reason in result.reasons]
        measurements += [replace(entry, source=f"{entry.source}, in {label}") for entry in result.measurements]
        events += result.events
    summaries = [result.requests for result in results if result.requests is not None]
    longest = max(results, key=lambda result: result.soak.loaded_s if result.soak else 0.0)
    return replace(
        longest,
        verdict=merge_verdicts(verdicts),
        limit=max((longest, *results), key=_rank_missing_checks).limit,
        bottleneck=_join_distinct((result.bottleneck for result in results), "; "),
        confidence="",
        measurements=tuple(measurements),
        reasons=tuple(reasons),
        findings=sort_findings(dict.fromkeys(findings)),
        curve=(),
        requests=join_summaries(summaries) if summaries else None,
        events=limit_timeline(events),
    )


def _label_finding(finding: Finding, label: str, results: Sequence[PhaseResult], *, is_last: bool) -> Finding:
    """Name the finding's run or stage, unless every one has it."""
    if all(finding in other.findings for other in results):
        return finding
    # `load-stopped` would say that the latest run was stopped.
    code = Code.SOAK_PART_STOPPED if finding.code == Code.LOAD_STOPPED and not is_last else finding.code
    return replace(finding, text=f"{label}: {finding.text}", code=code)


def _summarize_result(result: PhaseResult, summary: SoakSummary, parts: Sequence[SoakPart]) -> str:
    if not summary.loaded_s:
        return "no load was held"
    text = f"{STABILITY_BY_VERDICT[result.verdict]} over {format_length(summary.loaded_s)}"
    if len(summary.segments) > 1:
        text += f" in {len(summary.segments)} parts"
    return _join_distinct((text, *_list_scopes(result, parts)), ", ")


def _list_scopes(result: PhaseResult, parts: Sequence[SoakPart]) -> list[str]:
    """What narrowed one part's verdict narrows the whole (I12)."""
    scopes = [_SCOPE_BY_FINDING.get(finding.code, "") for finding in result.findings]
    if result.requests is not None and result.requests.judged is RequestType.READS:
        scopes.append("judged on reads only")
    if any(part.summary.loaded_s and part.result.requests is None for part in parts):
        scopes.append(UNJUDGED_SCOPE)
    return scopes


def _join_distinct(texts: Iterable[str], separator: str) -> str:
    return separator.join(text for text in dict.fromkeys(texts) if text)


def join_summaries(summaries: Sequence[RequestSummary]) -> RequestSummary:
    """Join one or more summaries, in time order. Percentiles cannot be added up, so each is that of the worst run."""
    totals: dict[str, ServerRequests] = {}
    for summary in summaries:
        for requests in summary.servers:
            earlier = totals.get(requests.server)
            totals[requests.server] = requests if earlier is None else _add_requests(earlier, requests)
    # The verdict may speak of writes only if every run measured them (I12).
    has_only_writes = all(summary.judged is RequestType.WRITES for summary in summaries)
    return RequestSummary(
        objective=summaries[-1].objective,
        judged=RequestType.WRITES if has_only_writes else RequestType.READS,
        servers=tuple(totals.values()),
        periods=tuple(chain.from_iterable(summary.periods for summary in summaries)),
        windows=tuple(chain.from_iterable(summary.windows for summary in summaries)),
        latency=tuple(chain.from_iterable(summary.latency for summary in summaries)),
    )


def _add_requests(first: ServerRequests, second: ServerRequests) -> ServerRequests:
    measured = [requests for requests in (first, second) if requests.sent]
    return ServerRequests(
        server=first.server,
        sent=first.sent + second.sent,
        failed=first.failed + second.failed,
        slow=first.slow + second.slow,
        unknown=first.unknown + second.unknown,
        p50_s=_find_slowest([requests.p50_s for requests in measured]),
        p99_s=_find_slowest([requests.p99_s for requests in measured]),
    )


def _find_slowest(latencies_s: Sequence[float | None]) -> float | None:
    """None stands for no answer, which is slower than any latency."""
    return None if None in latencies_s else max(filter(None, latencies_s), default=None)
