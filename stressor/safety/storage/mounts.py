"""The query that runs mounts.sh.

The output has one record for each path: `path=PATH`, then `mount=MAJ:MIN SOURCE` unless the mount
could not be read, then `below=...` for each device below it. The last line is `end=mounts`.
"""

from dataclasses import replace
from typing import Literal

from stressor.base.common.framing import HostQuery
from stressor.base.common.host_scripts import load_scripts
from stressor.safety.storage.isolation import Mount

HOST_ROOT = ""
"""The prefix of /proc, /etc and /var on the host."""
MountRecords = list[tuple[str, Mount | None]]


def build_mounts_query(kind: Literal["load", "etcd"], path: str | None) -> HostQuery[MountRecords]:
    """Build the query for the mount of `path` and, for `etcd`, of wherever an etcd on the host writes."""
    argv = (
        "sh",
        "-c",
        load_scripts("stressor.safety.storage", "mounts"),
        "stressor-mounts",
        kind,
        path or "",
        HOST_ROOT,
    )
    return HostQuery(argv, _parse_mounts, requires_success=True)


def _parse_mounts(text: str) -> MountRecords | None:
    """Return each path with its mount, or with None if that could not be read. Return None if the
    output is truncated."""
    lines = text.splitlines()
    if lines[-1:] != ["end=mounts"]:
        return None
    records: MountRecords = []
    for key, _, value in (line.partition("=") for line in lines):
        if key == "path":
            records.append((value, None))
        elif records:
            path, mount = records[-1]
            if key == "mount" and len(fields := value.split()) >= 2:
                records[-1] = (path, Mount(fields[0], fields[1]))
            elif key == "below" and mount is not None:
                records[-1] = (path, replace(mount, below=(*mount.below, value)))
    return records
