"""What the decider is told. Each event carries the time it arrived (`at_s`, boot-time seconds since
the run's anchor); the journal stores events as they are, so a run can be decided again later."""

from dataclasses import dataclass
from enum import StrEnum

from stressor import wire
from stressor.model import HostProof, LoadResult, Sample, StopReason


@wire.names("at_s lateness_s", tag="Tick")
@dataclass(frozen=True, slots=True)
class Tick:
    """The loop's own pulse. `lateness_s`: how much later than due it came."""

    at_s: float
    lateness_s: float


@wire.names("at_s sample", tag="SampleTaken")
@dataclass(frozen=True, slots=True)
class SampleTaken:
    """A probe's reading arrived."""

    at_s: float
    sample: Sample


@wire.names("at_s host facts", tag="GuardArmed")
@dataclass(frozen=True, slots=True)
class GuardArmed:
    """A host acknowledged arming; `facts` is its list of trips and backstops in force."""

    at_s: float
    host: str
    facts: tuple[str, ...]


@wire.names("at_s host reason lock_holder", tag="GuardRefused")
@dataclass(frozen=True, slots=True)
class GuardRefused:
    """A host could not be armed. `lock_holder` names the run that holds the host, if one does."""

    at_s: float
    host: str
    reason: str
    lock_holder: str | None = None


@wire.names("at_s host verb round_trip_s", tag="GuardAcknowledged")
@dataclass(frozen=True, slots=True)
class GuardAcknowledged:
    """A guard answered `verb`; `round_trip_s` is from our send to the arrival of the answer."""

    at_s: float
    host: str
    verb: str
    round_trip_s: float


@wire.names("at_s host reason", tag="GuardLost")
@dataclass(frozen=True, slots=True)
class GuardLost:
    """A guard's channel broke. The host's dead-man is expected to kill the load there."""

    at_s: float
    host: str
    reason: str


@wire.names("at_s host reason", tag="GuardTripped")
@dataclass(frozen=True, slots=True)
class GuardTripped:
    """A guard killed load on its own: its beat, deadline, or a tombstone laid by somebody."""

    at_s: float
    host: str
    reason: str


@wire.names("at_s step pods", tag="LoadCreated")
@dataclass(frozen=True, slots=True)
class LoadCreated:
    """All Jobs of a step were accepted by the API. `pods`: how many each of its nodes gets."""

    at_s: float
    step: int
    pods: int = 1


@wire.names("at_s step reason created", tag="StartDropped")
@dataclass(frozen=True, slots=True)
class StartDropped:
    """A start effect was not carried out, or only in part: `created` Jobs exist of it."""

    at_s: float
    step: int
    reason: str
    created: int


@wire.names("node reason message remedy blocked")
@dataclass(frozen=True, slots=True)
class PendingPod:
    """Why no pod has started on `node`. `reason` and `message` are Kubernetes' own where it gives
    any. `blocked`: waiting is not expected to help."""

    node: str
    reason: str
    message: str
    remedy: str
    blocked: bool


@wire.names("at_s step pods", tag="PodsPending")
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


@wire.names("at_s step node finding pod_uids detail", tag="PodsChecked")
@dataclass(frozen=True, slots=True)
class PodsChecked:
    """The stored pods of a node were compared with the request. Replaces the previous finding."""

    at_s: float
    step: int
    node: str
    finding: PodFinding
    pod_uids: tuple[str, ...] = ()
    detail: str = ""


@wire.names("at_s host processes commands", tag="LoadSeen")
@dataclass(frozen=True, slots=True)
class LoadSeen:
    """A guard looked for the run's load: `processes` marked ones are alive on the host."""

    at_s: float
    host: str
    processes: int
    commands: tuple[str, ...]


@wire.names("at_s step result", tag="LoadFinished")
@dataclass(frozen=True, slots=True)
class LoadFinished:
    """The load of a step ended on a node by itself, and its output was parsed."""

    at_s: float
    step: int
    result: LoadResult


@wire.names("at_s to was now problem", tag="LeaderMoved")
@dataclass(frozen=True, slots=True)
class LeaderMoved:
    """What came of the order to have the etcd of `to` lead. `was` led before it and `now` does, by
    the word of every member; None: they did not all say the same. `problem`: why `to` is not seen
    to lead; empty: it is."""

    at_s: float
    to: str
    was: str | None
    now: str | None
    problem: str = ""


@wire.names("at_s proof cold", tag="HostProven")
@dataclass(frozen=True, slots=True)
class HostProven:
    """A host's evidence after a kill or a proof order. `cold`: by a connection of its own."""

    at_s: float
    proof: HostProof
    cold: bool = False


@wire.names("at_s reason detail", tag="StopRequested")
@dataclass(frozen=True, slots=True)
class StopRequested:
    """Somebody or something outside the gates wants the load stopped."""

    at_s: float
    reason: StopReason
    detail: str


@wire.names("at_s ok detail", tag="CleanupDone")
@dataclass(frozen=True, slots=True)
class CleanupDone:
    """The API side was cleaned, or could not be: never part of the proof of death."""

    at_s: float
    ok: bool
    detail: str


Event = (
    Tick
    | SampleTaken
    | GuardArmed
    | GuardRefused
    | GuardAcknowledged
    | GuardLost
    | GuardTripped
    | LoadCreated
    | StartDropped
    | PodsPending
    | PodsChecked
    | LoadSeen
    | LoadFinished
    | LeaderMoved
    | HostProven
    | StopRequested
    | CleanupDone
)
