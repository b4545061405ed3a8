"""Merge an inventory's hosts into those of the lifeline file without losing a working route (I11).

Pure. `lifeline_update` performs the logins and writes the result.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from stressor.base.model.hosts import Host, Route, Transport


@dataclass(frozen=True, slots=True)
class SshLogin:
    """Everything that decides whether one route leads to root."""

    route: Route
    become: bool
    transport: Transport


class KeepReason(StrEnum):
    """Why a stored host is not what the inventory says."""

    LOGIN_FAILED = "login_failed"
    OPEN_RUN = "open_run"
    REMOVAL_POSTPONED = "removal_postponed"


@dataclass(frozen=True, slots=True)
class RunHosts:
    """The names of the hosts of open runs. `expired` holds those whose runs are all long past their
    deadlines, so that no load can be left (I2); `active` holds the others."""

    active: frozenset[str] = frozenset()
    expired: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class MergedHosts:
    """The hosts to store, and by name those that keep routes that the inventory does not have."""

    hosts: tuple[Host, ...]
    keep_reasons: dict[str, KeepReason]


def list_logins(host: Host) -> tuple[SshLogin, ...]:
    """One login for each route of the host, in order."""
    return tuple(SshLogin(route, host.become, host.transport) for route in host.routes)


def list_logins_to_verify(stored: Sequence[Host], wanted: Sequence[Host], runs: RunHosts) -> tuple[SshLogin, ...]:
    """The logins whose results `merge_hosts` needs. Empty when the inventory has not changed."""
    return tuple(dict.fromkeys(_find_logins_to_verify(stored, wanted, runs)))


def _find_logins_to_verify(stored: Sequence[Host], wanted: Sequence[Host], runs: RunHosts) -> Iterator[SshLogin]:
    by_name = {host.name: host for host in stored}
    is_removing = bool(by_name.keys() - {host.name for host in wanted} - runs.active - runs.expired)
    for host in wanted:
        old = by_name.get(host.name, host)
        if list_logins(old) == list_logins(host):
            yield from list_logins(host) if is_removing else ()
        elif _differs_only_in_agent_socket(old, host):
            yield from list_logins(host)
        elif host.name in runs.expired:
            yield from (*list_logins(old), *list_logins(host))
        elif host.name not in runs.active or is_removing:
            yield from list_logins(host)


def merge_hosts(
    stored: Sequence[Host], wanted: Sequence[Host], runs: RunHosts, working: Collection[SshLogin]
) -> MergedHosts:
    """Merge the inventory's hosts (`wanted`) into the `stored` ones.

    `working` holds the logins that have just led to root; every other login counts as failed.

    - A new host is added untried: an abort must report it as unreachable, not leave it out.
    - A changed route is stored only if it works. Until all of them do, the old routes stay too.
    - The routes of an open run stay, except for a new agent socket that works.
      Those of an expired run are replaced once none of them works,
      because otherwise no abort could ever close that run.
    - A host that the inventory no longer has may have been renamed. It is dropped once a host at
      its address, or else every inventory host, is reachable. Until then it stands in for the host
      at its address.
    """
    by_name = {host.name: host for host in stored}
    wanted_names = {host.name for host in wanted}
    removed = [host for host in stored if host.name not in wanted_names]
    reachable = [host for host in wanted if _is_reachable(host, working)]
    of_runs = [host for host in removed if host.name in runs.active | runs.expired]
    candidates = [] if wanted and len(reachable) == len(wanted) else removed
    postponed = [host for host in candidates if host not in of_runs and not _shares_address(host, reachable)]
    hosts, keep_reasons = list[Host](), {host.name: KeepReason.REMOVAL_POSTPONED for host in postponed}
    for host in wanted:
        if host.name not in by_name and _shares_address(host, postponed):
            keep_reasons[host.name] = KeepReason.LOGIN_FAILED
            continue
        merged, reason = _merge_host(by_name.get(host.name, host), host, runs, working)
        hosts.append(merged)
        if reason is not None:
            keep_reasons[host.name] = reason
    if any(host.protected for host in wanted):
        postponed = [replace(host, protected=True) for host in postponed]
    return MergedHosts((*hosts, *of_runs, *postponed), keep_reasons)


def _differs_only_in_agent_socket(old: Host, new: Host) -> bool:
    """Each login session has its own agent socket. The hosts behind the routes are the same."""

    def mask(route: Route) -> Route:
        return replace(route, agent_socket=route.agent_socket and "agent", jumps=tuple(map(mask, route.jumps)))

    old_logins, new_logins = ([replace(x, route=mask(x.route)) for x in list_logins(host)] for host in (old, new))
    return old_logins == new_logins


def _shares_address(host: Host, others: Sequence[Host]) -> bool:
    addresses = {(route.address, route.port) for other in others for route in other.routes}
    return any((route.address, route.port) in addresses for route in host.routes)


def _is_reachable(host: Host, working: Collection[SshLogin]) -> bool:
    return any(login in working for login in list_logins(host))


def _merge_host(old: Host, new: Host, runs: RunHosts, working: Collection[SshLogin]) -> tuple[Host, KeepReason | None]:
    old_logins, new_logins = list_logins(old), list_logins(new)
    if old_logins == new_logins:
        return new, None
    if _differs_only_in_agent_socket(old, new):
        return new if _is_reachable(new, working) else replace(new, routes=old.routes), None
    # The fence command and etcd's paths belong to the machine behind the stored routes.
    unchanged = replace(old, protected=old.protected or new.protected)
    if old.name in runs.active or (old.name in runs.expired and _is_reachable(old, working)):
        return unchanged, KeepReason.OPEN_RUN
    if not _is_reachable(new, working):
        return unchanged, KeepReason.LOGIN_FAILED
    routes = [login.route for login in new_logins if login in working or login in old_logins]
    if len(routes) == len(new_logins):
        return new, None
    with_fallbacks = tuple(dict.fromkeys((*routes, *old.routes)))
    return replace(new, routes=with_fallbacks), KeepReason.LOGIN_FAILED
