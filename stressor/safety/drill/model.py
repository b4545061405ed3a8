"""A drill's canary, and its results for kill methods, routes and backstops."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN, HostProof, HostState

CANARY_LIFETIME_S = 60
"""Longer than the slowest path from a drill's first canary to its kill."""


class CanaryIsolation(StrEnum):
    """Whether the canary runs in a transient scope or only in a mount namespace."""

    SCOPE = "scope"
    NAMESPACE = "namespace"


@dataclass(frozen=True, slots=True)
class Canary:
    """A running canary. `start` is its start time (proc(5), field 22)."""

    host: Host
    run: str
    pid: int
    start: str
    isolation: CanaryIsolation = CanaryIsolation.SCOPE


class KillMethod(StrEnum):
    """How the canary is killed. A host gets no load until every method is proven on it."""

    GUARD = "guard"
    NEW_CONNECTION = "cold"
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


class DrillVerdict(StrEnum):
    """UNKNOWN means that the test could not be run, which is not a pass (I4)."""

    PROVEN = "proven"
    FAILED = "failed"
    UNKNOWN = "unknown"


@wire.names(renamed={"backstop": "what", "verdict": "evidence", "route": "of"})
@dataclass(frozen=True, slots=True)
class BackstopResult:
    """The result of one route or backstop test on one host. `took_s` runs from the trigger until the canary was found
    dead. `detail` explains a failure."""

    host: str
    backstop: Backstop
    verdict: DrillVerdict
    took_s: float | None = None
    detail: str = ""
    route: str = ""


@dataclass(frozen=True, slots=True)
class KillReport:
    """A host's proof, the seconds from the kill request to it (None if none arrived), and whether the canary was seen
    before the kill."""

    proof: HostProof
    took_s: float | None
    seen: bool = True


@wire.names(renamed={"method": "way", "isolation": "place"})
@dataclass(frozen=True, slots=True)
class KillResult:
    """The result of one kill method on one host.

    `proven` requires the host's proof that something died and an independent check. `took_s` runs from the request to
    the proof. `isolation` is None if no canary started. `pid` is set if the canary was not confirmed dead; it expires
    on its own.
    """

    host: str
    method: KillMethod
    proven: bool
    state: HostState | None
    stopped: int = 0
    took_s: float | None = None
    detail: str = ""
    isolation: CanaryIsolation | None = None
    pid: int | None = None


KillCallback = Callable[[KillReport], None]
"""Receives each host's report as soon as it is available."""


def evaluate_kill(method: KillMethod, kill: KillReport, gone: bool | None, canary: Canary) -> KillResult:
    """Combine a kill report with the independent check. `gone` is None if that check got no answer."""
    proof, pid = kill.proof, None if gone else canary.pid
    problem = find_kill_problem(kill, gone)
    if pid is not None:
        problem += f"; pid {pid} expires within {CANARY_LIFETIME_S} s"
    return KillResult(
        proof.host, method, not problem, proof.state, proof.stopped, kill.took_s, problem, canary.isolation, pid
    )


def find_kill_problem(kill: KillReport, gone: bool | None) -> str:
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


def build_unverified_proof(host: str, reason: str) -> HostProof:
    return HostProof(host, HostState.UNVERIFIED, detail=reason)


def get_backstop_key(result: BackstopResult) -> str:
    """Return the name under which the lifeline file stores the result's date."""
    return f"{result.backstop} {result.route}" if result.route else str(result.backstop)
