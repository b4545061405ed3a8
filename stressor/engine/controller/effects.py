"""Actions that the controller requests. They are plain values: journaled first, then run by the executor."""

from dataclasses import dataclass

from stressor.base import wire
from stressor.base.common.search_results import SearchTrial, TrialPurpose
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import RampStop, Step
from stressor.base.model.signals import Breach


@wire.names(tag="ArmGuards")
@dataclass(frozen=True, slots=True)
class ArmGuards:
    """Open a channel to each host, start the guard there, arm it for the run."""

    hosts: tuple[str, ...]


@wire.names(tag="Beat")
@dataclass(frozen=True, slots=True)
class SendHeartbeat:
    """Send a heartbeat to all guards. Emitted only after a tick was fully processed."""


@wire.names(tag="WatchLoad")
@dataclass(frozen=True, slots=True)
class WatchLoad:
    """Have the guards scan for the run's marked processes."""

    hosts: tuple[str, ...]


@wire.names(tag="StartLoad")
@dataclass(frozen=True, slots=True)
class StartLoad:
    """Start a step's Jobs after a round trip to all guards. Expires 2 s after `issued_at_s`."""

    step: Step
    issued_at_s: float


@wire.names(tag="AddLoad")
@dataclass(frozen=True, slots=True)
class AddLoad:
    """Like StartLoad, for the rest of a step whose StartLoad began only its fill. `step` lacks that part."""

    step: Step
    issued_at_s: float


@wire.names(tag="JudgeStage")
@dataclass(frozen=True, slots=True)
class JudgeStage:
    """Evaluate the stage of a soak that step `step` has run, and answer with StageJudged within `limit_s`."""

    step: int
    limit_s: float


@wire.names(tag="GrantRequests", optional=["is_churn"])
@dataclass(frozen=True, slots=True)
class GrantRequests:
    """Allow up to `count` requests to each API server that step `step` loads, or that many of its paced Jobs.

    Requests not started by `until_s` are dropped, so a hung controller stops the load. `last` marks the final grant.
    A `count` of 0 withdraws all earlier grants. `is_churn`: it is for the step's churn, and for no other load.
    """

    step: int
    count: int
    until_s: float
    last: bool = False
    is_churn: bool = False


@wire.names(tag="GrantProbe", optional=["rate_per_s"])
@dataclass(frozen=True, slots=True)
class GrantProbe:
    """Allow the latency probe to start requests until `until_s`. The journal keeps only changes of `may_write`.

    `rate_per_s` replaces the plan's `probe_rate_per_s`, unless it is None.
    """

    until_s: float
    may_write: bool
    rate_per_s: float | None = None


@wire.names(tag="StopProbe")
@dataclass(frozen=True, slots=True)
class StopProbe:
    """End the latency probe and cut its pending requests."""


@wire.names(tag="SkipPhase", renamed={"reason": "why"}, optional=["has_failed"])
@dataclass(frozen=True, slots=True)
class SkipPhase:
    """Record that the rest of a phase is skipped: a dependency or a soak's stage did not pass.

    `has_failed`: the phase is skipped because the idle cluster missed its objective.
    """

    phase: str
    kind: str
    reason: str
    has_failed: bool = False


@wire.names(
    tag="RecordDecision", optional=["dropped_steps", "stop", "trial", "good", "bad", "next_purpose", "next_level"]
)
@dataclass(frozen=True, slots=True)
class RecordDecision:
    """Record how a step of a ramp or an extended hold was evaluated, and what follows.

    The next `dropped_steps` planned steps are not needed. `stop` is set if a ramp ends. A capacity search adds the
    `trial`, and the sizes of its highest `good` and lowest `bad` level so far. `next_purpose` and `next_level`
    describe the trial that follows. An idle check has no level.
    """

    phase: str
    text: str
    dropped_steps: int = 0
    stop: RampStop | None = None
    trial: SearchTrial | None = None
    good: float | None = None
    bad: float | None = None
    next_purpose: TrialPurpose | None = None
    next_level: int | None = None


@wire.names(tag="RecordSilence")
@dataclass(frozen=True, slots=True)
class RecordSilence:
    """Record a tolerated gap: the guard of `host` answered at `from_s`, and not again until `to_s`."""

    host: str
    from_s: float
    to_s: float


@wire.names(tag="EndStep", optional=["reason"])
@dataclass(frozen=True, slots=True)
class EndStep:
    """Have guards kill a step's load, without a tombstone. `reason` is empty when the command is repeated.

    Without `hosts` it kills nothing, and records that the step's pods are drained early.
    """

    step: int
    hosts: tuple[str, ...]
    reason: str = ""


@wire.names(tag="ProveClean", optional=["is_interim"])
@dataclass(frozen=True, slots=True)
class ProveClean:
    """Have guards prove that no load of the run is left, killing nothing.

    `is_interim`: a pod may still start, so the answers can show survivors but cannot complete the step.
    """

    hosts: tuple[str, ...]
    is_interim: bool = False


@wire.names(tag="WarnOperator")
@dataclass(frozen=True, slots=True)
class WarnOperator:
    """Report that a warning gate fired."""

    breach: Breach


@wire.names(tag="StopLoad", optional=["is_automatic", "silent_hosts", "last_contact_s"])
@dataclass(frozen=True, slots=True)
class StopLoad:
    """Kill through all armed guards. `breach` is the cause where a gate fired.

    `is_automatic` marks an ABORTED_ELSEWHERE that is not known to come from an operator, such as a host timer's.
    The guards of `silent_hosts` had missed a heartbeat. `last_contact_s` is set if measurements ended before the stop:
    it is the start of the earliest current gap, or the last result of a lost probe.
    """

    reason: StopReason
    detail: str
    breach: Breach | None = None
    is_automatic: bool = False
    silent_hosts: tuple[str, ...] = ()
    last_contact_s: float | None = None


@wire.names(tag="ColdKill", optional=["unseen_load", "pod_uids", "unverified_s"])
@dataclass(frozen=True, slots=True)
class KillOverSsh:
    """Kill on one host over a new SSH connection, because its guard gave no acknowledgement or no proof.

    `unseen_load` is the reason why scans of this host are not proof in this run, or empty. The host also kills the pods
    with `pod_uids`, and answers UNVERIFIED for the next `unverified_s`.
    """

    host: str
    unseen_load: str = ""
    pod_uids: tuple[str, ...] = ()
    unverified_s: float = 0.0


@wire.names(tag="CleanUp")
@dataclass(frozen=True, slots=True)
class CleanUp:
    """Remove the run's objects from the API in a child process. `suspend_only` after an abort."""

    suspend_only: bool


@wire.names(tag="Disarm")
@dataclass(frozen=True, slots=True)
class Disarm:
    """Stop all guards and their host timers. After a kill, the tombstones remain, as does a loop that kills
    late-starting load until the deadline."""


@wire.names(tag="Finish", optional=["by_operator"])
@dataclass(frozen=True, slots=True)
class Finish:
    """The run is over. Evaluating its phases may still raise an `exit_code` of 0 or 6.

    `by_operator`: an operator stopped the load, and it is proven dead on every guarded host.
    """

    exit_code: int
    summary: str
    by_operator: bool = False


Effect = (
    ArmGuards
    | SendHeartbeat
    | WatchLoad
    | StartLoad
    | AddLoad
    | JudgeStage
    | GrantRequests
    | GrantProbe
    | StopProbe
    | SkipPhase
    | RecordDecision
    | RecordSilence
    | EndStep
    | ProveClean
    | WarnOperator
    | StopLoad
    | KillOverSsh
    | CleanUp
    | Disarm
    | Finish
)
