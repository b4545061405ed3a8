"""Read the keys, certificates and agents of SSH routes, and find the likely cause of a failed login."""

import os
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache

from stressor.access.inventory import ssh_client
from stressor.access.inventory.route_settings import DEFAULT_SSH_CONFIG, NO_SSH_CONFIG, RouteSettings
from stressor.access.ssh import identities
from stressor.access.ssh.agent import Agent
from stressor.access.ssh.agent_choice import AgentSelector, read_required_keys
from stressor.access.ssh.base import UnreachableReason, list_hops
from stressor.access.ssh.key_lifetime import (
    FOREVER,
    UNKNOWN_VALIDITY,
    KeyValidity,
    parse_certificate_validity,
    parse_key_validity,
)
from stressor.access.ssh.openssh_config import list_key_paths
from stressor.base.common.addresses import is_ip_address
from stressor.base.model.hosts import Host, Route
from stressor.load.preflight.checks import ssh
from stressor.load.preflight.checks.routes import RouteValidity

_LOGIN_OPTIONS = (
    *("HostName", "User", "Port", "ProxyJump", "ProxyCommand", "HostKeyAlias"),
    *("IdentityFile", "IdentityAgent", "CertificateFile", "UserKnownHostsFile"),
)
_AGENT_FAILURES = (UnreachableReason.AUTH, UnreachableReason.SILENT)


class LoginCollector:
    """Single use and thread-safe: each agent is asked once, however many hosts use it."""

    def __init__(self, env: Mapping[str, str]) -> None:
        self._env, self._lock = env, threading.Lock()
        self._agents = AgentSelector(env)
        self._can_sign = cache(identities.can_sign_unattended)

    def read_validities(self, host: Host) -> tuple[RouteValidity, ...]:
        """Return the validity of each route, including its jump hosts' keys."""
        return tuple(map(self._read_route_validity, host.routes))

    def explain_failure(self, attempt: ssh.LoginAttempt, route: Route) -> ssh.LoginAttempt:
        """Return the failed attempt with a more exact reason, or with a remedy that fits the route."""
        if attempt.reason == UnreachableReason.AUTH and self._read_route_validity(route).locked:
            attempt = replace(attempt, reason=ssh.KEY_LOCKED)
        elif attempt.reason in _AGENT_FAILURES and any(map(self._is_agent_waiting, list_hops(route))):
            return replace(attempt, reason=ssh.AGENT_PROMPT)
        if attempt.reason == UnreachableReason.SUDO:
            return attempt
        remedy = self._suggest_ssh_config(route) or ssh.suggest_remedy(attempt.reason, route)
        return replace(attempt, remedy=remedy)

    def _read_route_validity(self, route: Route) -> RouteValidity:
        validities = tuple(map(self._read_hop_validity, list_hops(route)))
        ends = [validity.ends_unix_s for validity in validities if validity.ends_unix_s is not None]
        begins = [validity.begins_unix_s for validity in validities if validity.begins_unix_s is not None]
        return RouteValidity(
            route,
            ends_unix_s=min(ends, default=None),
            needs_touch=any(validity.needs_touch for validity in validities),
            known=all(validity.known for validity in validities),
            begins_unix_s=max(begins, default=None),
            locked=any(validity.locked for validity in validities),
        )

    def _read_hop_validity(self, hop: Route) -> KeyValidity:
        """Which certificate the host accepts is unknown, so the first to expire counts."""
        agent_keys = self._list_candidate_keys(hop)
        if agent_keys:
            is_hardware_only = all(key.startswith("sk-") for key in agent_keys)
            validity = KeyValidity(needs_touch=is_hardware_only and self._is_agent_waiting(hop))
        else:
            validity = _read_file_validity(hop)
        try:
            in_files = [parse_certificate_validity(text) for text in _read_certificate_files(hop)]
        except ValueError:
            return replace(validity, known=False)
        periods = (*in_files, *_parse_certificates(self._read_agent(hop)))
        now_unix_s = time.time()
        current = [(begins, ends) for begins, ends in periods if begins <= now_unix_s < ends]
        # An outdated certificate in the agent may be for another service. If it is needed, the login fails.
        begins, ends = min(current or in_files, key=lambda period: period[1], default=(0, FOREVER))
        return replace(validity, ends_unix_s=None if ends == FOREVER else float(ends), begins_unix_s=begins or None)

    def _read_agent(self, hop: Route) -> tuple[str, ...]:
        """Return the keys of the agent that a login uses."""
        agent = self._select_agent(hop)
        return () if agent is None else agent.keys

    def _select_agent(self, hop: Route) -> Agent | None:
        with self._lock:
            return self._agents.select_agent(hop)

    def _list_candidate_keys(self, hop: Route) -> tuple[str, ...]:
        """Return the agent's keys that a locked key file names, or else all of them."""
        agent_keys = self._read_agent(hop)
        configured = read_required_keys(hop)
        return tuple(key for key in agent_keys if key in configured) or agent_keys

    def _is_agent_waiting(self, hop: Route) -> bool:
        """Return whether the agent holds keys, but signs with none of them unless a person responds."""
        agent, keys = self._select_agent(hop), self._list_candidate_keys(hop)[:3]
        with self._lock:
            return agent is not None and not any(self._can_sign(agent.socket_path, key) for key in keys)

    def _suggest_ssh_config(self, route: Route) -> str:
        """Name the user's ssh_config options for an IP address that the route does not use."""
        has_config = "HOME" in self._env and os.path.isfile(os.path.join(self._env["HOME"], ".ssh", "config"))
        if route.name or route.host_key_alias or not is_ip_address(route.address) or not has_config:
            return ""
        try:
            configured, defaults = (
                ssh_client.query_ssh_options(RouteSettings(route.address), path, self._env, ssh_client.SSH_TIMEOUT_S)
                for path in (DEFAULT_SSH_CONFIG, NO_SSH_CONFIG)
            )
        except ssh_client.ResolutionError:
            return ""  # The usual remedy applies.
        unused = [
            name
            for name in _LOGIN_OPTIONS
            if configured.get(name.lower()) != defaults.get(name.lower())
            and not _is_option_used(name, configured.get(name.lower(), ()), route)
        ]
        if not unused:
            return ""
        return (
            f"~/.ssh/config sets {', '.join(unused)} for {route.address}: to use it, set "
            "stressor_ssh_config: default, and remove the inventory variables that override it"
        )


def _is_option_used(name: str, values: Sequence[str], route: Route) -> bool:
    if name in ("ProxyJump", "ProxyCommand"):
        return bool(route.jumps or route.proxy_command)
    files = (*list_key_paths(route), *route.certificate_paths, route.known_hosts_path, route.agent_socket)
    used = (route.address, route.user, str(route.port), *filter(None, files))
    return not {os.path.basename(value) for value in values}.isdisjoint(map(os.path.basename, used))


def _read_file_validity(hop: Route) -> KeyValidity:
    """Return the validity of the key file that needs the least interaction."""
    validities = [parse_key_validity(identities.read_text(path), None) for path in list_key_paths(hop)]
    return min(validities, key=lambda v: (not v.known, v.locked, v.needs_touch), default=UNKNOWN_VALIDITY)


def _read_certificate_files(hop: Route) -> Iterator[str]:
    """Yield the text of each certificate. It is empty if the file cannot be read."""
    beside_keys = filter(os.path.exists, (f"{path}-cert.pub" for path in list_key_paths(hop)))
    return (identities.read_text(path) or "" for path in hop.certificate_paths or beside_keys)


def _parse_certificates(public_keys: Sequence[str]) -> Iterator[tuple[int, int]]:
    for key in filter(identities.is_certificate, public_keys):
        try:
            yield parse_certificate_validity(key)
        except ValueError:
            continue  # A host certificate, or a type that ssh cannot offer either.
