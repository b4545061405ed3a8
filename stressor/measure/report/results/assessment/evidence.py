"""What counts of several runs of one cluster: the newest measurement of each thing."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import NamedTuple

from stressor.base.common.codes import Trait
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.units import format_amount, format_number
from stressor.base.errors import COMPLETED_CODES, ConfigError
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.model import ClusterFacts, RunReport
from stressor.measure.report.results.search.phases import get_resource_name


class RunPhase(NamedTuple):
    run: str
    result: PhaseResult


@dataclass(frozen=True, slots=True)
class Evidence:
    """`reports` and `phases` are sorted newest first. `facts` are the newest, and come from `facts_run`.

    `stopped` are the runs that did not complete, and that no other run resumes.
    """

    reports: tuple[RunReport, ...]
    phases: tuple[RunPhase, ...]
    stopped: tuple[RunReport, ...]
    facts: ClusterFacts | None
    facts_run: str
    changes: tuple[str, ...]


def select_evidence(reports: Sequence[RunReport]) -> Evidence:
    """Raises ConfigError if the runs are of different clusters."""
    runs = {report.run: report for report in reports}
    oldest_first = sorted(runs.values(), key=lambda report: report.started_unix_s or math.inf)
    _require_one_cluster(oldest_first)
    changes = list(_describe_changes(oldest_first))
    phases = []
    seen: set[object] = set()
    answers: dict[object, RunPhase] = {}
    answered_soak_s: dict[object, float] = {}
    for phase in reversed(_list_phases(oldest_first)):
        subjects = _list_subjects(phase.result, runs.get(phase.run))
        # A phase ends with the step that failed.
        subject, has_failed = subjects[-1], phase.result.verdict is Verdict.FAIL
        # Only a newer answer replaces a failure (I11).
        is_open_failure = has_failed and subject not in answers
        # A shorter soak could not have seen the same leak.
        soak_s = phase.result.soak.required_s if phase.result.soak else 0.0
        is_open_leak = phase.result.has_trait(Trait.LEAK) and soak_s > answered_soak_s.get(subject, 0.0)
        if subject not in seen or is_open_failure or is_open_leak:
            phases.append(phase)
        elif has_failed and answers[subject].result.verdict is Verdict.PASS:
            changes.append(f"{phase.result.phase} failed in run {phase.run}, and passed in run {answers[subject].run}.")
        seen.update(subjects)
        if phase.result.verdict is not Verdict.UNKNOWN:
            answers = dict.fromkeys(subjects, phase) | answers
            answered_soak_s |= {entry: max(soak_s, answered_soak_s.get(entry, 0.0)) for entry in subjects}
    newest_first = tuple(reversed(oldest_first))
    resumed = {report.continued.run for report in reports if report.continued}
    stopped = tuple(report for report in newest_first if report.run not in resumed and not _has_completed(report))
    described = next((report for report in newest_first if report.cluster_facts), newest_first[0])
    return Evidence(newest_first, tuple(phases), stopped, described.cluster_facts, described.run, tuple(changes))


def _has_completed(report: RunReport) -> bool:
    return report.exit_code in COMPLETED_CODES and report.stop is None and not report.has_unproven_load


def _require_one_cluster(reports: Sequence[RunReport]) -> None:
    """A rebuilt cluster keeps its name, so the UID decides wherever both runs recorded it."""
    for index, first in enumerate(reports):
        for second in reports[index + 1 :]:
            names = [report.cluster_facts.uid if report.cluster_facts else "" for report in (first, second)]
            if not all(names):
                names = [first.cluster, second.cluster]
            if names[0] != names[1]:
                problem = f"runs {first.run} and {second.run} are of different clusters ({' and '.join(names)})"
                raise ConfigError((f"{problem}: assess the runs of one cluster at a time",))


def _list_phases(reports: Sequence[RunReport]) -> list[RunPhase]:
    """Return the phases that ran, oldest first. One that is pending or was skipped has no reason and no finding."""
    runs = {report.run for report in reports}
    phases: list[RunPhase] = []
    for report in reports:
        if report.continued and report.continued.run not in runs:
            for result in report.inherited_phases:
                # Its time is unknown, so it may neither hide a failure nor be hidden if it is one (I11).
                position = len(phases) if result.verdict is Verdict.FAIL else 0
                phases.insert(position, RunPhase(report.continued.run, result))
        phases += [RunPhase(report.run, _add_tool_failures(result, report)) for result in report.phases]
    return [phase for phase in phases if _has_run(phase.result)]


def _add_tool_failures(phase: PhaseResult, report: RunReport) -> PhaseResult:
    """A tool's failure, such as memory that reads back wrong, can leave its phase merely inconclusive (I12)."""
    results = [result for step in report.steps if step.phase == phase.phase for result in step.results]
    texts = [f"{result.node}: {'; '.join(result.problems)}" for result in results if result.verdict is Verdict.FAIL]
    if not texts or phase.verdict is not Verdict.UNKNOWN or phase.search:
        return phase
    finding = Finding(Verdict.FAIL, "; ".join(texts), "read the kernel's and the kubelet's logs", "tool-failed")
    return replace(phase, verdict=Verdict.FAIL, findings=(finding, *phase.findings))


def _has_run(phase: PhaseResult) -> bool:
    return phase.verdict is not Verdict.UNKNOWN or bool(phase.reasons or phase.findings)


def _list_subjects(phase: PhaseResult, report: RunReport | None) -> list[object]:
    """Return the questions that a phase asked, in order. It replaces only a phase that asked the same.

    Written steps ask about their own load: a smoke test's few pods say nothing about a burst that failed (I12).
    """
    if phase.search:
        return [get_resource_name(phase.kind)]
    question = phase.kind, phase.phase, bool(phase.stages), phase.is_objective_judged
    steps = [step for step in report.steps if step.phase == phase.phase] if report else []
    # The levels of stages follow the capacities, so they differ in every run.
    if phase.stages or not steps:
        return [question]
    return [(*question, repr(sorted(step.params.items()))) for step in steps]


def _describe_changes(reports: Sequence[RunReport]) -> Iterator[str]:
    described = [(report.run, _describe_cluster(report.cluster_facts)) for report in reports if report.cluster_facts]
    for (old_run, old), (new_run, new) in pairwise(described):
        for name, value in new.items():
            if old[name] and value and old[name] != value:
                yield f"The {name} changed from {old[name]} in run {old_run} to {value} in run {new_run}."
    for report in reports:
        if report.cluster_facts is None and len(reports) > 1:
            yield f"Run {report.run} did not record versions and sizes, so they may have changed."


def _describe_cluster(facts: ClusterFacts) -> dict[str, str]:
    sizes: Counter[str] = Counter()
    for node in facts.nodes:
        memory = format_amount(node.memory_bytes, "bytes") if node.memory_bytes else "unknown memory"
        sizes[f"{format_number(node.cpu_cores)} CPU, {memory} and {format_number(node.pod_limit)} pods"] += 1
    texts = {
        "distribution": facts.distribution,
        "API server's version": ", ".join(facts.apiserver_versions),
        "etcd version": ", ".join(facts.etcd_versions),
        "nodes": "; ".join(f"{count} with {size}" for size, count in sorted(sizes.items())),
    }
    for key in ("kubelet", "runtime", "os", "kernel"):
        texts[f"{key} version"] = ", ".join(sorted({node.versions.get(key, "") for node in facts.nodes} - {""}))
    return texts
