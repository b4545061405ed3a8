"""Separate what the inventory says about a host from what was discovered on it."""

from dataclasses import fields, replace
from typing import Any

from stressor.base.model.hosts import Host, Inventory


def strip_discovered(host: Host) -> Host:
    """Return `host` as the inventory declares it."""
    if not host.discovered_fields:
        return host
    names = {*host.discovered_fields, "discovered_fields"}
    defaults: dict[str, Any] = {field.name: field.default for field in fields(Host) if field.name in names}
    return replace(host, **defaults)


def strip_discovered_hosts(inventory: Inventory) -> Inventory:
    """Return `inventory` as its file declares it."""
    return replace(inventory, hosts=tuple(map(strip_discovered, inventory.hosts)))
