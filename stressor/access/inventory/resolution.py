"""Resolve the routes of an inventory, and fall back on those pinned in the lifeline file (I11)."""

import json
import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.inventory.agent_use import drop_unneeded_agents, probe_login
from stressor.access.inventory.host_routes import SSH_CONFIG_VARIABLE, HostRouteSettings, InventorySshSettings
from stressor.access.inventory.route_settings import SSH_CONFIG_WORDS, RouteSettings, list_unresolved_names
from stressor.access.inventory.ssh_client import ResolutionError
from stressor.access.inventory.ssh_config import RouteResolver, normalize_config_path
from stressor.access.ssh.base import list_hops
from stressor.access.state.known_clusters import read_stored_uid
from stressor.access.state.lifeline import get_lifeline_path, get_state_dir, read_or_create_lifeline, replace_file
from stressor.base.common import userfile
from stressor.base.common.addresses import is_ip_address
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Route, Transport

MAX_PARALLEL_HOSTS = 64
USE_INVENTORY_SETTING = "inventory"
"""The value of `--ssh-config` that undoes an earlier one."""

Notify = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class ResolveOptions:
    """`ssh_config` is the value of `--ssh-config`.

    `probes_logins` allows connections that show whether the agent and the bastion are needed. Without `uses_dns`,
    a host that cannot be resolved gets no route, and does not keep an emergency command from reaching the others.
    """

    ssh_config: str | None = None
    probes_logins: bool = False
    uses_dns: bool = True


DEFAULT_RESOLVE_OPTIONS = ResolveOptions()


def resolve_inventory(
    inventory: Inventory,
    settings: InventorySshSettings,
    env: Mapping[str, str],
    notify: Notify,
    options: ResolveOptions = DEFAULT_RESOLVE_OPTIONS,
) -> Inventory:
    """Return the inventory with resolved routes. Raises ConfigError.

    A host that cannot be resolved keeps its pinned routes. If it has none and only DNS failed, the name stays in its
    route: planning works, but the route can be neither used nor stored.
    """
    state = get_state_dir(env)
    # The ssh_config and routes that another cluster stored under this name lead to its hosts, and must not change.
    is_name_taken = _is_name_taken(state, inventory)
    config_path = settings.config_path
    if not is_name_taken:
        config_path = _select_config_path(state, inventory.cluster, config_path, options.ssh_config, env, notify)
    elif options.ssh_config is not None and options.ssh_config != USE_INVENTORY_SETTING:
        config_path = normalize_config_path(options.ssh_config, env)
    is_literal = config_path is None and all(_is_literal(r) for routes in settings.routes.values() for r in routes)
    pins = {} if is_name_taken or is_literal else _read_pins(state, inventory.cluster)
    host_settings = settings.routes
    if settings.bastions:
        host_settings = _route_through_bastion(host_settings, settings.bastions)
    hosts = [host for host in inventory.hosts if host.name in host_settings]
    pinned_routes = [route for routes in pins.values() for route in routes]
    hops = (hop for route in pinned_routes for hop in list_hops(route))
    pinned_addresses = {hop.name: hop.address for hop in hops if hop.name}
    resolver = RouteResolver(config_path, env, pinned_addresses, uses_dns=options.uses_dns)

    def resolve(host: Host) -> _ResolvedHost:
        if not options.uses_dns:
            return _resolve_host_without_dns(host, host_settings[host.name], resolver)
        return _resolve_host(host, host_settings[host.name], resolver, pins.get(host.name, ()))

    if is_literal:
        results = list(map(resolve, hosts))
    else:
        with ThreadPoolExecutor(MAX_PARALLEL_HOSTS, thread_name_prefix="resolve") as pool:
            results = list(pool.map(resolve, hosts))
    errors = [*_group_errors(results), *_find_duplicate_destinations([result.host for result in results])]
    if errors:
        raise ConfigError(tuple(f"{inventory.source_path}: {error}" for error in errors))
    for note in _list_notes(results):
        notify(note)
    probe = probe_login if options.probes_logins else None
    return replace(inventory, hosts=drop_unneeded_agents([result.host for result in results], pinned_routes, probe))


def _is_literal(route: RouteSettings) -> bool:
    is_plain = is_ip_address(route.destination) and route.proxy_command is None and route.config_path is None
    return is_plain and all(map(_is_literal, route.jumps or ()))


@dataclass(frozen=True, slots=True)
class _ResolvedHost:
    """`problem` says why resolution failed. The host then has its pinned routes, if `is_pinned`."""

    host: Host
    problem: str | None = None
    is_pinned: bool = False
    is_fatal: bool = False


def _resolve_host(
    host: Host, settings: Sequence[RouteSettings], resolver: RouteResolver, pinned: tuple[Route, ...]
) -> _ResolvedHost:
    if host.transport is Transport.LOCAL and not all(map(_is_literal, settings)):
        return _ResolvedHost(replace(host, routes=(replace(host.routes[0], address="127.0.0.1", jumps=()),)))
    try:
        routes = resolver.resolve_routes(settings)
    except ResolutionError as error:
        return _ResolvedHost(replace(host, routes=pinned or host.routes), str(error), bool(pinned), not pinned)
    names = (hop.name for route in routes for hop in list_hops(route))
    problem = next((resolver.dns_errors[name] for name in names if name in resolver.dns_errors), None)
    if list_unresolved_names(routes):
        return _ResolvedHost(replace(host, routes=pinned or routes), problem, bool(pinned))
    return _ResolvedHost(replace(host, routes=routes), problem, is_pinned=True)


def _is_name_taken(state: Path, inventory: Inventory) -> bool:
    if inventory.cluster_uid is None:
        return False
    try:
        return read_stored_uid(state, inventory) not in (None, inventory.cluster_uid)
    except ConfigError, OSError:
        return False  # The commands that need the lifeline file report the damage.


def _resolve_host_without_dns(host: Host, settings: Sequence[RouteSettings], resolver: RouteResolver) -> _ResolvedHost:
    """Keep only the usable routes. Those pinned for the host's name may lead to another cluster, and are not used."""
    result = _resolve_host(host, settings, resolver, ())
    usable = tuple(route for route in result.host.routes if not list_unresolved_names((route,)))
    if result.is_fatal or not usable:
        return _ResolvedHost(replace(host, routes=()), result.problem)
    return _ResolvedHost(replace(host, routes=usable))


def _read_pins(state: Path, cluster: str) -> dict[str, tuple[Route, ...]]:
    try:
        return {host.name: host.routes for host in read_or_create_lifeline(state, cluster).hosts}
    except ConfigError, OSError:
        return {}  # The commands that need the lifeline file report the damage.


def _format_hosts(names: Sequence[str]) -> str:
    return f"host `{names[0]}`" + (f" and {len(names) - 1} more" if names[1:] else "")


def _group_errors(results: Sequence[_ResolvedHost]) -> Iterator[str]:
    hosts_by_problem: dict[str | None, list[str]] = {}
    for result in results:
        if result.is_fatal:
            hosts_by_problem.setdefault(result.problem, []).append(result.host.name)
    return (f"{_format_hosts(names)}: {problem}" for problem, names in hosts_by_problem.items())


def _list_notes(results: Sequence[_ResolvedHost]) -> Iterator[str]:
    outcomes = {
        True: "Using the routes pinned in the lifeline file.",
        False: "No route is pinned yet: check DNS, add a HostName to ssh_config, or set ansible_host.",
    }
    for is_pinned, outcome in outcomes.items():
        failed = [result for result in results if result.problem and result.is_pinned == is_pinned]
        if failed:
            yield f"{_format_hosts([result.host.name for result in failed])}: {failed[0].problem}. {outcome}"


def _find_duplicate_destinations(hosts: Sequence[Host]) -> Iterator[str]:
    """Two names of one machine would get two guards, and leave another node without any."""
    seen: dict[object, str] = {}
    for host in (host for host in hosts if host.routes and host.transport is not Transport.LOCAL):
        path = tuple((hop.address, hop.port, hop.proxy_command) for hop in list_hops(host.routes[0]))
        if (first := seen.setdefault(path, host.name)) != host.name:
            yield f"hosts `{first}` and `{host.name}` resolve to the same address, {host.routes[0].address}"


def _select_config_path(
    state: Path, cluster: str, configured: str | None, option: str | None, env: Mapping[str, str], notify: Notify
) -> str | None:
    """Store the option for later commands, which use it until `stressor_ssh_config` changes."""
    record = get_lifeline_path(state, cluster).with_suffix(".ssh-config")
    if option is None:
        stored = _read_stored_option(record, configured)
        if stored is not None:
            notify(f"using --ssh-config {stored} from an earlier preflight. To keep it, set {SSH_CONFIG_VARIABLE}.")
        return stored or configured
    selected = configured if option == USE_INVENTORY_SETTING else normalize_config_path(option, env)
    try:
        if selected == configured:
            record.unlink(missing_ok=True)
            return configured
        if selected is not None and selected not in SSH_CONFIG_WORDS:
            userfile.check_regular_file(selected)
        replace_file(record, json.dumps({"option": selected, "inventory": configured}).encode())
    except OSError as error:
        raise ConfigError((f"--ssh-config: {error.filename or selected}: {error.strerror}",)) from error
    return selected


def _read_stored_option(record: Path, configured: str | None) -> str | None:
    if not os.path.isfile(record):
        return None
    try:
        stored = json.loads(record.read_bytes())
        return str(stored["option"]) if stored["inventory"] == configured else None
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise ConfigError((f"{record}: cannot be read: run `stressor preflight --ssh-config FILE` again",)) from error


def _route_through_bastion(routes: HostRouteSettings, bastions: Sequence[str]) -> HostRouteSettings:
    """Make the first of `bastions` the jump host of all hosts without a proxy setting, as kubespray does.

    The bastions are dropped as hosts.
    """
    direct = _list_direct_hosts(routes, bastions)
    if not direct:
        return routes
    gateway = routes[bastions[0]][0]
    outer = tuple(jump for jump in gateway.jumps or () if jump.destination != gateway.destination)
    jumps = (*outer, replace(gateway, jumps=None))
    return {
        name: (replace(primary, jumps=jumps) if name in direct else primary, *fallbacks)
        for name, (primary, *fallbacks) in routes.items()
        if name not in bastions
    }


def _list_direct_hosts(routes: HostRouteSettings, bastions: Collection[str]) -> list[str]:
    return [
        name
        for name, (primary, *_) in routes.items()
        if name not in bastions and primary.jumps is None and primary.proxy_command is None
    ]
