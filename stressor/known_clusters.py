"""Which cluster a name has meant on this machine: as known_hosts is to ssh.

`lifeline/CLUSTER.uid` is one line, the UID of the cluster that was last changed under that name.
No abort reads it.
"""

from pathlib import Path

from stressor.errors import ConfigError
from stressor.lifeline import path_of, replace_file
from stressor.model import Inventory


def file_of(state: Path, cluster: str) -> Path:
    """Raises ConfigError for a name that cannot be a file's."""
    return path_of(state, cluster).with_suffix(".uid")


def known_uid(state: Path, cluster: str) -> str | None:
    """None: nothing was changed under this name yet. Raises ConfigError for a file that cannot be
    read, or is empty: that is no first contact."""
    path = file_of(state, cluster)
    try:
        words = path.read_text("ascii", "replace").split()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    if len(words) != 1 or not words[0].isprintable():
        raise ConfigError((f"{path}: damaged: remove it, and write stressor_cluster_uid",))
    return words[0]


def first_uid(state: Path, site: Inventory) -> str | None:
    """`known_uid` where it counts: None for a cluster that is pinned, whatever is remembered."""
    return None if site.cluster_uid else known_uid(state, site.cluster)


def remember(state: Path, cluster: str, uid: str) -> None:
    """Raises ConfigError for a disk that refuses."""
    path = file_of(state, cluster)
    try:
        replace_file(path, f"{uid}\n".encode("ascii", "replace"))
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
