"""Inputs of the controller.

`at_s` is the arrival time, in boot-time seconds since the run's anchor. The journal stores events unchanged, so a run
can be replayed.
"""

import queue
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.base.model.outcomes import HostProof, LoadResult, PendingPod, StopReason, Verdict
from stressor.base.model.signals import ProbeWindow, Sample


@wire.names(tag="Tick")
@dataclass(frozen=True, slots=True)
class Tick:
    """The event loop's periodic timer. `lateness_s` is its delay."""

    at_s: float
    lateness_s: float


@wire.names(tag="SampleTaken")
@dataclass(frozen=True, slots=True)
class SampleTaken:
    """A probe's reading arrived."""

    at_s: float
    sample: Sample


@wire.names(tag="ProbeMeasured")
@dataclass(frozen=True, slots=True)
class ProbeMeasured:
    """The latency probe completed its histograms of one interval."""

    at_s: float
    windows: tuple[ProbeWindow, ...]


@wire.names(tag="GuardArmed")
@dataclass(frozen=True, slots=True)
class GuardArmed:
    """A host acknowledged arming; `facts` lists its active limits and backstops."""

    at_s: float
    host: str
    facts: tuple[str, ...]


@wire.names(tag="GuardRefused")
@dataclass(frozen=True, slots=True)
class GuardRefused:
    """A host could not be armed. `lock_holder` names the run that holds the host, if one does."""

    at_s: float
    host: str
    reason: str
    lock_holder: str | None = None


@wire.names(tag="GuardAcknowledged", renamed={"command": "verb"})
@dataclass(frozen=True, slots=True)
class GuardAcknowledged:
    """A guard acknowledged `command`, `round_trip_s` after it was sent."""

    at_s: float
    host: str
    command: str
    round_trip_s: float


@wire.names(tag="GuardLost")
@dataclass(frozen=True, slots=True)
class GuardLost:
    """A guard's channel broke. The host's dead-man switch is expected to kill the load there."""

    at_s: float
    host: str
    reason: str


@wire.names(tag="GuardTripped", optional=["tombstone_reason"])
@dataclass(frozen=True, slots=True)
class GuardTripped:
    """A guard killed the load itself: missed heartbeat, deadline, local limit or tombstone.

    `tombstone_reason` is the reason of the kill that wrote the tombstone, or empty if the guard did not report it.
    """

    at_s: float
    host: str
    reason: str
    tombstone_reason: str = ""


@wire.names(tag="LoadCreated")
@dataclass(frozen=True, slots=True)
class LoadCreated:
    """The API accepted all Jobs of a step. `pods` is the number per node."""

    at_s: float
    step: int
    pods: int = 1


@wire.names(tag="StartDropped", optional=["nodes"])
@dataclass(frozen=True, slots=True)
class StartDropped:
    """A start was abandoned after `created` Jobs may have been created. They are on the step's first nodes, unless
    `nodes` lists others."""

    at_s: float
    step: int
    reason: str
    created: int
    nodes: tuple[str, ...] = ()


@wire.names(tag="PodsPending")
@dataclass(frozen=True, slots=True)
class PodsPending:
    """The nodes of a step whose pods are blocked or slow to start. Replaces the previous report."""

    at_s: float
    step: int
    pods: tuple[PendingPod, ...]


class PodFinding(StrEnum):
    """Whether a guard can find a node's pods. INVISIBLE: they have a mark, but run where the guard
    has not seen them. NO_POD: the Job had none while load could still start."""

    MARKED = "marked"
    UNMARKED = "unmarked"
    INVISIBLE = "invisible"
    NO_POD = "no_pod"


@wire.names(tag="PodsChecked")
@dataclass(frozen=True, slots=True)
class PodsChecked:
    """The stored pods of a node were compared with the request. Replaces the previous finding."""

    at_s: float
    step: int
    node: str
    finding: PodFinding
    pod_uids: tuple[str, ...] = ()
    detail: str = ""


@wire.names(tag="PodsListed")
@dataclass(frozen=True, slots=True)
class PodsListed:
    """After paced pods have run: the API now shows, or no longer shows, an unfinished pod of the run."""

    at_s: float
    has_unfinished: bool


@wire.names(tag="PodsFilled")
@dataclass(frozen=True, slots=True)
class PodsFilled:
    """A step that fills its nodes adds no more pods, and each is Ready or given up. Its hold begins."""

    at_s: float
    step: int


@wire.names(tag="LoadSeen")
@dataclass(frozen=True, slots=True)
class LoadSeen:
    """A guard's scan found `processes` live marked processes on the host."""

    at_s: float
    host: str
    processes: int
    commands: tuple[str, ...]


@wire.names(tag="LoadFinished")
@dataclass(frozen=True, slots=True)
class LoadFinished:
    """The load of a step ended on a node by itself, and its output was parsed."""

    at_s: float
    step: int
    result: LoadResult


@wire.names(tag="MemoryChecked")
@dataclass(frozen=True, slots=True)
class MemoryChecked:
    """The OOM kills, evictions and MemoryPressure (`faults`) on the nodes of a memory ramp.

    The final check follows the step's load, and lists in `unknowns` what it could not read.
    """

    at_s: float
    step: int
    faults: tuple[str, ...] = ()
    unknowns: tuple[str, ...] = ()
    is_final: bool = False


@wire.names(tag="LoadMissed", optional=["is_margin"])
@dataclass(frozen=True, slots=True)
class LoadMissed:
    """The load of a capacity search has missed its own objective while it still runs, so its step can end early.

    `is_margin`: it did harm, so only lower levels may follow.
    """

    at_s: float
    step: int
    detail: str
    is_margin: bool = False


@wire.names(tag="StageJudged")
@dataclass(frozen=True, slots=True)
class StageJudged:
    """The verdict on the stage of a soak that step `step` has run. `cause` says why it did not pass."""

    at_s: float
    step: int
    verdict: Verdict
    cause: str


@wire.names(tag="HostProven", renamed={"over_new_connection": "cold"})
@dataclass(frozen=True, slots=True)
class HostProven:
    """A host's scan result after a kill or a proof request."""

    at_s: float
    proof: HostProof
    over_new_connection: bool = False


@wire.names(tag="StopRequested", optional=["is_automatic"])
@dataclass(frozen=True, slots=True)
class StopRequested:
    """A stop was requested by something other than a gate. `is_automatic` is as in `StopLoad`."""

    at_s: float
    reason: StopReason
    detail: str
    is_automatic: bool = False


@wire.names(tag="CleanupDone")
@dataclass(frozen=True, slots=True)
class CleanupDone:
    """API cleanup finished or failed. It is never part of the proof that load has stopped."""

    at_s: float
    ok: bool
    detail: str


Event = (
    Tick
    | SampleTaken
    | ProbeMeasured
    | GuardArmed
    | GuardRefused
    | GuardAcknowledged
    | GuardLost
    | GuardTripped
    | LoadCreated
    | StartDropped
    | PodsPending
    | PodsChecked
    | PodsListed
    | PodsFilled
    | LoadSeen
    | LoadFinished
    | MemoryChecked
    | LoadMissed
    | StageJudged
    | HostProven
    | StopRequested
    | CleanupDone
)


EventQueue = queue.SimpleQueue[Event]
