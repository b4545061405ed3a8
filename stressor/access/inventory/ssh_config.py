"""Resolve SSH destinations to routes with ssh_config and DNS.

Explicit settings win over ssh_config. Only options that select the host, the path to it and the login are read, so
ControlMaster, ForwardAgent and StrictHostKeyChecking have no effect.
"""

import hashlib
import math
import os
import re
import socket
import threading
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from typing import Any

from stressor.access.config.values import parse_host_address
from stressor.access.inventory import proxy_command, ssh_client
from stressor.access.inventory.route_settings import (
    DEFAULT_SSH_CONFIG,
    NO_SSH_CONFIG,
    SSH_CONFIG_WORDS,
    RouteSettings,
    build_literal_hop,
)
from stressor.access.inventory.ssh_client import CONFIG_FILES, ResolutionError, SshOptions
from stressor.access.ssh import identities
from stressor.access.ssh.host_keys import parse_known_hosts
from stressor.access.ssh.identities import KeyFile
from stressor.base.common import userfile
from stressor.base.common.addresses import is_ip_address
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Route

RESOLUTION_TIMEOUT_S = 30.0
"""Total time for all hosts of one resolver."""
MAX_JUMPS = 8
_ENVIRONMENT_VARIABLE = re.compile(r"\$\{(\w+)\}")
_CANONICAL_DESTINATION = re.compile(r"[a-z][a-z0-9._-]*|[1-9]\d*(\.(0|[1-9]\d*)){3}")
"""ssh may rewrite any other name or address between two passes over its configuration."""
_HARMLESS_TOKEN_OPTIONS = ("certificatefile", "controlpath", "hostname", "identityfile", "proxycommand", "proxyjump")
"""`ssh -G` prints these with their `%` tokens, or stressor ignores them. The host name is checked in each output."""


class RouteResolver:
    """Resolves routes within one deadline. Thread-safe; each query is made once, however many hosts need it.

    `config_path` is a path, `default` or `none`, and applies to all destinations. If it is None, the user's ssh_config
    applies to names only. `pinned_addresses` maps names to the addresses that they had before. A name that DNS does not
    resolve keeps that address, or else stays in the route; `dns_errors` has the reasons by name. Without
    `uses_dns`, that applies to every name. Without `has_deadline`, only each single query has a timeout.
    """

    def __init__(
        self,
        config_path: str | None,
        env: Mapping[str, str],
        pinned_addresses: Mapping[str, str] | None = None,
        *,
        uses_dns: bool = True,
        has_deadline: bool = True,
    ) -> None:
        self._uses_dns = uses_dns
        self.dns_errors: dict[str, str] = {}
        self._config_path, self._env, self._home = config_path, env, ssh_client.get_home(env)
        self._local_user = ssh_client.get_local_account()[0]
        self._pinned_addresses = pinned_addresses or {}
        self._deadline = Deadline.after(RESOLUTION_TIMEOUT_S if has_deadline else math.inf)
        self._queries = SshQueryCache(env)
        self._lock = threading.Lock()
        self._results: dict[Hashable, Future[Any]] = {}

    def resolve_routes(self, settings: Sequence[RouteSettings]) -> tuple[Route, ...]:
        """Resolve a host's first route and its fallback routes. Raises ResolutionError."""
        first, *fallbacks = settings
        try:
            primary = self._resolve(first, None, ())
            return (primary, *(self._resolve_fallback(fallback, first, primary) for fallback in fallbacks))
        except ValueError as error:
            raise ResolutionError(str(error)) from error

    def is_known_name(self, name: str) -> bool:
        """Return whether ssh_config gives the name an address or a proxy, or known_hosts lists it. Uses no DNS."""
        try:
            settings = RouteSettings(parse_host_address(name))
            options = self._query_options(settings, self._config_path or DEFAULT_SSH_CONFIG)
            hop = self._build_configured_hop(settings, options, None)
        except ResolutionError, ValueError:
            return False
        if hop.address != name.lower() or _get_option(options, "proxyjump") or _get_option(options, "proxycommand"):
            return True
        lookup = (hop.host_key_alias, 22) if hop.host_key_alias else (hop.address, hop.port)
        paths = filter(None, (hop.known_hosts_path, *hop.extra_known_hosts_paths))
        entries = (parse_known_hosts(self._call_once(ssh_client.read_known_hosts, path), *lookup) for path in paths)
        return any(entry.keys or entry.has_authority for entry in entries)

    def _resolve_fallback(self, settings: RouteSettings, first: RouteSettings, primary: Route) -> Route:
        """A fallback route inherits the host's explicit settings, and its jump hosts unless ssh_config applies."""
        settings = replace(settings, user=settings.user or first.user, config_path=first.config_path)
        if settings.jumps is not None:
            return self._resolve(settings, primary, ())
        if self._select_config(settings) is None and first.proxy_command is None:
            return self._resolve(settings, primary, (), primary.jumps)
        return self._resolve(replace(settings, jumps=first.jumps, proxy_command=first.proxy_command), primary, ())

    def _select_config(self, settings: RouteSettings) -> str | None:
        if settings.config_path or self._config_path:
            return settings.config_path or self._config_path
        return None if is_ip_address(settings.destination) else DEFAULT_SSH_CONFIG

    def _resolve(
        self, settings: RouteSettings, primary: Route | None, visited: tuple[str, ...], via: tuple[Route, ...] = ()
    ) -> Route:
        """Resolve one destination. `via` replaces its own jump hosts, and `visited` lists the hosts behind it."""
        visited = (*visited, settings.destination)
        if len(visited) > MAX_JUMPS + 1:
            chain = " -> ".join(visited[: len(set(visited)) + 1])
            raise ValueError(f"its jump hosts form a loop ({chain}): set `ProxyJump none` for the outermost one")
        config_path = self._select_config(settings)
        options: SshOptions = {}
        if config_path is None or (config_path == NO_SSH_CONFIG and is_ip_address(settings.destination)):
            hop = self._add_agent_for_locked_key(build_literal_hop(settings, primary))
        else:
            options = self._query_options(settings, config_path)
            if self._should_inherit_user(settings, options) and primary is not None:
                options = self._query_options(replace(settings, user=primary.user), config_path)
            hop = self._build_configured_hop(settings, options, primary)
        if via:
            return replace(hop, jumps=via)
        hop = self._add_proxy(hop, settings, options, primary, visited)
        return hop if hop.jumps or hop.proxy_command else self._pin_address(hop, _get_option(options, "addressfamily"))

    def _should_inherit_user(self, settings: RouteSettings, options: SshOptions) -> bool:
        """`ssh -G` prints the local user if ssh_config sets none."""
        is_unset = settings.user is None and options["user"][0] == self._local_user
        return settings.inherits_user and is_unset

    def _add_proxy(
        self, hop: Route, settings: RouteSettings, options: SshOptions, primary: Route | None, visited: tuple[str, ...]
    ) -> Route:
        tokens = self._build_tokens(hop, settings)
        jumps, command, parent = settings.jumps, settings.proxy_command, primary or hop
        is_explicit = jumps is not None or command is not None
        if not is_explicit:
            command = _get_option(options, "proxycommand")
            if jump_list := _get_option(options, "proxyjump"):
                jumps = proxy_command.parse_jump_list(jump_list, tokens, self._select_config(settings) or "")
        if command is not None:
            jump = proxy_command.parse_jump_command(command, tokens, self._home)
            if jump is None and _get_option(options, "proxyusefdpass") == "yes":
                raise ValueError("ProxyUseFdpass is not supported: use a ProxyCommand that relays the connection")
            if jump is None:
                argv = proxy_command.build_proxy_argv(command, tokens, self._home, self._env.get("PATH"))
                return replace(hop, proxy_command=argv)
            jumps = (jump,)
        via: tuple[Route, ...] = ()
        for jump in jumps or ():
            jump = replace(jump, user=hop.user) if jump.user == "%r" else jump
            route = self._resolve(jump, parent if is_explicit else None, visited, via)
            via = (*route.jumps, replace(route, jumps=()))
        return replace(hop, jumps=via)

    def _build_configured_hop(self, settings: RouteSettings, options: SshOptions, primary: Route | None) -> Route:
        """Files of `primary` are added to those from ssh_config; files in `settings` replace them."""
        address = parse_host_address(options["hostname"][0])
        hop = Route(address, int(options["port"][0]), options["user"][0], host_key=settings.host_key)
        hop = replace(hop, host_key_alias=_get_option(options, "hostkeyalias"))
        tokens = self._build_tokens(hop, settings)

        def list_paths(*names: str) -> list[str]:
            return [self._expand_path(path, tokens) for name in names for path in options.get(name, ())]

        inherited = primary or Route("")
        configured = filter(os.path.isfile, list_paths("userknownhostsfile", "globalknownhostsfile"))
        known_hosts = _select_paths(settings.known_hosts_path, (inherited.known_hosts_path, *configured))
        key_paths = _select_paths(settings.key_path, (inherited.key_path, *list_paths("identityfile")))
        keys = sorted(filter(None, map(self._read_key, key_paths)), key=lambda key: (key.is_locked, key.needs_touch))
        agent = self._select_agent(options, tokens)
        is_restricted = settings.key_path is not None or _get_option(options, "identitiesonly") == "yes"
        return replace(
            hop,
            key_path=keys[0].path if keys else settings.key_path,
            extra_key_paths=tuple(key.path for key in keys[1:]),
            certificate_paths=tuple(filter(os.path.isfile, list_paths("certificatefile"))),
            known_hosts_path=next(iter(known_hosts), None),
            extra_known_hosts_paths=known_hosts[1:],
            agent_socket=agent if agent and self._has_additional_keys(agent, keys, is_restricted) else None,
        )

    def _add_agent_for_locked_key(self, hop: Route) -> Route:
        agent = self._env.get("SSH_AUTH_SOCK")
        key = self._read_key(hop.key_path) if agent and hop.key_path and not hop.agent_socket else None
        if agent and key and key.is_locked and self._has_additional_keys(agent, (key,), is_restricted=True):
            return replace(hop, agent_socket=os.path.abspath(agent))
        return hop

    def _has_additional_keys(self, agent: str, files: Sequence[KeyFile], is_restricted: bool) -> bool:
        """Return whether the agent can offer an identity that the key files cannot."""
        locked = {key.public_key for key in files if key.is_locked}
        if is_restricted and not locked:
            return False
        held = set(self._call_once(identities.list_agent_keys, agent))
        if is_restricted:
            # An encrypted PEM key does not reveal its public key.
            return bool(held) and (None in locked or bool(held & locked) or any(map(identities.is_certificate, held)))
        return bool(held - {key.public_key for key in files if not key.is_locked})

    def _select_agent(self, options: SshOptions, tokens: Mapping[str, str]) -> str | None:
        value = options.get("identityagent", ("SSH_AUTH_SOCK",))[0]
        if value == "SSH_AUTH_SOCK" or re.fullmatch(r"\$\w+", value):
            path = self._env.get(value.removeprefix("$"))
            return os.path.abspath(path) if path else None
        return None if value == "none" else self._expand_path(value, tokens)

    def _pin_address(self, hop: Route, family: str | None) -> Route:
        name = hop.address
        if is_ip_address(name):
            return hop
        pinned = self._pinned_addresses.get(name)
        try:
            addresses = self._call_once(self._look_up_addresses, name)
        except ResolutionError as error:
            self.dns_errors[name] = str(error)
            return replace(hop, name=name, address=pinned or name)
        preferred = [address for address in addresses if (":" in address) == (family == "inet6")] or addresses
        return replace(hop, name=name, address=pinned if pinned and pinned in preferred else preferred[0])

    def _look_up_addresses(self, name: str) -> tuple[str, ...]:
        if not self._uses_dns:
            raise ResolutionError(f"`{name}` needs DNS, which emergency commands do not use")
        return ssh_client.look_up_addresses(name, self._limit_timeout_s(ssh_client.DNS_TIMEOUT_S))

    def _query_options(self, settings: RouteSettings, config_path: str) -> SshOptions:
        options = settings.options if self._uses_dns else ("CanonicalizeHostname=no", *settings.options)
        query = RouteSettings(settings.destination, settings.port, settings.user, options=options)
        return self._call_once(self._run_query, query, config_path)

    def _run_query(self, query: RouteSettings, config_path: str) -> SshOptions:
        timeout_s = self._limit_timeout_s(ssh_client.SSH_TIMEOUT_S)
        return self._queries.query_options(query, config_path, timeout_s)

    def _read_key(self, path: str) -> KeyFile | None:
        return self._call_once(identities.read_key_file, path)

    def _limit_timeout_s(self, timeout_s: float) -> float:
        if self._deadline.remaining_s() <= 0.0:
            raise ResolutionError(f"resolving all hosts took more than {RESOLUTION_TIMEOUT_S:g} s: check DNS")
        return min(timeout_s, self._deadline.remaining_s())

    def _call_once[T](self, function: Callable[..., T], *arguments: Hashable) -> T:
        """Call the function, or wait for the result or error of an equal call."""
        future: Future[T] = Future()
        with self._lock:
            shared: Future[T] = self._results.setdefault((function, *arguments), future)
        if shared is future:
            try:
                future.set_result(function(*arguments))
            except BaseException as error:
                future.set_exception(error)
                raise
        return shared.result()

    def _build_tokens(self, hop: Route, settings: RouteSettings) -> dict[str, str]:
        """Return the values of the TOKENS section of ssh_config(5)."""
        local_host = socket.gethostname()
        connection = f"{local_host}{hop.address}{hop.port}{hop.user}".encode()
        return {
            "h": hop.address,
            "p": str(hop.port),
            "r": hop.user,
            "n": settings.destination,
            "k": hop.host_key_alias or settings.destination,
            "l": local_host,
            "L": local_host.partition(".")[0],
            "d": self._home,
            "u": self._local_user,
            "i": str(os.getuid()),
            "C": hashlib.sha1(connection, usedforsecurity=False).hexdigest(),
        }

    def _expand_path(self, path: str, tokens: Mapping[str, str]) -> str:
        path = proxy_command.expand_tokens(path, tokens)
        path = _ENVIRONMENT_VARIABLE.sub(lambda match: self._env.get(match[1], match[0]), path)
        return os.path.abspath(ssh_client.expand_home(path, self._home))


def _get_option(options: SshOptions, name: str) -> str | None:
    value = next(iter(options.get(name, ())), "none")
    return None if value.lower() == "none" else value


def _select_paths(explicit: str | None, defaults: Iterable[str | None]) -> tuple[str, ...]:
    return (explicit,) if explicit else tuple(dict.fromkeys(filter(None, defaults)))


def normalize_config_path(value: str | os.PathLike[str] | None, env: Mapping[str, str]) -> str:
    """Return `default`, `none` or an absolute path. None means `default`."""
    if value is None or value in SSH_CONFIG_WORDS:
        return str(value or DEFAULT_SSH_CONFIG)
    return os.path.abspath(ssh_client.expand_home(os.fspath(value), ssh_client.get_home(env)))


@dataclass(frozen=True, slots=True)
class _HostPatterns:
    """Every word of a configuration, as if it were a pattern of `Host` or `Match`."""

    literals: frozenset[str]
    wildcards: tuple[str, ...]


@dataclass(slots=True)
class SshQueryCache:
    """Reuses the output of `ssh -G`, which takes 5 to 10 ms, for destinations that ssh_config cannot tell apart.

    ssh alone interprets the configuration. This class only looks for anything in it that may depend on the
    destination. In doubt it asks ssh, because another host's settings could lead an abort to the wrong machine.
    It is thread-safe, and never waits for another thread's query.
    """

    env: Mapping[str, str]
    _patterns: dict[Hashable, _HostPatterns | None] = field(default_factory=dict)
    _outputs: dict[Hashable, SshOptions] = field(default_factory=dict)

    def query_options(self, query: RouteSettings, config_path: str, timeout_s: float) -> SshOptions:
        """Return what `ssh_client.query_ssh_options` would. Raises ResolutionError."""
        if cached := self._outputs.get(self._build_key(query, config_path)):
            return {**cached, "hostname": (query.destination,)}
        options = ssh_client.query_ssh_options(query, config_path, self.env, timeout_s)
        if (config_path, query.options) not in self._patterns:
            self._patterns[config_path, query.options] = _read_patterns(options, query.options)
        uses_dns = "false" not in options.get("canonicalizehostname", ())
        if options["hostname"][0] == query.destination and not uses_dns:
            self._outputs[self._build_key(query, config_path)] = options
        return options

    def _build_key(self, query: RouteSettings, config_path: str) -> Hashable:
        """Destinations share a key if they match the same patterns."""
        patterns, destination = self._patterns.get((config_path, query.options)), query.destination
        if patterns is None or destination in patterns.literals or not _CANONICAL_DESTINATION.fullmatch(destination):
            return config_path, query
        matches = tuple(fnmatchcase(destination, wildcard) for wildcard in patterns.wildcards)
        return config_path, replace(query, destination=""), matches


def _read_patterns(output: SshOptions, command_line_options: Iterable[str]) -> _HostPatterns | None:
    """Return None if more than the patterns may depend on the destination, or a file is unknown or unreadable."""
    if CONFIG_FILES not in output:
        return None
    lines = list(command_line_options)
    try:
        for path in output[CONFIG_FILES]:
            lines += userfile.decode_text(userfile.read_bytes(path, timeout_s=1.0), "replace").split("\n")
    except OSError:
        return None
    words = set[str]()
    for line in lines:
        unquoted = re.sub("[\"']", "", line.lower())
        keyword, *arguments = re.findall(r"[^\s,=!]+", unquoted) or ["#"]
        if keyword.startswith("#"):
            continue
        if (keyword == "match" and "exec" in arguments) or ("%" in line and keyword not in _HARMLESS_TOKEN_OPTIONS):
            return None
        words.update(arguments)
    wildcards = {word for word in words if "*" in word or "?" in word}
    return _HostPatterns(frozenset(words - wildcards), tuple(wildcards))
