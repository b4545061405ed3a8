from collections.abc import Iterator, Mapping
from typing import Any

from stressor import wire
from stressor.core.evidence import StepEvidence
from stressor.core.fabric import Machine
from stressor.core.overlay import Device, End, Felix, Held, Traffic

TOPIC = "network"


def told(step: StepEvidence) -> Iterator[tuple[End, Machine]]:
    """Yield the facts of each node that answered, skipping malformed records."""
    for fact in step.facts:
        nodes = fact.data.get("nodes") if fact.topic == TOPIC else None
        for node in nodes if isinstance(nodes, list) else ():
            try:
                yield _end(node["end"]), wire.from_dict(Machine, node["machine"])
            except (AttributeError, KeyError, TypeError, ValueError):
                continue


def _end(data: Mapping[str, Any]) -> End:
    traffic, felix = data["traffic"], data.get("felix")
    return End(
        data["host"],
        _device(data["underlay"]),
        _device(data["overlay"]),
        None if traffic is None else _traffic(traffic),
        None if felix is None else wire.from_dict(Felix, felix),
    )


def _device(data: Mapping[str, Any] | None) -> Device | None:
    return None if data is None else wire.from_dict(Device, data)


def _traffic(data: Mapping[str, Any]) -> Traffic:
    """JSON keys are strings, but core ids are integers."""
    softirq = {int(core): ratio for core, ratio in data["softirq_ratio"].items()}
    held = tuple(wire.from_dict(Held, item) for item in data["held"])
    return Traffic(data["packets_per_s"], softirq, held)
