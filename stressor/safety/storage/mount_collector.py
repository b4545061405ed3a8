"""Read over SSH which mounts hold the load and etcd."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from typing import Literal

from stressor.access.ssh.base import Completed, Remote
from stressor.base.model.hosts import Host
from stressor.safety.storage.isolation import Mount, StorageLocation
from stressor.safety.storage.mounts import build_mounts_command, parse_mounts

READ_DEADLINE_S = 15.0
_Records = list[tuple[str, Mount | None]]


def read_load_mounts(
    locations: Iterable[StorageLocation], hosts: Iterable[Host], connect: Callable[[Host], Remote]
) -> dict[StorageLocation, Mount | None]:
    """Return the mount of each location, or None if it could not be read."""
    answers = _query_hosts("load", locations, hosts, connect)
    return {location: records[0][1] if records else None for location, records in answers.items()}


def read_etcd_mounts(
    locations: Iterable[StorageLocation], hosts: Iterable[Host], connect: Callable[[Host], Remote]
) -> dict[StorageLocation, Mount | None]:
    """Return the mount of each data directory, and of every other file system that holds an etcd's WAL or database on
    these hosts. None: it could not be read."""
    answers = _query_hosts("etcd", locations, hosts, connect)
    return dict(item for answer in answers.items() for item in _list_etcd_locations(*answer))


def _list_etcd_locations(
    location: StorageLocation, records: _Records | None
) -> Iterator[tuple[StorageLocation, Mount | None]]:
    if records is None:
        # Without etcd_data_dir, the search for running members is the query that failed.
        yield replace(location, path=location.path or "/proc"), None
        return
    devices, paths = set[str](), set[str]()
    if records and records[0][0] == location.path:
        (path, mount), *records = records
        yield location, mount
        devices.update([mount.device] if mount else [])
        paths.add(path)
    else:
        yield replace(location, path=None), None
    for path, mount in records:
        if mount is None or mount.device not in devices:
            # In different mount namespaces, the same path may be on different file systems.
            name = f"{path} ({mount.source if mount else 'unreadable'})" if path in paths else path
            yield StorageLocation(location.host, name, discovered=True), mount
            devices.update([mount.device] if mount else [])
            paths.add(name)


def _query_hosts(
    kind: Literal["load", "etcd"],
    locations: Iterable[StorageLocation],
    hosts: Iterable[Host],
    connect: Callable[[Host], Remote],
) -> dict[StorageLocation, _Records | None]:
    hosts_by_name = {host.name: host for host in hosts}

    def query(location: StorageLocation) -> _Records | None:
        if location.host not in hosts_by_name:
            return None
        with closing(connect(hosts_by_name[location.host])) as remote:
            outcome = remote.run(build_mounts_command(kind, location.path), deadline_s=READ_DEADLINE_S)
        if not isinstance(outcome, Completed) or outcome.returncode != 0:
            return None
        return parse_mounts(outcome.stdout.decode("utf-8", "replace"))

    unique = tuple(dict.fromkeys(locations))
    with ThreadPoolExecutor(max_workers=32) as pool:
        return dict(zip(unique, pool.map(query, unique), strict=True))
