"""Check the routes to hosts and to the API: key lifetimes, single points of failure, and dependencies on the cluster
under test."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.model import Host, Role, Route

ROUTES_CHECK = "routes"
RESERVE_S = 24 * 3600.0
"""How long a route must stay valid after a run's worst-case end, to allow recovery the next day."""


@dataclass(frozen=True, slots=True)
class RouteValidity:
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


def check_route_validity(
    host: str, validities: Sequence[RouteValidity], *, worst_case_end_unix_s: float, now_unix_s: float | None = None
) -> tuple[CheckFinding, ...]:
    """FAIL if no route works unattended from `now_unix_s` (None: not checked) until the worst-case end + 24 h.

    WARN if only some routes fall short, or if their validity is unknown.
    """
    until_unix_s = worst_case_end_unix_s + RESERVE_S
    problems = [(validity, _find_validity_problem(validity, until_unix_s, now_unix_s)) for validity in validities]
    unusable = [(validity, text) for validity, text in problems if text is not None]
    if not validities:
        return (
            CheckFinding(
                ROUTES_CHECK,
                host,
                CheckLevel.FAIL,
                "no route is configured",
                "set ansible_host in the inventory",
                code="route-missing",
            ),
        )
    if len(unusable) == len(problems):
        return tuple(_report_unusable_route(host, CheckLevel.FAIL, validity, text) for validity, text in unusable)
    if not any(validity.known for validity, text in problems if text is None):
        reason = "the validity period of a route's key"
        return (
            make_unknown_finding(
                ROUTES_CHECK,
                host,
                CheckLevel.WARN,
                reason,
                "ssh-keygen -L -f KEY-cert.pub",
                code="key-validity-unknown",
            ),
        )
    findings = tuple(_report_unusable_route(host, CheckLevel.WARN, validity, text) for validity, text in unusable)
    unknown_count = len([validity for validity in validities if not validity.known])
    if unknown_count:
        reason = f"the validity period of {unknown_count} of {len(validities)} routes"
        findings = (
            *findings,
            make_unknown_finding(
                ROUTES_CHECK,
                host,
                CheckLevel.WARN,
                reason,
                "ssh-keygen -L -f KEY-cert.pub",
                code="key-validity-unknown",
            ),
        )
    text = f"all {len(validities)} routes outlast the run by a day"
    return findings or (CheckFinding(ROUTES_CHECK, host, CheckLevel.PASS, text),)


def _find_validity_problem(validity: RouteValidity, until_unix_s: float, now_unix_s: float | None) -> str | None:
    """Return why the route is not usable for the whole period, or None."""
    if validity.locked:
        return "the key has a passphrase"
    if validity.needs_touch:
        return "the key needs a touch"
    if validity.ends_unix_s is not None and validity.ends_unix_s < until_unix_s:
        return f"the certificate expires {(until_unix_s - validity.ends_unix_s) / 3600:.1f} h too early"
    if now_unix_s is not None and (validity.begins_unix_s or 0.0) > now_unix_s:
        return f"the certificate only becomes valid in {((validity.begins_unix_s or 0.0) - now_unix_s) / 3600:.1f} h"
    return None


def _report_unusable_route(host: str, level: CheckLevel, validity: RouteValidity, text: str) -> CheckFinding:
    destination = f"{validity.route.user}@{validity.route.address}"[:32]
    remedy = "add a route with a plain key, or renew the certificate"
    return CheckFinding(ROUTES_CHECK, host, level, f"{destination}: {text}", remedy, code="key-unusable")


def check_shared_dependencies(hosts: Sequence[Host]) -> tuple[CheckFinding, ...]:
    """Check for single points of failure in SSH access.

    WARN for a key, user or jump host shared by all routes of the cluster, or of a host with several routes. FAIL for a
    host that is reachable only through nodes under test, because the load could cut off its own abort.
    """
    routes = tuple(route for host in hosts for route in host.routes)
    if not routes:
        return (
            CheckFinding(
                ROUTES_CHECK,
                "",
                CheckLevel.FAIL,
                "no route is configured",
                "set ansible_host in the inventory",
                code="route-missing",
            ),
        )
    cluster_wide = tuple(_find_shared_dependencies(routes))
    findings = (
        *(
            CheckFinding(ROUTES_CHECK, "", CheckLevel.WARN, *dependency, code="shared-route-dependency")
            for dependency in cluster_wide
        ),
        *_check_per_host_dependencies(hosts, cluster_wide),
    )
    text = "no key, user or jump host is shared by all routes"
    return (
        *(findings or (CheckFinding(ROUTES_CHECK, "", CheckLevel.PASS, text),)),
        *check_routes_through_cluster(hosts),
    )


def iter_route_hops(route: Route) -> Iterator[Route]:
    """Yield the jump hosts, outermost first, and then the route itself."""
    for jump in route.jumps:
        yield from iter_route_hops(jump)
    yield route


def _check_per_host_dependencies(hosts: Sequence[Host], reported: Sequence[tuple[str, str]]) -> Iterator[CheckFinding]:
    """Report dependencies shared by all routes of a host, grouped, except those already reported cluster-wide."""
    hosts_by_dependency: dict[tuple[str, str], list[str]] = {}
    for host in hosts:
        if len(host.routes) > 1:
            for dependency in _find_shared_dependencies(host.routes):
                if dependency not in reported:
                    hosts_by_dependency.setdefault(dependency, []).append(host.name)
    for (text, remedy), names in hosts_by_dependency.items():
        more = f" and {len(names) - 1} more" if len(names) > 1 else ""
        yield CheckFinding(
            ROUTES_CHECK, "", CheckLevel.WARN, f"{names[0][:16]}{more}: {text}", remedy, code="shared-route-dependency"
        )


SshEndpoint = tuple[str, int]
"""Address and port."""


def check_routes_through_cluster(
    hosts: Sequence[Host], aliases: Mapping[SshEndpoint, Host] = MappingProxyType({})
) -> tuple[CheckFinding, ...]:
    """FAIL for each host that is reachable only through nodes under test.

    `aliases` maps jump hosts to the inventory hosts that they are under another address.
    """
    return tuple(_find_dependent_hosts(hosts, aliases))


def _find_dependent_hosts(hosts: Sequence[Host], aliases: Mapping[SshEndpoint, Host]) -> Iterator[CheckFinding]:
    for host in hosts:
        via_nodes = [_find_node_on_route(route, host, hosts, aliases) for route in host.routes]
        if via_nodes and None not in via_nodes:
            names = ", ".join(dict.fromkeys(node.name for node in via_nodes if node))[:24]
            text = f"every route goes through the cluster under test: {names}"
            remedy = "add a direct route: stressor_routes: [{address: IP, jumps: []}]"
            yield CheckFinding(ROUTES_CHECK, host.name, CheckLevel.FAIL, text, remedy, code="route-through-cluster")


def _find_node_on_route(
    route: Route, host: Host, hosts: Sequence[Host], aliases: Mapping[SshEndpoint, Host]
) -> Host | None:
    """Return the first node under test that the route to `host` goes through."""
    jump_hosts = (find_inventory_host(j, hosts) or aliases.get((j.address, j.port)) for j in route.jumps)
    nodes = (jump_host for jump_host in jump_hosts if jump_host is not None and Role.BYSTANDER not in jump_host.roles)
    return next((node for node in nodes if node.name != host.name), None)


def find_inventory_host(jump: Route, hosts: Sequence[Host]) -> Host | None:
    """Return the inventory host that is this jump host. If hosts share an address, the port decides."""
    matches = [host for host in hosts if any(route.address == jump.address for route in host.routes)]
    if len(matches) > 1:
        endpoint = (jump.address, jump.port)
        matches = [h for h in matches if any((route.address, route.port) == endpoint for route in h.routes)]
    return matches[0] if matches else None


def _find_shared_dependencies(routes: Sequence[Route]) -> Iterator[tuple[str, str]]:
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
