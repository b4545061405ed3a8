"""Drill results for kill methods, routes and backstops, and the records that they leave in the lifeline file."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from stressor import wire
from stressor.engine.sleeper import SLEEP_S, Place, Sleeper
from stressor.model import PROVEN, HostProof, HostState


class Way(StrEnum):
    """How the canary is killed. A host gets no load until every method is proven on it."""

    GUARD = "guard"
    COLD = "cold"
    SCRIPT = "script"


class Backstop(StrEnum):
    """Additional mechanisms that a drill tests. Each has its own date in the lifeline file."""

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
    """UNKNOWN means that the test could not be run, which is not a pass (I4)."""

    PROVEN = "proven"
    FAILED = "failed"
    UNKNOWN = "unknown"


@wire.names("host what evidence took_s detail of")
@dataclass(frozen=True, slots=True)
class Rehearsal:
    """The result of one route or backstop test on one host. `took_s` runs from the trigger until the canary was found
    dead. `detail` explains a failure."""

    host: str
    what: Backstop
    evidence: Evidence
    took_s: float | None = None
    detail: str = ""
    of: str = ""


@dataclass(frozen=True, slots=True)
class Kill:
    """A host's proof, the seconds from the kill request to it (None if none arrived), and whether the canary was seen
    before the kill."""

    proof: HostProof
    took_s: float | None
    seen: bool = True


@wire.names("host way proven state stopped took_s detail place pid")
@dataclass(frozen=True, slots=True)
class Trial:
    """The result of one kill method on one host.

    `proven` requires the host's proof that something died and an independent check. `took_s` runs from the request to
    the proof. `isolation` is None if no canary started. `pid` is set if the canary was not confirmed dead; it expires
    on its own.
    """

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
"""Receives each host's report as soon as it is available."""


def judge(way: Way, kill: Kill, gone: bool | None, sleeper: Sleeper) -> Trial:
    """Combine a kill report with the independent check. `gone` is None if that check got no answer."""
    proof, pid = kill.proof, None if gone else sleeper.pid
    why = flaw(kill, gone)
    if pid is not None:
        why += f"; pid {pid} expires within {SLEEP_S} s"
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
    """Return why the kill is not proven, or ""."""
    proof = kill.proof
    if proof.state not in PROVEN:
        return proof.detail or "not proven"
    if proof.stopped == 0:
        return "nothing was killed: the canary was not found"
    if not kill.seen:
        return "the guard did not see the canary before the kill"
    if gone is None:
        return "could not confirm that the canary is gone"
    return "" if gone else "the canary is still running, although the host reported it dead"


def silent(host: str, why: str) -> HostProof:
    return HostProof(host, HostState.UNVERIFIED, detail=why)
