"""Parse etcd's flags from its command line, environment and configuration file.

Flags follow etcd's precedence: a configuration file overrides everything, and a flag overrides an environment variable.
The file is read without a YAML parser, because emergency commands use only the standard library; etcd's file has only
`key: value` lines and one level of nesting.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from urllib.parse import SplitResult, urlsplit

from stressor.safety.etcd.versions import is_older

_LINE = re.compile(r"""^( *)([a-z][a-z0-9-]*):\s*(?:"([^"]*)"|'([^']*)'|(.*?))\s*(?:(?<=\s)#.*)?$""")
_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
_FALSE = ("", "false", "f", "0", "no", "off")
"""Spellings of false in Go flags and in YAML. etcd ignores an empty variable."""
DEFAULT_ELECTION_MS = 1000.0
DEFAULT_HEARTBEAT_MS = 100.0
"""etcd's defaults."""


@dataclass(frozen=True, slots=True)
class EtcdFlags:
    """Flag values by name, without leading dashes. An empty mapping means that the flags are unknown."""

    values: Mapping[str, str] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.values)

    def get(self, name: str) -> str:
        """Return the value of a flag, or an empty string."""
        return self.values.get(name, "")

    def get_urls(self, name: str) -> tuple[SplitResult, ...]:
        """The valid URLs that a flag lists. A stopped member's manifest may have invalid ones."""
        urls = (_parse_url(text.strip()) for text in self.get(name).split(",") if "://" in text)
        return tuple(url for url in urls if url is not None)

    def get_ports(self, name: str) -> frozenset[int]:
        """Return the ports of the URLs that a flag lists."""
        return frozenset(url.port for url in self.get_urls(name) if url.port is not None)

    def is_enabled(self, name: str) -> bool:
        """Return whether a boolean flag is set to anything but false."""
        return self.get(name).lower() not in _FALSE

    @property
    def election_timeout_s(self) -> float | None:
        """The election timeout; None if the flags are unknown."""
        return self._get_duration_s("election-timeout", DEFAULT_ELECTION_MS)

    @property
    def heartbeat_s(self) -> float | None:
        """The heartbeat interval; None if the flags are unknown."""
        return self._get_duration_s("heartbeat-interval", DEFAULT_HEARTBEAT_MS)

    def has_initial_corrupt_check(self, version: str = "") -> bool | None:
        """Whether the initial corruption check is on: by a feature gate since 3.6, or by a flag until 3.6."""
        if not self.values:
            return None
        gate = "initialcorruptcheck=true" in self.get("feature-gates").casefold()
        if is_older("3.6.0", version):
            return gate
        return gate or self.get("experimental-initial-corrupt-check").casefold() == "true"

    def _get_duration_s(self, name: str, default_ms: float) -> float | None:
        if not self.values:
            return None
        text = self.get(name)
        return (float(text) if text.isdigit() else default_ms) / 1000.0


def _parse_url(text: str) -> SplitResult | None:
    try:
        url = urlsplit(text)
        _ = url.port  # Validated only when it is read.
    except ValueError:
        return None
    return url


def parse_etcd_args(argv: Sequence[str], environment: Iterable[str] = ()) -> EtcdFlags:
    """Parse `--name=value`, `--name value` and `--name` arguments, and `ETCD_NAME=value` environment lines."""
    values = {}
    for line in environment:
        name, _, value = line.partition("=")
        values[name.removeprefix("ETCD_").lower().replace("_", "-")] = value.strip("\"'")
    return EtcdFlags(values | _parse_argv(argv))


def _parse_argv(argv: Sequence[str]) -> dict[str, str]:
    values = {}
    for index, arg in enumerate(argv):
        name, separator, value = arg.strip("\"'").lstrip("-").partition("=")
        if not arg.strip("\"'").startswith("-") or not name:
            continue
        next_arg = argv[index + 1] if index + 1 < len(argv) else "-"
        values[name] = value if separator else "true" if next_arg.startswith("-") else next_arg
    return values


def parse_etcd_config(text: str) -> EtcdFlags:
    """Parse a YAML or JSON configuration file into flag values."""
    if text.lstrip().startswith("{"):
        return EtcdFlags(_parse_json_config(text))
    values, prefix = {}, ""
    for line in text.splitlines():
        match = _LINE.match(line)
        if match is None:
            continue
        indent, name = match[1], match[2]
        value = next((group for group in match.group(3, 4, 5) if group), "")
        prefix = prefix if indent else _SECTIONS.get(name, "")
        values[(prefix if indent else "") + name] = value
    return EtcdFlags({name: value for name, value in values.items() if value})


def _parse_json_config(text: str) -> dict[str, str]:
    try:
        data = json.loads(text)
    except ValueError, RecursionError:
        return {}  # Empty flags mean "unknown": etcd's defaults are not applied to them.
    values: dict[str, str] = {}
    for name, value in data.items():
        inner = value.items() if isinstance(value, dict) else ()
        values |= {_SECTIONS.get(name, "") + key: _format_json_value(item) for key, item in inner}
        values |= {} if isinstance(value, dict | list) else {name: _format_json_value(value)}
    return values


def _format_json_value(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
