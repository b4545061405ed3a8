"""Detect misspelled variables, and variables that Ansible would silently drop or misread."""

import ast
import re
from collections.abc import Iterator
from dataclasses import replace
from difflib import get_close_matches
from pathlib import Path

from stressor.access.config.values import INLINE_COMMENT
from stressor.access.config.yaml_loader import FileError
from stressor.access.inventory.ansible_features import is_unresolved
from stressor.access.inventory.files import OTHER_SUFFIXES, YAML_SUFFIXES, read_regular_file
from stressor.access.inventory.outline import Assignment, InventoryOutline
from stressor.access.inventory.parse import InventoryGroups
from stressor.access.inventory.variables import (
    KNOWN_VARIABLES,
    PROTECTED,
    describe_misspelling,
    is_other_ansible_name,
    means_protection,
    try_parse_bool,
)

_FREE_TEXT = ("stressor_bystanders_none", "stressor_etcd_none", "stressor_host_key")


def find_inline_comments(outline: InventoryOutline) -> Iterator[FileError]:
    """In a `:vars` section of an INI inventory, Ansible keeps `# comment` in a text value."""
    for item in outline.assignments:
        checked = item.in_ini_vars and item.name in KNOWN_VARIABLES and item.name not in _FREE_TEXT
        value = item.value or ""
        if checked and INLINE_COMMENT.search(value) and not _is_python_literal(value):
            noun = "user name" if item.name == "ansible_user" else "valid value"
            yield _make_error(
                item,
                f"`{item.name}`: `{value}` is not a {noun}: in a :vars section a comment "
                "is part of the value; move the comment to a separate line",
            )


def find_misspellings(outline: InventoryOutline) -> Iterator[FileError]:
    """Yield the misspelled variables of this inventory's groups and hosts, with file and line."""
    names = {"all", *outline.groups.groups, *outline.hosts}
    for item in outline.assignments:
        # Files of variables serve playbooks too, which have names such as `ansible_users`.
        for_playbooks = item.file.vars_folder is not None and is_other_ansible_name(item.name)
        if not item.nested and not for_playbooks and item.owner in names:
            message = describe_misspelling(item.name, item.value)
            if message is not None:
                yield _make_error(item, message)


def remove_reported_mistakes(groups: InventoryGroups) -> None:
    """Remove misspelled variables and inline comments from what Ansible has read. They are reported with their lines,
    and validation would repeat each of them for every host."""
    for variables in (*groups.host_vars.values(), *(group.variables for group in groups.groups.values())):
        for name, variable in list(variables.items()):
            if describe_misspelling(name, variable.value) is not None:
                del variables[name]
            elif isinstance(variable.value, str) and name in KNOWN_VARIABLES and name not in _FREE_TEXT:
                variables[name] = replace(variable, value=INLINE_COMMENT.split(variable.value)[0].rstrip())


def find_ignored_protection(path: Path, outline: InventoryOutline, groups: InventoryGroups) -> Iterator[FileError]:
    """Yield each attempt to set `protected`, if the inventory at `path` ends up unprotected."""
    variable = groups.global_vars.get(PROTECTED)
    effective = None if variable is None else try_parse_bool(variable.value)
    if effective:
        return
    for item in outline.assignments:
        if not means_protection(item.name, item.value):
            continue
        if try_parse_bool((item.value or "").partition(" #")[0].strip("\"' ")) is False:
            continue
        # A default for `all`, a template or a vault value may come out as false on purpose.
        overridable = item.owner == "all" or item.value is None or is_unresolved(item.value)
        if effective is False and overridable and item.name == PROTECTED and not item.nested:
            continue
        if not _belongs_to_other_inventory(path, item, groups):
            yield _make_error(
                item,
                f"`{item.name}` has no effect here, so the cluster is not protected: "
                "set `protected: true` in the vars of `all`",
            )


def _belongs_to_other_inventory(path: Path, item: Assignment, groups: InventoryGroups) -> bool:
    """Inventories may share group_vars and host_vars: `production.yml` is not for staging."""
    if item.file.vars_folder is None:
        return False
    names = ["all", *groups.groups, *groups.host_lines]
    if item.owner.lower() in map(str.lower, names):
        return False
    folder = item.file.vars_folder.parent
    if not folder.samefile(path if path.is_dir() else path.parent):
        return not get_close_matches(item.owner, names, cutoff=0.9)
    mention = re.compile(rb"(?m)^\s*\[?%b[\]:\s]" % re.escape(item.owner.encode(errors="replace")))
    return not path.is_dir() and any(
        mention.search(read_regular_file(other))
        for other in folder.iterdir()
        if other.suffix in ("", *YAML_SUFFIXES, *OTHER_SUFFIXES) and other.is_file() and not other.samefile(path)
    )


def _is_python_literal(value: str) -> bool:
    """Ansible evaluates such a value, which drops the comment: `2222 # ssh`, `"ops" # login`."""
    try:
        ast.literal_eval(value)
    except ValueError, SyntaxError, TypeError, RecursionError, MemoryError:
        return False
    return True


def _make_error(item: Assignment, message: str) -> FileError:
    return FileError(item.line, message, str(item.file.path))
