"""OpenStack. Nova's `hostId` is hashed with the project, so it is comparable only within one project.
`hypervisor_hostname` is comparable across a cloud, but needs more permissions."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from stressor.probes.ceph import parse_json

BOOTED_FROM_VOLUME = "N/A (booted from volume)"
"""What the client prints as the image of such a server."""
NOVA_API_VERSION = "2.47"
"""The first Nova API version that includes the flavor's disks with the server."""
MIN_CLIENT_VERSION = "6.6"
"""Of python-openstackclient. Up to 6.3 its list of backend pools has no `Capabilities` column."""


@dataclass(frozen=True, slots=True)
class NovaServer:
    """A Nova server. `hypervisors` has its hypervisor's name in each scope where names are comparable. `volumes` are
    Cinder ids. `has_local_disks`: Nova also provides disks; None if unknown."""

    hypervisors: Mapping[str, str] = field(default_factory=dict)
    volumes: tuple[str, ...] = ()
    has_local_disks: bool | None = None


@dataclass(frozen=True, slots=True)
class CinderVolume:
    """A Cinder volume. `backend` is HOST@BACKEND#POOL, visible only to administrators. `image` is its RBD name."""

    backend: str
    image: str


@dataclass(frozen=True, slots=True)
class RbdPool:
    """The Ceph cluster and pool behind a Cinder backend."""

    fsid: str
    pool: str


def parse_server(text: str, cloud: str) -> NovaServer | None:
    """Parse `openstack server show ID` from `cloud`."""

    def parse(document: Any) -> NovaServer:
        volumes = tuple(str(attachment["id"]) for attachment in document["volumes_attached"])
        return NovaServer(dict(_parse_hypervisors(document, cloud)), volumes, _has_local_disks(document))

    return parse_json(text, parse)


def parse_volume(text: str) -> CinderVolume | None:
    """Parse `openstack volume show ID`. A migrated volume keeps the name of its copy."""

    def parse(document: Any) -> CinderVolume:
        volume_id = document.get("os-vol-mig-status-attr:name_id") or document["id"]
        return CinderVolume(str(document.get("os-vol-host-attr:host") or ""), f"volume-{volume_id}")

    return parse_json(text, parse)


def parse_rbd_backends(text: str) -> Mapping[str, RbdPool | None] | None:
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

    return parse_json(text, parse)


def is_from_old_client(text: str) -> bool:
    """Whether a list of backend pools lacks the `Capabilities` column."""
    return bool(parse_json(text, lambda rows: any(row["Name"] and "Capabilities" not in row for row in rows)))


def _parse_hypervisors(document: Mapping[str, Any], cloud: str) -> Mapping[str, str]:
    project = document.get("project_id") or document.get("tenant_id")
    by_scope = {
        f"project {project}": document["hostId"] if project else None,
        f"cloud {cloud}": document.get("OS-EXT-SRV-ATTR:hypervisor_hostname"),
    }
    return {scope: str(name) for scope, name in by_scope.items() if name}


def _has_local_disks(document: Mapping[str, Any]) -> bool | None:
    flavor = document["flavor"]
    if document["image"] != BOOTED_FROM_VOLUME:
        return True
    if not isinstance(flavor, Mapping) or not {"ephemeral", "swap"} <= flavor.keys():
        return None
    return bool(flavor["ephemeral"] or flavor["swap"])


def _parse_location(capabilities: Mapping[str, Any]) -> RbdPool | None:
    """Parse CLUSTER:CONF:FSID:USER:POOL, as Cinder's RBD driver writes it."""
    parts = str(capabilities.get("location_info")).split(":")
    return RbdPool(parts[2], parts[4]) if len(parts) == 5 else None
