"""Read over SSH which mounts hold the load and etcd."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Literal

from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import get_value, query_host
from stressor.base.model.hosts import Host
from stressor.safety.storage.isolation import Mount, StorageLocation
from stressor.safety.storage.mounts import MountRecords, build_mounts_query

READ_DEADLINE_S = 15.0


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
    location: StorageLocation, records: MountRecords | None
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
) -> dict[StorageLocation, MountRecords | None]:
    hosts_by_name = {host.name: host for host in hosts}

    def query(location: StorageLocation) -> MountRecords | None:
        if location.host not in hosts_by_name:
            return None
        mounts_query = build_mounts_query(kind, location.path)
        return get_value(query_host(connect, hosts_by_name[location.host], mounts_query, READ_DEADLINE_S))

    unique = tuple(dict.fromkeys(locations))
    with ThreadPoolExecutor(max_workers=32) as pool:
        return dict(zip(unique, pool.map(query, unique), strict=True))
