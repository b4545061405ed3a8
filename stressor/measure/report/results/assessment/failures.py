"""The problems of the cluster that its runs observed, whether or not a requirement asks about them."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.results import STOP_FINDING, Finding, PhaseResult
from stressor.base.common.search_results import TrialOutcome
from stressor.base.common.soak_results import SoakStage
from stressor.base.common.units import try_parse_percent
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.model import ClusterFix
from stressor.measure.report.results.search.advice import LOWER_CEILING_CODE
from stressor.measure.report.results.search.phases import get_resource_name
from stressor.measure.workloads.base.search_result import BELOW_LOWEST_LEVEL
from stressor.measure.workloads.base.slowdown import SLOWDOWN_CODES
from stressor.measure.workloads.registry import SOAK_KINDS, WORKLOADS_BY_KIND

HALF = 0.5
SLOW_WRITES, _OVERLAY, _EVICTION = "slow-writes", "overlay-cost", "node-eviction-config"
_WRITE_CODES = ("idle-objective-missed", "objective-missed", "phase-objective-missed", "network-load-misses-objective")
_SPEED_PROBLEMS = {
    _OVERLAY: "The network between pods is much slower than that between their nodes",
    "kubelet-startup-slow": "In a burst, pods wait too long for their nodes (the kubelet)",
    "scheduler-startup-slow": "In a burst, pods wait too long for the scheduler",
    "fsync-rate-below-minimum": "A node's disk completes too few writes for etcd",
    "fsync-p99-above-limit": "A node's disk is too slow for etcd",
    "etcd-fsync-slowed": "Disk load on a node slows etcd down",
    "disk-shared-with-etcd": "Disk load on a node slows etcd down",
}
"""These are limits of speed, which only the user's own requirements make a reason for NOT READY."""
_PROBLEMS = {
    **_SPEED_PROBLEMS,
    **dict.fromkeys(SLOWDOWN_CODES, "Load on a node slows the API down"),
    **dict.fromkeys(("node-out-of-memory", "capacity-out-of-memory"), "A node ran out of memory"),
    **dict.fromkeys(("control-plane-oom-kill", "cgroup-oom-kill"), "A program was killed for lack of memory"),
    **dict.fromkeys(("api-outage", "apiserver-not-ready"), "An API server stopped answering for a time"),
    **dict.fromkeys(("apiserver-restarted", "node-program-restarted"), "A part of Kubernetes restarted under load"),
    SLOW_WRITES: "Changes to the cluster fail or take too long",
    _EVICTION: "Nodes are not set up to survive a lack of memory",
    "soak-cpu-low": "Under a combined load, pods get less CPU than they ask for",
    "soak-api-saturated": "Under a combined load, the API cannot keep up with its requests",
    "memory-leak": "A program's memory keeps growing under a steady load",
    "pod-leftovers-growing": "Ended pods leave more and more behind on their nodes",
    "latency-drift": "The cluster gets slower and slower under a steady load",
    "etcd-leader-changed": "etcd, the cluster's database, lost its leader under load",
    "node-not-ready": "A node stopped working under load",
    "health-check-missed": "A service failed its health check under load",
}
_NOTED_CODES = {*SLOWDOWN_CODES, "apiserver-not-ready", "cgroup-oom-kill", "soak-cpu-low"}
"""With advice, these are problems of the cluster even where they do not fail their phase."""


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
            is_listed_stop = finding.code in (STOP_FINDING, LOWER_CEILING_CODE) and run in stopped_runs
            is_listed_by_preflight = finding.code == _EVICTION and evidence.facts is not None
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
    return finding.severity is Verdict.FAIL or (finding.code in _NOTED_CODES and bool(finding.advice))


def _list_cluster_findings(phase: PhaseResult) -> list[Finding]:
    findings = list(filter(_is_cluster_problem, phase.findings))
    # A phase can fail without a finding, and no failure may be left out (I12).
    has_cause = any(finding.severity is Verdict.FAIL and finding.code != _EVICTION for finding in findings)
    if phase.verdict is Verdict.FAIL and not has_cause:
        advice = "read the phase in `stressor report --verbose`"
        findings.append(Finding(Verdict.FAIL, phase.bottleneck or phase.first_cause, advice, "phase-failed"))
    return findings


def _build_fix(run: str, phase: PhaseResult, finding: Finding) -> ClusterFix:
    code = _classify_finding(phase, finding)
    test = "sustained load" if phase.kind in SOAK_KINDS else f"the test '{get_resource_name(phase.kind)}'"
    problem, evidence = _PROBLEMS.get(code, f"The cluster failed under {test}"), finding.text
    if code == "kubelet-startup-slow" and phase.burst and phase.burst.scheduler.verdict is Verdict.PASS:
        problem, evidence = f"{problem}, not for the scheduler", f"{evidence}; {phase.measured}"
    # Whatever is not known to be only a limit of speed rules out READY (I11).
    is_slow_disk = code == BELOW_LOWEST_LEVEL and is_disk_load(phase)
    is_blocking = finding.severity is Verdict.FAIL and code not in _SPEED_PROBLEMS and not is_slow_disk
    # A stage that does not pass ends the soak, so every failure belongs to the one stage that failed.
    failed = [stage for stage in phase.stages if stage.verdict is Verdict.FAIL]
    if failed and finding.severity is Verdict.FAIL:
        problem += f", at {failed[0].share} of capacity"
        is_blocking = get_share(failed[0]) <= HALF
    return ClusterFix(code, f"{problem}.", f"{phase.phase}: {evidence}", finding.advice, is_blocking, run)


def _classify_finding(phase: PhaseResult, finding: Finding) -> str:
    search = phase.search
    if finding.code == BELOW_LOWEST_LEVEL and search and not is_disk_load(phase):
        has_slow_writes = any(trial.outcome is TrialOutcome.MISSED and trial.missed for trial in search.trials)
        return SLOW_WRITES if has_slow_writes else finding.code
    if finding.code.startswith("overlay-cause-"):
        return _OVERLAY
    return SLOW_WRITES if finding.code in _WRITE_CODES else finding.code
