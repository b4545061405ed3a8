"""Judge the `objective` of a phase that is neither a soak nor a capacity search."""

from dataclasses import dataclass, replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.units import format_duration
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.windows import evaluate_server, pool_requests
from stressor.measure.workloads.base.analysis import PhaseEvidence, sort_findings
from stressor.measure.workloads.base.requests import summarize_requests

_ADVICE = "check etcd's fsyncs and the API servers' CPU in `stressor report -v`"


@dataclass(frozen=True, slots=True)
class ObjectiveCheck:
    """`failures` missed the objective under `load`. `gaps` say why it is not known to have held (I4)."""

    load: str
    failures: tuple[Finding, ...] = ()
    gaps: tuple[str, ...] = ()


def check_objective(
    phase: PhaseEvidence, load: str, advice: str = _ADVICE, *, code: str = Code.PHASE_OBJECTIVE_MISSED
) -> ObjectiveCheck:
    """Judge the probe's requests while the phase's steps held their load."""
    summary = summarize_requests(phase)
    if summary is None:
        return ObjectiveCheck(load, gaps=("the objective cannot be judged: the latency probe measured no request",))
    servers, objective = summary.servers, summary.objective
    # Servers that share the probe's rate count together, as in a search: alone, each has too few requests to allow
    # a single miss. But the others must not hide a server that was not measured (I4).
    if phase.is_probe_shared and len(servers) > 1 and all(server.sent for server in servers):
        servers = (pool_requests(servers),)
    failures, gaps = [], []
    for requests in servers:
        verdict = evaluate_server(requests, objective)
        if verdict is Verdict.FAIL:
            text = (
                f"under {load}, {requests.missed} of {requests.sent} {summary.judged} to {requests.server} "
                f"failed or took over {format_duration(objective.within_s)} (limit {100 * (1 - objective.share):.3g}%)"
            )
            failures.append(Finding(Verdict.FAIL, text, advice, code=code))
        elif verdict is Verdict.UNKNOWN:
            total = requests.sent + requests.unknown
            gaps.append(f"the probe measured only {requests.sent} of {total} {summary.judged} to {requests.server}")
    return ObjectiveCheck(load, tuple(failures), tuple(gaps))


def apply_objective(result: PhaseResult, check: ObjectiveCheck) -> PhaseResult:
    """Return the result, which passes only if the objective is known to have held."""
    result = replace(result, is_objective_judged=True)
    if check.failures:
        cause = f"the API missed the objective under {check.load}"
        findings = sort_findings((*check.failures, *result.findings))
        return replace(result, verdict=Verdict.FAIL, measured=cause, bottleneck=cause, findings=findings)
    if check.gaps:
        verdict = merge_verdicts((result.verdict, Verdict.UNKNOWN))
        return replace(result, verdict=verdict, reasons=(*check.gaps, *result.reasons))
    return result
