"""Report what broke during a phase, even if its kind took that only for a limit or for an invalid step."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.model.outcomes import Termination, Verdict
from stressor.measure.workloads.base.analysis import PhaseEvidence, sort_findings
from stressor.measure.workloads.base.readiness import find_restarted_servers, report_readiness_outages

_TERMINATIONS = {
    Termination.MEMORY_EVICTION: Finding(
        Verdict.FAIL,
        "was evicted because the node was low on memory",
        "schedule less on this node, or give it more memory",
        code=Code.NODE_OUT_OF_MEMORY,
    ),
    # The API does not say whether these were at the pod's own limits, so a fault of the node is not ruled out.
    Termination.OOM_KILL: Finding(
        Verdict.UNKNOWN,
        "was OOM-killed, at its own memory limit or the node's",
        "to find out which, run `journalctl -k` on the node",
        code="load-oom-killed",
    ),
    Termination.OTHER_EVICTION: Finding(
        Verdict.UNKNOWN, "was evicted", "check the node's events with `kubectl describe node`", code="load-evicted"
    ),
}


def add_faults(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """Add the faults that the kind has not reported. They count in an assessment, and leave the phase's verdict."""
    reported = {finding.code for finding in result.findings}
    if reported & {Code.NODE_OUT_OF_MEMORY, Code.CGROUP_OOM_KILL}:
        reported.add(_TERMINATIONS[Termination.OOM_KILL].code)  # The kernel's log has said which limit it was.
    faults = (*report_readiness_outages(phase), *report_api_restarts(phase), *_report_terminations(phase))
    added = [finding for finding in faults if finding.code not in reported]
    return replace(result, findings=sort_findings((*result.findings, *added))) if added else result


def report_api_restarts(phase: PhaseEvidence) -> Iterator[Finding]:
    if servers := find_restarted_servers(phase):
        text = f"API servers were restarted: {', '.join(sorted(servers))}"
        advice = "to find the cause, run `kubectl logs --previous`"
        yield Finding(Verdict.FAIL, text, advice, code=Code.APISERVER_RESTARTED)


def _report_terminations(phase: PhaseEvidence) -> Iterator[Finding]:
    for step in phase.steps:
        for result in step.results:
            if result.termination is not None:
                template = _TERMINATIONS[result.termination]
                yield replace(template, text=f"step {step.index}: the load on {result.node} {template.text}")
