"""What a journal says about a run, as frozen records: the one source of every report format.

All times are seconds since the run's anchor. None means unknown, here as everywhere.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor import wire
from stressor.core.findings import PhaseResult
from stressor.core.needs import Continued
from stressor.model import PROVEN, HostState, Verdict

Data = Mapping[str, object]


@wire.names("at_s signal source value comparison limit since_s stale action")
@dataclass(frozen=True, slots=True)
class BreachFact:
    """A gate that fired. `value` None: the signal was stale."""

    at_s: float | None
    signal: str
    source: str
    value: float | None
    comparison: str
    limit: float | None
    since_s: float | None
    stale: bool
    action: str


@wire.names("node verdict metrics problems")
@dataclass(frozen=True, slots=True)
class ResultFact:
    """What a load tool reported from one node."""

    node: str
    verdict: Verdict
    metrics: Mapping[str, float]
    problems: tuple[str, ...]


@wire.names("index phase kind nodes params verdict ordered_s created_s results breaches dropped created")
@dataclass(frozen=True, slots=True)
class StepFact:
    """One step, from the order to start on. `breaches` are the gates that fired while it was on;
    `dropped` says why a start was not carried out, or only in part: `created` Jobs exist then."""

    index: int
    phase: str
    kind: str
    nodes: tuple[str, ...]
    params: Data
    verdict: Verdict
    ordered_s: float | None = None
    created_s: float | None = None
    results: tuple[ResultFact, ...] = ()
    breaches: tuple[BreachFact, ...] = ()
    dropped: str | None = None
    created: int | None = None

    @property
    def never_was(self) -> bool:
        """Whether it is known that no load of this step ever existed."""
        return self.dropped is not None and self.created == 0


@wire.names("host acknowledged_s proven_s")
@dataclass(frozen=True, slots=True)
class HostTiming:
    """When one host acknowledged the kill and when its death was proven."""

    host: str
    acknowledged_s: float | None
    proven_s: float | None


@wire.names("ordered_s reason detail breach sample_s hosts")
@dataclass(frozen=True, slots=True)
class StopFact:
    """An abort: sample, order, acknowledgements, proofs. `sample_s` is when the sample that broke
    the gate arrived; None when no sample was the cause."""

    ordered_s: float
    reason: str
    detail: str
    breach: BreachFact | None
    sample_s: float | None
    hosts: tuple[HostTiming, ...]

    @property
    def last_proven_s(self) -> float | None:
        """When the last host was proven; None while one is not."""
        times = [host.proven_s for host in self.hosts]
        known = [time for time in times if time is not None]
        return max(known) if known and len(known) == len(times) else None


@wire.names("host state at_s stopped survivors detail cold")
@dataclass(frozen=True, slots=True)
class ProofFact:
    """A host's last word. `at_s` None: there never was one."""

    host: str
    state: HostState
    at_s: float | None
    stopped: int
    survivors: tuple[str, ...]
    detail: str
    cold: bool

    @property
    def proven(self) -> bool:
        """Whether this is evidence that no load of the run is left on the host (I5)."""
        return self.state in PROVEN


@wire.names("host armed_s facts last_ack_s refused lost tripped")
@dataclass(frozen=True, slots=True)
class GuardFact:
    """One host's guard."""

    host: str
    armed_s: float | None = None
    facts: tuple[str, ...] = ()
    last_ack_s: float | None = None
    refused: str | None = None
    lost: str | None = None
    tripped: str | None = None


@wire.names("signal source count unknown low high last last_s")
@dataclass(frozen=True, slots=True)
class SignalFact:
    """The samples of one signal at one source. `unknown` are samples without a value."""

    signal: str
    source: str
    count: int
    unknown: int
    low: float | None
    high: float | None
    last: float | None
    last_s: float


@wire.names("signal comparison limit action")
@dataclass(frozen=True, slots=True)
class GateFact:
    """A gate of the plan, as far as a reader needs it."""

    signal: str
    comparison: str
    limit: float | None
    action: str


@wire.names("guarded steps deadline_s namespace storage_notes accepted gates")
@dataclass(frozen=True, slots=True)
class PlanFact:
    """The plan as it was recorded before anything started."""

    guarded: tuple[str, ...]
    steps: int
    deadline_s: float | None
    namespace: str
    storage_notes: tuple[str, ...]
    accepted: tuple[str, ...]
    gates: tuple[GateFact, ...]


@wire.names("ok detail")
@dataclass(frozen=True, slots=True)
class CleanupFact:
    """Whether the API side was cleaned; never part of the proof of death."""

    ok: bool
    detail: str


@wire.names("quorum why budget_s next_command told members rungs verdict exit_code")
@dataclass(frozen=True, slots=True)
class RecoveryFact:
    """What was done for an etcd whose quorum a stopped run had not seen at its end. `budget_s`: how
    long it might be recovered by itself; None: it was only looked at. `told` is what was said
    meanwhile, `members` what was found, `rungs` what was done. `verdict` is empty where it has no
    end; `exit_code` is that of `stressor recover`, None where that was not asked or had none."""

    quorum: str
    why: str
    budget_s: float | None
    next_command: str
    told: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    rungs: tuple[str, ...] = ()
    verdict: str = ""
    exit_code: int | None = None


@wire.names(
    "run cluster suite who host argv reason started_unix_s stage verdict exit_code summary",
    "next_command cut last_s plan steps phases stop warnings proofs guards signals cleanup",
    "recovery by_hand unknown_kinds continued",
)
@dataclass(frozen=True, slots=True)
class RunReport:
    """A run as its journal tells it. `exit_code` None: the journal ends without the run's end, for
    its process was killed or still runs; where nothing went wrong it comes from what the `phases`
    measured. `phases` are those of the plan in its order, also those that never began. `stage` is
    the last one that the journal shows. `by_hand`: for each route, the abort that needs no file.
    `continued`: the run before this one, where it goes on from another."""

    run: str
    cluster: str
    suite: str
    who: str
    host: str
    argv: tuple[str, ...]
    reason: str
    started_unix_s: float | None
    stage: str
    verdict: Verdict
    exit_code: int | None
    summary: str
    next_command: str
    cut: bool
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
    by_hand: tuple[str, ...]
    unknown_kinds: tuple[str, ...]
    continued: Continued | None
