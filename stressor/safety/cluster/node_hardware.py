"""Read a node's hardware from a run's configuration snapshot, so that it can be compared with another node."""

import math
from dataclasses import dataclass, replace

from stressor.base.common.units import parse_quantity, try_parse_size
from stressor.safety.cluster.config_snapshot import ConfigSnapshot, ConfigTopic

SIZE_TOLERANCE = 0.1
"""What the kernel and the kubelet reserve changes with their versions, so equal machines differ a little."""


@dataclass(frozen=True, slots=True)
class NodeHardware:
    """A node's allocatable resources. `model` is its architecture, instance type and CPU model."""

    cpu_cores: float
    memory_bytes: float
    model: tuple[str | None, ...]

    def is_like(self, other: NodeHardware) -> bool:
        return (
            self.model == other.model
            and math.isclose(self.cpu_cores, other.cpu_cores, rel_tol=SIZE_TOLERANCE)
            and math.isclose(self.memory_bytes, other.memory_bytes, rel_tol=SIZE_TOLERANCE)
        )


def parse_hardware(snapshot: ConfigSnapshot, node: str) -> NodeHardware | None:
    """Return None if the snapshot lacks the node's size."""
    settings: dict[str, str] = {}
    for group in snapshot:
        if group.topic in (ConfigTopic.NODE, ConfigTopic.MACHINE) and node in group.nodes:
            settings.update(group.settings)
    cpu_cores = parse_quantity(settings.get("allocatable cpu"))
    memory_bytes = try_parse_size(settings.get("allocatable memory"))
    if cpu_cores is None or memory_bytes is None:
        return None
    return NodeHardware(cpu_cores, memory_bytes, tuple(map(settings.get, ("architecture", "instance type", "cpu"))))


def count_like_nodes(snapshot: ConfigSnapshot, node: str) -> int | None:
    """Count the other nodes with this node's hardware and role. Return None if any node's size is unknown."""
    names = {name for group in snapshot if group.topic is ConfigTopic.NODE for name in group.nodes}
    control_plane = {name for group in snapshot if group.topic is ConfigTopic.API_SERVER for name in group.nodes}
    hardware = parse_hardware(snapshot, node)
    if hardware is None:
        return None
    count = 0
    for name in names - {node}:
        other = parse_hardware(snapshot, name)
        if other is None:
            return None
        # Only a guarded host has its CPU model recorded.
        if other.model[-1] is None:
            other = replace(other, model=(*other.model[:-1], hardware.model[-1]))
        count += hardware.is_like(other) and (name in control_plane) == (node in control_plane)
    return count
