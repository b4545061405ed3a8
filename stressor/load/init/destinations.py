"""Choose the name or address under which ssh knows a host. Reads ssh_config, known_hosts and DNS; logs in nowhere."""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

from stressor.access.inventory.host_routes import build_route_settings
from stressor.access.inventory.route_settings import list_unresolved_names
from stressor.access.inventory.routes import ALL_HOST_VARIABLES
from stressor.access.inventory.ssh_client import ResolutionError, expand_home, get_home
from stressor.access.inventory.ssh_config import RouteResolver
from stressor.access.ssh.base import SshError
from stressor.access.ssh.host_keys import require_trusted_keys
from stressor.base.common.addresses import is_ip_address
from stressor.base.model.hosts import Route
from stressor.load.init.hosts import HostEntry
from stressor.load.init.matching import DraftHost, KnownHostsFile, add_known_host_key


@dataclass(frozen=True)
class DestinationResolver:
    """Resolves draft hosts as the inventory loader will. `config_path` is the value of `stressor_ssh_config`.

    Relative paths in variables are relative to `folder`. Without `uses_dns`, a name that needs DNS stays in its route.
    """

    config_path: str | None
    env: Mapping[str, str]
    login: Mapping[str, object]
    known_hosts: tuple[KnownHostsFile, ...] = ()
    folder: Path = Path()
    uses_dns: bool = True

    def iter_choices(self, host: DraftHost) -> Iterator[DraftHost]:
        """Yield the host with each destination that has a trusted host key, or else with the best other one.

        Raises ResolutionError if no destination can be resolved.
        """
        known, has_trusted = list[DraftHost](), False
        for choice in self._iter_known_destinations(host):
            known.append(choice)
            if choice.has_trusted_key:
                has_trusted = True
                yield choice
        if not has_trusted:
            yield self._choose_untrusted(host, known)

    def resolve(self, host: DraftHost, destination: str) -> DraftHost:
        """Return the host with this destination and its route. Raises ResolutionError."""
        route = self._resolve_route(host.name, destination, host.variables)
        return replace(host, destination=destination, route=route, has_trusted_key=_has_trusted_key(route))

    def resolve_entry(self, entry: HostEntry) -> HostEntry:
        """Give an entry the address that its name stands for. Raises ResolutionError."""
        name = entry.raw_address or entry.name
        return replace(entry, address=self._resolve_route(entry.name, name, entry.variables).address, raw_address=name)

    def _iter_known_destinations(self, host: DraftHost) -> Iterator[DraftHost]:
        """Names that neither ssh_config nor known_hosts has are not looked up: DNS may know another machine by them."""
        if self.config_path is None:
            return
        for destination in host.candidates:
            if not self._route_resolver.is_known_name(destination):
                continue
            try:
                choice = self.resolve(host, destination)
            except ResolutionError:
                continue  # If no other destination works, resolving the default one reports the reason.
            if not host.is_address_fixed or (choice.route is not None and choice.route.address == host.address):
                yield choice

    def _choose_untrusted(self, host: DraftHost, known: list[DraftHost]) -> DraftHost:
        """The key may still be pinned, or be listed under a port or a name that ssh would not look up."""
        if host.preferred_name or not host.address:
            return self.resolve(host, host.preferred_name or host.candidates[0])
        if configured := next((choice for choice in known if _has_host_name_entry(choice)), None):
            return configured
        choice = self.resolve(host, host.address)
        if choice.has_trusted_key:
            return choice
        # ssh_config may have a proxy only for a name, as `Host i-*` has for AWS Session Manager.
        if not _has_proxy(choice):
            for named in known:
                if _has_proxy(named):
                    return named
        return self.resolve(add_known_host_key(host, self.known_hosts), host.address)

    def _resolve_route(self, name: str, destination: str, variables: Mapping[str, object]) -> Route:
        merged = {**self.login, **variables, "ansible_host": destination}
        try:
            parsed = {key: ALL_HOST_VARIABLES[key](value) for key, value in merged.items()}
        except ValueError as error:
            raise ResolutionError(str(error)) from error
        routes = self._route_resolver.resolve_routes(build_route_settings(name, parsed, self.resolve_path)[:1])
        unresolved = list_unresolved_names(routes)
        if unresolved and self.uses_dns:
            reason = self._route_resolver.dns_errors[unresolved[0]]
            raise ResolutionError(f"{reason}: add a HostName to ssh_config, or use an IP address")
        return routes[0]

    @cached_property
    def _route_resolver(self) -> RouteResolver:
        """It has no deadline, because logins take their time between its queries."""
        return RouteResolver(self.config_path, self.env, uses_dns=self.uses_dns, has_deadline=False)

    def resolve_path(self, value: object) -> str | None:
        return None if value is None else os.path.abspath(self.folder / expand_home(str(value), get_home(self.env)))


def _has_host_name_entry(choice: DraftHost) -> bool:
    """A wildcard entry applies to every name, so only a changed address shows that this host is meant."""
    route = choice.route
    return route is not None and not is_ip_address(choice.destination) and route.address != choice.destination.lower()


def _has_proxy(choice: DraftHost) -> bool:
    return choice.route is not None and bool(choice.route.proxy_command or choice.route.jumps)


def _has_trusted_key(route: Route) -> bool:
    try:
        require_trusted_keys(route)
    except SshError:
        return False
    return True
