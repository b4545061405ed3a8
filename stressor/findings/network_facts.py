from collections.abc import Iterator, Mapping
from typing import Any

from stressor import wire
from stressor.core.evidence import StepEvidence
from stressor.core.fabric import MachineIdentity
from stressor.core.overlay import FelixSettings, NetworkDevice, NodeNetwork, NodeTraffic, QdiscStats

NETWORK_TOPIC = "network"


def read_node_facts(step: StepEvidence) -> Iterator[tuple[NodeNetwork, MachineIdentity]]:
    """Yield the facts of each node that answered, skipping malformed records."""
    for fact in step.facts:
        nodes = fact.data.get("nodes") if fact.topic == NETWORK_TOPIC else None
        for node in nodes if isinstance(nodes, list) else ():
            try:
                yield _parse_node_network(node["end"]), wire.from_dict(MachineIdentity, node["machine"])
            except (AttributeError, KeyError, TypeError, ValueError):
                continue


def _parse_node_network(data: Mapping[str, Any]) -> NodeNetwork:
    traffic, felix = data["traffic"], data.get("felix")
    return NodeNetwork(
        data["host"],
        _parse_device(data["underlay"]),
        _parse_device(data["overlay"]),
        None if traffic is None else _parse_traffic(traffic),
        None if felix is None else wire.from_dict(FelixSettings, felix),
    )


def _parse_device(data: Mapping[str, Any] | None) -> NetworkDevice | None:
    return None if data is None else wire.from_dict(NetworkDevice, data)


def _parse_traffic(data: Mapping[str, Any]) -> NodeTraffic:
    """JSON keys are strings, but core ids are integers."""
    softirq = {int(core): ratio for core, ratio in data["softirq_ratio"].items()}
    qdiscs = tuple(wire.from_dict(QdiscStats, item) for item in data["held"])
    return NodeTraffic(data["packets_per_s"], softirq, qdiscs)
