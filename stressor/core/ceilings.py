"""Compute how many more pods fit on a node, and which resource runs out first."""

import math
from collections.abc import Iterator
from dataclasses import dataclass

_ROUNDING = 1e-6
"""Tolerance for float sums. Kubernetes counts in millicores and bytes."""


@dataclass(frozen=True, slots=True)
class Free:
    """A node's unrequested resources; None if unknown. `addresses` is also None if the node has no pod CIDR."""

    cpu_cores: float | None
    memory_bytes: float | None
    pods: int | None
    addresses: int | None = None


@dataclass(frozen=True, slots=True)
class Ceiling:
    """`pods` more fit before `bottleneck` is exhausted. Resources in `unknown` may run out earlier."""

    pods: int
    binds: str
    unknown: tuple[str, ...] = ()


def ceiling(free: Free, cpu_cores: float, memory_bytes: float) -> Ceiling | None:
    """Return the capacity for pods with these requests, or None if nothing is known about the node."""
    found = dict(_each(free, cpu_cores, memory_bytes))
    known = {name: pods for name, pods in found.items() if pods is not None}
    if not known:
        return None
    binds = min(known, key=known.__getitem__)
    return Ceiling(known[binds], binds, tuple(name for name in found if name not in known))


def _each(free: Free, cpu_cores: float, memory_bytes: float) -> Iterator[tuple[str, int | None]]:
    yield "CPU requests", _fit(free.cpu_cores, cpu_cores)
    yield "memory requests", _fit(free.memory_bytes, memory_bytes)
    yield "the kubelet's pod limit", _fit(free.pods, 1)
    if free.addresses is not None:
        yield "the node's pod addresses", _fit(free.addresses, 1)


def _fit(left: float | None, each: float) -> int | None:
    return None if left is None else max(0, math.floor(left / each + _ROUNDING))
