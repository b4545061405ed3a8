"""Find the features of an inventory that only Ansible can read.

Missing one would lose a host or a value, so anything that is not provably plain counts.
"""

import os
from collections.abc import Iterator, Mapping
from pathlib import Path

import yaml

from stressor.access.config.values import CLUSTER_VARIABLES, RESTRICTED_VARIABLES, UNSUPPORTED_VARIABLES
from stressor.access.config.yaml_loader import FileError, TaggedValue, YamlDocument, read_yaml
from stressor.access.inventory.files import OTHER_SUFFIXES, VARS_FOLDERS, YAML_SUFFIXES, is_program, read_regular_file
from stressor.access.inventory.parse import InventoryVariable, has_port, is_range, read_groups
from stressor.access.inventory.routes import ALL_HOST_VARIABLES
from stressor.base.common import userfile
from stressor.base.errors import ConfigError

RESOLVED_VARIABLES = (*ALL_HOST_VARIABLES, *CLUSTER_VARIABLES, *RESTRICTED_VARIABLES)
"""Variables whose values stressor uses or checks."""

_RELEVANT_VARIABLES = frozenset((*RESOLVED_VARIABLES, *UNSUPPORTED_VARIABLES))
_NOT_YAML_REASON = FileError(1, "an inventory that is not a YAML mapping (ini, for example)")
_VAULT_FILE = b"$ANSIBLE_VAULT;"


def is_unresolved(value: object) -> bool:
    """Return whether `value` is a vault value or a Jinja template."""
    return isinstance(value, TaggedValue) or (
        isinstance(value, str) and ("{{" in value or "{%" in value or "{#" in value)
    )


def find_ansible_requirements(path: Path, folders: tuple[Path, ...]) -> tuple[FileError, ...]:
    """Return the reasons why the inventory needs Ansible; empty if it is plain YAML.

    `folders` are searched for group_vars and host_vars. The caller must have checked the size limits.
    """
    return (*_scan_inventory(path), *_scan_folders(folders))


def _scan_inventory(path: Path) -> tuple[FileError, ...]:
    if path.is_dir():
        return (FileError(0, "a folder of inventories"),)
    text = b"#!" if is_program(path) else read_regular_file(path)
    if text.startswith(b"#!"):
        return (FileError(1, "an inventory script"),)
    if text.startswith(_VAULT_FILE):
        return (FileError(1, "a file encrypted by ansible-vault"),)
    if path.suffix in OTHER_SUFFIXES:
        return (_NOT_YAML_REASON,)
    alias = _find_first_alias(userfile.decode_text(text, "replace")) if b"*" in text else None
    if alias is not None:
        return (alias,)
    try:
        document = read_yaml(path)
    except ConfigError:
        document = None
    if document is not None and isinstance(document.data, dict):
        return tuple(_scan_document(document, document.data))
    plain = path.suffix in YAML_SUFFIXES or not text.strip()
    return () if plain else (_NOT_YAML_REASON,)


def _scan_document(document: YamlDocument, data: Mapping[str, object]) -> Iterator[FileError]:
    if isinstance(data.get("plugin"), str):
        yield FileError(document.find_line(("plugin",)), f"inventory plugin `{data['plugin']}`")
    for location in document.lines:
        *above, last = location[1::2] or ("",)
        if len(location) % 2 and last == "hosts" and all(part == "children" for part in above):
            yield from _scan_host_name(str(location[-1]), document.find_line(location))
    groups = read_groups(document)
    for variables in (*(group.variables for group in groups.groups.values()), *groups.host_vars.values()):
        for name, variable in variables.items():
            yield from _scan_variable(name, variable)


def _scan_host_name(name: str, line: int) -> Iterator[FileError]:
    if is_range(name):
        yield FileError(line, f"host range `{name}`")
    elif has_port(name):
        yield FileError(line, f"a port in host name `{name}`")


def _scan_variable(name: str, variable: InventoryVariable) -> Iterator[FileError]:
    if name == "ansible_group_priority":
        yield FileError(variable.line, f"`{name}`")
    if name not in RESOLVED_VARIABLES or not is_unresolved(variable.value):
        return
    vault = isinstance(variable.value, TaggedValue)
    yield FileError(variable.line, f"`{name}` is a {'vault value' if vault else 'Jinja template'}")


def _scan_folders(folders: tuple[Path, ...]) -> Iterator[FileError]:
    for folder in dict.fromkeys(folder.absolute() for folder in folders):
        for vars_folder in (folder / name for name in VARS_FOLDERS):
            if vars_folder.is_dir():
                yield from _scan_vars_folder(vars_folder)


def _scan_vars_folder(vars_folder: Path) -> Iterator[FileError]:
    for parent, folders, files in os.walk(vars_folder, onerror=_raise_listing_error):
        for link in (Path(parent) / name for name in folders):
            if link.is_symlink():
                yield FileError(0, f"a linked folder of variables, {link}")
        for file in (Path(parent) / name for name in sorted(files)):
            reason = _scan_vars_file(file) if _is_vars_file(file) else None
            if reason is not None:
                yield FileError(0, f"{reason} in {file}")


def _raise_listing_error(error: OSError) -> None:
    raise ConfigError((f"{error.filename}: cannot be read: {error.strerror}",)) from error


def _is_vars_file(file: Path) -> bool:
    """Return whether Ansible would read the file, judging by its name."""
    plain = not file.name.startswith(".") and not file.name.endswith("~")
    return plain and file.suffix in ("", *YAML_SUFFIXES) and file.is_file()


def _scan_vars_file(file: Path) -> str | None:
    content = read_regular_file(file)
    if content.startswith(_VAULT_FILE):
        return "variables encrypted by ansible-vault"
    try:
        data = yaml.compose(userfile.decode_text(content), Loader=yaml.SafeLoader)
    except UnicodeDecodeError as error:
        raise ConfigError((userfile.describe_error(file, error),)) from error
    except yaml.YAMLError:
        return "variables that are not plain YAML"
    if data is None:
        return None
    if not isinstance(data, yaml.MappingNode):
        return "variables that are not a mapping"
    needed = [key.value for key, _ in data.value if _is_needed(key)]
    return f"variable `{needed[0]}`" if needed else None


def _is_needed(key: yaml.Node) -> bool:
    """Also match merge keys and any `stressor_` name, so that typos are detected."""
    if not isinstance(key, yaml.ScalarNode):
        return True
    return key.value in _RELEVANT_VARIABLES or key.value == "<<" or key.value.startswith("stressor_")


def _find_first_alias(text: str) -> FileError | None:
    try:
        for event in yaml.parse(text, Loader=yaml.SafeLoader):
            if isinstance(event, yaml.AliasEvent):
                line = event.start_mark.line + 1 if event.start_mark else 1
                return FileError(line, f"alias `*{event.anchor}`")
    except yaml.YAMLError:
        pass
    return None
