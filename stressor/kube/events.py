from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class EventFacts:
    """An Event about a node or pod. `count` is the number of occurrences."""

    uid: str
    reason: str
    kind: str
    namespace: str
    name: str
    message: str
    count: int = 1
