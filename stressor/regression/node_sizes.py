"""Read the hardware of a history's loaded nodes, so that a node can be compared with its replacement."""

from collections.abc import Sequence

from stressor.cluster.config_snapshot import ConfigSnapshot, ConfigTopic
from stressor.cluster.node_hardware import NodeHardware, parse_hardware
from stressor.history.model import StoredRun
from stressor.history.store import HistoryStore
from stressor.regression.model import NodeRecords


def read_node_records(store: HistoryStore, runs: Sequence[StoredRun], latest: ConfigSnapshot) -> NodeRecords:
    """Read each node's hardware from the last run that loaded it. `latest` is the snapshot of the last of `runs`."""
    last_runs: dict[str, str] = {}
    for run in runs:
        for nodes in run.conditions.nodes.values() if run.conditions else ():
            last_runs.update(dict.fromkeys(nodes, run.run))
    snapshots = {name: full.config_snapshot for name in set(last_runs.values()) if (full := store.get_run(name))}
    sizes: dict[str, str] = {}
    first_nodes: dict[str, NodeHardware] = {}
    for node, run_name in last_runs.items():
        hardware = parse_hardware(snapshots.get(run_name, ()), node)
        if hardware is not None:
            sizes[node] = next((first for first, other in first_nodes.items() if hardware.is_like(other)), node)
            first_nodes.setdefault(sizes[node], hardware)
    present = {node for group in latest if group.topic is ConfigTopic.NODE for node in group.nodes}
    # Without a list of the cluster's nodes, none is known to have left (I11).
    return NodeRecords(sizes, frozenset(last_runs.keys() - present if present else ()))
