"""Read hosts for `stressor init` from a host list or from another tool's Ansible inventory.

A host list has one host per line:

    cp1  192.0.2.11                          # a name and an address, then user and port
    cp2  192.0.2.12  ops  2222
    ops@192.0.2.13:2222                      # without a name, the address is the name
    w1   192.0.2.21  group=workers  stressor_host_key="ssh-ed25519 AAAA..."

`key=value` sets a scalar inventory variable, and `group=` the group. Names are not resolved and ranges are not
expanded. See docs/inventory.md.
"""

import ipaddress
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from stressor.config.ansible import describe_unsafe_name, has_port, is_range
from stressor.config.inventory import ROLES
from stressor.config.inventory_outline import MAX_HOSTS
from stressor.config.values import HOST_VARIABLES, REFUSED
from stressor.config.yamlfile import Mistake, did_you_mean, refuse
from stressor.model import Role

_WORD = re.compile(r"""(?:[^\s"']|"[^"]*"|'[^']*')+""")
_END = re.compile(
    r"(?:(?P<user>[^@]+)@)?(?:\[(?P<six>[^\]]+)\]|(?P<four>[^\[\]@:]+)|(?P<bare>[^\[\]@]*:[^\[\]@]*:[^\[\]@]*))"
    r"(?::(?P<port>\d+))?"
)
_GROUP = "group"
_NAME_LENGTH = 253
"""The DNS limit (RFC 1035). YAML keys are limited to 1024."""
_LINE_LENGTH = 16_384
_USED = frozenset({"all", "ungrouped", *ROLES}) - {"etcd"}


@dataclass(frozen=True, slots=True)
class Described:
    """A host as given in a host list or an Ansible inventory.

    `address` is None if `raw_address` is not an IP address. `roles` is empty if unspecified. `variables` excludes
    `ansible_host`. `origin` is `file:line`.
    """

    name: str
    address: str | None
    roles: frozenset[Role] = frozenset()
    etcd: bool = False
    variables: Mapping[str, object] = field(default_factory=dict)
    origin: str = ""
    told_address: str = ""
    ambiguous_user: str = field(default="", compare=False)
    """The word after a leading address. It is the user, but /etc/hosts has the name there."""


@dataclass(frozen=True, slots=True)
class _End:
    address: str
    user: str | None = None
    port: str | None = None


def name_flaw(name: str) -> str | None:
    """Return why `name` is not a valid host name, or None."""
    if not name.strip() or name != name.strip() or not name.isprintable():
        return "is empty, padded with spaces or not printable"
    if len(name) > _NAME_LENGTH:
        return f"is longer than {_NAME_LENGTH} characters"
    if is_range(name) or "[" in name or "]" in name:
        return "is a range: list one host per line"
    if has_port(name):
        return "has a port: write `name address user port`"
    if any(sign in name for sign in ("{{", "{%", "{#")):
        return "is a Jinja template: use a literal name"
    if name in _USED or name == "<<":
        return "is reserved in inventories: choose another name"
    return describe_unsafe_name(name)


def parse_hosts(shown: str, text: str) -> tuple[Described, ...]:
    """Parse a host list. Raises ConfigError with every error, or if the list is empty."""
    mistakes: list[Mistake] = []
    found: list[tuple[int, Described]] = []
    for number, line in enumerate(re.split(r"\r\n?|\n", text), start=1):
        if max(len(found), len(mistakes)) > MAX_HOSTS or len(line) > _LINE_LENGTH:
            limits = f"{MAX_HOSTS:,} hosts, and {_LINE_LENGTH:,} characters in a line"
            refuse(shown, (Mistake(number, f"the list exceeds a limit: {limits}"),))
        try:
            words = tuple(_words(line))
            if words:
                found.append((number, _host(words, f"{shown}:{number}")))
        except _Wrong as wrong:
            mistakes += (Mistake(number, one) for one in wrong.messages)
    mistakes += _twice(found)
    if not found and not mistakes:
        mistakes.append(Mistake(1, "no hosts: add one `name address` line per host"))
    refuse(shown, mistakes)
    return tuple(host for _, host in found)


def describe_ambiguous_users(hosts: Iterable[Described]) -> tuple[str, ...]:
    """Return a note if lines have the form `address word`, which may be meant as in /etc/hosts."""
    users = list(dict.fromkeys(host.ambiguous_user for host in hosts if host.ambiguous_user))
    if not users:
        return ()
    shown = ", ".join(users[:3]) + (", ..." if users[3:] else "")
    return (
        f"the word after an address is read as the SSH user, not the host name: {shown}; "
        "for host names, write `name address`",
    )


class _Wrong(Exception):
    """The errors in one line."""

    def __init__(self, *told: str) -> None:
        super().__init__(*told)
        self.messages = told


def _words(line: str) -> Iterator[str]:
    """Yield tokens up to a `#` that starts a token. Quotes group spaces and are preserved."""
    place = 0
    while (place := len(line) - len(line[place:].lstrip())) < len(line):
        if line[place] == "#":
            return
        match = _WORD.match(line, place)
        if match is None:
            raise _Wrong("a quote is not closed")
        yield match[0]
        place = match.end()


def _bare(word: str) -> str:
    return re.sub(r""""([^"]*)"|'([^']*)'""", lambda found: found[1] or found[2] or "", word)


def _host(words: tuple[str, ...], origin: str) -> Described:
    plain = [_bare(word) for word in words if "=" not in word]
    if words and "=" in words[0]:
        raise _Wrong(f"begins with `{words[0]}`: write `name address` first")
    told: list[str] = []
    name, end, rest = _beginning(plain, told)
    variables = _variables([word for word in words if "=" in word], told)
    roles = variables.pop(_GROUP, frozenset())
    user, port = _user_and_port(rest, end, told)
    for key, value in (("ansible_user", user), ("ansible_port", port)):
        if value is not None and key in variables:
            told.append(f"`{key}` is given twice")
        elif value is not None:
            variables |= _variable(key, value, told)
    if told:
        raise _Wrong(*told)
    assert isinstance(roles, frozenset)
    has_etcd = Role.ETCD in roles
    ambiguous_user = (user or "") if name == end.address and end.user is None else ""
    return Described(
        name,
        end.address,
        roles - {Role.ETCD},
        has_etcd,
        variables,
        origin,
        ambiguous_user=ambiguous_user,
    )


def _beginning(words: list[str], told: list[str]) -> tuple[str, _End, list[str]]:
    """Return the name, the endpoint and the remaining tokens."""
    alone = _end(words[0])
    name = words[0] if alone is None else alone.address
    flaw = name_flaw(name)
    if flaw is not None:
        told.append(f"host name `{name}` {flaw}")
    if alone is not None:
        return name, alone, words[1:]
    if len(words) == 1:
        raise _Wrong(*told, f"`{words[0]}` needs an IP address, because abort must work without DNS")
    end = _end(words[1])
    if end is None:
        raise _Wrong(*told, f"`{words[1]}` is not an IP address: abort must work without DNS")
    return words[0], end, words[2:]


def _end(word: str) -> _End | None:
    """Parse `[user@]address[:port]`, or return None. An IPv6 address with a port needs brackets."""
    match = _END.fullmatch(word)
    if match is None:
        return None
    bare = match["bare"]
    if bare is not None:
        # Without brackets, the last part of an IPv6 address is not a port.
        bare = word.rpartition("@")[2]
    try:
        address = str(ipaddress.ip_address(str(match["six"] or match["four"] or bare)))
    except ValueError:
        return None
    return _End(address, match["user"], None if bare is not None else match["port"])


def _user_and_port(rest: list[str], end: _End, told: list[str]) -> tuple[str | None, str | None]:
    user, port = end.user, end.port
    for word in rest:
        if word.isdecimal() and port is None:
            port = word
        elif user is None and port is None and "@" not in word:
            user = word
        else:
            told.append(f"unexpected `{word}`: the format is name, address, user, port, key=value")
    return user, port


def _variables(words: list[str], told: list[str]) -> dict[str, object]:
    found: dict[str, object] = {}
    for word in words:
        key, _, value = word.partition("=")
        if key in found:
            told.append(f"`{key}` is given twice")
        else:
            found |= _roles(_bare(value), told) if key == _GROUP else {}
            found |= _variable(key, _bare(value), told) if key != _GROUP else {}
    return found


def _roles(value: str, told: list[str]) -> dict[str, object]:
    groups = value.split(",")
    unknown = [group for group in groups if group not in ROLES]
    if unknown:
        hint = did_you_mean(unknown[0], ROLES)
        told.append(f"unknown group `{unknown[0]}`{hint}: use {', '.join(ROLES)}")
        return {}
    roles = frozenset(ROLES[group] for group in groups)
    if Role.BYSTANDER in roles and len(roles) > 1:
        told.append("a bystander is not part of the cluster: choose one group")
    return {_GROUP: roles}


def _variable(key: str, value: str, told: list[str]) -> dict[str, object]:
    """Parse one variable as the inventory would, appending problems to `errors`."""
    if key in REFUSED:
        told.append(f"`{key}` {REFUSED[key]}")
    elif key not in HOST_VARIABLES or key == "ansible_host":
        known = [name for name in HOST_VARIABLES if name != "ansible_host"]
        told.append(f"unknown key `{key}`{did_you_mean(key, (*known, _GROUP))}")
    else:
        try:
            read = HOST_VARIABLES[key](value)
        except ValueError as error:
            told.append(f"`{key}`: {error}")
        else:
            return {key: read if isinstance(read, bool | int) else str(read)}
    return {}


def _twice(found: list[tuple[int, Described]]) -> Iterator[Mistake]:
    names: dict[str, int] = {}
    ways: dict[tuple[str | None, object], int] = {}
    for line, host in found:
        first = names.setdefault(host.name, line)
        if first != line:
            yield Mistake(line, f"host `{host.name}` is already defined on line {first}")
            continue
        way = (host.address, host.variables.get("ansible_port", 22))
        first = ways.setdefault(way, line)
        if first != line:
            yield Mistake(line, f"{host.address} is already used on line {first}")
