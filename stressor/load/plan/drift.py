"""Detect drift between the inputs of a saved plan and the current state.

Between review and execution, a host's address or key, a kubelet version or the default gates can change. `PlanInputs`
is compared recursively, so new model fields are covered automatically.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, is_dataclass, replace
from enum import Enum

from stressor.base import wire
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Step, Suite
from stressor.measure.workloads.base.scaling import UsableResources

IGNORED_FIELDS = frozenset({"source_path", "agent_socket", "omission_reason"})
"""Fields that are not compared: a file's location is not part of its content, each session has its own agent, and the
wording of a reason may change between releases."""
ABSENT = "(none)"
EMPTY = "(empty)"
_ITEM_PREFIXES = {"inventory hosts": "", "suite phases": "phase ", "cluster nodes": "cluster node "}
"""Label prefix for the named items of a list."""
_UNORDERED = frozenset({"inventory hosts"})
"""Lists whose order is irrelevant, because the plan selected nodes by name."""


@wire.names()
@dataclass(frozen=True, slots=True)
class PlannedNode:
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


@wire.names()
@dataclass(frozen=True, slots=True)
class PlannedCluster:
    """The cluster as recorded in a plan. `uid` is that of the kube-system namespace."""

    uid: str
    nodes: tuple[PlannedNode, ...]


@wire.names(optional=["usable"])
@dataclass(frozen=True, slots=True)
class PlanInputs:
    """The suite, inventory, host keys and cluster state from which a plan was built.

    `steps` are derived from `suite` and include the built-in gates. `known_hosts` has the known_hosts keys
    ("ssh-ed25519 AAAA...") of each host without a pinned key. `cluster` is None if the API was not queried. `usable`
    has the nodes' resources from which relative levels were resolved, by host.
    """

    stressor_version: str
    election_timeout_s: float
    image: str
    inventory: Inventory
    known_hosts: Mapping[str, tuple[str, ...]]
    suite: Suite
    steps: tuple[Step, ...]
    cluster: PlannedCluster | None = None
    usable: Mapping[str, UsableResources] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class PlanDifference:
    """One changed value. `location` is a label such as "node3 address"."""

    location: str
    planned: str
    current: str

    def __str__(self) -> str:
        return f"{self.location} {self.planned} -> {self.current}"


def detect_drift(planned: PlanInputs, current: PlanInputs) -> tuple[PlanDifference, ...]:
    """Return the differences in field order.

    The cluster is compared only if the plan recorded it. If it is unknown now, that is a difference (I4).
    """
    # Without their clusters, the two are compared field by field.
    differences = _diff_records("", replace(planned, cluster=None), replace(current, cluster=None))
    return (*differences, *detect_cluster_drift(planned.cluster, current.cluster))


def detect_cluster_drift(planned: PlannedCluster | None, current: PlannedCluster | None) -> tuple[PlanDifference, ...]:
    """Return the differences in the cluster state."""
    if planned is None:
        return ()
    if current is None:
        return (PlanDifference("cluster uid", planned.uid, "unknown"),)
    return tuple(_diff_values("cluster", planned, current))


def detect_suite_drift(planned: Suite, current: Suite) -> tuple[PlanDifference, ...]:
    """Return the differences between a plan's suite and the current phase file."""
    return tuple(_diff_values("suite", planned, current))


def _diff_values(location: str, planned: object, current: object) -> Iterator[PlanDifference]:
    if is_dataclass(planned) and type(planned) is type(current):
        yield from _diff_records(location, planned, current)
    elif isinstance(planned, Mapping) and isinstance(current, Mapping):
        yield from _diff_mappings(location, planned, current)
    elif isinstance(planned, tuple) and isinstance(current, tuple) and _has_structured_items(planned, current):
        yield from _diff_sequences(location, planned, current)
    elif planned != current or isinstance(planned, bool) != isinstance(current, bool):
        # True == 1 in Python, but they are different parameter values.
        yield PlanDifference(location, _format_value(planned), _format_value(current))


def _diff_records(location: str, planned: object, current: object) -> Iterator[PlanDifference]:
    for member in wire.get_fields(type(planned)):
        if member.key not in IGNORED_FIELDS:
            label = f"{location} {member.key}" if location else member.key
            yield from _diff_values(label, getattr(planned, member.attribute), getattr(current, member.attribute))


def _diff_mappings(
    location: str, planned: Mapping[str, object], current: Mapping[str, object]
) -> Iterator[PlanDifference]:
    for key in dict.fromkeys((*planned, *current)):
        if key in planned and key in current:
            yield from _diff_values(f"{location} {key}", planned[key], current[key])
        else:
            yield PlanDifference(f"{location} {key}", _format_value(planned.get(key)), _format_value(current.get(key)))


def _has_structured_items(planned: Sequence[object], current: Sequence[object]) -> bool:
    """Return whether the items are compared one by one. Plain values are shown as one list."""
    return any(is_dataclass(item) or isinstance(item, Mapping) for item in (*planned, *current))


def _diff_sequences(
    location: str, planned: tuple[object, ...], current: tuple[object, ...]
) -> Iterator[PlanDifference]:
    """Match named items by name and others by position."""
    # Omit the index for a host with a single route.
    is_single_route = location.endswith(" routes") and len(planned) == len(current) == 1
    base = location.removesuffix(" routes") if is_single_route else location
    old, new = _label_items(base, planned, is_single_route), _label_items(base, current, is_single_route)
    for key in dict.fromkeys((*old, *new)):
        if key in old and key in new:
            yield from _diff_values(key, old[key], new[key])
        else:
            yield PlanDifference(key, *("present" if key in items else "absent" for items in (old, new)))
    if location not in _UNORDERED:
        yield from _diff_order(location, [k for k in old if k in new], [k for k in new if k in old])


def _diff_order(location: str, planned: list[str], current: list[str]) -> Iterator[PlanDifference]:
    if planned != current:
        yield PlanDifference(f"{location} order", ", ".join(planned), ", ".join(current))


def _label_items(location: str, items: tuple[object, ...], is_single_route: bool) -> dict[str, object]:
    names = [wire.to_shallow_dict(item).get("name") if is_dataclass(item) else None for item in items]
    if None in names or len(set(names)) < len(names):
        return {location if is_single_route else f"{location} {index}": item for index, item in enumerate(items)}
    return {f"{_ITEM_PREFIXES.get(location, f'{location} ')}{n}": i for n, i in zip(names, items, strict=True)}


def _format_value(value: object) -> str:
    if value is None:
        return ABSENT
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return f"{value:.15g}"
    if isinstance(value, Enum):
        return str(value.value)
    if isinstance(value, frozenset | tuple):
        parts = map(_format_value, value)
        ordered = sorted(parts) if isinstance(value, frozenset) else parts
        return ", ".join(ordered) or EMPTY
    return str(value) or '""'
