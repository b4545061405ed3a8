"""Recognise an eviction by the kubelet, in an event or a pod's status."""

EVICTED = "Evicted"


def is_memory_eviction(reason: str, message: str) -> bool:
    """The kubelet names the resource only in its message."""
    return reason == EVICTED and "memory" in message
