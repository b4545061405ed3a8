"""Detect drift between the inputs of a saved plan and the current state.

Between review and execution, a host's address or key, a kubelet version or the default gates can change. `PlanInputs`
is compared recursively, so new model fields are covered automatically.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, is_dataclass
from enum import Enum

from stressor import wire
from stressor.model import Inventory, Step, Suite

PASSED_OVER = frozenset({"source_path"})
"""Fields that are not compared: a file's location is not part of its content."""
ABSENT = "(none)"
EMPTY = "(empty)"
_NAMED = {"inventory hosts": "", "suite phases": "phase ", "cluster nodes": "cluster node "}
"""Label prefix for the named items of a list."""
_UNORDERED = frozenset({"inventory hosts"})
"""Lists whose order is irrelevant, because the plan selected nodes by name."""


@wire.names(
    "name uid hostname control_plane unschedulable addresses taints cpu_cores memory_bytes",
    "kubelet_version kernel_version os_image",
)
@dataclass(frozen=True, slots=True)
class NodeFooting:
    """A node as recorded in a plan. Sizes are allocatable, or None if unknown.

    `hostname` is the kubernetes.io/hostname label. Readiness is omitted: it changes, and every run checks it.
    """

    name: str
    uid: str
    hostname: str
    control_plane: bool
    unschedulable: bool
    addresses: tuple[str, ...]
    taints: tuple[str, ...]
    cpu_cores: float | None
    memory_bytes: int | None
    kubelet_version: str
    kernel_version: str
    os_image: str


@wire.names("uid nodes")
@dataclass(frozen=True, slots=True)
class ClusterFooting:
    """The cluster as recorded in a plan. `uid` is that of the kube-system namespace."""

    uid: str
    nodes: tuple[NodeFooting, ...]


@wire.names("stressor_version election_timeout_s image inventory known_hosts suite steps cluster")
@dataclass(frozen=True, slots=True)
class Footing:
    """The suite, inventory, host keys and cluster state from which a plan was built.

    `steps` are derived from `suite` and include the built-in gates. `known_hosts` has the known_hosts keys
    ("ssh-ed25519 AAAA...") of each host without a pinned key. `cluster` is None if the API was not queried.
    """

    stressor_version: str
    election_timeout_s: float
    image: str
    inventory: Inventory
    known_hosts: Mapping[str, tuple[str, ...]]
    suite: Suite
    steps: tuple[Step, ...]
    cluster: ClusterFooting | None = None


@dataclass(frozen=True, slots=True)
class Difference:
    """One changed value. `location` is a label such as "node3 address"."""

    place: str
    then: str
    now: str

    def __str__(self) -> str:
        return f"{self.place} {self.then} -> {self.now}"


def drift(then: Footing, now: Footing) -> tuple[Difference, ...]:
    """Return the differences in field order.

    The cluster is compared only if the plan recorded it. If it is unknown now, that is a difference (I4).
    """
    return tuple(
        difference
        for field in wire.get_fields(Footing)
        if field.key != "cluster"
        for difference in _different(field.key, *_both(field.attribute, then, now))
    ) + cluster_drift(then.cluster, now.cluster)


def cluster_drift(then: ClusterFooting | None, now: ClusterFooting | None) -> tuple[Difference, ...]:
    """Return the differences in the cluster state."""
    if then is None:
        return ()
    if now is None:
        return (Difference("cluster uid", then.uid, "unknown"),)
    return tuple(_different("cluster", then, now))


def suite_drift(then: Suite, now: Suite) -> tuple[Difference, ...]:
    """Return the differences between a plan's suite and the current phase file."""
    return tuple(_different("suite", then, now))


def _different(place: str, then: object, now: object) -> Iterator[Difference]:
    if is_dataclass(then) and type(then) is type(now):
        yield from _records(place, then, now)
    elif isinstance(then, Mapping) and isinstance(now, Mapping):
        yield from _mappings(place, then, now)
    elif isinstance(then, tuple) and isinstance(now, tuple) and _many(then, now):
        yield from _sequences(place, then, now)
    elif then != now or isinstance(then, bool) != isinstance(now, bool):
        # True == 1 in Python, but they are different parameter values.
        yield Difference(place, _shown(then), _shown(now))


def _both(name: str, then: object, now: object) -> tuple[object, object]:
    return getattr(then, name), getattr(now, name)


def _records(place: str, then: object, now: object) -> Iterator[Difference]:
    for field in wire.get_fields(type(then)):
        if field.key not in PASSED_OVER:
            yield from _different(f"{place} {field.key}", *_both(field.attribute, then, now))


def _mappings(place: str, then: Mapping[str, object], now: Mapping[str, object]) -> Iterator[Difference]:
    for key in dict.fromkeys((*then, *now)):
        if key in then and key in now:
            yield from _different(f"{place} {key}", then[key], now[key])
        else:
            yield Difference(f"{place} {key}", _shown(then.get(key)), _shown(now.get(key)))


def _many(then: Sequence[object], now: Sequence[object]) -> bool:
    """Return whether the items are compared one by one. Plain values are shown as one list."""
    return any(is_dataclass(item) or isinstance(item, Mapping) for item in (*then, *now))


def _sequences(place: str, then: tuple[object, ...], now: tuple[object, ...]) -> Iterator[Difference]:
    """Match named items by name and others by position."""
    # Omit the index for a host with a single route.
    alone = place.endswith(" routes") and len(then) == len(now) == 1
    base = place.removesuffix(" routes") if alone else place
    old, new = _keyed(base, then, alone), _keyed(base, now, alone)
    for key in dict.fromkeys((*old, *new)):
        if key in old and key in new:
            yield from _different(key, old[key], new[key])
        else:
            yield Difference(key, *("present" if key in one else "absent" for one in (old, new)))
    if place not in _UNORDERED:
        yield from _order(place, [k for k in old if k in new], [k for k in new if k in old])


def _order(place: str, then: list[str], now: list[str]) -> Iterator[Difference]:
    if then != now:
        yield Difference(f"{place} order", ", ".join(then), ", ".join(now))


def _keyed(place: str, items: tuple[object, ...], alone: bool) -> dict[str, object]:
    names = [wire.to_shallow_dict(item).get("name") if is_dataclass(item) else None for item in items]
    if None in names or len(set(names)) < len(names):
        return {place if alone else f"{place} {index}": item for index, item in enumerate(items)}
    return {f"{_NAMED.get(place, f'{place} ')}{n}": i for n, i in zip(names, items, strict=True)}


def _shown(value: object) -> str:
    if value is None:
        return ABSENT
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return f"{value:.15g}"
    if isinstance(value, Enum):
        return str(value.value)
    if isinstance(value, frozenset | tuple):
        parts = map(_shown, value)
        ordered = sorted(parts) if isinstance(value, frozenset) else parts
        return ", ".join(ordered) or EMPTY
    return str(value) or '""'
