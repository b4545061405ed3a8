from collections.abc import Iterable, Sequence

from stressor.engine.drill_routes import label
from stressor.engine.drill_trial import Backstop, Evidence, Rehearsal, Trial, Way
from stressor.lifeline import DrillEntry, VerifiedMechanism, compute_access_digest, compute_route_digest
from stressor.model import Host, Role, Transport

_OF_ANY_HOST = (
    Backstop.DEAD_MAN,
    Backstop.DEADLINE,
    Backstop.TIMER,
    Backstop.CONSOLE,
    Backstop.LATE,
)
_OF_LOAD_HOSTS = (Backstop.JOB, Backstop.ENTRY)


def expected(host: Host) -> tuple[tuple[str, str], ...]:
    """Return each backstop and route to test on `host`, with the digest of the access settings that its date is valid
    for."""
    kinds = list(_OF_ANY_HOST)
    kinds += _OF_LOAD_HOSTS if Role.WORKER in host.roles else ()
    kinds += [Backstop.FENCE] if host.fence else []
    access = compute_access_digest(host)
    return (*_routes(host), *((str(kind), access) for kind in kinds))


def _routes(host: Host) -> tuple[tuple[str, str], ...]:
    """A single route needs no separate test, because the kill over a new connection uses it."""
    if host.transport is Transport.LOCAL or len(host.routes) < 2:
        return ()
    return tuple(
        (f"{Backstop.ROUTE} {label(route)}", compute_route_digest(host, number))
        for number, route in enumerate(host.routes)
    )


def called(one: Rehearsal) -> str:
    """Return the name under which the lifeline file stores the result's date."""
    return f"{one.what} {one.of}" if one.of else str(one.what)


def entries(
    hosts: Sequence[Host],
    trials: Sequence[Trial],
    rehearsals: Sequence[Rehearsal],
    now_unix_s: float,
) -> tuple[DrillEntry, ...]:
    """Build each host's new record. Kill methods get a date only if all were proven, so that a partial drill never
    replaces a complete one."""
    made = (_entry(host, trials, rehearsals, now_unix_s) for host in hosts)
    bad = failed(rehearsals)
    return tuple(one for one in made if one.mechanisms or one.verified or one.host in bad)


def _entry(host: Host, trials: Iterable[Trial], rehearsals: Iterable[Rehearsal], now_unix_s: float) -> DrillEntry:
    proven = {trial.way for trial in trials if trial.host == host.name and trial.proven}
    whole = tuple(sorted(Way)) if proven == set(Way) else ()
    bound = dict(expected(host))
    rehearsed = tuple(
        VerifiedMechanism(called(one), now_unix_s, bound.get(called(one), compute_access_digest(host)))
        for one in rehearsals
        if one.host == host.name and one.evidence is Evidence.PROVEN
    )
    return DrillEntry(host.name, now_unix_s if whole else 0.0, whole, compute_access_digest(host), rehearsed)


def failed(rehearsals: Iterable[Rehearsal]) -> dict[str, frozenset[str]]:
    """Return the failed tests by host. Their earlier dates are no longer valid."""
    found: dict[str, frozenset[str]] = {}
    for one in rehearsals:
        if one.evidence is Evidence.FAILED:
            found[one.host] = found.get(one.host, frozenset()) | {called(one)}
    return found
