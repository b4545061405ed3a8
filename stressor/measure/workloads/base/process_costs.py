"""What a step cost Kubernetes' own processes, from their counters before and after it, and whether it was profiled."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import StepEvidence, sort_findings
from stressor.measure.workloads.base.process_counters import COMBINED_PROCESSES, HostCounters, Program

COUNTERS_TOPIC, PROFILE_TOPIC = "process_counters", "cpu_profile"
PROFILE_PARAM, COUNT_PARAM = "cpu_profile", "count_work"
COUNTERS_SOURCE = "the process's counters"
"""It identifies a series in the history, so it names no host."""
TITLES: Mapping[Program, str] = {
    Program.KUBELET: "the kubelet",
    Program.RUNTIME: "the container runtime",
    Program.API_SERVER: "the API server",
    Program.ETCD: "etcd",
}


@dataclass(frozen=True, slots=True)
class CostPlan:
    """The programs whose counters are read: on the step's nodes, or on all of the cluster's control plane and etcd."""

    programs: tuple[Program, ...]
    profiled: Program | None
    is_on_control_plane: bool = False
    counts_work: bool = False
    """Whether the programs' own counts of work are read from their /metrics."""

    @property
    def counts_kubelet_work(self) -> bool:
        return self.counts_work and Program.KUBELET in self.programs


class ReadingPoint(StrEnum):
    BEFORE = "before"
    AFTER = "after"


@wire.names()
@dataclass(frozen=True, slots=True)
class CounterReading:
    """The fact of one reading. `problem` says why it has no `counters`."""

    host: str
    point: ReadingPoint
    counters: HostCounters | None
    problem: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class ProfileOutcome:
    """The fact of a step's profile. `problem` says why its functions cannot be compared with another run's."""

    host: str
    problem: str = ""
    remedy: str = ""


@dataclass(frozen=True, slots=True)
class ProcessCost:
    """A program's CPU time between the readings, its mean use of cores, and its memory at the second reading.

    Each is a sum over the hosts, and None if unknown. `findings` say why, or that the figure covers other programs.
    """

    cpu_s: float | None = None
    cores: float | None = None
    memory_bytes: int | None = None
    findings: tuple[Finding, ...] = ()


def measure_process_cost(step: StepEvidence, program: Program) -> ProcessCost:
    readings = {(entry.host, entry.point): entry for entry in step.decode_facts(COUNTERS_TOPIC, CounterReading)}
    if not readings:
        return _report_unread("the run recorded none")
    cpu_s = cores = 0.0
    sizes_bytes: list[int | None] = []
    combined: set[str] = set()
    for host in sorted({host for host, _ in readings}):
        pair = [readings.get((host, point)) for point in ReadingPoint]
        counters = [entry.counters for entry in pair if entry is not None and entry.counters is not None]
        if len(counters) < len(pair):
            problems = [entry.problem for entry in pair if entry is not None and entry.problem]
            return _report_unread(f"{host}: {problems[0] if problems else 'no answer in time'}")
        before, after = (entry.list_processes(program) for entry in counters)
        elapsed_s = counters[1].uptime_s - counters[0].uptime_s
        # A new process counts from zero, so the difference would be too low (I4).
        if {process.identity for process in before} != {process.identity for process in after} or elapsed_s <= 0:
            text = f"{TITLES[program]} on {host} restarted during the load, so its CPU time and memory are unknown"
            advice = "check its log, and the kernel's log for an OOM kill"
            return ProcessCost(findings=(Finding(Verdict.UNKNOWN, text, advice, code="process-restarted"),))
        used_s = sum(process.cpu_s for process in after) - sum(process.cpu_s for process in before)
        cpu_s += used_s
        cores += used_s / elapsed_s
        sizes_bytes += [process.memory_bytes for process in after]
        combined |= {process.name for process in after} & COMBINED_PROCESSES
    if not sizes_bytes:
        text = f"no process of {TITLES[program]} was found, so its CPU time and memory were not measured"
        return ProcessCost(findings=(Finding(Verdict.PASS, text, code=Code.PROCESS_NOT_FOUND),))
    memory_bytes = None if None in sizes_bytes else sum(size or 0 for size in sizes_bytes)
    return ProcessCost(cpu_s, cores, memory_bytes, tuple(_report_combined(program, sorted(combined))))


def _report_unread(problem: str) -> ProcessCost:
    text = f"the processes' CPU time and memory are unknown, because their counters were not read: {problem}"
    return ProcessCost(findings=(Finding(Verdict.UNKNOWN, text, "run `stressor preflight`", code="counters-not-read"),))


def _report_combined(program: Program, names: Sequence[str]) -> Iterator[Finding]:
    for name in names:
        text = f"the figures of {TITLES[program]} are those of {name}, which runs several components in one process"
        yield Finding(Verdict.PASS, text, code=Code.PROCESS_COMBINED)


def report_missing_profile(step: StepEvidence, program: Program | None) -> Iterator[Finding]:
    """The phase can still pass, but must not look as if a function's growth would have been seen (I12)."""
    if program is None:
        return
    outcomes = step.decode_facts(PROFILE_TOPIC, ProfileOutcome) or [ProfileOutcome("", "no profile was stored")]
    if outcomes[-1].problem:
        text = f"the functions of {TITLES[program]} were not checked: {outcomes[-1].problem}"
        yield Finding(Verdict.PASS, text, outcomes[-1].remedy, code=Code.FUNCTIONS_NOT_CHECKED)


def has_unchecked_functions(result: PhaseResult) -> bool:
    return result.has_finding(Code.FUNCTIONS_NOT_CHECKED)


def add_findings(result: PhaseResult, findings: Sequence[Finding]) -> PhaseResult:
    """Add the findings. One that is UNKNOWN keeps the phase from passing."""
    distinct = list(dict.fromkeys(findings))
    reasons = [finding.text for finding in distinct if finding.severity is Verdict.UNKNOWN]
    return replace(
        result,
        verdict=merge_verdicts((result.verdict, *(finding.severity for finding in distinct))),
        reasons=(*result.reasons, *reasons),
        findings=sort_findings((*result.findings, *distinct)),
    )
