"""Remembers which cluster UID each cluster name referred to, like known_hosts for SSH.

`lifeline/CLUSTER.uid` holds the UID of the cluster that was last changed under that name. Abort never reads it.
"""

from pathlib import Path

from stressor.errors import ConfigError
from stressor.lifeline import path_of, replace_file
from stressor.model import Inventory


def file_of(state: Path, cluster: str) -> Path:
    """Raises ConfigError if the name is not a valid file name."""
    return path_of(state, cluster).with_suffix(".uid")


def known_uid(state: Path, cluster: str) -> str | None:
    """Return the stored UID, or None on first use. Raises ConfigError if the file is unreadable or empty."""
    path = file_of(state, cluster)
    try:
        words = path.read_text("ascii", "replace").split()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    if len(words) != 1 or not words[0].isprintable():
        raise ConfigError((f"{path}: damaged. Remove it and set stressor_cluster_uid in the inventory.",))
    return words[0]


def first_uid(state: Path, site: Inventory) -> str | None:
    """Return the stored UID, or None if the inventory pins the UID itself."""
    return None if site.cluster_uid else known_uid(state, site.cluster)


def remember(state: Path, cluster: str, uid: str) -> None:
    """Store the UID. Raises ConfigError if the write fails."""
    path = file_of(state, cluster)
    try:
        replace_file(path, f"{uid}\n".encode("ascii", "replace"))
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
