"""Find and read the files of an inventory, including group_vars and host_vars, within size limits."""

import codecs
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from stressor.base.common import parse_limits, userfile
from stressor.base.errors import ConfigError

MAX_FILES = 20_000
MAX_TOTAL_BYTES = 64 * 2**20
VARS_FOLDERS = ("group_vars", "host_vars")
YAML_SUFFIXES = (".yaml", ".yml", ".json")
OTHER_SUFFIXES = (".ini", ".cfg", ".toml")

IGNORED_SUFFIXES = (".pyc", ".pyo", ".swp", ".bak", ".rpm", ".md", ".txt", ".rst", ".orig", ".cfg", ".retry")
"""Ansible's default for INVENTORY_IGNORE_EXTS."""
_BYTE_ORDER_MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


@dataclass(frozen=True, slots=True)
class InventoryFile:
    """`vars_folder` is the group_vars or host_vars folder that holds the file, if any."""

    path: Path
    text: str
    vars_folder: Path | None = None
    has_byte_order_mark: bool = False

    @property
    def owner(self) -> str:
        """The group or host that a file of variables is named for."""
        assert self.vars_folder is not None
        first, *rest = self.path.relative_to(self.vars_folder).parts
        known_suffix = self.path.suffix.lower() in (*YAML_SUFFIXES, *OTHER_SUFFIXES)
        return self.path.stem if known_suffix and not rest else first


def read_inventory_files(path: Path, folders: tuple[Path, ...]) -> Iterator[InventoryFile]:
    """Yield the inventory at `path` and the variable files in `folders`. Raises ConfigError."""
    total_bytes = 0
    for count, (file, vars_folder) in enumerate(_list_entries(path, folders), start=1):
        if count > MAX_FILES:
            raise ConfigError((f"{path}: has more than {MAX_FILES:,} files: remove unused ones",))
        if file.is_dir() or (vars_folder is None and is_program(file)):
            continue
        content = read_regular_file(file)
        total_bytes += len(content)
        if total_bytes > MAX_TOTAL_BYTES:
            limit = f"{MAX_TOTAL_BYTES >> 20} MiB"
            raise ConfigError((f"{path}: its files are larger than {limit} together, at {file}",))
        # Ansible allows any byte in a comment of an INI file. This text only serves the limits and the lint.
        text = userfile.decode_text(content, "replace")
        yield InventoryFile(file, text, vars_folder, content.startswith(_BYTE_ORDER_MARKS))


def read_regular_file(path: Path) -> bytes:
    """Raises ConfigError, also for a pipe or device: an inventory is read more than once."""
    try:
        userfile.check_regular_file(path)
        return userfile.read_bytes(path)
    except OSError as error:
        raise ConfigError((userfile.describe_error(path, error),)) from error


def is_program(path: Path) -> bool:
    """Return whether this is a dynamic inventory: an executable script or binary."""
    if not os.access(path, os.R_OK | os.X_OK) or not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(4).startswith((b"#!", b"\x7fELF"))


def _list_entries(path: Path, folders: tuple[Path, ...]) -> Iterator[tuple[Path, Path | None]]:
    if not os.path.isdir(path):
        yield path, None
    else:
        for entry in _walk_folder(path, (*VARS_FOLDERS, "vars_plugins")):
            if not entry.name.endswith(IGNORED_SUFFIXES):
                yield entry, None
    for folder in {os.path.realpath(folder): folder for folder in folders}.values():
        for vars_folder in (folder / name for name in VARS_FOLDERS):
            if os.path.isdir(vars_folder):
                entries = filter(_may_hold_variables, _walk_folder(vars_folder, ()))
                yield from ((entry, vars_folder) for entry in entries)


def _may_hold_variables(path: Path) -> bool:
    """Ansible also reads a file without a suffix that is named for a host such as `10.0.0.1`."""
    suffix = path.suffix.lower()
    if suffix in ("", *YAML_SUFFIXES, *OTHER_SUFFIXES) or path.is_dir():
        return True
    return path.parent.name == "host_vars" and suffix not in IGNORED_SUFFIXES


def _walk_folder(folder: Path, skip: tuple[str, ...], ancestors: tuple[str, ...] = ()) -> Iterator[Path]:
    """Yield the files and folders that are not hidden. Follows symbolic links, as Ansible does."""
    real_path = os.path.realpath(folder)
    if real_path in ancestors or len(ancestors) > parse_limits.MAX_DEPTH:
        problem = f"links to a folder above it, or is more than {parse_limits.MAX_DEPTH} folders deep"
        raise ConfigError((f"{folder}: {problem}: remove it",))
    try:
        entries = sorted(folder.iterdir())
    except OSError as error:
        raise ConfigError((f"{folder}: cannot be read: {error.strerror}",)) from error
    for entry in entries:
        hidden = entry.name.startswith(".") or entry.name.endswith("~")
        if not hidden and entry.name not in skip and os.path.exists(entry):
            yield entry
            if entry.is_dir():
                yield from _walk_folder(entry, skip, (*ancestors, real_path))
