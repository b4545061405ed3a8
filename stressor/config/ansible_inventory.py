"""Load an inventory: plain YAML directly, and anything else through Ansible.

`ansible-inventory --list` returns merged variables but leaves vault values and Jinja templates unresolved (ansible-core
2.19). The `debug` action, which connects to no host, resolves those. If Ansible warns, the result is rejected, because
hosts may be missing from it.
"""

import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from stressor.config.ansible import Group, Groups, Variable, read_groups
from stressor.config.ansible_needs import RESOLVED, ansible_needs, is_unread
from stressor.config.inventory import find_unread_variables, inventory_of
from stressor.config.inventory_lint import (
    find_ignored_protection,
    find_inline_comments,
    find_misspellings,
)
from stressor.config.inventory_outline import Outline, outline_inventory
from stressor.config.values import CLUSTER_VARIABLES
from stressor.config.yamlfile import Mistake, Opaque, read_yaml, refuse
from stressor.errors import ConfigError
from stressor.model import Inventory
from stressor.playbooks import INVENTORY_PROGRAM, TEMPLATE_PROGRAM, ProgramOutput

Ask = Callable[[str, tuple[str, ...], float], ProgramOutput]
"""Runs an ansible-core program with arguments and a timeout in seconds."""

DEADLINE_S = 60.0
"""Timeout for one call. 0.5 to 2 s is typical, but inventory plugins may call a cloud API."""

INSTALL = "pip install 'stressor[ansible]'"
_HARMLESS = (
    "Invalid characters were found in group names but not replaced",
    "Found variable using reserved name",
    "Ansible is being run in a world writable directory",
    "Found both group and host with same name",
    "Collection ",
)
"""Prefixes of warnings that do not affect hosts or values. Any other may mean that a part was skipped."""
_TOLD = re.compile(r"^ ?(?:\[(?:DEPRECATION )?(?:WARNING|ERROR)\]|ERROR!)", re.MULTILINE)
_EXCERPT = re.compile(r"^Origin: .*\n[\s\S]*", re.MULTILINE)
_RESULT = re.compile(r"^(\S+) \| (SUCCESS|FAILED!|UNREACHABLE!) => (?=\{)", re.MULTILINE)
_PASSWORDS = (
    *(f"ansible_{kind}_{word}" for kind in ("become", "ssh", "su", "sudo") for word in ("pass", "password")),
    "ansible_password",
)
_VAULT, _UNSAFE = "__ansible_vault", "__ansible_unsafe"


def read_inventory(path: Path, ask: Ask | None, working_folder: Path | None = None) -> Inventory:
    """Load the inventory at `path`. Raises ConfigError with every error.

    `run_ansible` is None if ansible-core is not installed. Ansible also looks for group_vars and host_vars in
    `working_folder` (default: the current directory).
    """
    outline, groups, is_plain = _read_sources(path, ask, working_folder)
    misspellings = [_relative_to(path, mistake) for mistake in find_misspellings(outline)]
    if not is_plain:
        # Ansible reports no lines, and would repeat each of these for every host.
        refuse(str(path), misspellings)
    unread = find_unread_variables(path) if is_plain else ()
    inventory = inventory_of(path, groups, (*misspellings, *unread))
    refuse(str(path), find_ignored_protection(path, outline, groups))
    return inventory


def read_foreign_groups(path: Path, ask: Ask | None) -> Groups:
    """Read the groups of another tool's inventory. Only the `protected` variable is validated."""
    outline, groups, _ = _read_sources(path, ask, None)
    refuse(str(path), find_ignored_protection(path, outline, groups))
    return groups


def _read_sources(path: Path, ask: Ask | None, working_folder: Path | None) -> tuple[Outline, Groups, bool]:
    """Return the outline, the groups, and whether they were read without Ansible."""
    folders = (path if os.path.isdir(path) else path.parent, working_folder or Path())
    outline = outline_inventory(path, folders)
    refuse(str(path), find_inline_comments(outline))
    reasons = ansible_needs(path, folders)
    if not reasons:
        return outline, read_groups(read_yaml(path)), True
    if ask is None:
        refuse(str(path), (Mistake(r.line, f"{r.message}: {_NEEDS}") for r in reasons))
        raise AssertionError("unreachable: every reason is raised as an error")
    return outline, ansible_groups(path, ask), False


def _relative_to(path: Path, mistake: Mistake) -> Mistake:
    return replace(mistake, path="") if mistake.path == str(path) else mistake


_NEEDS = f"this requires Ansible, which is not installed: {INSTALL}"


def ansible_groups(path: Path, ask: Ask) -> Groups:
    """Read groups and merged host variables through Ansible, without line numbers.

    A cluster variable moves to `all` if every host has the same value. Raises ConfigError if Ansible fails, times out
    or warns.
    """
    asking = _Asking(str(path), ask)
    found = _groups(asking.path, asking.listing())
    asking.resolve(found)
    _lift_cluster_variables(found)
    return found


def _lift_cluster_variables(found: Groups) -> None:
    everywhere = found.groups.setdefault("all", Group("all")).vars
    for name in CLUSTER_VARIABLES:
        given = [variables.get(name) for variables in found.host_vars.values()]
        first = given[0] if given else None
        if first is not None and all(one is not None and one == first for one in given):
            everywhere[name] = first
            for variables in found.host_vars.values():
                del variables[name]


@dataclass(frozen=True, slots=True)
class _Asking:
    """Runs Ansible against one inventory."""

    path: str
    ask: Ask

    def listing(self) -> object:
        stdout = self._answer(INVENTORY_PROGRAM, ("-i", self._source(), "--list"), (0,), _doubts)
        try:
            return json.loads(stdout)
        except (ValueError, RecursionError) as error:
            raise self._wrong(f"the output of {INVENTORY_PROGRAM} is not JSON: {error}") from error

    def resolve(self, found: Groups) -> None:
        """Replace the vault values and templates that stressor needs with their values."""
        unread = [
            (host, name)
            for host, own in found.host_vars.items()
            for name in RESOLVED
            if name in own and is_unread(own[name].value)
        ]
        left = self._fill(found, unread)
        names = sorted({name for _, name in left})
        if len({name for _, name in unread}) > 1:
            # One failing variable fails all of the host's. Retry each separately to find it.
            alone = (self._fill(found, [one for one in left if one[1] == name]) for name in names)
            left = {one: why for some in alone for one, why in some.items()}
        refuse(
            self.path,
            (
                Mistake(0, f"host `{host}`: Ansible cannot resolve `{name}`: {why}")
                for (host, name), why in left.items()
            ),
        )

    def _fill(self, found: Groups, unread: list[tuple[str, str]]) -> dict[tuple[str, str], str]:
        """Resolve the given (host, variable) pairs in place. Return the reason for each failure."""
        told = self._values(sorted({name for _, name in unread})) if unread else {}
        left = {}
        for host, name in unread:
            answer = told.get(host, _Told())
            if name in answer.values:
                found.host_vars[host][name] = Variable(answer.values[name], 0)
            else:
                left[host, name] = answer.why
        return left

    def _values(self, names: Iterable[str]) -> dict[str, "_Told"]:
        # The names come from stressor's tables, never from the inventory. `omit` drops variables that a host lacks, so
        # a template with undefined parts is reported as missing.
        message = {name: f"{{{{ {name} | default(omit) }}}}" for name in names}
        task: tuple[str, ...] = ("-m", "ansible.builtin.debug", "-a", json.dumps({"msg": message}))
        # Ansible decrypts the login passwords even for a task that does not connect.
        task += ("-e", json.dumps(dict.fromkeys(_PASSWORDS, "unused")))
        # Exit code 2 means that some hosts failed; their results say why.
        stdout = self._answer(TEMPLATE_PROGRAM, ("-i", self._source(), "all", *task), (0, 2), None)
        return dict(_results(stdout.decode("utf-8", "replace")))

    def _source(self) -> str:
        if "," in self.path:
            raise self._wrong("Ansible treats a path with a comma as a host list: rename it")
        return os.path.abspath(self.path)

    def _answer(
        self,
        program: str,
        arguments: tuple[str, ...],
        good: tuple[int, ...],
        doubts: Callable[[bytes], tuple[str, ...]] | None,
    ) -> bytes:
        try:
            answer = self.ask(program, arguments, DEADLINE_S)
        except OSError as error:
            raise self._wrong(f"{program} cannot be started: {error.strerror}") from error
        if answer.returncode is None:
            raise self._wrong(f"{program} timed out after {DEADLINE_S:g} s")
        if answer.returncode not in good:
            why = "; ".join(_messages(answer.stderr)) or f"exit code {answer.returncode}"
            raise self._wrong(f"{program} failed: {why}")
        told = doubts(answer.stderr) if doubts else ()
        if told:
            raise ConfigError(tuple(f"{self.path}: Ansible warns: {one}" for one in told))
        return answer.stdout

    def _wrong(self, message: str) -> ConfigError:
        return ConfigError((f"{self.path}: {message}",))


@dataclass(frozen=True, slots=True)
class _Told:
    """The debug action's values for one host, or the reason for their absence."""

    values: Mapping[str, object] = field(default_factory=dict)
    why: str = "no value was returned"


def _results(stdout: str) -> Iterator[tuple[str, _Told]]:
    for found in _RESULT.finditer(stdout):
        try:
            result, _ = json.JSONDecoder().raw_decode(stdout, found.end())
        except (ValueError, RecursionError):
            continue  # reported later as unresolved
        message = result.get("msg")
        if found[2] == "SUCCESS" and isinstance(message, dict):
            values = {name: value for name, value in message.items() if not is_unread(value)}
            yield found[1], _Told(values, "a part of it is not defined")
        else:
            yield found[1], _Told({}, " ".join(str(message).split()))


def _messages(stderr: bytes) -> tuple[str, ...]:
    """Return warnings and errors, one per line, without the file excerpts, which may contain secrets."""
    text = stderr.decode("utf-8", "replace")
    starts = [found.start() for found in _TOLD.finditer(text)]
    parts = (text[a:b] for a, b in zip(starts, [*starts[1:], len(text)], strict=False))
    return tuple(" ".join(_EXCERPT.sub(_origin, part).split()) for part in parts)


def _origin(found: re.Match[str]) -> str:
    return f"({found[0].splitlines()[0]})"


def _doubts(stderr: bytes) -> tuple[str, ...]:
    """Return the warnings that may mean that something was skipped."""
    told = (m.partition("]: ")[2] for m in _messages(stderr) if m.startswith("[WARNING]"))
    return tuple(message for message in told if not message.startswith(_HARMLESS))


def _groups(path: str, listing: object) -> Groups:
    """Convert the output of `ansible-inventory --list`. Raises ConfigError for an unexpected structure."""
    try:
        return _Shape().groups(listing)
    except (TypeError, KeyError) as error:
        message = f"{path}: unexpected output from {INVENTORY_PROGRAM}: {error}"
        raise ConfigError((message,)) from error


@dataclass(frozen=True, slots=True)
class _Shape:
    """Parses a listing: groups by name, each with `hosts` and `children`, and `_meta`."""

    def groups(self, listing: object) -> Groups:
        bodies = _mapping(listing, "the output")
        hostvars = _mapping(_mapping(bodies["_meta"], "_meta")["hostvars"], "hostvars")
        found = Groups(top_line=0)
        for name in sorted((n for n in bodies if n != "_meta"), key=lambda n: (n != "all", n)):
            body = _mapping(bodies[name], f"group {name}")
            found.group_lines[name] = 0
            found.groups[name] = Group(name, hosts=_names(body, "hosts"), children=_names(body, "children"))
        for host in (*(h for g in found.groups.values() for h in g.hosts), *hostvars):
            found.host_lines.setdefault(host, 0)
        for host in found.host_lines:
            own = _mapping(hostvars.get(host, {}), f"variables of {host}")
            found.host_vars[host] = {name: Variable(_value(v), 0) for name, v in own.items()}
        return found


def _value(value: object) -> object:
    if isinstance(value, dict) and len(value) == 1:
        if _VAULT in value:
            return Opaque("!vault")
        return value.get(_UNSAFE, value)
    return value


def _mapping(value: object, what: str) -> dict[str, object]:
    if not isinstance(value, dict):
        raise TypeError(f"{what} is not a mapping")
    return value


def _names(body: Mapping[str, object], key: str) -> list[str]:
    names = body.get(key, [])
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise TypeError(f"{key} is not a list of names")
    return names
