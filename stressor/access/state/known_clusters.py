"""Remembers which cluster UID each cluster name referred to, like known_hosts for SSH.

The lifeline file holds the UID. `lifeline/CLUSTER.uid` repeats it once the API has confirmed it, and is the only record
if there is no lifeline file or an older release wrote it.
"""

from dataclasses import replace
from pathlib import Path

from stressor.access.state.lifeline import (
    get_lifeline_path,
    lock_lifeline,
    read_or_create_lifeline,
    replace_file,
    write_lifeline,
)
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory


def get_uid_path(state: Path, cluster: str) -> Path:
    """Raises ConfigError if the name is not a valid file name."""
    return get_lifeline_path(state, cluster).with_suffix(".uid")


def read_known_uid(state: Path, cluster: str) -> str | None:
    """Return the stored UID, or None on first use. Raises ConfigError if the file is unreadable or empty."""
    path = get_uid_path(state, cluster)
    try:
        fields = path.read_text("ascii", "replace").split()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    if len(fields) != 1 or not fields[0].isprintable():
        raise ConfigError((f"{path}: damaged. Remove it and set stressor_cluster_uid in the inventory.",))
    return fields[0]


def find_known_uid(state: Path, cluster: str) -> str | None:
    """Return the stored UID, or None if it is missing or damaged. Neither may block an emergency command."""
    try:
        return read_known_uid(state, cluster)
    except ConfigError:
        return None


def read_stored_uid(state: Path, inventory: Inventory) -> str | None:
    """Return the UID of the cluster that owns the inventory's name, or None if it is unknown. Raises ConfigError."""
    uid = read_or_create_lifeline(state, inventory.cluster).cluster_uid
    if uid is not None:
        return uid
    try:
        return read_known_uid(state, inventory.cluster)
    except ConfigError:
        if inventory.cluster_uid is None:
            raise
        # A pin repairs a damaged record, provided that the inventory shares a host with the lifeline file.
        return None


def forget_cluster_uid(state: Path, cluster: str) -> None:
    """Forget the UID of a cluster that is rebuilt on the same hosts. Routes and drills stay. Raises ConfigError."""
    with lock_lifeline(state, cluster):
        get_uid_path(state, cluster).unlink(missing_ok=True)
        stored = read_or_create_lifeline(state, cluster)
        if stored.cluster_uid is not None:
            write_lifeline(state, replace(stored, cluster_uid=None))


def write_known_uid(state: Path, cluster: str, uid: str) -> None:
    """Store the UID. Raises ConfigError if the write fails."""
    path = get_uid_path(state, cluster)
    try:
        replace_file(path, f"{uid}\n".encode("ascii", "replace"))
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
