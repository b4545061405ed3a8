"""The problems of the cluster that its runs observed, whether or not a requirement asks about them."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.codes import Code, Trait, get_finding_kind
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.search_results import TrialOutcome
from stressor.base.common.soak_results import SoakStage
from stressor.base.common.units import try_parse_percent
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.model import ClusterFix
from stressor.measure.report.results.search.phases import get_resource_name
from stressor.measure.workloads.registry import SOAK_KINDS, WORKLOADS_BY_KIND

HALF = 0.5


def get_share(stage: SoakStage) -> float:
    return try_parse_percent(stage.share) or 0.0


def is_disk_load(phase: PhaseResult) -> bool:
    workload = WORKLOADS_BY_KIND.get(phase.kind)
    return workload is not None and workload.touches_storage and phase.kind not in SOAK_KINDS


def list_failures(evidence: Evidence) -> list[ClusterFix]:
    """Return one fix for each problem. Failures come before notes, and within each the newest first."""
    stopped_runs = {report.run for report in evidence.stopped}
    ranked = []
    for run, phase in evidence.phases:
        for finding in _list_cluster_findings(phase):
            is_listed_stop = finding.code in (Code.LOAD_STOPPED, Code.CAPACITY_LOWER_CEILING) and run in stopped_runs
            is_listed_by_preflight = finding.code == Code.NODE_EVICTION_CONFIG and evidence.facts is not None
            if not is_listed_stop and not is_listed_by_preflight:
                ranked.append((finding.severity is not Verdict.FAIL, _build_fix(run, phase, finding)))
    fixes: dict[tuple[str, bool], ClusterFix] = {}
    for _, fix in sorted(ranked, key=lambda entry: entry[0]):
        key = fix.problem, fix.is_blocking
        fixes[key] = replace(fixes[key], evidence=f"{fixes[key].evidence}; {fix.evidence}") if key in fixes else fix
    return list(fixes.values())


def list_remarks(evidence: Evidence) -> Iterator[str]:
    """Yield what weakens a measurement, or would improve it."""
    for _, phase in evidence.phases:
        yield from (f"{phase.phase}: {reason}" for reason in phase.reasons)
        for finding in phase.findings:
            if not _is_cluster_problem(finding) and (finding.advice or finding.severity is Verdict.UNKNOWN):
                yield f"{phase.phase}: {'; '.join(filter(None, (finding.text, finding.advice)))}"


def _is_cluster_problem(finding: Finding) -> bool:
    return finding.severity is Verdict.FAIL or (finding.has_trait(Trait.CLUSTER_PROBLEM) and bool(finding.advice))


def _list_cluster_findings(phase: PhaseResult) -> list[Finding]:
    findings = list(filter(_is_cluster_problem, phase.findings))
    # A phase can fail without a finding, and no failure may be left out (I12).
    has_cause = any(
        finding.severity is Verdict.FAIL and finding.code != Code.NODE_EVICTION_CONFIG for finding in findings
    )
    if phase.verdict is Verdict.FAIL and not has_cause:
        advice = "read the phase in `stressor report --verbose`"
        findings.append(Finding(Verdict.FAIL, phase.bottleneck or phase.first_cause, advice, "phase-failed"))
    return findings


def _build_fix(run: str, phase: PhaseResult, finding: Finding) -> ClusterFix:
    code = _classify_finding(phase, finding)
    test = "sustained load" if phase.kind in SOAK_KINDS else f"the test '{get_resource_name(phase.kind)}'"
    kind = get_finding_kind(code)
    problem, evidence = kind.problem or f"The cluster failed under {test}", finding.text
    if code == Code.KUBELET_STARTUP_SLOW and phase.burst and phase.burst.scheduler.verdict is Verdict.PASS:
        problem, evidence = f"{problem}, not for the scheduler", f"{evidence}; {phase.measured}"
    # Whatever is not known to be only a limit of speed rules out READY (I11).
    is_slow_disk = code == Code.CAPACITY_BELOW_LOWEST_LEVEL and is_disk_load(phase)
    is_blocking = finding.severity is Verdict.FAIL and Trait.SPEED_LIMIT not in kind.traits and not is_slow_disk
    # A stage that does not pass ends the soak, so every failure belongs to the one stage that failed.
    failed = [stage for stage in phase.stages if stage.verdict is Verdict.FAIL]
    if failed and finding.severity is Verdict.FAIL:
        problem += f", at {failed[0].share} of capacity"
        # A leak is no limit of capacity: it is often only in the last stage that enough of it has been seen.
        is_blocking = get_share(failed[0]) <= HALF or Trait.LEAK in kind.traits
    return ClusterFix(code, f"{problem}.", f"{phase.phase}: {evidence}", finding.advice, is_blocking, run)


def _classify_finding(phase: PhaseResult, finding: Finding) -> str:
    search = phase.search
    if finding.code == Code.CAPACITY_BELOW_LOWEST_LEVEL and search and not is_disk_load(phase):
        has_slow_writes = any(trial.outcome is TrialOutcome.MISSED and trial.missed for trial in search.trials)
        return Code.SLOW_WRITES if has_slow_writes else finding.code
    if finding.code.startswith("overlay-cause-"):
        return Code.OVERLAY_COST
    return Code.SLOW_WRITES if finding.has_trait(Trait.SLOW_WRITES) else finding.code
