"""The frozen records that every report format is rendered from.

Times are seconds since the run's anchor. None means unknown.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.access.kube.capacity import FreeResources
from stressor.base import wire
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.soak_results import SoakStage
from stressor.base.common.verdict import is_operator_request
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import ExcludedNode
from stressor.base.model.outcomes import PROVEN, HostState, OperatorStop, Verdict
from stressor.base.model.plans import AcceptedFailure, UnmeasuredPhase
from stressor.base.model.signals import Breach
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.values import get_known

RecordData = Mapping[str, object]
JOURNAL_SILENCE_S = 5.0
"""A live run writes records every second. This equals the guards' heartbeat timeout, so after this much silence they
kill the load."""


@wire.names()
@dataclass(frozen=True, slots=True)
class BreachFact:
    """A gate that fired. `value` is None if the signal was stale."""

    at_s: float | None
    signal: str
    source: str
    value: float | None
    comparison: str
    limit: float | None
    since_s: float | None
    stale: bool
    action: str


@wire.names()
@dataclass(frozen=True, slots=True)
class ResultFact:
    """What a load tool reported from one node."""

    node: str
    verdict: Verdict
    metrics: Mapping[str, float]
    problems: tuple[str, ...]


@wire.names(optional=["ended_early", "hold_s"])
@dataclass(frozen=True, slots=True)
class StepFact:
    """One step, from its start order on.

    `breaches` are the gates that fired during it. `dropped` says why its start was abandoned, after `created` Jobs had
    been created. `ended_early` says why a capacity search ended its load. That is a result, not a failure.
    """

    index: int
    phase: str
    kind: str
    nodes: tuple[str, ...]
    params: RecordData
    verdict: Verdict
    ordered_s: float | None = None
    created_s: float | None = None
    results: tuple[ResultFact, ...] = ()
    breaches: tuple[BreachFact, ...] = ()
    dropped: str | None = None
    created: int | None = None
    ended_early: str = ""
    hold_s: float = 0.0

    @property
    def never_started(self) -> bool:
        """Whether it is certain that the step created no load."""
        return self.dropped is not None and self.created == 0


@wire.names()
@dataclass(frozen=True, slots=True)
class HostTiming:
    """When a host acknowledged the kill, and when its load was proven dead."""

    host: str
    acknowledged_s: float | None
    proven_s: float | None


class LeaderOutcome(StrEnum):
    """What happened to etcd's leader from the start of the stopped step on. KEPT_UNTIL_STOP: no later samples."""

    KEPT = "kept"
    KEPT_UNTIL_STOP = "kept_until_stop"
    CHANGED = "changed"
    LOST = "lost"
    UNKNOWN = "unknown"


@wire.names()
@dataclass(frozen=True, slots=True)
class SlowFsyncFact:
    """The latency above which an fsync is slow, and the p99 at the breach. Few fsyncs only bound the p99 from above."""

    limit_s: float
    p99_s: float | None
    is_upper_bound: bool


@wire.names(optional=["leader", "slow_fsync", "is_automatic", "guard_breach"])
@dataclass(frozen=True, slots=True)
class StopFact:
    """The timeline of an abort. `sample_s` is when the breaching sample arrived; None if no sample caused it.

    `is_automatic` is as in `StopLoad`. `guard_breach`: the slow fsyncs that a guard saw before any gate fired.
    """

    ordered_s: float
    reason: str
    detail: str
    breach: BreachFact | None
    sample_s: float | None
    hosts: tuple[HostTiming, ...]
    leader: LeaderOutcome = LeaderOutcome.UNKNOWN
    slow_fsync: SlowFsyncFact | None = None
    is_automatic: bool = False
    guard_breach: BreachFact | None = None

    @property
    def cause(self) -> BreachFact | None:
        """The breach that stopped the run. A guard may see a slow fsync before the controller does."""
        return self.breach or self.guard_breach

    @property
    def last_proven_s(self) -> float | None:
        """When the last host was proven clean; None while any is not."""
        times = [host.proven_s for host in self.hosts]
        known = [time for time in times if time is not None]
        return max(known) if known and len(known) == len(times) else None


@wire.names(renamed={"via_new_connection": "cold"})
@dataclass(frozen=True, slots=True)
class ProofFact:
    """A host's latest proof. `at_s` is None if it never sent one."""

    host: str
    state: HostState
    at_s: float | None
    stopped: int
    survivors: tuple[str, ...]
    detail: str
    via_new_connection: bool

    @property
    def proven(self) -> bool:
        """Whether this proves that the run has no load left on the host (I5)."""
        return self.state in PROVEN


@wire.names(optional=["has_rebooted"])
@dataclass(frozen=True, slots=True)
class GuardFact:
    """One host's guard. `has_rebooted`: a later uptime proves that the host rebooted after the guard was armed."""

    host: str
    armed_s: float | None = None
    facts: tuple[str, ...] = ()
    last_ack_s: float | None = None
    refused: str | None = None
    lost: str | None = None
    tripped: str | None = None
    has_rebooted: bool = False


@wire.names()
@dataclass(frozen=True, slots=True)
class SignalFact:
    """A summary of one signal at one source. `unknown` counts samples without a value."""

    signal: str
    source: str
    count: int
    unknown: int
    low: float | None
    high: float | None
    last: float | None
    last_s: float


@wire.names()
@dataclass(frozen=True, slots=True)
class GateFact:
    """The fields of a gate that reports show."""

    signal: str
    comparison: str
    limit: float | None
    action: str


@wire.names(
    optional=[
        "workers_only",
        "omitted_gates",
        "spare_steps",
        "dropped_before",
        "probe_note",
        "unmeasured",
        "excluded_nodes",
        "storage_overrides",
        "accepted_failures",
    ]
)
@dataclass(frozen=True, slots=True)
class PlanFact:
    """The plan as recorded before any load started, less the steps that a search has dropped since. `spare_steps` of
    the `steps` may still be dropped. `dropped_before` were dropped before the last step that started."""

    guarded: tuple[str, ...]
    steps: int
    deadline_s: float | None
    namespace: str
    storage_notes: tuple[str, ...]
    accepted: tuple[str, ...]
    gates: tuple[GateFact, ...]
    workers_only: bool = False
    omitted_gates: tuple[str, ...] = ()
    spare_steps: int = 0
    dropped_before: int = 0
    probe_note: str = ""
    unmeasured: tuple[UnmeasuredPhase, ...] = ()
    excluded_nodes: tuple[ExcludedNode, ...] = ()
    storage_overrides: tuple[str, ...] = ()
    accepted_failures: tuple[AcceptedFailure, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class CleanupFact:
    """Whether the Kubernetes objects were cleaned up. This is never part of the proof that load is dead."""

    ok: bool
    detail: str


@wire.names(renamed={"reason": "why", "messages": "told", "levels": "rungs"})
@dataclass(frozen=True, slots=True)
class RecoveryFact:
    """What was done after a stopped run ended without a confirmed etcd quorum.

    `budget_s` is the time allowed for automatic recovery; None means diagnosis only. `members` are the diagnosis and
    `levels` the recovery levels applied. `verdict` is empty if recovery did not finish. `exit_code` is that of
    `stressor recover`, if it ran and exited.
    """

    quorum: str
    reason: str
    budget_s: float | None
    next_command: str
    messages: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    levels: tuple[str, ...] = ()
    verdict: str = ""
    exit_code: int | None = None


@wire.names(optional=["median_s", "p99_s", "scrape_means", "scrape_p99s"])
@dataclass(frozen=True, slots=True)
class IdleFsyncFact:
    """The mean of an etcd member's `count` WAL fsyncs before the run's first load.

    At least `slow_count` of them took longer than the default gate allows for the p99.
    `median_s` is the median of the scrapes' means, which one slow fsync does not move.
    `p99_s` lies in the histogram bucket that their p99 is known to reach.
    `scrape_means` and `scrape_p99s` have each scrape's value and its number of fsyncs, so that runs can be pooled.
    """

    member: str
    mean_s: float | None
    count: int
    slow_count: int = 0
    median_s: float | None = None
    p99_s: float | None = None
    scrape_means: tuple[tuple[float, int], ...] = ()
    scrape_p99s: tuple[tuple[float, int], ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class HealthFailure:
    """`requests` health checks in a row that failed. The first one's `status` is None without an HTTP answer."""

    at_unix_s: float
    requests: int
    status: int | None
    is_timeout: bool


@wire.names()
@dataclass(frozen=True, slots=True)
class HealthFact:
    """The requests of one health check during the whole run, with and without load."""

    name: str
    requests: int
    failed: int
    longest_failure: HealthFailure | None


class ClusterTopic(StrEnum):
    """What a finding is about, most important first. QUORUM: whether the control plane survives the loss of one host.

    OTHER has every other warning and failure of preflight.
    """

    QUORUM = "quorum"
    MEMORY_EVICTION = "memory_eviction"
    DISK_EVICTION = "disk_eviction"
    SHARED_STORAGE = "shared_storage"
    OVERCOMMIT = "overcommit"
    STORAGE_CLASS = "storage_class"
    OTHER = "other"


class FindingState(StrEnum):
    """Worst first. UNKNOWN: the check did not run, or could not read its answer."""

    FAULTY = "faulty"
    UNKNOWN = "unknown"
    FINE = "fine"


@wire.names(optional=["check"])
@dataclass(frozen=True, slots=True)
class ClusterFinding:
    """One answer of preflight, for all `hosts` that gave it. Without hosts, it is about the whole cluster.

    `text` is the evidence. Unless the state is FINE, `code` is preflight's name for the condition, and `remedy` says
    how to fix it or find it out. `is_serious`: the fault can cause an outage. With the topic OTHER, `check` is the
    preflight check that found it.
    """

    topic: ClusterTopic
    state: FindingState
    text: str
    remedy: str = ""
    code: str = ""
    hosts: tuple[str, ...] = ()
    is_serious: bool = False
    check: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class PodGroup:
    """`count` running pods with the same requests."""

    count: int
    cpu_cores: float
    memory_bytes: float


@wire.names(optional=["movable"])
@dataclass(frozen=True, slots=True)
class ClusterNodeFacts:
    """A Kubernetes node. Its sizes are allocatable, and `free` is what pods other than stressor's leave of them.

    `is_schedulable`: it is a Ready Linux node without a cordon or a taint that keeps ordinary pods off.
    `versions` has the keys kubelet, runtime, os and kernel. `movable` are the pods that a controller would create
    elsewhere if the node were lost; None if unknown.
    """

    name: str
    is_control_plane: bool
    is_schedulable: bool
    cpu_cores: float | None
    memory_bytes: int | None
    pod_limit: int | None
    free: FreeResources
    versions: dict[str, str]
    is_etcd_voter: bool = False
    hypervisor: str = ""
    movable: tuple[PodGroup, ...] | None = None


@wire.names(optional=["checks"])
@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """The cluster as a run's preflight found it, before any load. None and empty texts mean unknown.

    `uid` is that of the namespace kube-system. A component has several versions during an upgrade. `checks` are the
    preflight checks whose results are among the findings. Release 0.5 recorded none.
    """

    uid: str
    distribution: str
    apiserver_versions: tuple[str, ...]
    etcd_versions: tuple[str, ...]
    nodes: tuple[ClusterNodeFacts, ...]
    findings: tuple[ClusterFinding, ...]
    checks: tuple[str, ...] = ()

    def list_findings(self, topic: ClusterTopic) -> list[ClusterFinding]:
        """Return a topic's findings, worst first."""
        findings = [finding for finding in self.findings if finding.topic is topic]
        return sorted(findings, key=lambda finding: list(FindingState).index(finding.state))

    def get_state(self, topic: ClusterTopic) -> FindingState:
        """Return a topic's worst state. One without findings was not checked, which is never fine (I11)."""
        findings = self.list_findings(topic)
        return findings[0].state if findings else FindingState.UNKNOWN


@wire.names()
@dataclass(frozen=True, slots=True)
class PodRequirement:
    """`count` pods with these requests must fit. `memory_bytes` is 0 if they request no memory."""

    count: int
    cpu_millicores: int
    memory_bytes: int
    with_one_worker_lost: bool = False


@wire.names(optional=["accept", "cpu_in_use", "memory_in_use"])
@dataclass(frozen=True, slots=True)
class Requirements:
    """The user's requirements. The published ones always apply, so `Requirements()` is the default.

    `accept` has the reason for each finding or published requirement that the team lives with, by its code.
    Both rates are totals for the cluster. `cpu_in_use` and `memory_in_use` are for each worker: a share of what is
    free, such as "50%", or a quantity. `common.need` has the default of each key that is None, and of `pods`.
    """

    pods: tuple[PodRequirement, ...] = ()
    api_requests_per_s: float | None = None
    pod_starts_per_s: float | None = None
    burst_pods: int | None = None
    network_gbit_per_s: float | None = None
    disk_iops: float | None = None
    health_checks: tuple[str, ...] = ()
    needs_declared_hypervisors: bool = False
    accept: Mapping[str, str] = field(default_factory=dict)
    cpu_in_use: str | None = None
    memory_in_use: str | None = None


class NextAction(StrEnum):
    """What the operator should do after a run."""

    ABORT = "abort"
    RECOVER = "recover"
    RESUME = "resume"
    CLEAN_UP = "clean_up"
    PLAN_DEFERRED = "plan_deferred"
    DIAGNOSE = "diagnose"
    REPEAT_SEARCH = "repeat_search"
    REPORT = "report"


@wire.names(
    renamed={"user": "who", "is_truncated": "cut", "manual_abort_commands": "by_hand"},
    optional=[
        "search_status",
        "is_saved_plan",
        "idle_fsyncs",
        "next_action",
        "leader_note",
        "verified_unix_s",
        "has_finished",
        "health_checks",
        "cluster_facts",
        "incidents",
        "release",
    ],
)
@dataclass(frozen=True, slots=True)
class RunReport:
    """A run as its journal records it.

    `exit_code` is None if the run was killed or is still running. `phases` includes planned phases that never started.
    `manual_abort_commands` has, for each route, an abort command that needs no files. `continued` is the run that this
    one resumes. `search_status` has a line for each capacity search that an unfinished run has begun.
    `is_saved_plan`: the run was started from a saved plan, which takes no --set.
    `leader_note` says who leads etcd, if the run moved the leader and not back.
    `verified_unix_s` is when `stressor cleanup` proved every host free of load, after a run that could not.
    `has_finished`: the controller ended the run. A run that crashed has an exit code, but has not finished.
    `cluster_facts` is None if the run did not record them. `incidents` belong to no one phase.
    `release` is the version of stressor that made the run, if it recorded one.
    """

    run: str
    cluster: str
    suite: str
    user: str
    host: str
    argv: tuple[str, ...]
    reason: str
    started_unix_s: float | None
    stage: str
    verdict: Verdict
    exit_code: int | None
    summary: str
    next_command: str
    is_truncated: bool
    last_s: float | None
    plan: PlanFact | None
    steps: tuple[StepFact, ...]
    phases: tuple[PhaseResult, ...]
    stop: StopFact | None
    warnings: tuple[BreachFact, ...]
    proofs: tuple[ProofFact, ...]
    guards: tuple[GuardFact, ...]
    signals: tuple[SignalFact, ...]
    cleanup: CleanupFact | None
    recovery: RecoveryFact | None
    manual_abort_commands: tuple[str, ...]
    unknown_kinds: tuple[str, ...]
    continued: ResumedRun | None
    search_status: tuple[str, ...] = ()
    is_saved_plan: bool = False
    idle_fsyncs: tuple[IdleFsyncFact, ...] = ()
    next_action: NextAction = NextAction.REPORT
    leader_note: str = ""
    verified_unix_s: float | None = None
    has_finished: bool = False
    health_checks: tuple[HealthFact, ...] = ()
    cluster_facts: ClusterFacts | None = None
    incidents: tuple[Finding, ...] = ()
    release: str = ""

    @property
    def has_started_load(self) -> bool:
        return any(not step.never_started for step in self.steps)

    @property
    def has_unproven_load(self) -> bool:
        """Whether the run itself lacks the proof that its load is dead (I5)."""
        is_proven = bool(self.proofs) and all(proof.proven for proof in self.proofs)
        return self.exit_code == ExitCode.NOT_PROVEN_DEAD or (self.has_started_load and not is_proven)

    @property
    def breach(self) -> BreachFact | None:
        return None if self.stop is None else self.stop.cause

    @property
    def inherited_phases(self) -> tuple[PhaseResult, ...]:
        return list_inherited_phases(self.continued, self.phases)

    @property
    def all_phases(self) -> tuple[PhaseResult, ...]:
        """Includes the phases of resumed runs. A repeated phase has its latest result."""
        return (*self.inherited_phases, *self.phases)

    @property
    def failed_phases(self) -> list[str]:
        return [phase.phase for phase in self.all_phases if phase.verdict is Verdict.FAIL]

    @property
    def unmeasured(self) -> tuple[UnmeasuredPhase, ...]:
        """What this run left out, and what the runs that it resumes did (I12)."""
        inherited = () if self.continued is None else self.continued.unmeasured
        return inherited if self.plan is None else (*inherited, *self.plan.unmeasured)

    @property
    def is_capacity(self) -> bool:
        """Whether the report lists resources: the run has searches, or its plan left some out."""
        return any(phase.search for phase in self.all_phases) or bool(self.unmeasured)

    @property
    def excluded_nodes(self) -> tuple[ExcludedNode, ...]:
        return list_excluded_nodes(self.continued, self.plan)

    @property
    def operator_stop(self) -> OperatorStop | None:
        """None unless an operator stopped the run and the run ended with proof from every guarded host."""
        if self.stop is None or not is_operator_request(self.stop.reason, is_automatic=self.stop.is_automatic):
            return None
        # Load that may be alive, or an internal error after the stop, matters more than who stopped the run.
        if self.exit_code not in (ExitCode.BREACH, ExitCode.INTERRUPTED):
            return None
        if not all(proof.proven for proof in self.proofs):
            return None
        return OperatorStop.AFTER_FAILURE if self.failed_phases else OperatorStop.STOPPED

    def is_silent(self, now_s: float) -> bool:
        """Return whether an unfinished run has stopped writing. A record from the future is from an earlier boot."""
        if self.exit_code is not None:
            return False
        return self.last_s is None or abs(now_s - self.last_s) > JOURNAL_SILENCE_S


class Outcome(StrEnum):
    """How a run ended. STOPPED_SAFELY and ABORTED both mean that every host is proven free of load."""

    COMPLETED = "completed"
    STOPPED_SAFELY = "stopped_safely"
    ABORTED = "aborted"
    ERROR = "error"
    NOT_PROVEN_DEAD = "not_proven_dead"
    UNFINISHED = "unfinished"
    NO_LOAD = "no_load"


@wire.names(optional=["evidence", "command", "note"])
@dataclass(frozen=True, slots=True)
class CapacityLine:
    """One phase's answer in words. `detail` is the scope and the node's total, the limit, or why it is unknown.

    In a capacity run, `evidence` is a search's confirmation or why it has no answer, and `command` enables a resource
    that was not measured, or raises the ceiling of one that passed. `note` has context, such as etcd's idle fsync.
    """

    phase: str
    resource: str
    verdict: Verdict
    amount: str
    detail: str
    evidence: str = ""
    command: str = ""
    note: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class ClusterLimit:
    """The component that limited the searches of `phases`. Without any, it is the etcd disks that are slow at idle.

    Only etcd's disk has times: the slowest member's mean fsync at the limit, the median member's without load, and the
    median write without load.
    """

    component: str
    phases: tuple[str, ...]
    fsync_s: float | None = None
    idle_fsync_s: float | None = None
    idle_write_s: float | None = None
    has_several_components: bool = False


@wire.names(optional=["command", "change"])
@dataclass(frozen=True, slots=True)
class Fix:
    """Something to fix. Either `problem` or `action` may be empty.

    `command` carries out the action, and `change` is what that command changes in the phase.
    """

    phase: str
    problem: str
    action: str
    command: str = ""
    change: PhaseChange | None = None


@wire.names(
    renamed={"objective": "judged_objective", "request_limit": "objective"},
    optional=[
        "operator_stop",
        "objective",
        "request_limit",
        "misses",
        "soak",
        "is_soak",
        "is_capacity",
        "limits",
        "expected_misses",
        "idle",
        "safety",
        "next_command",
        "cluster_limit",
        "health",
        "first_limit",
        "etcd_growth",
        "stages",
    ],
)
@dataclass(frozen=True, slots=True)
class Headline:
    """The answer that a report starts with. `sentences` say how a run ended that did not complete.

    `objective` says what the probe's requests were judged by. `request_limit` is only for JSON, and also covers the
    phases in which it merely says which requests are slow. `misses` are a few sentences on the failed and slow
    requests of all phases. `soak` has each soak's load, windows, parts and events. `is_soak`: all phases are soaks.
    `health` says how the operator's services answered. `first_limit` is `cluster_limit` in words, and precedes the
    answers. `etcd_growth` says how to get back the space by which etcd's database has grown. `stages` are those
    of the staged soaks.

    The other fields are set only in a capacity run. `limits` say what ended each search, and `expected_misses` counts
    the misses that the searches caused on purpose, which `misses` leaves out. Its `bottleneck` is `first_limit`.
    """

    outcome: Outcome
    title: str
    sentences: tuple[str, ...] = ()
    capacities: tuple[CapacityLine, ...] = ()
    bottleneck: str = ""
    fixes: tuple[Fix, ...] = ()
    operator_stop: OperatorStop | None = None
    objective: str = ""
    misses: tuple[str, ...] = ()
    soak: tuple[str, ...] = ()
    is_soak: bool = False
    is_capacity: bool = False
    limits: tuple[str, ...] = ()
    expected_misses: str = ""
    idle: str = ""
    safety: str = ""
    next_command: str = ""
    cluster_limit: ClusterLimit | None = None
    request_limit: str = ""
    health: str = ""
    first_limit: str = ""
    etcd_growth: str = ""
    stages: tuple[SoakStage, ...] = ()

    @property
    def heading(self) -> str:
        """The title as reports show it. A soak's title, and that of a stopped run, stand alone."""
        if self.outcome is Outcome.COMPLETED and not self.is_soak:
            return f"Result: {self.title.lower()}"
        return self.title


def list_inherited_phases(
    continued: ResumedRun | None, own_results: tuple[PhaseResult, ...]
) -> tuple[PhaseResult, ...]:
    """Return the phases of resumed runs that this run did not repeat."""
    names = {phase.phase for phase in own_results}
    return tuple(result for result in (continued.phases if continued else ()) if result.phase not in names)


def list_excluded_nodes(continued: ResumedRun | None, plan: PlanFact | None) -> tuple[ExcludedNode, ...]:
    """Return the nodes that placement by role passed over, also in the resumed runs, whose phases a report includes."""
    earlier = () if continued is None else continued.excluded_nodes
    latest = () if plan is None else plan.excluded_nodes
    return tuple(dict.fromkeys((*earlier, *latest)))


def summarize_breach(breach: Breach) -> BreachFact:
    return BreachFact(
        at_s=get_known(breach.at_s),
        signal=breach.gate.signal,
        source=breach.source,
        value=breach.value,
        comparison=str(breach.gate.comparison),
        limit=get_known(breach.gate.limit),
        since_s=get_known(breach.since_s),
        stale=breach.stale,
        action=str(breach.gate.action),
    )
