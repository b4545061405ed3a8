"""Reuse the output of `ssh -G` for destinations that ssh_config cannot tell apart. A call takes 5 to 10 ms.

ssh alone interprets the configuration. This module only looks for anything in it that may depend on the destination.
In doubt it asks ssh, because another host's settings could lead an abort to the wrong machine.
"""

import re
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase

from stressor.access.inventory import ssh_client
from stressor.access.inventory.route_settings import RouteSettings
from stressor.access.inventory.ssh_client import CONFIG_FILES, SshOptions
from stressor.base.common import userfile

_CANONICAL_DESTINATION = re.compile(r"[a-z][a-z0-9._-]*|[1-9]\d*(\.(0|[1-9]\d*)){3}")
"""ssh may rewrite any other name or address between two passes over its configuration."""
_HARMLESS_TOKEN_OPTIONS = ("certificatefile", "controlpath", "hostname", "identityfile", "proxycommand", "proxyjump")
"""`ssh -G` prints these with their `%` tokens, or stressor ignores them. The host name is checked in each output."""


@dataclass(frozen=True, slots=True)
class _HostPatterns:
    """Every word of a configuration, as if it were a pattern of `Host` or `Match`."""

    literals: frozenset[str]
    wildcards: tuple[str, ...]


@dataclass(slots=True)
class SshQueryCache:
    """Thread-safe, and never waits for another thread's query."""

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
