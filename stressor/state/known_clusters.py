"""Remembers which cluster UID each cluster name referred to, like known_hosts for SSH.

`lifeline/CLUSTER.uid` holds the UID of the cluster that was last changed under that name. Abort never reads it.
"""

from pathlib import Path

from stressor.errors import ConfigError
from stressor.model import Inventory
from stressor.state.lifeline import get_lifeline_path, replace_file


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


def read_uid_unless_pinned(state: Path, inventory: Inventory) -> str | None:
    """Return the stored UID, or None if the inventory pins the UID itself."""
    return None if inventory.cluster_uid else read_known_uid(state, inventory.cluster)


def write_known_uid(state: Path, cluster: str, uid: str) -> None:
    """Store the UID. Raises ConfigError if the write fails."""
    path = get_uid_path(state, cluster)
    try:
        replace_file(path, f"{uid}\n".encode("ascii", "replace"))
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
