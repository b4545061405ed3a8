"""Read the hardware of a history's loaded nodes, so that a node can be compared with its replacement."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.cluster.config_snapshot import ConfigSnapshot, ConfigTopic
from stressor.common.units import parse_quantity, try_parse_size
from stressor.history.model import StoredRun
from stressor.history.store import HistoryStore
from stressor.regression.model import NodeRecords

SIZE_TOLERANCE = 0.1
"""What the kernel and the kubelet reserve changes with their versions, so equal machines differ a little."""


@dataclass(frozen=True, slots=True)
class _Hardware:
    cpu_cores: float
    memory_bytes: float
    model: tuple[str | None, ...]

    def is_like(self, other: "_Hardware") -> bool:
        return (
            self.model == other.model
            and math.isclose(self.cpu_cores, other.cpu_cores, rel_tol=SIZE_TOLERANCE)
            and math.isclose(self.memory_bytes, other.memory_bytes, rel_tol=SIZE_TOLERANCE)
        )


def read_node_records(store: HistoryStore, runs: Sequence[StoredRun], latest: ConfigSnapshot) -> NodeRecords:
    """Read each node's hardware from the last run that loaded it. `latest` is the snapshot of the last of `runs`."""
    last_runs: dict[str, str] = {}
    for run in runs:
        for nodes in run.conditions.nodes.values() if run.conditions else ():
            last_runs.update(dict.fromkeys(nodes, run.run))
    snapshots = {name: full.config_snapshot for name in set(last_runs.values()) if (full := store.get_run(name))}
    sizes: dict[str, str] = {}
    first_nodes: dict[str, _Hardware] = {}
    for node, run_name in last_runs.items():
        hardware = _parse_hardware(snapshots.get(run_name, ()), node)
        if hardware is not None:
            sizes[node] = next((first for first, other in first_nodes.items() if hardware.is_like(other)), node)
            first_nodes.setdefault(sizes[node], hardware)
    present = {node for group in latest if group.topic is ConfigTopic.NODE for node in group.nodes}
    # Without a list of the cluster's nodes, none is known to have left (I11).
    return NodeRecords(sizes, frozenset(last_runs.keys() - present if present else ()))


def _parse_hardware(snapshot: ConfigSnapshot, node: str) -> _Hardware | None:
    settings: dict[str, str] = {}
    for group in snapshot:
        if group.topic in (ConfigTopic.NODE, ConfigTopic.MACHINE) and node in group.nodes:
            settings.update(group.settings)
    cpu_cores = parse_quantity(settings.get("allocatable cpu"))
    memory_bytes = try_parse_size(settings.get("allocatable memory"))
    if cpu_cores is None or memory_bytes is None:
        return None
    return _Hardware(cpu_cores, memory_bytes, tuple(map(settings.get, ("architecture", "instance type", "cpu"))))
