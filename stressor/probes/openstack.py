"""OpenStack. Nova's `hostId` is hashed with the project, so it is comparable only within one project.
`hypervisor_hostname` is comparable across a cloud, but needs more permissions."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from stressor.probes.ceph import read

FROM_VOLUME = "N/A (booted from volume)"
"""What the client prints as the image of such a server."""
API = "2.47"
"""The first Nova API version that includes the flavor's disks with the server."""
MIN_CLIENT_VERSION = "6.6"
"""Of python-openstackclient. Up to 6.3 its list of backend pools has no `Capabilities` column."""


@dataclass(frozen=True, slots=True)
class Server:
    """A Nova server. `hypervisors` has its hypervisor's name in each scope where names are comparable. `volumes` are
    Cinder ids. `has_local_disks`: Nova also provides disks; None if unknown."""

    seats: Mapping[str, str] = field(default_factory=dict)
    volumes: tuple[str, ...] = ()
    own_disks: bool | None = None


@dataclass(frozen=True, slots=True)
class Volume:
    """A Cinder volume. `backend` is HOST@BACKEND#POOL, visible only to administrators. `image` is its RBD name."""

    backend: str
    image: str


@dataclass(frozen=True, slots=True)
class RbdPool:
    """The Ceph cluster and pool behind a Cinder backend."""

    fsid: str
    pool: str


def server(text: str, cloud: str) -> Server | None:
    """Parse `openstack server show ID` from `cloud`."""

    def parse(found: Any) -> Server:
        volumes = tuple(str(one["id"]) for one in found["volumes_attached"])
        return Server(dict(_seats(found, cloud)), volumes, _own_disks(found))

    return read(text, parse)


def volume(text: str) -> Volume | None:
    """Parse `openstack volume show ID`. A migrated volume keeps the name of its copy."""

    def parse(found: Any) -> Volume:
        number = found.get("os-vol-mig-status-attr:name_id") or found["id"]
        return Volume(str(found.get("os-vol-host-attr:host") or ""), f"volume-{number}")

    return read(text, parse)


def rbd_pools(text: str) -> Mapping[str, RbdPool | None] | None:
    """Parse `openstack volume backend pool list --long`, by the name that volumes refer to. A
    backend that is not Ceph maps to None. One that does not report where it is is left out."""

    def parse(rows: Any) -> Mapping[str, RbdPool | None]:
        backends = dict[str, RbdPool | None]()
        for row in rows:
            name, capabilities = str(row["Name"]), row["Capabilities"] or {}
            protocol = str(capabilities.get("storage_protocol") or "").lower()
            if protocol and protocol != "ceph":
                backends[name] = None
            elif protocol and (pool := _parse_location(capabilities)):
                backends[name] = pool
        return backends

    return read(text, parse)


def is_from_old_client(text: str) -> bool:
    """Whether a list of backend pools lacks the `Capabilities` column."""
    return bool(read(text, lambda rows: any(row["Name"] and "Capabilities" not in row for row in rows)))


def _seats(found: Mapping[str, Any], cloud: str) -> Mapping[str, str]:
    project = found.get("project_id") or found.get("tenant_id")
    named = {
        f"project {project}": found["hostId"] if project else None,
        f"cloud {cloud}": found.get("OS-EXT-SRV-ATTR:hypervisor_hostname"),
    }
    return {where: str(name) for where, name in named.items() if name}


def _own_disks(found: Mapping[str, Any]) -> bool | None:
    flavor = found["flavor"]
    if found["image"] != FROM_VOLUME:
        return True
    if not isinstance(flavor, Mapping) or not {"ephemeral", "swap"} <= flavor.keys():
        return None
    return bool(flavor["ephemeral"] or flavor["swap"])


def _parse_location(capabilities: Mapping[str, Any]) -> RbdPool | None:
    """Parse CLUSTER:CONF:FSID:USER:POOL, as Cinder's RBD driver writes it."""
    parts = str(capabilities.get("location_info")).split(":")
    return RbdPool(parts[2], parts[4]) if len(parts) == 5 else None
