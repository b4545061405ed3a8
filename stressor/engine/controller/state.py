"""The controller's immutable state."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial

from stressor.base.common.need import holds_need
from stressor.base.common.search_results import SearchTrial
from stressor.base.model.outcomes import PROVEN, HostProof, LoadResult, PendingPod, StopReason, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.base.model.proof_order import ScanTime, has_survivors
from stressor.base.model.signals import Gate, Sample
from stressor.engine.controller.capacity.credit import Credit
from stressor.engine.controller.capacity.state import CapacityState
from stressor.engine.controller.capacity.step_state import SearchState
from stressor.engine.controller.effects import RecordSilence
from stressor.engine.controller.election_timeout import adjust_gate
from stressor.engine.controller.events import PodsChecked
from stressor.engine.controller.persistent import MonitorSet, PersistentMap
from stressor.engine.controller.pod_schedule import PodSchedule
from stressor.engine.controller.thresholds import GateMonitor, build_monitors
from stressor.engine.controller.traits import TraitsByKind


class Stage(StrEnum):
    """The stages of a run. Only CLEANING and ENDED can follow ABORTING (I3)."""

    ARMING = "arming"
    BASELINE = "baseline"
    STARTING = "starting"
    FILLING = "filling"
    APPEARING = "appearing"
    LOADING = "loading"
    ENDING = "ending"
    PROVING = "proving"
    COOLING = "cooling"
    ABORTING = "aborting"
    CLEANING = "cleaning"
    ENDED = "ended"


PROOF_ROUNDING_S = 0.01
"""Rounding of `took_s` in reports. Far less than the interval between two requests to one host."""

LOAD_STAGES = frozenset({Stage.STARTING, Stage.FILLING, Stage.APPEARING, Stage.LOADING})
STOPPED_STAGES = frozenset({Stage.ABORTING, Stage.CLEANING, Stage.ENDED})


@dataclass(frozen=True, slots=True)
class StopCause:
    """When and why the load was stopped. `is_automatic` is as in `StopLoad`."""

    at_s: float
    reason: StopReason
    detail: str
    is_automatic: bool = False


@dataclass(frozen=True, slots=True)
class UnseenLoad:
    """Load that a scan for marks may miss. `is_findable`: a scan for `pod_uids` does find it."""

    reason: str
    pod_uids: tuple[str, ...] = ()
    is_findable: bool = False


@dataclass(frozen=True)
class RunState:
    """The complete state of the controller.

    `traits`: those of every kind in the plan. `start_run` refuses a plan with any other kind.
    `started`: a StartLoad was issued, so only proof can show that no load exists.
    `last_gaps`: each guard's latest tolerated silence that has ended.
    `health_samples`: the latest results of each health check.
    `seen`: nodes of this step whose guard saw the load; all of its nodes for API load.
    `finished`: this step's results. `verdicts`: one per step so far, UNKNOWN if skipped.
    `proofs_since_s`: proofs requested earlier do not cover the current load.
    `survivor_scans`: by host, the scans that found survivors since its last clean proof.
    `arrivals_until_s`: load may still start until then. None if all was seen or none was created.
    `pods`: pods per node in this step. `granted`: requests granted per server so far, or paced Jobs.
    `paced_since_s`: when this step's first paced Job was granted.
    `churn_due`: the Jobs of the step's churn that were granted or passed over. `is_churn_over`: no more follow.
    `filled_s`: when its fill was done. `is_draining`: the fill missed or its stage is over, and its pods are
    being deleted in turn. `is_load_added`: the load that follows a stage's fill was requested. `fill_problem`: why
    that stage ends early. `judging_since_s`: when its verdict was requested. `has_stage_passed`: the next may start.
    `has_unfinished_pods`: the last PodsListed. It only delays a trial, and is no evidence of load (I5).
    `pending_pods`: the API's last report on pods that have not started.
    `blocked_since_s`: when each node's pod was first reported as blocked.
    `unseen`: nodes that may have a pod that no scan or kill has found.
    `pod_checks`: what the API showed of those pods. `unseen_load`: hosts that stay unproven.
    `ssh_kill_sent_s`: when each host was last sent a kill over a new SSH connection.
    `cleaned`: the last API cleanup has ended.
    `probe_until_s`: the end of the latency probe's last window. None before its first.
    `dropped_steps`: the number of spare steps that were not needed. Their verdict is PASS.
    `failed_fills`: by phase, a shared fill that reached a margin, as the first trial of that phase's search.
    `credits`: the phase and the credit of each finished search and watch. `watched_s`: the length of those watches.
    """

    plan: Plan
    stage: Stage
    stage_since_s: float
    traits: TraitsByKind
    step_index: int = 0
    started: bool = False
    armed: frozenset[str] = frozenset()
    last_ack_s: PersistentMap[str, float] = field(default_factory=PersistentMap)
    last_gaps: PersistentMap[str, RecordSilence] = field(default_factory=PersistentMap)
    monitors: MonitorSet[GateMonitor] = field(default_factory=MonitorSet)
    health_samples: Mapping[str, tuple[Sample, ...]] = field(default_factory=dict)
    warned: frozenset[tuple[str, str]] = frozenset()
    load_since_s: float | None = None
    last_scan_s: float | None = None
    seen: frozenset[str] = frozenset()
    finished: tuple[LoadResult, ...] = ()
    verdicts: tuple[Verdict, ...] = ()
    proofs: Mapping[str, HostProof] = field(default_factory=dict)
    proofs_since_s: float = 0.0
    survivor_scans: Mapping[str, tuple[ScanTime, ...]] = field(default_factory=dict)
    arrivals_until_s: float | None = None
    pods: int = 1
    pending_pods: tuple[PendingPod, ...] = ()
    blocked_since_s: Mapping[str, float] = field(default_factory=dict)
    unseen: frozenset[str] = frozenset()
    pod_checks: Mapping[str, PodsChecked] = field(default_factory=dict)
    unseen_load: Mapping[str, UnseenLoad] = field(default_factory=dict)
    granted: int = 0
    paced_since_s: float | None = None
    churn_due: int = 0
    is_churn_over: bool = False
    filled_s: float | None = None
    is_draining: bool = False
    is_load_added: bool = False
    fill_problem: str = ""
    judging_since_s: float | None = None
    has_stage_passed: bool = False
    has_unfinished_pods: bool = False
    kill_acked: frozenset[str] = frozenset()
    ssh_kill_sent_s: Mapping[str, float] = field(default_factory=dict)
    ssh_kills_pending: frozenset[str] = frozenset()
    cleaned: bool = False
    probe_until_s: float | None = None
    stop: StopCause | None = None
    search: SearchState = field(default_factory=SearchState)
    capacity: CapacityState = field(default_factory=CapacityState)
    dropped_steps: int = 0
    failed_fills: Mapping[str, SearchTrial] = field(default_factory=dict)
    credits: tuple[tuple[str, Credit], ...] = ()
    watched_s: float = 0.0

    @property
    def step(self) -> Step:
        """The step that is running or comes next."""
        return self.plan.steps[min(self.step_index, len(self.plan.steps) - 1)]

    @property
    def pod_schedule(self) -> PodSchedule | None:
        """The schedule of the current step, if its pods are paced."""
        schedule_pods = self.traits[self.step.kind].schedule_pods
        return None if schedule_pods is None else schedule_pods(self.step)

    @property
    def is_paced(self) -> bool:
        return self.traits[self.step.kind].schedule_pods is not None

    @property
    def is_need_hold(self) -> bool:
        return holds_need(self.step.params)

    @property
    def needs_step_evidence(self) -> bool:
        """Whether a decision may depend on idle values, margins or outages."""
        if self.plan.is_adaptive or self.plan.ends_after_outage:
            return True
        return any(holds_need(step.params) for step in (self.step, *self.upcoming_steps))

    @property
    def is_pod_fill(self) -> bool:
        schedule = self.pod_schedule
        return schedule is not None and schedule.is_fill

    @property
    def is_fill_measured(self) -> bool:
        """Whether the step measures its fill, and has no hold after it."""
        schedule = self.pod_schedule
        return schedule is not None and not schedule.is_held

    @property
    def has_several_pods(self) -> bool:
        """Whether a pod may start on a node after its guard has seen another."""
        return self.pods > 1 or self.has_paced_pods

    @property
    def has_paced_pods(self) -> bool:
        """Whether pods of the step or of a part are granted, so that some may be queued after a PASS."""
        return self.is_paced or self.churn_due > 0 or self.step.has_fill

    @property
    def is_fill_pending(self) -> bool:
        """Whether the step's own load still waits for a fill."""
        return self.step.has_fill and not self.is_load_added

    @property
    def next_step_index(self) -> int:
        """Index of the next step without a verdict. No step runs twice."""
        return max(self.step_index + 1, len(self.verdicts))

    @property
    def upcoming_steps(self) -> tuple[Step, ...]:
        """The next step, or an empty tuple after the last."""
        return self.plan.steps[self.next_step_index : self.next_step_index + 1]

    @property
    def is_phase_complete(self) -> bool:
        """Whether the current step is the last of its phase to run."""
        return all(step.phase != self.step.phase for step in self.upcoming_steps)

    def with_changes(self, **changes: object) -> RunState:
        """Like `dataclasses.replace`, without its checks and ten times faster. For the events that every host sends."""
        state = object.__new__(RunState)
        state.__dict__.update(self.__dict__, **changes)
        return state

    def add_credit(self, phase: str, credit: Credit) -> RunState:
        return replace(self, credits=(*self.credits, (phase, credit)))

    def enter_stage(self, stage: Stage, at_s: float) -> RunState:
        return replace(self, stage=stage, stage_since_s=at_s)

    def monitor_gates(self, gates: tuple[Gate, ...], at_s: float) -> RunState:
        """Switch to these gates. Gates that were already monitored keep their history."""
        sources, periods_s = dict(self.plan.sources), dict(self.plan.periods_s)
        adjust = partial(adjust_gate, self.plan)
        monitors = build_monitors(gates, sources, periods_s, at_s, self.monitors, adjust)
        return replace(self, monitors=MonitorSet.from_monitors(monitors))

    def list_silent_hosts(self, since_s: float) -> tuple[str, ...]:
        """Return the hosts whose guards have not answered since `since_s`."""
        return tuple(h for h in self.plan.guarded if self.last_ack_s.get(h, 0.0) < since_s)

    def is_valid_evidence(self, proof: HostProof, at_s: float) -> bool:
        """Whether a proof applies to the current load. A failure always does; a clean result only if it was requested
        late enough."""
        if proof.state not in PROVEN:
            return True
        if proof.took_s is None:
            return False
        fresh = at_s - proof.took_s >= self.proofs_since_s - PROOF_ROUNDING_S
        return fresh and not self.is_outdated(proof, at_s)

    def is_outdated(self, proof: HostProof, at_s: float) -> bool:
        """Return whether a clean proof may have been observed before a report of survivors (I11)."""
        scan, survivors = ScanTime.from_proof(proof, at_s), self.survivor_scans.get(proof.host, ())
        return proof.state in PROVEN and not all(map(scan.is_after, survivors))

    def record_proof(self, proof: HostProof, at_s: float) -> RunState:
        """Store `proof`, received at `at_s`, as its host's current status."""
        scans = () if proof.state in PROVEN else self.survivor_scans.get(proof.host, ())
        if has_survivors(proof):
            scans = (*scans, ScanTime.from_proof(proof, at_s))
        proofs = {**self.proofs, proof.host: proof}
        return replace(self, proofs=proofs, survivor_scans={**self.survivor_scans, proof.host: scans})

    def list_unproven(self, hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return those of `hosts` without proof that their load is dead (I5)."""
        return tuple(h for h in hosts if h in self.unseen_load or not self._has_clean_scan(h))

    def _has_clean_scan(self, host: str) -> bool:
        return host in self.proofs and self.proofs[host].state in PROVEN
