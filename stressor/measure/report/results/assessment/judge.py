"""Judge from the reports of a cluster's runs whether it is ready."""

from collections.abc import Iterator, Sequence

from stressor.base.common.codes import Code
from stressor.base.common.soak_results import can_show_slow_leak
from stressor.base.common.text import format_name_list
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.model import ClusterTopic, Requirements, RunReport
from stressor.measure.report.replay.health_checks import describe_health_checks
from stressor.measure.report.results.assessment import rules
from stressor.measure.report.results.assessment.evidence import Evidence, select_evidence
from stressor.measure.report.results.assessment.failures import list_failures, list_remarks
from stressor.measure.report.results.assessment.model import (
    Answer,
    Assessment,
    ClusterFix,
    Readiness,
    RequirementRow,
    Status,
)
from stressor.measure.report.results.headline import describe_cause
from stressor.measure.report.results.search.bottleneck import find_cluster_limit
from stressor.measure.report.results.search.phases import get_resource_name
from stressor.measure.report.results.signal_text import describe_breached_component

_VERDICTS = {
    Status.NOT_MET: (Readiness.NOT_READY, ExitCode.FAILED),
    Status.NOT_MEASURED: (Readiness.CANNOT_TELL, ExitCode.INCONCLUSIVE),
    Status.MET: (Readiness.READY, ExitCode.PASS),
}


def assess_runs(reports: Sequence[RunReport], requirements: Requirements) -> Assessment:
    """Assess one or more runs, in any order. Raises ConfigError if they are of different clusters."""
    evidence = select_evidence(reports)
    failures = list_failures(evidence)
    blocking = [failure for failure in failures if failure.is_blocking]
    rows, fixes = [], []
    for rule in (*map(_build_stop_rule, evidence.stopped), *rules.list_rules(evidence, requirements, failures)):
        answer = rule.evaluate(evidence)
        texts = (rule.code, rule.title, rule.needed, answer.found)
        rows.append(RequirementRow(*texts, answer.status, rule.source, answer.run, answer.command))
        if answer.status is Status.NOT_MET and rule.problem:
            fixes.append(ClusterFix(rule.code, f"{rule.problem}.", answer.evidence, answer.remedy, True, answer.run))
        if rule.code == "half-load":
            fixes += blocking
    if blocking:
        found = " ".join(failure.problem for failure in blocking)
        rows.append(RequirementRow("failures", "Nothing fails under load", "no failure", found, Status.NOT_MET))
    fixes += _list_other_fixes(evidence, requirements, failures)
    # A disk that is too slow at rest also explains a stop, so it comes before that.
    fixes.sort(key=lambda fix: fix.code != "etcd-disk")
    rows.sort(key=lambda row: list(Status).index(row.status))
    verdict, exit_code = _VERDICTS[rows[0].status]
    return Assessment(
        verdict,
        _find_stop_code(evidence.stopped) or exit_code,
        _describe_verdict(evidence, rows, fixes),
        " ".join(_describe_scope(evidence, requirements, fixes)),
        evidence.reports[0].cluster,
        tuple(report.run for report in reversed(evidence.reports)),
        tuple(rows),
        tuple(fixes),
        evidence.changes,
        tuple(dict.fromkeys(list_remarks(evidence))),
    )


def _build_stop_rule(report: RunReport) -> rules.Rule:
    """Only a breach shows a fault of the cluster. Any other stop leaves the question open."""
    breach = report.breach
    if breach is None or breach.stale:
        found = "a test was stopped, or has not finished"
        answer, problem = Answer(Status.NOT_MEASURED, found, report.run, report.next_command), ""
    else:
        component, advice = describe_breached_component(breach)
        problem = f"A test had to be stopped to protect {component}"
        answer = Answer(Status.NOT_MET, "a safety limit stopped one", report.run, "", describe_cause(report), advice)
    return rules.Rule("completed", "The tests ran to their end", "all", "", problem, lambda _: answer)


def _find_stop_code(stopped: Sequence[RunReport]) -> int | None:
    """Nothing replaces the exit code that says load may still be running."""
    codes = [report.exit_code for report in stopped if report.exit_code not in (None, *COMPLETED_CODES)]
    return ExitCode.NOT_PROVEN_DEAD if ExitCode.NOT_PROVEN_DEAD in codes else next(iter(codes), None)


def _list_other_fixes(
    evidence: Evidence, requirements: Requirements, failures: Sequence[ClusterFix]
) -> list[ClusterFix]:
    """Return the problems that no requirement covers. What can cause an outage comes first."""
    fixes = list(_list_setting_fixes(evidence, ClusterTopic.SHARED_STORAGE))
    for run, fact in rules.list_health_checks(evidence):
        if fact.failed and fact.name not in requirements.health_checks:
            problem, remedy = f"The service {fact.name} failed health checks.", f"read the log of {fact.name}"
            fixes.append(ClusterFix("health", problem, describe_health_checks([fact]), remedy, run=run))
    fixes += [failure for failure in failures if not failure.is_blocking]
    return [*fixes, *_list_setting_fixes(evidence, ClusterTopic.STORAGE_CLASS, ClusterTopic.OVERCOMMIT)]


def _list_setting_fixes(evidence: Evidence, *topics: ClusterTopic) -> Iterator[ClusterFix]:
    for topic in topics:
        answer = rules.evaluate_setting(topic, evidence)
        if answer.status is Status.NOT_MET:
            yield ClusterFix(topic, f"{rules.SETTING_PROBLEMS[topic]}.", answer.evidence, answer.remedy, run=answer.run)


def _describe_verdict(evidence: Evidence, rows: Sequence[RequirementRow], fixes: Sequence[ClusterFix]) -> str:
    worst = rows[0]
    if any(report.has_unproven_load and report.verified_unix_s is None for report in evidence.stopped):
        return "A test's load is not proven dead, and must be stopped first."
    if worst.status is Status.NOT_MET:
        return fixes[0].problem if fixes and fixes[0].is_blocking else f"Not met: {worst.title} ({worst.found})."
    if worst.status is Status.NOT_MEASURED:
        met = sum(row.status is Status.MET for row in rows)
        return f"'{worst.title}' was not measured ({worst.found}); {met} of {len(rows)} requirements are met."
    limit = find_cluster_limit([phase.result for phase in evidence.phases], ())
    if limit is None:
        return f"All {len(rows)} requirements are met; the tests did not show one part that limits the cluster."
    component = limit.component if limit.fsync_s is None else "etcd's disk"
    return f"All {len(rows)} requirements are met; at higher load, the cluster is limited by {component}."


def _describe_scope(evidence: Evidence, requirements: Requirements, fixes: Sequence[ClusterFix]) -> Iterator[str]:
    """Name what the verdict does not cover (I12)."""
    optional = {
        "disk load": requirements.disk_iops is None,
        "a burst of pods": requirements.burst_pods is None,
        "the loss of a host (the nodes' hosts are not declared)": rules.has_undeclared_hypervisors(evidence)
        and not requirements.needs_declared_hypervisors,
    }
    if names := [name for name, is_left_out in optional.items() if is_left_out]:
        yield f"Not required: {', '.join(names)}."
    kinds = [entry.kind for report in evidence.reports for entry in report.unmeasured]
    kinds += [phase.kind for report in evidence.reports for phase in report.phases]
    answered = set()
    for _, phase in evidence.phases:
        if phase.verdict is not Verdict.UNKNOWN or (phase.stages and phase.stages[0].verdict is Verdict.PASS):
            answered.add(get_resource_name(phase.kind))
    if names := [name for name in dict.fromkeys(map(get_resource_name, kinds)) if name not in answered]:
        yield f"Tests without a result: {format_name_list(_TEST_NAMES.get(name, name) for name in names)}."
    if note := _describe_unchecked_leaks(evidence):
        yield note
    if len(requirements.pods) > 1:
        yield "Each size of pod was fitted alone."
    if count := sum(not fix.is_blocking for fix in fixes):
        yield f"Problems found that no requirement covers: {count}, listed among the fixes."


def _describe_unchecked_leaks(evidence: Evidence) -> str:
    subject = "Memory leaks"
    for _, phase in evidence.phases:
        if phase.soak is None or not phase.soak.loaded_s or phase.has_finding(Code.SOAK_TOO_SHORT):
            continue
        if not can_show_slow_leak(phase.soak.longest_s):
            subject = "Slow memory leaks"
        elif phase.has_finding(Code.MEMORY_TREND_UNKNOWN):
            return "Some programs were not checked for memory leaks, because their memory could not be read."
        elif phase.has_finding(Code.CONTROL_PLANE_NOT_WATCHED):
            return "The provider's control plane was not checked for memory leaks."
        else:
            return ""
    return f"{subject} were not checked: to check them, run staging-full with --for 8h."


_TEST_NAMES = {"Soak": "Sustained load", "Soak disk": "Sustained disk load", "Density": "Burst"}
