"""What counts of several runs of one cluster. Two rules decide:

- A result stands until a test that is at least as hard and as long passes.
- A pass counts only while the cluster's versions and node sizes are those of the newest run.
"""

import math
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from stressor.base.common.codes import Trait, get_finding_kind
from stressor.base.common.units import format_amount, format_number
from stressor.base.errors import COMPLETED_CODES, ConfigError
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.model import (
    ClusterFacts,
    ClusterFinding,
    ClusterNodeFacts,
    FindingState,
    IdleFsyncFact,
    Requirements,
    RunReport,
)
from stressor.measure.report.results.assessment.demand import RunPhase, is_as_hard
from stressor.measure.report.results.assessment.model import Status
from stressor.measure.report.results.assessment.observations import (
    Observation,
    observe_phase,
    observe_run,
    observe_setting,
)
from stressor.measure.report.results.assessment.required import Need

_FIRST_RELEASE_WITH_HOLD = (0, 6)
_DEFAULTS = Requirements()


@dataclass(frozen=True, slots=True)
class Evidence:
    """Everything is sorted newest first, and has only what still stands. Before any load, there are no `reports`.

    `standing` are the runs whose observations outside of any phase count. `stopped` did not complete. `facts` are the
    newest run's. `findings` are preflight's, each with its run. `fsyncs` has etcd's idle fsyncs by suite: a run and
    its follow-ups are one. `outdated` are the runs that tested other versions or node sizes.
    """

    cluster: str
    facts: ClusterFacts | None
    findings: tuple[tuple[str, ClusterFinding], ...]
    fsyncs: tuple[tuple[str, tuple[IdleFsyncFact, ...]], ...]
    is_managed: bool
    reports: tuple[RunReport, ...] = ()
    phases: tuple[RunPhase, ...] = ()
    standing: tuple[RunReport, ...] = ()
    stopped: tuple[RunReport, ...] = ()
    outdated: frozenset[str] = frozenset()
    changes: tuple[str, ...] = ()
    requirements: Requirements = _DEFAULTS

    @property
    def need(self) -> Need:
        return Need.from_facts(self.requirements, self.facts)

    @property
    def has_old_run(self) -> bool:
        """Whether a run that still counts is of a release before 0.6."""
        return any(_is_old(report) and report.run not in self.outdated for report in self.reports)

    @property
    def hold_command(self) -> str:
        return build_hold_command(is_managed=self.is_managed)

    @property
    def untested_text(self) -> str:
        if not self.reports:
            return "only load can show it"
        return "not tested with today's versions and node sizes" if self.outdated else "not tested"

    @property
    def newest_run(self) -> str:
        return self.reports[0].run if self.reports else ""

    @property
    def answers(self) -> list[RunPhase]:
        """The phases that a requirement can rest on."""
        ran = [phase for phase in self.phases if phase.has_run]
        return [phase for phase in ran if phase.run not in self.outdated or phase.result.verdict is Verdict.FAIL]

    def list_observations(self) -> list[Observation]:
        """Return those of preflight, then those of the phases and runs."""
        problems = [(run, finding) for run, finding in self.findings if finding.state is not FindingState.FINE]
        observations = [observe_setting(run, finding) for run, finding in problems]
        stopped_runs = {report.run for report in self.stopped}
        for phase in self.phases:
            for observation in observe_phase(phase, self.need):
                # The stop of a run is a requirement of its own.
                is_stop = Trait.FINAL in get_finding_kind(observation.code).traits and phase.run in stopped_runs
                if not is_stop:
                    observations.append(observation)
        for report in self.standing:
            observations += observe_run(report, self.requirements)
        return observations


def build_hold_command(*, is_managed: bool) -> str:
    """The hold writes to etcd. stressor cannot watch a managed one, so the operator must give a reason."""
    return "stressor run readiness" + (" --accept unwatched-etcd=REASON" if is_managed else "")


def _is_old(report: RunReport) -> bool:
    """The earliest releases did not record their version."""
    return tuple(map(int, re.findall(r"\d+", report.release)[:2])) < _FIRST_RELEASE_WITH_HOLD


def select_evidence(reports: Sequence[RunReport], requirements: Requirements = _DEFAULTS) -> Evidence:
    """Raises ConfigError if the runs are of different clusters."""
    runs = {report.run: report for report in reports}
    oldest_first = sorted(runs.values(), key=lambda report: report.started_unix_s or math.inf)
    _require_one_cluster(oldest_first)
    newest_first = tuple(reversed(oldest_first))
    newest = newest_first[0]
    suites = {run: _find_first_run(run, runs) for run in runs}
    outdated = frozenset(report.run for report in reports if not _is_same_setup(report, newest, suites))
    changes = list(_describe_changes(oldest_first))
    need = Need.from_facts(requirements, newest.cluster_facts)
    all_phases, phases = _list_phases(newest_first), list[RunPhase]()
    for index, phase in enumerate(all_phases):
        newer = (other for other in all_phases[:index] if other.run != phase.run)
        successors = (other for other in newer if _replaces(other, phase, newest.cluster_facts, suites, need))
        successor = next(successors, None)
        if successor is None:
            phases.append(phase)
        elif phase.result.verdict is Verdict.FAIL and successor.result.verdict is Verdict.PASS:
            changes.append(f"{phase.result.phase} failed in run {phase.run}, and passed in run {successor.run}.")
    standing = tuple(report for report in newest_first if _is_standing(report, phases, newest_first))
    fsyncs: dict[str, tuple[str, tuple[IdleFsyncFact, ...]]] = {}
    for report in newest_first:
        _, known = fsyncs.get(suites[report.run], ("", ()))
        fsyncs[suites[report.run]] = report.run, (*known, *report.idle_fsyncs)
    return Evidence(
        newest.cluster,
        newest.cluster_facts,
        tuple(_list_findings(newest_first)),
        tuple(fsyncs.values()),
        newest.plan is not None and newest.plan.workers_only,
        newest_first,
        tuple(phases),
        standing,
        tuple(report for report in newest_first if _does_stop_stand(report, phases, newest_first)),
        outdated,
        tuple(changes),
        requirements,
    )


def _find_first_run(run: str, runs: dict[str, RunReport]) -> str:
    """Return the run that began this one's suite."""
    seen = {run}
    while run in runs and (continued := runs[run].continued) and continued.run not in seen:
        run = continued.run
        seen.add(run)
    return run


def _replaces(newer: RunPhase, older: RunPhase, facts: ClusterFacts | None, suites: dict[str, str], need: Need) -> bool:
    is_continued = suites.get(newer.run) == suites.get(older.run) and newer.result.phase == older.result.phase
    # A run that resumes a phase finishes the same test.
    if is_continued and older.result.verdict is Verdict.UNKNOWN and (older.result.was_stopped or not older.has_run):
        return True
    # A test with only fixes has passed. Otherwise a cluster with a slow burst could never show a repair.
    has_fault = any(observation.status is not Status.MET for observation in observe_phase(newer, need))
    has_passed = not has_fault and newer.result.verdict is not Verdict.UNKNOWN
    return is_as_hard(newer, older, facts, has_passed=has_passed)


def _is_standing(report: RunReport, phases: Sequence[RunPhase], reports: Sequence[RunReport]) -> bool:
    """Every run begins without load, so the next one repeats a run that had none."""
    if any(phase.run == report.run and phase.has_run for phase in phases):
        return True
    # Its successor in the suite replaces its phases, and not what else it saw.
    successors = [later for later in reports if later.continued and later.continued.run == report.run]
    return report is reports[0] or any(phase.run == later.run for later in successors for phase in phases)


def _does_stop_stand(report: RunReport, phases: Sequence[RunPhase], reports: Sequence[RunReport]) -> bool:
    if report.has_unproven_load and report.verified_unix_s is None:
        return not any(later.continued and later.continued.run == report.run for later in reports)
    if report.exit_code in COMPLETED_CODES and report.stop is None:
        return False
    if any(phase.was_stopped for phase in report.phases):
        return any(phase.run == report.run and phase.result.was_stopped for phase in phases)
    is_resumed = any(later.continued and later.continued.run == report.run for later in reports)
    is_breach = report.breach is not None and not report.breach.stale
    return (is_breach or not is_resumed) and _is_standing(report, phases, reports)


def _list_findings(reports: Sequence[RunReport]) -> Iterator[tuple[str, ClusterFinding]]:
    """Yield the newest run's findings, and each older fault that no later run could check again (I11)."""
    answered: set[str] = set()
    for report in reports:
        if report.cluster_facts is None:
            continue
        findings = report.cluster_facts.findings
        for finding in findings:
            is_open = finding.state is FindingState.FAULTY and (finding.check or finding.topic) not in answered
            if report is reports[0] or is_open:
                yield report.run, finding
        checked = {*report.cluster_facts.checks, *(finding.topic for finding in findings)}
        unknown = {finding.check or finding.topic for finding in findings if finding.state is FindingState.UNKNOWN}
        answered |= checked - unknown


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
    """Return the phases newest first. A run keeps the results of the one before it, in case that journal is gone."""
    runs = {report.run for report in reports}
    phases = []
    for report in reports:
        successors = [later for later in reports if later.continued and later.continued.run == report.run]
        left_out = {entry.name for later in successors for entry in later.unmeasured}
        for result in reversed(report.phases):
            if result.is_pending and result.phase in left_out:
                continue
            steps = tuple(step for step in report.steps if step.phase == result.phase)
            phases.append(RunPhase(report.run, result, steps, _is_old(report)))
        if report.continued and report.continued.run not in runs:
            for result in reversed(report.inherited_phases):
                phases.append(RunPhase(report.continued.run, result, is_old=_is_old(report)))
    return phases


def _is_same_setup(report: RunReport, newest: RunReport, suites: dict[str, str]) -> bool:
    """More or fewer nodes of the same size are no change. What a run did not record may have changed (I11)."""
    if report.cluster_facts is None or newest.cluster_facts is None:
        return suites[report.run] == suites[newest.run]
    old, new = report.cluster_facts, newest.cluster_facts
    is_same_suite = suites[report.run] == suites[newest.run]
    if is_same_suite:
        # An autoscaler may add or remove a node between the runs of one suite.
        names = {node.name for node in old.nodes} & {node.name for node in new.nodes}
        old, new = (replace(facts, nodes=tuple(n for n in facts.nodes if n.name in names)) for facts in (old, new))
    has_same_sizes = set(map(_describe_size, old.nodes)) == set(map(_describe_size, new.nodes))
    old_versions, new_versions = _describe_versions(old), _describe_versions(new)
    # One reading that failed, minutes after another in the same suite, is no upgrade.
    for name, version in new_versions.items():
        if version != old_versions[name] and not (is_same_suite and "" in (version, old_versions[name])):
            return False
    return has_same_sizes


def _describe_changes(reports: Sequence[RunReport]) -> Iterator[str]:
    described = [(report.run, _describe_cluster(report.cluster_facts)) for report in reports if report.cluster_facts]
    for (old_run, old), (new_run, new) in pairwise(described):
        for name, value in new.items():
            if old[name] != value:
                before, after = old[name] or "unknown", value or "unknown"
                yield f"The {name} changed from {before} in run {old_run} to {after} in run {new_run}."
    for report in reports:
        if report.cluster_facts is None and len(reports) > 1:
            yield f"Run {report.run} did not record versions and sizes, so they may have changed."


def _describe_cluster(facts: ClusterFacts) -> dict[str, str]:
    sizes = Counter(map(_describe_size, facts.nodes))
    nodes = "; ".join(f"{count} with {size}" for size, count in sorted(sizes.items()))
    return {**_describe_versions(facts), "nodes": nodes}


def _describe_size(node: ClusterNodeFacts) -> str:
    memory = format_amount(node.memory_bytes, "bytes") if node.memory_bytes else "unknown memory"
    size = f"{format_number(node.cpu_cores)} CPU, {memory} and {format_number(node.pod_limit)} pods"
    return f"{size} in the control plane" if node.is_control_plane else size


def _describe_versions(facts: ClusterFacts) -> dict[str, str]:
    texts = {
        "distribution": facts.distribution,
        "API server's version": ", ".join(facts.apiserver_versions),
        "etcd version": ", ".join(facts.etcd_versions),
    }
    for key in ("kubelet", "runtime", "os", "kernel"):
        texts[f"{key} version"] = ", ".join(sorted({node.versions.get(key, "") for node in facts.nodes} - {""}))
    return texts
