"""Complete the drafted hosts concurrently: choose each destination, log in, and add what was discovered."""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from itertools import islice

from stressor.access.inventory.ssh_client import ResolutionError, get_local_account
from stressor.access.ssh.base import UnreachableReason
from stressor.base.common.addresses import is_ip_address
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Role
from stressor.load.init.destinations import DestinationResolver
from stressor.load.init.login import Connect, LoginResult, inspect_host
from stressor.load.init.matching import DraftHost, add_default_variables, is_trusted
from stressor.safety.discovery.model import EtcdStatus, HostDiscovery

MAX_CONCURRENT_HOSTS = 6
"""Below sshd's default MaxStartups of 10, because all logins may pass one bastion."""
MAX_DESTINATIONS_PER_HOST = 3
SURVEY_DEADLINE_S = 180.0
"""For all logins. 200 hosts that answer take about a minute."""
NO_ETCD_REASON = "stressor init found no etcd on this host"
_USER_SPECIFIC_REASONS = (None, UnreachableReason.AUTH, UnreachableReason.SUDO)
"""Failures after which another user may work. None is a login whose test command failed."""


@dataclass(frozen=True, slots=True)
class SurveyedHost:
    """A completed host. `login` is None if no login was tried."""

    host: DraftHost
    login: LoginResult | None = None
    resolution_error: str = ""

    @property
    def is_reached(self) -> bool:
        """Whether a login worked, and commands ran as root."""
        return self.login is not None and not self.login.problem


@dataclass(frozen=True, slots=True)
class HostSurvey:
    """`connect` is None to log in nowhere."""

    resolver: DestinationResolver
    connect: Connect | None
    deadline: Deadline = field(default_factory=lambda: Deadline.after(SURVEY_DEADLINE_S))

    def survey_hosts(self, hosts: Sequence[DraftHost]) -> tuple[SurveyedHost, ...]:
        """Return the hosts in the same order."""
        with ThreadPoolExecutor(MAX_CONCURRENT_HOSTS, thread_name_prefix="init") as pool:
            return tuple(pool.map(self._survey_host, hosts))

    def _survey_host(self, host: DraftHost) -> SurveyedHost:
        if host.unsupported_platform:
            return SurveyedHost(host)
        try:
            return self._try_destinations(host)
        except ResolutionError as error:
            return SurveyedHost(replace(host, destination=host.preferred_name), resolution_error=str(error))

    def _try_destinations(self, host: DraftHost) -> SurveyedHost:
        """Use the first destination that works. If none does, keep the first and report its failure."""
        failures = list[SurveyedHost]()
        for choice in islice(self._iter_distinct_choices(host), MAX_DESTINATIONS_PER_HOST):
            if self.connect is None or not is_trusted(choice):
                return self._complete(SurveyedHost(self._apply_default_user(choice)))
            attempt = self._log_in(choice, self.connect)
            if attempt.login is not None and (not attempt.login.problem or attempt.login.needs_sudo):
                return self._complete(attempt)
            failures.append(attempt)
        return self._complete(failures[0])

    def _iter_distinct_choices(self, host: DraftHost) -> Iterator[DraftHost]:
        """Repeating a failed login under another name would only add to sshd's penalties."""
        seen = set[object]()
        for choice in self.resolver.iter_choices(host):
            route = choice.route and replace(choice.route, name=None)
            if route not in seen:
                seen.add(route)
                yield choice

    def _log_in(self, host: DraftHost, connect: Connect) -> SurveyedHost:
        """Where no user is set, ssh has its own and stressor's default is root. Use the first that works."""
        become = self._get_variable(host, "ansible_become")
        become = None if become is None else bool(become)
        attempts = list[SurveyedHost]()
        for choice in self._list_user_choices(host):
            result = inspect_host(choice, become, connect, self.deadline)
            if not result.problem:
                return SurveyedHost(choice, result)
            attempts.append(SurveyedHost(choice, result))
            if result.reason not in _USER_SPECIFIC_REASONS:
                return SurveyedHost(self._apply_default_user(host), result)
        # A user who can log in only lacks sudo, or the host said why it runs no command.
        logged_in = [a for a in attempts if a.login and (a.login.needs_sudo or a.login.reason is None)]
        return next(iter(logged_in), attempts[0])

    def _list_user_choices(self, host: DraftHost) -> tuple[DraftHost, ...]:
        """A key without a user has always meant root, so root then comes first."""
        if not self._may_be_root(host):
            return (host,)
        if self._has_explicit_key(host):
            return (self._resolve_as_root(host), host)
        return (host, self._resolve_as_root(host)) if _has_local_user(host) else (host,)

    def _apply_default_user(self, host: DraftHost) -> DraftHost:
        """Without a login to decide, an address or an explicit key means root, unless ssh_config names a user."""
        means_root = is_ip_address(host.destination) or self._has_explicit_key(host)
        return self._resolve_as_root(host) if means_root and self._may_be_root(host) and _has_local_user(host) else host

    def _may_be_root(self, host: DraftHost) -> bool:
        """Return whether root is an alternative to the user that ssh chose."""
        return self._get_variable(host, "ansible_user") is None and host.route is not None and host.route.user != "root"

    def _has_explicit_key(self, host: DraftHost) -> bool:
        return self._get_variable(host, "ansible_ssh_private_key_file") is not None

    def _resolve_as_root(self, host: DraftHost) -> DraftHost:
        return self.resolver.resolve(add_default_variables(host, {"ansible_user": "root"}), host.destination)

    def _complete(self, surveyed: SurveyedHost) -> SurveyedHost:
        host, login = surveyed.host, surveyed.login or LoginResult()
        assert host.route is not None
        address = host.address or host.route.address
        is_root = host.route.user == "root" or host.variables.get("stressor_transport") == "local"
        needs_sudo = not is_root if login.needs_sudo is None else login.needs_sudo
        if needs_sudo and self._get_variable(host, "ansible_become") is None:
            host = add_default_variables(host, {"ansible_become": True})
        if login.discovery is not None:
            host = apply_discovery(host, login.discovery)
        return replace(surveyed, host=replace(host, address=address, apiserver_port=login.apiserver_port))

    def _get_variable(self, host: DraftHost, name: str) -> object:
        return {**self.resolver.login, **host.variables}.get(name)


def _has_local_user(host: DraftHost) -> bool:
    """`ssh -G` prints the local account if ssh_config names no user."""
    return host.route is not None and host.route.user == get_local_account()[0]


def apply_discovery(host: DraftHost, discovery: HostDiscovery) -> DraftHost:
    """Add what was discovered, unless it is already set.

    The election timeout is not written: as a setting it could loosen the limits, so preflight reads it each time.
    """
    if "stressor_etcd_none" in host.variables or discovery.etcd is EtcdStatus.UNKNOWN:
        return host
    if discovery.etcd is not EtcdStatus.ABSENT:
        values = {"etcd_metrics_url": discovery.metrics_url, "etcd_data_dir": discovery.data_dir}
        host = add_default_variables(host, {name: value for name, value in values.items() if value is not None})
        return replace(host, etcd=host.etcd or Role.CONTROL_PLANE in host.roles)
    if Role.BYSTANDER in host.roles and host.variables.keys().isdisjoint(("etcd_metrics_url", "etcd_data_dir")):
        return add_default_variables(host, {"stressor_etcd_none": NO_ETCD_REASON})
    return replace(host, etcd=Role.ETCD in host.roles)
