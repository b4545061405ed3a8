"""The headline of a capacity run: a line per resource, what limited each, and the idle checks."""

from collections.abc import Sequence
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.request_results import RequestType
from stressor.base.common.results import NOT_RUN, Capacity, PhaseResult
from stressor.base.common.search_results import SearchSummary, TrialOutcome, TrialPurpose
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_amount, format_duration, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_objective
from stressor.measure.registry import SOAK_KINDS, WORKLOADS_BY_KIND
from stressor.measure.report.model import CapacityLine, Fix, RunReport
from stressor.measure.report.results.capacity import build_capacity_line, name_shared_resources, select_fixes
from stressor.measure.report.results.search.advice import GO_HIGHER_CODES
from stressor.measure.report.results.search.bottleneck import FSYNC_GUIDELINE, describe_idle_fsyncs
from stressor.measure.report.results.search.phases import get_resource_name
from stressor.measure.report.results.search.text import (
    describe_confirmation,
    describe_scope,
    describe_search_end,
    describe_start_times,
    describe_unconfirmed,
    format_answer,
    is_ended_by_disturbance,
    list_answer_caveats,
)
from stressor.measure.report.results.signal_text import describe_breach
from stressor.measure.workloads.base import disk_job
from stressor.measure.workloads.disk.search import SYNC_MEAN, SYNC_P99

NOT_MEASURED = "not measured"
_THROUGHPUT_UNIT = "Gbit/s"


def build_resource_lines(report: RunReport, *, is_short: bool) -> tuple[CapacityLine, ...]:
    """List every resource, also those without an answer (I12)."""
    lines: list[CapacityLine] = []
    for phase in report.all_phases:
        line = build_resource_line(phase, is_short=is_short)
        # The summary says once how to go higher, and its title says why this run was stopped.
        has_shown_command = is_short and any(other.command for other in lines)
        has_shown_cause = is_short and _is_explained_by_stop(phase) and phase in report.phases
        command, evidence = "" if has_shown_command else line.command, "" if has_shown_cause else line.evidence
        lines.append(replace(line, evidence=evidence, command=command, note=_describe_etcd_disk(phase.kind, report)))
    for entry in report.unmeasured:
        resource, note = get_resource_name(entry.kind), _describe_etcd_disk(entry.kind, report)
        lines.append(
            CapacityLine(entry.name, resource, Verdict.UNKNOWN, NOT_MEASURED, entry.reason, "", entry.command, note)
        )
    return name_shared_resources(lines)


def _describe_etcd_disk(kind: str, report: RunReport) -> str:
    workload = WORKLOADS_BY_KIND.get(kind)
    return describe_idle_fsyncs(report.idle_fsyncs) if workload and workload.touches_storage and workload.search else ""


def _is_explained_by_stop(phase: PhaseResult) -> bool:
    return phase.first_failure is not None and phase.first_failure.code == Code.LOAD_STOPPED


def build_resource_line(phase: PhaseResult, *, is_short: bool = False) -> CapacityLine:
    """Only a search that passed shows a number as its answer."""
    capacity, search = phase.capacity, phase.search
    if phase.is_pending:
        return CapacityLine(phase.phase, get_resource_name(phase.kind), phase.verdict, NOT_RUN, "")
    if capacity is None or search is None:
        return _build_line_without_search(phase)
    if phase.verdict is Verdict.PASS:
        clauses = [
            describe_scope(capacity, search),
            describe_search_end(capacity, search),
            describe_start_times(search),
        ]
        evidence = ""
        if is_short:
            # Leave out the confirmation's counts, but nothing that weakens the answer (I12).
            clauses += [*list_answer_caveats(search), *_list_finding_caveats(phase)]
        else:
            evidence = "; ".join((describe_confirmation(capacity, search), *_list_finding_caveats(phase)))
        amount, detail = format_answer(capacity), "; ".join(filter(None, clauses))
        command = next((finding.command for finding in phase.findings if finding.code in GO_HIGHER_CODES), "")
        return CapacityLine(phase.phase, capacity.resource, phase.verdict, amount, detail, evidence, command)
    unconfirmed = describe_unconfirmed(capacity, search)
    if capacity.carried is not None:
        unconfirmed = f"{format_amount(capacity.carried, capacity.unit)} held {search.confirmed_s:.0f} s"
    detail = "; ".join(filter(None, (_describe_syncs(phase), unconfirmed)))
    return CapacityLine(phase.phase, capacity.resource, phase.verdict, "no answer", detail, phase.first_cause)


def _list_finding_caveats(phase: PhaseResult) -> list[str]:
    """Notes appear only with --verbose, but these weaken the answer itself."""
    codes = {finding.code for finding in phase.findings}
    search = phase.search
    # A fast node is full within a minute. That weakens nothing but the claim about the API.
    is_fill = search is not None and search.start_times is not None
    few_requests = "too short to prove the API's objective" if is_fill else "too few requests"
    caveats = [few_requests] if Code.CAPACITY_REQUESTS_FEW in codes else []
    return caveats + [finding.advice for finding in phase.findings if finding.code == Code.CAPACITY_HIGHER_RATE_BLOCKED]


def _describe_syncs(phase: PhaseResult) -> str:
    """Give what a disk search without an answer did measure. fio is paced, so the rate follows from the latency."""
    values = {measurement.name: measurement.value for measurement in phase.measurements}
    mean_s, p99_s = values.get(SYNC_MEAN), values.get(SYNC_P99)
    if not mean_s or p99_s is None:
        return ""
    rate = format_number(disk_job.estimate_commits_per_s(mean_s), 3)
    return (
        f"a mean sync takes {format_duration(mean_s)}, which allows one writer {rate} syncs/s; "
        f"p99 {format_duration(p99_s)} (etcd's {FSYNC_GUIDELINE})"
    )


def _build_line_without_search(phase: PhaseResult) -> CapacityLine:
    line, capacity = build_capacity_line(phase), phase.capacity
    if capacity is None:
        return replace(line, detail="") if phase.verdict is Verdict.PASS else line
    if throughput := _get_throughput(phase):
        # The load took all the throughput that it could get, so this is no lower bound.
        return replace(line, amount=format_amount(throughput, capacity.unit), detail=capacity.scope)
    return line


def _get_throughput(phase: PhaseResult) -> float | None:
    """A slow overlay fails its phase, but its throughput is an answer."""
    if phase.verdict is Verdict.UNKNOWN or phase.capacity is None or phase.capacity.unit != _THROUGHPUT_UNIT:
        return None
    return phase.capacity.carried


def describe_limit(phase: PhaseResult, *, with_level: bool = True) -> str:
    """Say what happened at the level that ended a search with an answer; "" if that was its ceiling."""
    capacity, search = phase.capacity, phase.search
    if capacity is None or search is None or phase.verdict is not Verdict.PASS or not capacity.limited_by:
        return ""
    if is_ended_by_disturbance(capacity, search):
        return ""  # It is no limit of this resource (I12).
    subject = capacity.resource
    if with_level and capacity.exceeded is not None:
        subject += f" at {format_amount(capacity.exceeded, capacity.unit)}"
    if search.component:
        subject += f", limited by {search.component}"
    return f"{subject}: {capacity.limited_by}"


def _list_searches(phases: Sequence[PhaseResult]) -> list[tuple[Capacity, SearchSummary]]:
    return [(phase.capacity, phase.capacity.search) for phase in phases if phase.capacity and phase.capacity.search]


def describe_search_objective(phases: Sequence[PhaseResult]) -> str:
    """Name the objective of most searches, and then the resources that have another."""
    resources_by_objective: dict[str, list[str]] = {}
    for capacity, search in _list_searches(phases):
        objective = format_objective(search.objective, search.judged)
        resources_by_objective.setdefault(objective, []).append(capacity.resource)
    clauses: list[str] = []
    for objective, resources in sorted(resources_by_objective.items(), key=lambda entry: -len(entry[1])):
        clauses.append(f"{format_name_list(resources)}: {objective}" if clauses else objective)
    return "; ".join(clauses)


def describe_measured_resources(report: RunReport) -> str:
    phases = report.all_phases
    resources = [phase for phase in phases if phase.kind not in SOAK_KINDS]
    measured = sum(phase.verdict is Verdict.PASS or bool(_get_throughput(phase)) for phase in resources)
    total = len(resources) + len(report.unmeasured)
    title = f"{measured} of {total} {'resource' if total == 1 else 'resources'} measured"
    for verdict, state in ((Verdict.FAIL, "failed"), (Verdict.UNKNOWN, "gave no answer")):
        if count := sum(phase.verdict is verdict for phase in phases):
            title += f"; {count} {'phase' if count == 1 else 'phases'} {state}"
    return title


def describe_expected_misses(phases: Sequence[PhaseResult]) -> str:
    missed = 0
    for phase in phases:
        if phase.requests is not None:
            missed += sum(period.missed for period in phase.requests.expected_periods)
    if not missed:
        return ""
    return f"{missed:,} {'request' if missed == 1 else 'requests'} missed under the trials' load, as a search expects"


def describe_idle_checks(phases: Sequence[PhaseResult], *, only_problems: bool) -> str:
    """Claim a healthy idle cluster only where it was checked (I12)."""
    resources_by_problem: dict[str, list[str]] = {}
    searches = [(capacity, search) for capacity, search in _list_searches(phases) if search.trials]
    for capacity, search in searches:
        if problem := _find_idle_problem(search):
            resources_by_problem.setdefault(problem, []).append(capacity.resource)
    if not resources_by_problem:
        return "met the objective at every check" if searches and not only_problems else ""
    clauses = [f"{problem} {format_name_list(resources)}" for problem, resources in resources_by_problem.items()]
    if sum(map(len, resources_by_problem.values())) < len(searches):
        clauses.append("met the objective at the other checks")
    return "; ".join(clauses)


def _find_idle_problem(search: SearchSummary) -> str:
    for purpose, when in ((TrialPurpose.IDLE_BEFORE, "before"), (TrialPurpose.IDLE_AFTER, "after")):
        checks = [trial for trial in search.trials if trial.purpose is purpose]
        if not checks:
            # An answer stands without a check after it only if the search had no miss.
            return "" if purpose is TrialPurpose.IDLE_AFTER and search.ended_by else f"not checked {when}"
        if checks[-1].outcome is TrialOutcome.MISSED:
            return f"MISSED the objective {when}"
        if not checks[-1].is_good:
            return f"could not be judged {when}"
    return ""


def select_search_fixes(phases: Sequence[PhaseResult], breach_fixes: Sequence[Fix]) -> tuple[Fix, ...]:
    """Keep the advice about a breach first. A resource's line already says what its problem is."""
    advisable = list_advisable_phases(phases)
    shown_problems = set()
    for phase in advisable:
        if phase.verdict is not Verdict.PASS and not _get_throughput(phase):
            shown_problems.add(phase.first_cause)
        shown_problems.update(
            f.text for f in phase.findings if f.code in (Code.CAPACITY_LOWER_CEILING, Code.CAPACITY_NO_ANSWER)
        )
    fixes = []
    for fix in select_fixes(advisable, breach_fixes):
        fixes.append(replace(fix, problem="") if fix.action and fix.problem in shown_problems else fix)
    return tuple(fixes)


def list_advisable_phases(phases: Sequence[PhaseResult]) -> list[PhaseResult]:
    """Leave out the answers that were judged on reads: they say nothing about what writes need."""
    advisable = []
    for phase in phases:
        search = phase.search
        if search is None or search.judged is RequestType.WRITES or phase.verdict is not Verdict.PASS:
            advisable.append(phase)
    return advisable


def describe_stopped_level(report: RunReport, *, with_unconfirmed: bool = True) -> str:
    """Describe a breach during a search, with the load at which it happened; "" for any other end."""
    breach = report.breach
    if report.stop is None or breach is None or not report.steps:
        return ""
    for capacity, search in _list_searches([phase for phase in report.phases if phase.was_stopped]):
        if search.last_load is None or search.ended_by is not None:
            continue
        cause = describe_breach(breach, report.stop.slow_fsync)
        stopped = f"STOPPED at {format_amount(search.last_load, capacity.unit)}: {cause}."
        if with_unconfirmed and (unconfirmed := describe_unconfirmed(capacity, search)):
            stopped += f" {unconfirmed}."
        return stopped
    return ""
