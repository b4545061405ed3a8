"""What a drill finds out: of a way of an abort, of a route, of a backstop. Values alone."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from stressor import wire
from stressor.engine.sleeper import SLEEP_S, Place, Sleeper
from stressor.model import PROVEN, HostProof, HostState


class Way(StrEnum):
    """How the sleep is killed. No host may be loaded before each of them was proven there."""

    GUARD = "guard"
    COLD = "cold"
    SCRIPT = "script"


class Backstop(StrEnum):
    """What else is rehearsed, each with a date of its own (docs/drill.md)."""

    ROUTE = "route"
    DEAD_MAN = "dead-man"
    DEADLINE = "deadline"
    TIMER = "timer"
    LATE = "late"
    CONSOLE = "console"
    JOB = "job"
    ENTRY = "entry"
    FENCE = "fence"


class Evidence(StrEnum):
    """What a rehearsal amounts to. UNKNOWN: it could not be tried here, which is no pass (I4)."""

    PROVEN = "proven"
    FAILED = "failed"
    UNKNOWN = "unknown"


@wire.names("host what evidence took_s detail of")
@dataclass(frozen=True, slots=True)
class Rehearsal:
    """What a route or a backstop did on one host. `took_s`: from what set it off to the sleep found
    gone; None where it did not come to that. `of` says which route. `detail` says why not."""

    host: str
    what: Backstop
    evidence: Evidence
    took_s: float | None = None
    detail: str = ""
    of: str = ""


@dataclass(frozen=True, slots=True)
class Kill:
    """What a way says of a host: the proof, how many seconds after the order it came (None: it did
    not), and whether the sleep was seen before."""

    proof: HostProof
    took_s: float | None
    seen: bool = True


@wire.names("host way proven state stopped took_s detail place pid")
@dataclass(frozen=True, slots=True)
class Trial:
    """What one way did on one host. `proven`: the host's own proof that something died, and the
    look from outside. `took_s`: from the order to the proof; None where there was none. `place`:
    where the sleep ran, None where there was none. `pid` of a sleep that was not found gone: it
    ends by itself."""

    host: str
    way: Way
    proven: bool
    state: HostState | None
    stopped: int = 0
    took_s: float | None = None
    detail: str = ""
    place: Place | None = None
    pid: int | None = None


Told = Callable[[Kill], None]
"""Where a way says what it knows of a host, at the moment it knows it."""


def judge(way: Way, kill: Kill, gone: bool | None, sleeper: Sleeper) -> Trial:
    """What a kill and the look afterwards amount to. `gone` None: the look gave no answer."""
    proof, pid = kill.proof, None if gone else sleeper.pid
    why = flaw(kill, gone)
    if pid is not None:
        why += f"; pid {pid} ends by itself within {SLEEP_S} s"
    return Trial(
        proof.host,
        way,
        not why,
        proof.state,
        proof.stopped,
        kill.took_s,
        why,
        sleeper.place,
        pid,
    )


def flaw(kill: Kill, gone: bool | None) -> str:
    """What a whole proof lacks here; empty when it lacks nothing."""
    proof = kill.proof
    if proof.state not in PROVEN:
        return proof.detail or "not proven"
    if proof.stopped == 0:
        return "it found nothing to kill: the sleep was not seen"
    if not kill.seen:
        return "the guard had not seen the sleep before its kill"
    if gone is None:
        return "no answer to whether the sleep is gone"
    return "" if gone else "the sleep is alive beside a proof of death"


def silent(host: str, why: str) -> HostProof:
    """The proof of a host that gave none."""
    return HostProof(host, HostState.UNVERIFIED, detail=why)
