"""SSH argument parsing. The inventory reader accepts only a plain ProxyJump; other inventories often use a ProxyCommand
or mix in more options."""

import getopt
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

Jump = dict[str, object]
"""One entry of `stressor_jumps`, not yet validated. Its address may still be a host name."""

_SSH_FLAGS = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
_OPTION_OF_FLAG = {"-J": "proxyjump", "-i": "identityfile", "-l": "user", "-p": "port"}
_JUMP_KEY_OF_OPTION = {"identityfile": "key", "user": "user", "port": "port"}
_FORWARD_TARGETS = ("%h:%p", "[%h]:%p")
_NETCATS = ("nc", "ncat", "netcat")
_OPTION = re.compile(r"\s*(\w+)\s*=?\s*(.*)", re.DOTALL)
_DESTINATION = re.compile(r"(?:ssh://)?(?:(\S+)@)?(?:\[([^\]]+)\]|([^:@\s]+))(?::(\d+))?")


@dataclass(frozen=True, slots=True)
class SshArguments:
    """Jump hosts, outermost first, and the names of the options that were not carried over."""

    jumps: tuple[Jump, ...]
    ignored: tuple[str, ...]


def parse_ssh_arguments(arguments: str) -> SshArguments:
    """Return the jump hosts in ssh's `arguments`. Raises ValueError for a proxy of another kind.

    Error messages never quote the arguments, which may contain a password.
    """
    options, _ = _split_options(shlex.split(arguments))
    return _find_jumps(options)


def _split_options(argv: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Return the options by lower-case name or flag, and the other words. The first value wins."""
    try:
        pairs, operands = getopt.gnu_getopt(list(argv), _SSH_FLAGS)
    except getopt.GetoptError as error:
        raise ValueError("it has an option that ssh does not know") from error
    options: dict[str, str] = {}
    for flag, value in pairs:
        if flag == "-o" and (match := _OPTION.fullmatch(value)):
            options.setdefault(match[1].lower(), match[2].strip())
        else:
            options.setdefault(_OPTION_OF_FLAG.get(flag, flag), value)
    return options, operands


def _find_jumps(options: dict[str, str]) -> SshArguments:
    proxy = next((name for name in options if name in ("proxyjump", "proxycommand")), None)
    ignored = tuple(name for name in options if name not in (proxy, "-q"))
    if proxy is None or options[proxy].lower() == "none":
        return SshArguments((), ignored)
    if proxy == "proxyjump":
        return SshArguments(tuple(map(_parse_destination, options[proxy].split(","))), ignored)
    inner = _parse_proxy_command(options[proxy])
    return SshArguments(inner.jumps, (*ignored, *inner.ignored))


def _parse_proxy_command(command: str) -> SshArguments:
    """Read `ssh -W %h:%p HOST` or `ssh HOST nc %h %p`."""
    argv = shlex.split(command.removeprefix("exec "))
    unsupported = ValueError("its ProxyCommand is not `ssh -W %h:%p HOST`")
    if not argv or argv[0].rpartition("/")[2] != "ssh":
        raise unsupported
    options, operands = _split_options(argv[1:])
    remote_command = " ".join(operands[1:]).split()
    uses_netcat = remote_command in ([name, "%h", "%p"] for name in _NETCATS)
    forwards = options.pop("-W", None) in _FORWARD_TARGETS and len(operands) == 1
    if not (forwards or uses_netcat):
        raise unsupported
    jump = {**_parse_destination(operands[0]), **dict(_pop_login_options(options))}
    outer = _find_jumps(options)
    return SshArguments((*outer.jumps, jump), outer.ignored)


def _pop_login_options(options: dict[str, str]) -> Iterator[tuple[str, object]]:
    for option, key in _JUMP_KEY_OF_OPTION.items():
        if option in options:
            value = options.pop(option)
            yield key, int(value) if key == "port" and value.isdecimal() else value


def _parse_destination(destination: str) -> Jump:
    if destination.count(":") > 1 and "[" not in destination and "//" not in destination:
        user, separator, address = destination.rpartition("@")
        destination = f"{user}{separator}[{address}]"
    match = _DESTINATION.fullmatch(destination.strip())
    if match is None:
        raise ValueError("its jump host is not USER@HOST:PORT")
    # %r is the user of the target host, which is also the default of a jump.
    login = None if match[1] == "%r" else match[1]
    jump = {"address": match[2] or match[3], "user": login, "port": match[4] and int(match[4])}
    return {key: value for key, value in jump.items() if value is not None}
