"""Parse the operator's answer to the question whether other clusters share the storage. No I/O."""

from collections.abc import Sequence
from dataclasses import dataclass

from stressor.access.config.values import parse_host_address, parse_port, parse_user_name
from stressor.access.inventory.ansible_features import is_unresolved
from stressor.base.common.addresses import is_ip_address, parse_ssh_destination
from stressor.base.common.bystanders import REASON_PLACEHOLDER
from stressor.base.common.text import escape_unprintable
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.load.init.hosts import HostEntry, validate_host_name

HOST_SYNTAX = "[NAME=][USER@]HOST[:PORT]"
_REASON_EXAMPLE = '"dedicated disks, confirmed by the storage team"'
_YAML_INDICATORS = ("-", "[", "{", "!", "&", "*", "|", ">", "%", "#")


@dataclass(frozen=True, slots=True)
class BystanderAnswer:
    """Either the bystanders, or the reason why there are none. `options` gives the same answer on a command line."""

    hosts: tuple[HostEntry, ...] = ()
    none_reason: str | None = None
    options: tuple[str, ...] = ()


def parse_answer_options(hosts: Sequence[str], none_reason: str | None) -> BystanderAnswer | None:
    """Parse --bystander and --no-bystanders. Return None if neither is given. Raises ConfigError."""
    if hosts and none_reason is not None:
        raise ConfigError(("--bystander and --no-bystanders contradict each other: pass only one of them",))
    if none_reason is not None:
        return parse_none_reason(none_reason)
    return parse_bystanders(hosts) if hosts else None


def parse_none_reason(text: str) -> BystanderAnswer:
    """Parse the reason why there are no bystanders. Raises ConfigError."""
    reason = text.strip()
    problem = _find_reason_problem(reason)
    if problem is not None:
        remedy = f"say in one line of plain text why no other cluster shares the storage, such as {_REASON_EXAMPLE}"
        raise ConfigError((escape_unprintable(f"the reason {reason!r} {problem}: {remedy}"),))
    return BystanderAnswer(none_reason=reason, options=("--no-bystanders", reason))


def _find_reason_problem(reason: str) -> str | None:
    if not reason:
        return "is empty"
    # The reason lifts a protection, so a command that was pasted unchanged must not pass for an answer.
    if reason == REASON_PLACEHOLDER:
        return "is only the placeholder"
    if not reason.isprintable():
        return "contains a line break or a control character"
    if is_unresolved(reason):
        return "contains Jinja syntax, which Ansible would evaluate"
    # This also catches a forgotten reason, as in `--no-bystanders --offline`.
    if reason.startswith(_YAML_INDICATORS):
        return f"begins with `{reason[0]}`, like YAML syntax or an option"
    return None


def parse_bystanders(values: Sequence[str]) -> BystanderAnswer:
    """Parse hosts in HOST_SYNTAX. A value may hold several, separated by commas. Raises ConfigError."""
    entries: list[HostEntry] = []
    options: list[str] = []
    errors: list[str] = []
    for item in ",".join(values).split(","):
        text = item.strip()
        try:
            entries.append(_parse_bystander(text))
        except ValueError as error:
            errors.append(escape_unprintable(f"bystander {text!r}: {error}: write {HOST_SYNTAX}"))
        options += ("--bystander", text)
    if errors:
        raise ConfigError(tuple(errors))
    return BystanderAnswer(hosts=tuple(entries), options=tuple(options))


def _parse_bystander(text: str) -> HostEntry:
    given_name, separator, login = text.rpartition("=")
    destination = parse_ssh_destination(login)
    address = parse_host_address(destination.address)
    name = given_name if separator else address
    problem = validate_host_name(name)
    if problem is not None:
        raise ValueError(f"its name {problem}")
    variables: dict[str, object] = {}
    if destination.user is not None:
        variables["ansible_user"] = parse_user_name(destination.user)
    if destination.port is not None:
        variables["ansible_port"] = parse_port(destination.port)
    roles = frozenset({Role.BYSTANDER})
    if is_ip_address(address):
        return HostEntry(name, address, roles, variables=variables)
    return HostEntry(name, None, roles, variables=variables, raw_address=address)
