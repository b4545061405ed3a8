"""Judge whether a cluster is ready: it met every requirement, and nothing was seen that blocks.

`evidence` says what still counts of several runs, `observations` lists all that they saw, and `rules` has the
requirements. Every observation that blocks reaches a row, so the worst row is the verdict.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.base.common.codes import Code, Trait, get_finding_kind
from stressor.base.common.need import NeedLoad
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.measure.report.model import ClusterFacts, ClusterTopic, IdleFsyncFact, Requirements, RunReport
from stressor.measure.report.results.assessment import rules
from stressor.measure.report.results.assessment.commands import Commands
from stressor.measure.report.results.assessment.etcd_disk import evaluate_disks
from stressor.measure.report.results.assessment.evidence import Evidence, select_evidence
from stressor.measure.report.results.assessment.hold import HOLD_CODE, TRAFFIC_FAULTS, Hold, choose_hold
from stressor.measure.report.results.assessment.model import (
    PUBLISHED_CODES,
    USER_SOURCE,
    Answer,
    Assessment,
    ClusterFix,
    Readiness,
    RequirementRow,
    Rule,
    Status,
)
from stressor.measure.report.results.assessment.need_rules import NEED_CODES, describe_need
from stressor.measure.report.results.assessment.observations import Observation
from stressor.measure.report.results.assessment.scope import describe_scope
from stressor.measure.report.results.headline import describe_cause
from stressor.measure.report.results.search.bottleneck import find_cluster_limit
from stressor.measure.report.results.signal_text import describe_breached_component

_VERDICTS = {
    Status.NOT_MET: (Readiness.NOT_READY, ExitCode.FAILED),
    Status.NOT_MEASURED: (Readiness.CANNOT_TELL, ExitCode.INCONCLUSIVE),
    Status.ACCEPTED: (Readiness.READY, ExitCode.PASS),
    Status.MET: (Readiness.READY, ExitCode.PASS),
}
_EXPLAINS: Mapping[str, Collection[str]] = {
    "etcd-disk": ("api", "pod-starts", "burst", HOLD_CODE),
    Code.SLOW_WRITES: ("api", "pod-starts", HOLD_CODE),
    Code.NEED_POD_ADDRESSES: ("pods", HOLD_CODE),
    Code.NEED_SLOW_READS: ("api", HOLD_CODE),
    Code.NEED_MARGIN: (HOLD_CODE,),
    **dict.fromkeys(TRAFFIC_FAULTS, ("network", "health", HOLD_CODE)),
    Code.NODE_NOT_READY: ("pods", "burst", "health", HOLD_CODE),
    "node-pressure": ("pods", "burst"),
    "pod-addresses-exhausted": ("pods", "burst", HOLD_CODE),
}
"""A fault, and the parts of the need that it can make a cluster miss."""


def assess_runs(
    reports: Sequence[RunReport],
    requirements: Requirements,
    *,
    requirements_file: str = "",
    live_runs: Collection[str] = (),
    damaged: Mapping[str, str] = frozendict(),
) -> Assessment:
    """Assess one or more runs, in any order. Raises ConfigError if they are of different clusters.

    `damaged` says what is wrong with the journal of a run.
    """
    evidence = select_evidence(reports, requirements)
    commands = Commands.from_runs(evidence.reports, requirements_file)
    ended = [report for report in evidence.stopped if report.run not in live_runs]
    run_rules = [_build_stop_rule(report, is_live=report.run in live_runs) for report in evidence.stopped]
    run_rules += _list_damage_rules(evidence, damaged, commands)
    assessment = _judge(evidence, commands, run_rules)
    if any(report.has_unproven_load and report.verified_unix_s is None for report in ended):
        assessment = replace(assessment, sentence="A test's load is not proven dead, and must be stopped first.")
    elif len(ended) < len(evidence.stopped):
        known = f" Already known: {assessment.sentence}" if assessment.verdict is Readiness.NOT_READY else ""
        assessment = replace(assessment, sentence=f"A test is still running.{known}")
    return replace(assessment, exit_code=_find_stop_code(ended) or assessment.exit_code)


def assess_idle_cluster(
    cluster: str,
    facts: ClusterFacts,
    fsyncs: tuple[IdleFsyncFact, ...],
    requirements: Requirements,
    *,
    is_managed: bool,
    options: RunOptions,
) -> Assessment:
    """Say what is known before any load. That is never READY, whatever the requirements accept."""
    findings = tuple(("", finding) for finding in facts.findings)
    evidence = Evidence(cluster, facts, findings, (("", fsyncs),), is_managed, requirements=requirements)
    assessment = _judge(evidence, Commands((), options), ())
    if assessment.verdict is Readiness.NOT_READY:
        return assessment
    sentence = "Nothing is known to be not met, and only load can show the rest."
    return replace(assessment, verdict=Readiness.CANNOT_TELL, exit_code=ExitCode.INCONCLUSIVE, sentence=sentence)


def _judge(evidence: Evidence, commands: Commands, run_rules: Sequence[Rule]) -> Assessment:
    observations = [*evidence.list_observations(), *_observe_marginal_disks(evidence)]
    accept = {code: reason for code, reason in evidence.requirements.accept.items() if _can_accept(code)}
    faults = [entry for entry in observations if entry.status is not Status.MET]
    blocking = [entry for entry in faults if not _find_accept_reason(entry, accept)]
    hold = choose_hold(evidence, blocking)
    rows, fixes = [], []
    for rule in (*run_rules, *rules.list_rules(evidence, hold, observations, blocking)):
        answer = rule.answer
        code, is_accepted = str(rule.code), _is_accepted(rule, answer, accept)
        status = Status.ACCEPTED if is_accepted else answer.status
        command = commands.add_options(answer.command) if status is Status.NOT_MEASURED else ""
        rows.append(
            RequirementRow(code, rule.title, rule.needed, answer.found, status, rule.source, answer.run, command)
        )
        if answer.status is Status.NOT_MET and rule.problem:
            check = commands.add_options(answer.command or commands.build_rerun(answer.run))
            fix = ClusterFix(code, f"{rule.problem}.", answer.evidence, answer.remedy, True, answer.run, check)
            fixes.append(replace(fix, is_blocking=False, accepted=accept[rule.code]) if is_accepted else fix)
    for observation in observations:
        if not observation.is_remark:
            fixes.append(_build_fix(observation, commands, _find_accept_reason(observation, accept)))
    rows += _list_observation_rows(evidence, blocking, commands)
    rows.sort(key=lambda row: (not _is_need(row), list(Status).index(row.status)))
    worst = min(rows, key=lambda row: list(Status).index(row.status))
    fixes = _sort_fixes(_merge_fixes(fixes), rows, blocking)
    applied = {row.code for row in rows if row.status is Status.ACCEPTED} | {entry.code for entry in observations}
    verdict, exit_code = _VERDICTS[worst.status]
    return Assessment(
        verdict,
        exit_code,
        _describe_verdict(evidence, hold, worst, rows, fixes),
        " ".join(describe_scope(evidence, hold, fixes)),
        evidence.cluster,
        tuple(report.run for report in reversed(evidence.reports)),
        tuple(rows),
        tuple(fixes),
        evidence.changes,
        tuple(dict.fromkeys(_list_remarks(evidence, observations))),
        tuple(f"{code}: {reason}" for code, reason in accept.items() if code in applied),
        describe_need(evidence.need, hold) if verdict is Readiness.READY else "",
    )


def _is_need(row: RequirementRow) -> bool:
    return row.source == USER_SOURCE or row.code in NEED_CODES


def _can_accept(code: str) -> bool:
    return Trait.FINAL not in get_finding_kind(code).traits


def _is_accepted(rule: Rule, answer: Answer, accept: Mapping[str, str]) -> bool:
    if answer.status is Status.MET or rule.code not in PUBLISHED_CODES:
        return False
    return rule.code in accept or (bool(answer.causes) and accept.keys() >= set(answer.causes))


def _find_accept_reason(observation: Observation, accept: Mapping[str, str]) -> str:
    """A requirement that is accepted covers its own subject. It covers no outage that also made the cluster miss it."""
    subjects = {Code.SLOW_WRITES: "writes", Code.MEMORY_GROWTH_UNDECIDED: "leaks"}
    requirement = subjects.get(observation.code) or observation.topic or ""
    return accept.get(observation.code) or (accept.get(requirement, "") if requirement in PUBLISHED_CODES else "")


def _observe_marginal_disks(evidence: Evidence) -> Iterator[Observation]:
    run, disks = rules.find_etcd_disks(evidence)
    marginal = [disk for disk in disks if disk.is_marginal and disk.status is Status.MET]
    if marginal:
        answer, code = evaluate_disks(marginal, run), Code.ETCD_DISK_MARGINAL
        problem = get_finding_kind(code).problem
        yield Observation(
            code, Status.MET, False, problem, answer.evidence, answer.remedy, run, topic=ClusterTopic.OTHER
        )


def _build_fix(observation: Observation, commands: Commands, accepted: str) -> ClusterFix:
    is_blocking = observation.status is not Status.MET and not accepted
    texts = (f"{observation.problem}.", observation.evidence, observation.remedy)
    return ClusterFix(
        observation.code, *texts, is_blocking, observation.run, commands.choose_check(observation), accepted
    )


def _merge_fixes(fixes: Sequence[ClusterFix]) -> list[ClusterFix]:
    merged: dict[tuple[str, str, bool], ClusterFix] = {}
    for fix in fixes:
        first = merged.setdefault((fix.code, fix.problem, fix.is_blocking), fix)
        evidence = first.evidence if fix.evidence in first.evidence else f"{first.evidence}; {fix.evidence}"
        remedy = first.remedy if fix.remedy in first.remedy else "; ".join(filter(None, (first.remedy, fix.remedy)))
        merged[fix.code, fix.problem, fix.is_blocking] = replace(first, evidence=evidence, remedy=remedy)
    return list(merged.values())


def _sort_fixes(
    fixes: list[ClusterFix], rows: Sequence[RequirementRow], blocking: Sequence[Observation]
) -> list[ClusterFix]:
    """The need comes first, after any fault that explains why a part of it was missed."""
    missed = {row.code for row in rows if _is_need(row) and row.status is Status.NOT_MET}
    doubts = {entry.code for entry in blocking} - {entry.code for entry in blocking if entry.status is Status.NOT_MET}
    # A setting is a risk, and comes after what is broken now.
    settings = {entry.code for entry in blocking if entry.topic not in (None, ClusterTopic.OTHER)}

    def rank_fix(fix: ClusterFix) -> tuple[bool, ...]:
        explains = not missed.isdisjoint(_EXPLAINS.get(fix.code, ()))
        order = (fix.is_blocking and fix.code not in doubts, explains, fix.is_blocking, fix.code in missed)
        # A disk that is too slow at rest also explains a stop, and a node that is down its unready pods.
        causes = (fix.code == "etcd-disk", fix.code == "completed", fix.code == Code.NODE_NOT_READY)
        # A margin says only where the load ended, so any fault beside it is the cause.
        return (
            *order,
            *causes,
            fix.code != Code.NEED_MARGIN,
            fix.code != "pod-startup",
            fix.code not in settings,
            not fix.accepted,
        )

    return sorted(fixes, key=rank_fix, reverse=True)


def _list_observation_rows(
    evidence: Evidence, blocking: Sequence[Observation], commands: Commands
) -> Iterator[RequirementRow]:
    """Give a row to every observation that blocks, whether or not a requirement asks about it."""
    idle = [entry for entry in blocking if entry.topic is not None]
    loaded = [entry for entry in blocking if entry.topic is None]
    has_checks = evidence.facts is not None and bool(evidence.facts.checks)
    for code, title, entries, is_checked in (
        ("idle-health", "Nothing is wrong without load", idle, has_checks),
        ("failures", "Nothing fails under load", loaded, any(phase.has_run for phase in evidence.phases)),
    ):
        faults = [entry for entry in entries if entry.status is Status.NOT_MET]
        if entries:
            worst = faults or entries
            found = " ".join(dict.fromkeys(f"{entry.problem}." for entry in worst))
            command = "" if faults else commands.choose_check(worst[0])
            yield RequirementRow(code, title, "no fault", found, worst[0].status, "", worst[0].run, command)
        elif is_checked:
            yield RequirementRow(code, title, "no fault", "none that blocks", Status.MET, "", evidence.newest_run)


def _build_stop_rule(report: RunReport, *, is_live: bool) -> Rule:
    """Only a breach shows a fault of the cluster. Any other stop leaves the question open."""
    breach, problem = report.breach, ""
    if breach is not None and not breach.stale:
        component, advice = describe_breached_component(breach)
        problem = f"A test had to be stopped to protect {component}"
        answer = Answer(Status.NOT_MET, "a safety limit stopped one", report.run, "", describe_cause(report), advice)
    elif is_live:
        answer = Answer(Status.NOT_MEASURED, "a test is still running", report.run, f"stressor watch {report.run}")
    else:
        answer = Answer(Status.NOT_MEASURED, "a test was stopped, or has not finished", report.run, report.next_command)
    return Rule("completed", "The tests ran to their end", "all", "", problem, answer)


def _list_damage_rules(evidence: Evidence, damaged: Mapping[str, str], commands: Commands) -> Iterator[Rule]:
    """What a lost or damaged part of a run saw is unknown (I11)."""
    runs = {report.run for report in evidence.reports}
    earlier = [report.continued.run for report in evidence.reports if report.continued]
    problems = {run: "its record is missing" for run in earlier if run not in runs} | dict(damaged)
    if problems:
        run, problem = next(iter(problems.items()))
        answer = Answer(Status.NOT_MEASURED, f"a run is incomplete: {problem}", run, commands.build_rerun(run))
        yield Rule(Code.RUN_INCOMPLETE, "Every run's record is whole", "all", "", "", answer)


def _find_stop_code(stopped: Sequence[RunReport]) -> int | None:
    """Nothing replaces the exit code that says load may still be running."""
    codes = [report.exit_code for report in stopped if report.exit_code not in (None, *COMPLETED_CODES)]
    return ExitCode.NOT_PROVEN_DEAD if ExitCode.NOT_PROVEN_DEAD in codes else next(iter(codes), None)


def _list_remarks(evidence: Evidence, observations: Sequence[Observation]) -> Iterator[str]:
    for phase in evidence.phases:
        yield from (f"{phase.result.phase}: {reason}" for reason in phase.result.reasons)
    for observation in observations:
        if observation.is_remark:
            yield "; ".join(filter(None, (observation.evidence, observation.remedy)))


def _describe_verdict(
    evidence: Evidence,
    hold: Hold | None,
    worst: RequirementRow,
    rows: Sequence[RequirementRow],
    fixes: Sequence[ClusterFix],
) -> str:
    met = sum(row.status is Status.MET for row in rows)
    if worst.status is Status.NOT_MET:
        cause = fixes[0].problem if fixes and fixes[0].is_blocking else f"Not met: {worst.title} ({worst.found})."
        return f"{cause} The hold ended early: {hold.need.margin}." if hold and hold.need.margin else cause
    if worst.status is Status.NOT_MEASURED:
        found = worst.found.removesuffix(".")
        return f"'{worst.title}' was not measured ({found}); {met} of {len(rows)} requirements are met."
    count = f"All {met} requirements are met"
    if met < len(rows):
        count = f"{met} of {len(rows)} requirements are met, and the rest is accepted"
    if hold is not None:
        cpu, memory = evidence.need.get_in_use(NeedLoad.CPU), evidence.need.get_in_use(NeedLoad.MEMORY)
        count += f", with {cpu} CPU and {memory} memory in use on each worker"
    limit = find_cluster_limit([phase.result for phase in evidence.answers], ())
    if limit is None:
        return f"{count}."
    component = limit.component if limit.fsync_s is None else "etcd's disk"
    return f"{count}; at higher load, the cluster is limited by {component}."
