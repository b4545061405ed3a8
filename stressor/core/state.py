"""The run as one value, and the small questions that the decider asks of it."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from stressor.core.events import PendingPod, PodsChecked
from stressor.core.leadership import Lead
from stressor.core.proof_order import ScanTime, has_survivors
from stressor.core.thresholds import Watch, watches
from stressor.model import (
    PROVEN,
    Gate,
    HostProof,
    LoadResult,
    Plan,
    Step,
    StopReason,
    Verdict,
)


class Stage(StrEnum):
    """Where a run stands. ABORTING is absorbing: only CLEANING and ENDED come after it (I3)."""

    ARMING = "arming"
    BASELINE = "baseline"
    MOVING = "moving"
    STARTING = "starting"
    APPEARING = "appearing"
    LOADING = "loading"
    PROVING = "proving"
    COOLING = "cooling"
    ABORTING = "aborting"
    CLEANING = "cleaning"
    ENDED = "ended"


ORDER_SLACK_S = 0.01
"""Rounding of `took_s` in reports; far below any two orders to one host."""

STOPPED = frozenset({Stage.ABORTING, Stage.CLEANING, Stage.ENDED})


@dataclass(frozen=True, slots=True)
class Stop:
    """Why and when the load was ordered to stop."""

    at_s: float
    reason: StopReason
    detail: str


@dataclass(frozen=True, slots=True)
class UnseenLoad:
    """Load that a scan for marks may miss. `is_findable`: a scan for `pod_uids` does find it."""

    reason: str
    pod_uids: tuple[str, ...] = ()
    is_findable: bool = False


@dataclass(frozen=True, slots=True)
class RunState:
    """Everything that the decider knows.

    `started` is true from the moment a StartLoad was issued: from then on nobody can know without
    proof that no load exists. `seen` are the nodes of the current step whose guard saw the load,
    `finished` the results of the current step, `verdicts` those of all steps so far, one a step in
    the plan's order; a step that was passed over is UNKNOWN. Proofs ordered
    before `proofs_since_s` say nothing of the load in question. Until `arrivals_until_s` (None: all
    of it was seen, or none was created) load that was ordered may still appear on its hosts. `pods`
    is how many pods each node of the current step gets. API load has none that a guard could see:
    `seen` are all of its nodes from its start on, and `granted` is how many requests each of their
    servers was to get by now. `lead` is what became of etcd's leadership. `cold_s` is when each
    host was last ordered a cold kill, `cold_open` those whose answer is still to come; `cleaned`:
    the last clean-up of the API side has ended. `survivor_scans`: by host, the scans that found
    survivors since its last clean proof. `pending_pods` is the API's last report on pods of the
    current step that have not started; `blocked_since_s` is when each node was first blocked.
    `unseen` are the nodes that may have a pod of this step which no scan or kill has found, and
    `pod_checks` is what the API showed of them. Hosts in `unseen_load` stay unproven in this run.
    """

    plan: Plan
    stage: Stage
    stage_since_s: float
    step_index: int = 0
    started: bool = False
    armed: frozenset[str] = frozenset()
    last_ack_s: Mapping[str, float] = field(default_factory=dict)
    watches: tuple[Watch, ...] = ()
    warned: frozenset[tuple[str, str]] = frozenset()
    load_since_s: float | None = None
    looked_s: float | None = None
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
    kill_acked: frozenset[str] = frozenset()
    cold_s: Mapping[str, float] = field(default_factory=dict)
    cold_open: frozenset[str] = frozenset()
    cleaned: bool = False
    stop: Stop | None = None
    lead: Lead = field(default_factory=Lead)

    @property
    def step(self) -> Step:
        """The step that is running or comes next."""
        return self.plan.steps[min(self.step_index, len(self.plan.steps) - 1)]

    @property
    def following(self) -> int:
        """Index of the next step without a verdict: none is ever done twice."""
        return max(self.step_index + 1, len(self.verdicts))

    @property
    def upcoming(self) -> tuple[Step, ...]:
        """The next step; nothing after the last."""
        return self.plan.steps[self.following : self.following + 1]

    def entering(self, stage: Stage, at_s: float) -> "RunState":
        """The same run in `stage`, from `at_s` on."""
        return replace(self, stage=stage, stage_since_s=at_s)

    def watching(self, gates: tuple[Gate, ...], at_s: float) -> "RunState":
        """The same run with these gates; those that it had keep what they have seen."""
        sources, periods_s = dict(self.plan.sources), dict(self.plan.periods_s)
        return replace(self, watches=watches(gates, sources, periods_s, at_s, self.watches))

    def silent(self, since_s: float) -> tuple[str, ...]:
        """The hosts whose guards have answered nothing since then."""
        return tuple(h for h in self.plan.guarded if self.last_ack_s.get(h, 0.0) < since_s)

    def counts(self, proof: HostProof, at_s: float) -> bool:
        """Whether a proof that arrived at `at_s` is evidence on the load in question: bad news
        always is, good news only as an answer to an order that was given late enough."""
        if proof.state not in PROVEN:
            return True
        if proof.took_s is None:
            return False
        fresh = at_s - proof.took_s >= self.proofs_since_s - ORDER_SLACK_S
        return fresh and not self.is_outdated(proof, at_s)

    def is_outdated(self, proof: HostProof, at_s: float) -> bool:
        """Whether a clean proof may have been observed before a report of survivors (I11)."""
        scan, survivors = ScanTime.from_proof(proof, at_s), self.survivor_scans.get(proof.host, ())
        return proof.state in PROVEN and not all(map(scan.is_after, survivors))

    def noting(self, proof: HostProof, at_s: float) -> "RunState":
        """The same run with `proof`, which arrived at `at_s`, as the word of its host."""
        scans = () if proof.state in PROVEN else self.survivor_scans.get(proof.host, ())
        if has_survivors(proof):
            scans = (*scans, ScanTime.from_proof(proof, at_s))
        proofs = {**self.proofs, proof.host: proof}
        return replace(self, proofs=proofs, survivor_scans={**self.survivor_scans, proof.host: scans})

    def unproven(self, hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Those of `hosts` without proof that their load is dead (I5)."""
        return tuple(h for h in hosts if h in self.unseen_load or not self._has_clean_scan(h))

    def _has_clean_scan(self, host: str) -> bool:
        return host in self.proofs and self.proofs[host].state in PROVEN
