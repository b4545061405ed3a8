"""Load an inventory: plain YAML directly, and anything else through Ansible.

`ansible-inventory --list` returns merged variables but leaves vault values and Jinja templates unresolved (ansible-core
2.19). The `debug` action, which connects to no host, resolves those. If Ansible warns, the result is rejected, because
hosts may be missing from it.
"""

import base64
import json
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from stressor.access.config.values import CLUSTER_VARIABLES, HEALTH_CHECKS_VARIABLE
from stressor.access.config.yaml_loader import FileError, TaggedValue, raise_if_errors, read_yaml
from stressor.access.inventory.ansible_features import RESOLVED_VARIABLES, find_ansible_requirements, is_unresolved
from stressor.access.inventory.discovered import apply_discovered
from stressor.access.inventory.host_routes import InventorySshSettings
from stressor.access.inventory.lint import (
    find_ignored_protection,
    find_inline_comments,
    find_misspellings,
    remove_reported_mistakes,
)
from stressor.access.inventory.outline import InventoryOutline, outline_inventory
from stressor.access.inventory.parse import InventoryGroup, InventoryGroups, InventoryVariable, read_groups
from stressor.access.inventory.resolution import DEFAULT_RESOLVE_OPTIONS, ResolveOptions, resolve_inventory
from stressor.access.inventory.schema import build_inventory_with_ssh_settings, find_unread_variables
from stressor.access.playbooks import INVENTORY_PROGRAM, TEMPLATE_PROGRAM, find_ansible
from stressor.access.ssh.command import ProcessResult
from stressor.access.state.discovered_members import read_members
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common.installation import format_install_command
from stressor.base.common.process import print_stderr
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory

AnsibleRunner = Callable[[str, tuple[str, ...], float], ProcessResult]
"""Runs an ansible-core program with arguments and a timeout in seconds."""

ANSIBLE_DEADLINE_S = 60.0
"""Timeout for one call. 0.5 to 2 s is typical, but inventory plugins may call a cloud API."""

_HARMLESS_WARNINGS = (
    "Invalid characters were found in group names but not replaced",
    "Found variable using reserved name",
    "Ansible is being run in a world writable directory",
    "Found both group and host with same name",
    "Collection ",
)
"""Prefixes of warnings that do not affect hosts or values. Any other may mean that a part was skipped."""
_MESSAGE_START = re.compile(r"^ ?(?:\[(?:DEPRECATION )?(?:WARNING|ERROR)\]|ERROR!)", re.MULTILINE)
_EXCERPT = re.compile(r"^Origin: .*\n[\s\S]*", re.MULTILINE)
_RESULT = re.compile(r"^(\S+) \| (SUCCESS|FAILED!|UNREACHABLE!) => (?=\{)", re.MULTILINE)
_PASSWORDS = (
    *(f"ansible_{kind}_{word}" for kind in ("become", "ssh", "su", "sudo") for word in ("pass", "password")),
    "ansible_password",
)
_VAULT, _UNSAFE = "__ansible_vault", "__ansible_unsafe"


def read_inventory(path: Path, run_ansible: AnsibleRunner | None, working_folder: Path | None = None) -> Inventory:
    """Load the inventory at `path` without resolving its routes. Raises ConfigError with every error.

    `run_ansible` is None if ansible-core is not installed. Ansible also looks for group_vars and host_vars in
    `working_folder` (default: the current directory).
    """
    return _read_inventory(path, run_ansible, working_folder)[0]


def _read_inventory(
    path: Path, run_ansible: AnsibleRunner | None, working_folder: Path | None, *, is_emergency: bool = False
) -> tuple[Inventory, InventorySshSettings]:
    outline, groups, is_plain = _read_sources(path, run_ansible, working_folder)
    if is_emergency:
        # A mistake in a health check must not keep an abort from killing the load.
        for variables in (*groups.host_vars.values(), *(group.variables for group in groups.groups.values())):
            variables.pop(HEALTH_CHECKS_VARIABLE, None)
    lint_errors = [
        replace(error, path="") if error.path == str(path) else error
        for error in (*find_inline_comments(outline), *find_misspellings(outline))
    ]
    if lint_errors and not is_plain:
        remove_reported_mistakes(groups)
    unread = find_unread_variables(path) if is_plain else ()
    inventory, settings = build_inventory_with_ssh_settings(path, groups, (*lint_errors, *unread))
    raise_if_errors(str(path), find_ignored_protection(path, outline, groups))
    return inventory, settings


def read_foreign_groups(path: Path, run_ansible: AnsibleRunner | None) -> InventoryGroups:
    """Read the groups of another tool's inventory. Only the `protected` variable is validated."""
    outline, groups, _ = _read_sources(path, run_ansible, None)
    raise_if_errors(str(path), find_inline_comments(outline))
    raise_if_errors(str(path), find_ignored_protection(path, outline, groups))
    return groups


def _read_sources(
    path: Path, run_ansible: AnsibleRunner | None, working_folder: Path | None
) -> tuple[InventoryOutline, InventoryGroups, bool]:
    """Return the outline, the groups, and whether they were read without Ansible."""
    folders = (path if os.path.isdir(path) else path.parent, working_folder or Path())
    outline = outline_inventory(path, folders)
    reasons = find_ansible_requirements(path, folders)
    if not reasons:
        return outline, read_groups(read_yaml(path)), True
    # If Ansible is missing or fails, the comments are still reported. They may be why it fails.
    comments = tuple(find_inline_comments(outline))
    if run_ansible is None:
        remedy = f"this requires Ansible, which is not installed: {format_install_command('ansible-core')}"
        missing = (FileError(reason.line, f"{reason.message}: {remedy}") for reason in reasons)
        raise_if_errors(str(path), (*comments, *missing))
        raise AssertionError("unreachable: every reason is raised as an error")
    try:
        return outline, read_groups_with_ansible(path, run_ansible), False
    except ConfigError:
        raise_if_errors(str(path), comments)
        raise


def read_groups_with_ansible(path: Path, run_ansible: AnsibleRunner) -> InventoryGroups:
    """Read groups and merged host variables through Ansible, without line numbers.

    A cluster variable moves to `all` if every host has the same value. Raises ConfigError if Ansible fails, times out
    or warns.
    """
    query = _AnsibleQuery(str(path), run_ansible)
    groups = _parse_listing(query.path, query.list_inventory())
    query.resolve_templates(groups)
    _lift_cluster_variables(groups)
    return groups


def _lift_cluster_variables(groups: InventoryGroups) -> None:
    global_vars = groups.groups.setdefault("all", InventoryGroup("all")).variables
    for name in CLUSTER_VARIABLES:
        values = [variables.get(name) for variables in groups.host_vars.values()]
        first = values[0] if values else None
        if first is not None and all(value is not None and value == first for value in values):
            global_vars[name] = first
            for variables in groups.host_vars.values():
                del variables[name]


@dataclass(frozen=True, slots=True)
class _AnsibleQuery:
    """Runs Ansible against one inventory."""

    path: str
    run_ansible: AnsibleRunner

    def list_inventory(self) -> object:
        # On its display, Ansible 2.22 masks every value of an encrypted file, also an address or a path.
        arguments = ("-i", self._get_source_path(), "--list", "--output", "/dev/stdout")
        stdout = self._run_program(INVENTORY_PROGRAM, arguments, (0,), _find_significant_warnings)
        try:
            return json.loads(stdout)
        except (ValueError, RecursionError) as error:
            raise self._make_error(f"the output of {INVENTORY_PROGRAM} is not JSON: {error}") from error

    def resolve_templates(self, groups: InventoryGroups) -> None:
        """Replace the vault values and templates that stressor needs with their values."""
        unresolved = [
            (host, name)
            for host, host_vars in groups.host_vars.items()
            for name in RESOLVED_VARIABLES
            if name in host_vars and is_unresolved(host_vars[name].value)
        ]
        failed = self._fill_values(groups, unresolved)
        names = sorted({name for _, name in failed})
        if len({name for _, name in unresolved}) > 1:
            # One failing variable fails all of the host's. Retry each separately to find it.
            retries = (self._fill_values(groups, [key for key in failed if key[1] == name]) for name in names)
            failed = {key: reason for failures in retries for key, reason in failures.items()}
        raise_if_errors(
            self.path,
            (
                FileError(0, f"host `{host}`: Ansible cannot resolve `{name}`: {reason}")
                for (host, name), reason in failed.items()
            ),
        )

    def _fill_values(self, groups: InventoryGroups, unresolved: list[tuple[str, str]]) -> dict[tuple[str, str], str]:
        """Resolve the given (host, variable) pairs in place. Return the reason for each failure."""
        results = self._evaluate_variables(sorted({name for _, name in unresolved})) if unresolved else {}
        failed = {}
        for host, name in unresolved:
            result = results.get(host, _DebugResult())
            if name in result.values:
                groups.host_vars[host][name] = InventoryVariable(result.values[name], 0)
            else:
                failed[host, name] = result.reason
        return failed

    def _evaluate_variables(self, names: Iterable[str]) -> dict[str, _DebugResult]:
        # The names come from stressor's tables, never from the inventory. `omit` drops variables that a host lacks, so
        # a template with undefined parts is reported as missing. Values are encoded because the display would mask
        # one from a vault. None is a password, and the output goes only to stressor.
        message = {name: f"{{{{ {name} | to_json | b64encode if {name} is defined else omit }}}}" for name in names}
        task: tuple[str, ...] = ("-m", "ansible.builtin.debug", "-a", json.dumps({"msg": message}))
        # Ansible decrypts the login passwords even for a task that does not connect.
        task += ("-e", json.dumps(dict.fromkeys(_PASSWORDS, "unused")))
        # Exit code 2 means that some hosts failed; their results say why.
        stdout = self._run_program(TEMPLATE_PROGRAM, ("-i", self._get_source_path(), "all", *task), (0, 2), None)
        return dict(_parse_debug_output(stdout.decode("utf-8", "replace")))

    def _get_source_path(self) -> str:
        if "," in self.path:
            raise self._make_error("Ansible treats a path with a comma as a host list: rename it")
        return os.path.abspath(self.path)

    def _run_program(
        self,
        program: str,
        arguments: tuple[str, ...],
        ok_codes: tuple[int, ...],
        find_warnings: Callable[[bytes], tuple[str, ...]] | None,
    ) -> bytes:
        try:
            result = self.run_ansible(program, arguments, ANSIBLE_DEADLINE_S)
        except OSError as error:
            raise self._make_error(f"{program} cannot be started: {error.strerror}") from error
        if result.returncode is None:
            raise self._make_error(f"{program} timed out after {ANSIBLE_DEADLINE_S:g} s")
        if result.returncode not in ok_codes:
            reason = "; ".join(_parse_stderr(result.stderr)) or f"exit code {result.returncode}"
            raise self._make_error(f"{program} failed: {reason}")
        warnings = find_warnings(result.stderr) if find_warnings else ()
        if warnings:
            raise ConfigError(tuple(f"{self.path}: Ansible warns: {warning}" for warning in warnings))
        return result.stdout

    def _make_error(self, message: str) -> ConfigError:
        return ConfigError((f"{self.path}: {message}",))


@dataclass(frozen=True, slots=True)
class _DebugResult:
    """The debug action's values for one host, or the reason for their absence."""

    values: Mapping[str, object] = field(default_factory=dict)
    reason: str = "no value was returned"


def _parse_debug_output(stdout: str) -> Iterator[tuple[str, _DebugResult]]:
    for match in _RESULT.finditer(stdout):
        try:
            result, _ = json.JSONDecoder().raw_decode(stdout, match.end())
            yield match[1], _read_debug_message(match[2], result.get("msg"))
        except ValueError, TypeError, RecursionError:
            continue  # reported later as unresolved


def _read_debug_message(status: str, message: object) -> _DebugResult:
    if status != "SUCCESS" or not isinstance(message, dict):
        return _DebugResult({}, " ".join(str(message).split()))
    decoded = {name: json.loads(base64.b64decode(text, validate=True)) for name, text in message.items()}
    values = {name: value for name, value in decoded.items() if not is_unresolved(value)}
    return _DebugResult(values, "a part of it is not defined")


def _parse_stderr(stderr: bytes) -> tuple[str, ...]:
    """Return warnings and errors, one per line, without the file excerpts, which may contain secrets."""
    text = stderr.decode("utf-8", "replace")
    starts = [match.start() for match in _MESSAGE_START.finditer(text)]
    parts = (text[a:b] for a, b in zip(starts, [*starts[1:], len(text)], strict=False))
    return tuple(" ".join(_EXCERPT.sub(lambda match: f"({match[0].splitlines()[0]})", part).split()) for part in parts)


def _find_significant_warnings(stderr: bytes) -> tuple[str, ...]:
    """Return the warnings that may mean that something was skipped."""
    warnings = (m.partition("]: ")[2] for m in _parse_stderr(stderr) if m.startswith("[WARNING]"))
    return tuple(message for message in warnings if not message.startswith(_HARMLESS_WARNINGS))


def _parse_listing(path: str, listing: object) -> InventoryGroups:
    """Convert the output of `ansible-inventory --list`. Raises ConfigError for an unexpected structure."""
    try:
        return _parse_listing_groups(listing)
    except (TypeError, KeyError) as error:
        message = f"{path}: unexpected output from {INVENTORY_PROGRAM}: {error}"
        raise ConfigError((message,)) from error


def _parse_listing_groups(listing: object) -> InventoryGroups:
    """A listing has groups by name, each with `hosts` and `children`, and `_meta`."""
    bodies = _require_mapping(listing, "the output")
    hostvars = _require_mapping(_require_mapping(bodies["_meta"], "_meta")["hostvars"], "hostvars")
    groups = InventoryGroups(top_line=0)
    for name in sorted((n for n in bodies if n != "_meta"), key=lambda n: (n != "all", n)):
        body = _require_mapping(bodies[name], f"group {name}")
        groups.group_lines[name] = 0
        groups.groups[name] = InventoryGroup(
            name, hosts=dict.fromkeys(_require_name_list(body, "hosts")), children=_require_name_list(body, "children")
        )
    for host in (*(h for g in groups.groups.values() for h in g.hosts), *hostvars):
        groups.host_lines.setdefault(host, 0)
    for host in groups.host_lines:
        host_vars = _require_mapping(hostvars.get(host, {}), f"variables of {host}")
        groups.host_vars[host] = {name: InventoryVariable(_unwrap_value(v), 0) for name, v in host_vars.items()}
    return groups


def _unwrap_value(value: object) -> object:
    if isinstance(value, dict) and len(value) == 1:
        if _VAULT in value:
            return TaggedValue("!vault")
        return value.get(_UNSAFE, value)
    return value


def _require_mapping(value: object, label: str) -> dict[str, object]:
    if not isinstance(value, dict):
        raise TypeError(f"{label} is not a mapping")
    return value


def _require_name_list(body: Mapping[str, object], key: str) -> list[str]:
    names = body.get(key, [])
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise TypeError(f"{key} is not a list of names")
    return names


def open_inventory(path: Path, options: ResolveOptions = DEFAULT_RESOLVE_OPTIONS) -> Inventory:
    """Load the inventory at `path`, using Ansible if it is installed and needed, and resolve its routes.

    The last discovery fills in missing etcd settings. Raises ConfigError.
    """
    resolved = _read_and_resolve(path, lambda note: print_stderr(f"NOTE  {note}"), options)
    return apply_discovered(resolved, read_members(get_state_dir(os.environ), resolved.cluster))


def open_inventory_without_dns(path: Path, notify: Callable[[str], None]) -> Inventory:
    """Load the inventory for an emergency command, which may have no state directory. Raises ConfigError."""
    return _read_and_resolve(path, notify, ResolveOptions(uses_dns=False), is_emergency=True)


def _read_and_resolve(
    path: Path, notify: Callable[[str], None], options: ResolveOptions, *, is_emergency: bool = False
) -> Inventory:
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    run_ansible = None if ansible is None else ansible.run_program
    inventory, settings = _read_inventory(path, run_ansible, None, is_emergency=is_emergency)
    return resolve_inventory(inventory, settings, os.environ, notify, options)
