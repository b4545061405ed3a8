"""Read an existing inventory for `stressor init` to edit, and replace it without losing an edit."""

import os
import stat
from contextlib import suppress
from pathlib import Path

from stressor.access.inventory.ansible_features import find_ansible_requirements
from stressor.access.inventory.outline import outline_inventory
from stressor.base.common import userfile
from stressor.base.common.fs import write_atomically
from stressor.base.errors import ConfigError

_PLAIN_YAML_ONLY = "init changes only plain YAML in UTF-8"


def read_editable_inventory(path: Path, remedy: str) -> str:
    """Return the file's exact text.

    Raises ConfigError unless it is the whole inventory, in plain YAML. `remedy` says what to do instead.
    """
    if not os.path.exists(path):
        raise ConfigError(
            (f"{path}: no such file: to write a new inventory, run init without --inventory and --refresh",)
        )
    folders = (path if os.path.isdir(path) else path.parent, Path())
    outline_inventory(path, folders)  # Enforces the size limits.
    reasons = [reason.message for reason in find_ansible_requirements(path, folders)]
    if path.suffix == ".json":
        reasons.append("a JSON file")
    if reasons:
        raise ConfigError((f"{path}: {reasons[0]}; {_PLAIN_YAML_ONLY}: {remedy}",))
    try:
        return userfile.read_bytes(path).decode()
    except UnicodeDecodeError as error:
        raise ConfigError((f"{path}: another encoding; {_PLAIN_YAML_ONLY}: {remedy}",)) from error
    except OSError as error:
        raise ConfigError((userfile.describe_error(path, error),)) from error


def replace_inventory(path: Path, old_text: str, new_text: str) -> None:
    """Replace the file if it still holds `old_text`, and keep its mode and owner. Raises ConfigError."""
    # A link stays a link, and the file behind it gets the change.
    target = path.resolve()
    try:
        # The question and the logins take long enough for an editor to save the file.
        if userfile.read_bytes(target) != old_text.encode():
            raise ConfigError((f"{path}: changed while init was running, so nothing was written: try again",))
        status = target.stat()
        if not status.st_mode & stat.S_IWUSR or not os.access(target, os.W_OK):
            raise ConfigError((f"{path}: is read-only, so nothing was written: make it writable and try again",))
        write_atomically(target, new_text.encode(), stat.S_IMODE(status.st_mode))
        with suppress(PermissionError):
            os.chown(target, status.st_uid, status.st_gid)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
