"""What a cluster notes of its nodes and pods."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class EventFacts:
    """What the cluster noted of a node or a pod. `count`: how often so far."""

    uid: str
    reason: str
    kind: str
    namespace: str
    name: str
    message: str
    count: int = 1
