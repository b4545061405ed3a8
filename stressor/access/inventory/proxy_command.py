"""Convert a ProxyCommand or ProxyJump to jump hosts, or to an argv that needs no further expansion."""

import re
import shlex
import shutil
from collections.abc import Mapping
from dataclasses import replace
from os.path import abspath

from stressor.access.config.values import parse_host_address, parse_port
from stressor.access.inventory.route_settings import DEFAULT_SSH_CONFIG, NO_SSH_CONFIG, RouteSettings
from stressor.access.inventory.ssh_arguments import IGNORED_OPTIONS, Jump, parse_destination, parse_ssh_forward
from stressor.access.inventory.ssh_client import expand_home

_TOKEN = re.compile(r"%(.?)", re.DOTALL)
_SAFE_VALUE = re.compile(r"\w[-\w.:@]*", re.ASCII)
"""A value that is neither an option nor shell syntax. Many proxy commands pass their tokens to `sh -c`."""
_QUOTED_LITERAL = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\$`])*\"""")
_SHELL_SYNTAX = re.compile(r"[|&;<>()$`]")


def expand_tokens(text: str, tokens: Mapping[str, str], *, is_command: bool = False) -> str:
    """Replace ssh_config's `%` tokens. Raises ValueError for an unknown token, or an unsafe value in a command."""

    def get_value(match: re.Match[str]) -> str:
        if match[1] == "%":
            return "%"
        if match[1] not in tokens:
            raise ValueError(f"the token {match[0]} is not supported here: write its value instead")
        value = tokens[match[1]]
        if is_command and not _SAFE_VALUE.fullmatch(value):
            raise ValueError(
                f"ProxyCommand would get `{value}` for {match[0]}: only letters, digits and -_.:@ are safe"
            )
        return value

    return _TOKEN.sub(get_value, text)


def parse_jump_list(text: str, tokens: Mapping[str, str], config_path: str) -> tuple[RouteSettings, ...]:
    """Parse the value of ProxyJump, outermost first. Raises ValueError."""
    return tuple(_build_jump(parse_destination(item), tokens, config_path) for item in text.split(","))


def parse_jump_command(command: str, tokens: Mapping[str, str], home: str) -> RouteSettings | None:
    """Return the jump host of a ProxyCommand such as `ssh -W %h:%p HOST`, or None. Raises ValueError."""
    forward = None if _needs_shell(command) else parse_ssh_forward(command)
    if forward is None:
        return None
    options = {name: value for name, value in forward.options.items() if name not in IGNORED_OPTIONS}
    config_path = options.pop("-F", DEFAULT_SSH_CONFIG)
    if "-F" in forward.options and config_path != NO_SSH_CONFIG:
        config_path = abspath(expand_home(config_path, home))
    if any(name.startswith("-") for name in options):
        return None
    jump = _build_jump(forward.jump, tokens, config_path)
    return replace(
        jump,
        key_path=jump.key_path and abspath(expand_home(jump.key_path, home)),
        options=tuple(f"{name}={value.replace('%%', '%')}" for name, value in options.items()),
    )


def _build_jump(jump: Jump, tokens: Mapping[str, str], config_path: str) -> RouteSettings:
    values = {key: expand_tokens(str(value), tokens) for key, value in jump.items()}
    return RouteSettings(
        parse_host_address(values["address"]),
        port=parse_port(values["port"]) if "port" in values else None,
        user=values.get("user"),
        key_path=values.get("key"),
        config_path=config_path,
        inherits_user=False,
    )


def build_proxy_argv(command: str, tokens: Mapping[str, str], home: str, search_path: str | None) -> tuple[str, ...]:
    """Expand the tokens and pin the program by its path. Raises ValueError.

    A command with pipes or variables runs under `/bin/sh -c`, as ssh would run it.
    """
    command = expand_tokens(command.removeprefix("exec "), tokens, is_command=True)
    if _needs_shell(command):
        return ("/bin/sh", "-c", f"exec {command}")
    program, *arguments = (expand_home(word, home) for word in shlex.split(command) or [""])
    path = shutil.which(program, path=search_path)
    if path is None:
        raise ValueError(f"the program `{program}` of its ProxyCommand was not found: install it, or add it to PATH")
    return (abspath(path), *arguments)


def _needs_shell(command: str) -> bool:
    return _SHELL_SYNTAX.search(_QUOTED_LITERAL.sub("", command)) is not None
