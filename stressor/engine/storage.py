"""Collect the storage behind load and etcd: mounts over SSH, and pools and volumes from Ceph and OpenStack."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Literal

from stressor.core.placement import Mount, Place
from stressor.model import Host
from stressor.probes.mounts import build_command, parse_mounts
from stressor.remote.base import Completed, Remote

READ_DEADLINE_S = 15.0
_Records = list[tuple[str, Mount | None]]


def read_load_mounts(
    places: Iterable[Place], hosts: Iterable[Host], connect: Callable[[Host], Remote]
) -> dict[Place, Mount | None]:
    """Return the mount of each location, or None if it could not be read."""
    answers = _query_hosts("load", places, hosts, connect)
    return {place: records[0][1] if records else None for place, records in answers.items()}


def read_etcd_mounts(
    places: Iterable[Place], hosts: Iterable[Host], connect: Callable[[Host], Remote]
) -> dict[Place, Mount | None]:
    """Return the mount of each data directory, and of every other file system that holds an etcd's WAL or database on
    these hosts. None: it could not be read."""
    answers = _query_hosts("etcd", places, hosts, connect)
    return dict(item for answer in answers.items() for item in _list_etcd_places(*answer))


def _list_etcd_places(place: Place, records: _Records | None) -> Iterator[tuple[Place, Mount | None]]:
    if records is None:
        # Without etcd_data_dir, the search for running members is the query that failed.
        yield replace(place, path=place.path or "/proc"), None
        return
    devices, paths = set[str](), set[str]()
    if records and records[0][0] == place.path:
        (path, mount), *records = records
        yield place, mount
        devices.update([mount.device] if mount else [])
        paths.add(path)
    else:
        yield replace(place, path=None), None
    for path, mount in records:
        if mount is None or mount.device not in devices:
            # In different mount namespaces, the same path may be on different file systems.
            name = f"{path} ({mount.source if mount else 'unreadable'})" if path in paths else path
            yield Place(place.host, name, discovered=True), mount
            devices.update([mount.device] if mount else [])
            paths.add(name)


def _query_hosts(
    kind: Literal["load", "etcd"],
    places: Iterable[Place],
    hosts: Iterable[Host],
    connect: Callable[[Host], Remote],
) -> dict[Place, _Records | None]:
    hosts_by_name = {host.name: host for host in hosts}

    def query(place: Place) -> _Records | None:
        if place.host not in hosts_by_name:
            return None
        remote = connect(hosts_by_name[place.host])
        try:
            outcome = remote.run(build_command(kind, place.path), deadline_s=READ_DEADLINE_S)
        finally:
            remote.close()
        if not isinstance(outcome, Completed) or outcome.returncode != 0:
            return None
        return parse_mounts(outcome.stdout.decode("utf-8", "replace"))

    unique = tuple(dict.fromkeys(places))
    with ThreadPoolExecutor(max_workers=32) as pool:
        return dict(zip(unique, pool.map(query, unique), strict=True))
