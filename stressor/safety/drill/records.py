"""The dates that a drill records in the lifeline file, and the tests that each host is expected to have passed."""

from collections.abc import Iterable, Sequence

from stressor.access.ssh.base import list_hops
from stressor.access.state.lifeline import DrillEntry, VerifiedMechanism, compute_access_digest, compute_route_digest
from stressor.base.common.framing import format_host_port
from stressor.base.model.hosts import Host, Role, Route, Transport
from stressor.safety.drill.model import Backstop, BackstopResult, DrillVerdict, KillMethod, KillResult, get_backstop_key

_COMMON_BACKSTOPS = (Backstop.DEAD_MAN, Backstop.DEADLINE, Backstop.TIMER, Backstop.CONSOLE, Backstop.LATE)
_LOAD_HOST_BACKSTOPS = (Backstop.JOB, Backstop.ENTRY)


def format_route(route: Route) -> str:
    """Format as USER@ADDRESS:PORT, preceded by any jump hosts."""
    return " > ".join(f"{hop.user}@{format_host_port(hop.address, hop.port)}" for hop in list_hops(route))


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
