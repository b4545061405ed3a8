"""Drill results for kill methods, routes and backstops, and the records that they leave in the lifeline file."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor import wire
from stressor.drill.canary import CANARY_LIFETIME_S, Canary, CanaryIsolation
from stressor.model import PROVEN, Host, HostProof, HostState, Role, Route, Transport
from stressor.ssh.base import list_hops
from stressor.state.lifeline import DrillEntry, VerifiedMechanism, compute_access_digest, compute_route_digest


def format_route(route: Route) -> str:
    """Format as USER@ADDRESS:PORT, preceded by any jump hosts."""
    return " > ".join(f"{hop.user}@{_bracket_ipv6(hop.address)}:{hop.port}" for hop in list_hops(route))


def _bracket_ipv6(address: str) -> str:
    return f"[{address}]" if ":" in address else address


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


@wire.names("host what evidence took_s detail of")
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


@wire.names("host way proven state stopped took_s detail place pid")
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


_COMMON_BACKSTOPS = (Backstop.DEAD_MAN, Backstop.DEADLINE, Backstop.TIMER, Backstop.CONSOLE, Backstop.LATE)
_LOAD_HOST_BACKSTOPS = (Backstop.JOB, Backstop.ENTRY)


def list_expected_backstops(host: Host) -> tuple[tuple[str, str], ...]:
    """Return each backstop and route to test on `host`, with the digest of the access settings that its date is valid
    for."""
    kinds = list(_COMMON_BACKSTOPS)
    kinds += _LOAD_HOST_BACKSTOPS if Role.WORKER in host.roles else ()
    kinds += [Backstop.FENCE] if host.fence else []
    access = compute_access_digest(host)
    return (*_list_expected_routes(host), *((str(kind), access) for kind in kinds))


def _list_expected_routes(host: Host) -> tuple[tuple[str, str], ...]:
    """A single route needs no separate test, because the kill over a new connection uses it."""
    if host.transport is Transport.LOCAL or len(host.routes) < 2:
        return ()
    return tuple(
        (f"{Backstop.ROUTE} {format_route(route)}", compute_route_digest(host, number))
        for number, route in enumerate(host.routes)
    )


def get_backstop_key(result: BackstopResult) -> str:
    """Return the name under which the lifeline file stores the result's date."""
    return f"{result.backstop} {result.route}" if result.route else str(result.backstop)


def build_drill_entries(
    hosts: Sequence[Host], kills: Sequence[KillResult], backstops: Sequence[BackstopResult], now_unix_s: float
) -> tuple[DrillEntry, ...]:
    """Build each host's new record. Kill methods get a date only if all were proven, so that a partial drill never
    replaces a complete one."""
    candidates = (_build_drill_entry(host, kills, backstops, now_unix_s) for host in hosts)
    failures = collect_failed_backstops(backstops)
    return tuple(entry for entry in candidates if entry.mechanisms or entry.verified or entry.host in failures)


def _build_drill_entry(
    host: Host, kills: Iterable[KillResult], backstops: Iterable[BackstopResult], now_unix_s: float
) -> DrillEntry:
    proven = {kill.method for kill in kills if kill.host == host.name and kill.proven}
    methods = tuple(sorted(KillMethod)) if proven == set(KillMethod) else ()
    digests = dict(list_expected_backstops(host))
    proven_backstops = tuple(
        VerifiedMechanism(
            get_backstop_key(result), now_unix_s, digests.get(get_backstop_key(result), compute_access_digest(host))
        )
        for result in backstops
        if result.host == host.name and result.verdict is DrillVerdict.PROVEN
    )
    return DrillEntry(host.name, now_unix_s if methods else 0.0, methods, compute_access_digest(host), proven_backstops)


def collect_failed_backstops(backstops: Iterable[BackstopResult]) -> dict[str, frozenset[str]]:
    """Return the failed tests by host. Their earlier dates are no longer valid."""
    failures: dict[str, frozenset[str]] = {}
    for result in backstops:
        if result.verdict is DrillVerdict.FAILED:
            failures[result.host] = failures.get(result.host, frozenset()) | {get_backstop_key(result)}
    return failures
