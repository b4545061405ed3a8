"""Check the routes to hosts and to the API: key lifetimes, single points of failure, and dependencies on the cluster
under test."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from stressor.checks.base import Finding, Level, unknown
from stressor.model import Host, Role, Route

NAME = "routes"
RESERVE_S = 24 * 3600.0
"""How long a route must stay valid after a run's worst-case end, to allow recovery the next day."""


@dataclass(frozen=True, slots=True)
class RouteLife:
    """The period in which all keys on a route are valid; None means unbounded.

    `known` is false if a key could not be read. `needs_touch` (hardware key) and `locked` (passphrase) make the route
    unusable in unattended runs.
    """

    route: Route
    ends_unix_s: float | None = None
    needs_touch: bool = False
    known: bool = True
    begins_unix_s: float | None = None
    locked: bool = False


def judge_lifetimes(
    host: str,
    lives: Sequence[RouteLife],
    *,
    worst_case_end_unix_s: float,
    now_unix_s: float | None = None,
) -> tuple[Finding, ...]:
    """FAIL if no route works unattended from `now_unix_s` (None: not checked) until the worst-case end + 24 h.

    WARN if only some routes fall short, or if their validity is unknown.
    """
    until_unix_s = worst_case_end_unix_s + RESERVE_S
    why = [(life, _shortness(life, until_unix_s, now_unix_s)) for life in lives]
    short = [(life, text) for life, text in why if text is not None]
    if not lives:
        return (
            Finding(
                NAME,
                host,
                Level.FAIL,
                "no route is configured",
                "set ansible_host in the inventory",
                code="route-missing",
            ),
        )
    if len(short) == len(why):
        return tuple(_short(host, Level.FAIL, life, text) for life, text in short)
    if not any(life.known for life, text in why if text is None):
        told = "the validity period of a route's key"
        return (unknown(NAME, host, Level.WARN, told, "ssh-keygen -L -f KEY-cert.pub", code="key-validity-unknown"),)
    found = tuple(_short(host, Level.WARN, life, text) for life, text in short)
    unread = len([life for life in lives if not life.known])
    if unread:
        told = f"the validity period of {unread} of {len(lives)} routes"
        found = (
            *found,
            unknown(NAME, host, Level.WARN, told, "ssh-keygen -L -f KEY-cert.pub", code="key-validity-unknown"),
        )
    text = f"all {len(lives)} routes outlast the run by a day"
    return found or (Finding(NAME, host, Level.PASS, text),)


def _shortness(life: RouteLife, until_unix_s: float, now_unix_s: float | None) -> str | None:
    """Return why the route is not usable for the whole period, or None."""
    if life.locked:
        return "the key has a passphrase"
    if life.needs_touch:
        return "the key needs a touch"
    if life.ends_unix_s is not None and life.ends_unix_s < until_unix_s:
        return f"the certificate expires {(until_unix_s - life.ends_unix_s) / 3600:.1f} h too early"
    if now_unix_s is not None and (life.begins_unix_s or 0.0) > now_unix_s:
        return f"the certificate only becomes valid in {((life.begins_unix_s or 0.0) - now_unix_s) / 3600:.1f} h"
    return None


def _short(host: str, level: Level, life: RouteLife, text: str) -> Finding:
    where = f"{life.route.user}@{life.route.address}"[:32]
    remedy = "add a route with a plain key, or renew the certificate"
    return Finding(NAME, host, level, f"{where}: {text}", remedy, code="key-unusable")


def judge_shared(hosts: Sequence[Host]) -> tuple[Finding, ...]:
    """Check for single points of failure in SSH access.

    WARN for a key, user or jump host shared by all routes of the cluster, or of a host with several routes. FAIL for a
    host that is reachable only through nodes under test, because the load could cut off its own abort.
    """
    routes = tuple(route for host in hosts for route in host.routes)
    if not routes:
        return (
            Finding(
                NAME,
                "",
                Level.FAIL,
                "no route is configured",
                "set ansible_host in the inventory",
                code="route-missing",
            ),
        )
    by_all = tuple(_shared(routes))
    found = (
        *(Finding(NAME, "", Level.WARN, *words, code="shared-route-dependency") for words in by_all),
        *_shared_of_one(hosts, by_all),
    )
    text = "no key, user or jump host is shared by all routes"
    return (*(found or (Finding(NAME, "", Level.PASS, text),)), *judge_caught(hosts))


def hops(route: Route) -> Iterator[Route]:
    """Yield the jump hosts, outermost first, and then the route itself."""
    for jump in route.jumps:
        yield from hops(jump)
    yield route


def _shared_of_one(hosts: Sequence[Host], told: Sequence[tuple[str, str]]) -> Iterator[Finding]:
    """Report dependencies shared by all routes of a host, grouped, except those already reported cluster-wide."""
    whose: dict[tuple[str, str], list[str]] = {}
    for host in hosts:
        if len(host.routes) > 1:
            for words in _shared(host.routes):
                if words not in told:
                    whose.setdefault(words, []).append(host.name)
    for (text, remedy), names in whose.items():
        more = f" and {len(names) - 1} more" if len(names) > 1 else ""
        yield Finding(NAME, "", Level.WARN, f"{names[0][:16]}{more}: {text}", remedy, code="shared-route-dependency")


Door = tuple[str, int]
"""Address and port."""


def judge_caught(hosts: Sequence[Host], others: Mapping[Door, Host] = MappingProxyType({})) -> tuple[Finding, ...]:
    """FAIL for each host that is reachable only through nodes under test.

    `aliases` maps jump hosts to the inventory hosts that they are under another address.
    """
    return tuple(_caught(hosts, others))


def _caught(hosts: Sequence[Host], others: Mapping[Door, Host]) -> Iterator[Finding]:
    for host in hosts:
        over = [_node_on(route, host, hosts, others) for route in host.routes]
        if over and None not in over:
            names = ", ".join(dict.fromkeys(node.name for node in over if node))[:24]
            text = f"every route goes through the cluster under test: {names}"
            remedy = "add a direct route: stressor_routes: [{address: IP, jumps: []}]"
            yield Finding(NAME, host.name, Level.FAIL, text, remedy, code="route-through-cluster")


def _node_on(route: Route, host: Host, hosts: Sequence[Host], others: Mapping[Door, Host]) -> Host | None:
    """Return the first node under test that the route to `host` goes through."""
    met = (standing_at(j, hosts) or others.get((j.address, j.port)) for j in route.jumps)
    nodes = (one for one in met if one is not None and Role.BYSTANDER not in one.roles)
    return next((node for node in nodes if node.name != host.name), None)


def standing_at(jump: Route, hosts: Sequence[Host]) -> Host | None:
    """Return the inventory host that is this jump host. If hosts share an address, the port decides."""
    there = [host for host in hosts if any(way.address == jump.address for way in host.routes)]
    if len(there) > 1:
        door = (jump.address, jump.port)
        there = [h for h in there if any((way.address, way.port) == door for way in h.routes)]
    return there[0] if there else None


def _shared(routes: Sequence[Route]) -> Iterator[tuple[str, str]]:
    keys = {route.key_path for route in routes}
    if len(keys) == 1:
        name = (keys.pop() or "the default key")[-32:]
        yield f"one key for all routes: {name}", "add a second key to each host"
    users = {route.user for route in routes}
    if len(users) == 1:
        yield f"one user for all routes: {users.pop()[:24]}", "add a route with another user"
    jumps = [{jump.address for jump in route.jumps} for route in routes]
    for address in sorted(set.intersection(*jumps)):
        yield f"one jump host for all routes: {address[:24]}", "add a route that avoids it"
