"""Parse ssh command lines, as found in Ansible's variables and in a ProxyCommand.

Error messages never quote the arguments, which may contain a password.
"""

import getopt
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.base.common.addresses import SshDestination, parse_ssh_destination

_SSH_FLAGS = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
_OPTION_OF_FLAG = {"-J": "proxyjump", "-i": "identityfile", "-l": "user", "-p": "port"}
_JUMP_KEY_OF_OPTION = {"identityfile": "key", "user": "user", "port": "port"}
_FORWARD_TARGETS = ("%h:%p", "[%h]:%p")
_NETCATS = ("nc", "ncat", "netcat")
_OPTION = re.compile(r"\s*(\w+)\s*=?\s*(.*)", re.DOTALL)

PROXY_OPTIONS = ("proxyjump", "proxycommand")
IGNORED_OPTIONS = frozenset(
    {
        *("-q", "-v", "-C", "-A", "-a", "-T", "-x", "loglevel", "compression", "batchmode", "forwardagent"),
        *("controlmaster", "controlpath", "controlpersist", "stricthostkeychecking"),
        *("connecttimeout", "connectionattempts", "serveraliveinterval", "serveralivecountmax", "tcpkeepalive"),
    }
)
"""Options that do not select a host or a login. stressor has its own timeouts, and always verifies host keys."""

Jump = dict[str, object]
"""A jump host with the keys of `stressor_jumps`, not yet validated."""


@dataclass(frozen=True, slots=True)
class SshForward:
    """A ProxyCommand that is ssh itself: its destination, and its other options by lower-case name or flag."""

    jump: Jump
    options: dict[str, str]


def split_options(argv: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Return the options by lower-case name or flag, and the operands. The first value wins. Raises ValueError."""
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


def parse_ssh_forward(command: str) -> SshForward | None:
    """Parse `ssh -W %h:%p HOST` or `ssh HOST nc %h %p`. Return None for another command. Raises ValueError."""
    argv = shlex.split(command.removeprefix("exec "))
    if not argv or argv[0].rpartition("/")[2] != "ssh":
        return None
    options, operands = split_options(argv[1:])
    remote_command = " ".join(operands[1:]).split()
    uses_netcat = remote_command in ([name, "%h", "%p"] for name in _NETCATS)
    forwards = options.pop("-W", None) in _FORWARD_TARGETS and len(operands) == 1
    if not (forwards or uses_netcat):
        return None
    jump = parse_destination(operands[0])
    for option, key in _JUMP_KEY_OF_OPTION.items():
        if option in options:
            value = options.pop(option)
            jump[key] = int(value) if key == "port" and value.isdecimal() else value
    return SshForward(jump, options)


def parse_destination(destination: str) -> Jump:
    """Parse `[USER@]HOST[:PORT]`. Raises ValueError."""
    try:
        return build_jump(parse_ssh_destination(destination.strip()))
    except ValueError as error:
        raise ValueError("its jump host is not USER@HOST:PORT") from error


def build_jump(destination: SshDestination) -> Jump:
    jump = {"address": destination.address, "user": destination.user, "port": destination.port}
    return {key: value for key, value in jump.items() if value is not None}
