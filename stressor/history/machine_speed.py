"""Correct times and rates for the speed that a machine had in a run.

A virtual machine's neighbours can slow it by half for many runs in a row. Every process then needs more CPU time for
the same work, whereas a regression shows in one process, or in none. So a change in CPU time that two processes share
is taken to be the machine's.
"""

import hashlib
import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from statistics import fmean, median

from stressor.cluster.config_snapshot import ConfigSnapshot, ConfigTopic
from stressor.history.deciding import get_min_change_ratio
from stressor.history.model import ComponentVersion, StoredRun
from stressor.workloads.registry import WORKLOADS, WORKLOADS_BY_KIND

MAX_SLOWDOWN = 1.6
"""A larger change is not corrected at all, so that a large regression of every process is found at once."""
MIN_SHOWN_SLOWDOWN = 1.1
_STEADY_CHANGE = 0.02
_NODE_TOPICS = (ConfigTopic.BOOT, ConfigTopic.SYSCTL, ConfigTopic.MACHINE)
_CLUSTER_TOPICS = (ConfigTopic.ETCD, ConfigTopic.IMAGES)


@dataclass(frozen=True, slots=True)
class SpeedReading:
    """The CPU time that each of two processes needed for a unit of a phase's load.

    Only readings with the same `setup` show the machine's speed.
    """

    kind: str
    setup: tuple[str, str]
    cpu_s: tuple[float, ...]


def hash_platform(versions: Sequence[ComponentVersion], snapshot: ConfigSnapshot, nodes: Collection[str]) -> str:
    """Return a digest of what could slow every process on these nodes, or "" if that was not recorded.

    A slower kernel looks like a busy neighbour, and must not be excused as one (I11).
    """
    facts = {(entry.component, entry.version) for entry in versions if entry.node in nodes}
    facts = {(component, version) for component, version in facts if component != "kubelet"}
    groups = [group for group in snapshot if group.topic in _NODE_TOPICS and not set(group.nodes).isdisjoint(nodes)]
    if not facts or not groups:
        return ""
    groups += [group for group in snapshot if group.topic in _CLUSTER_TOPICS]
    for group in groups:
        facts.update((f"{group.topic} {name}", value) for name, value in group.settings)
    return hashlib.sha256(ascii(sorted(facts)).encode()).hexdigest()[:16]


def read_speed(run: StoredRun, phase: str, values: Mapping[str, float | None]) -> SpeedReading | None:
    """Return None if a phase's valid `values` do not show the machine's speed."""
    if run.conditions is None or not run.conditions.platforms.get(phase):
        return None
    setup = (run.conditions.platforms[phase], run.conditions.loads.get(phase, ""))
    for workload in WORKLOADS:
        cpu_s = tuple(value for name in workload.speed_measurements if (value := values.get(name) or 0.0) > 0)
        # On k3s both can be one process, which cannot be its own reference.
        if len(set(cpu_s)) > 1:
            return SpeedReading(workload.kind, setup, cpu_s)
    return None


def estimate_slowdown(reading: SpeedReading | None, usual: Sequence[SpeedReading | None]) -> float:
    """Return how many times slower the machine was than in the `usual` runs; 1 if that is unknown."""
    alike = [other.cpu_s for other in usual if reading and other and other.setup == reading.setup]
    if reading is None or not alike:
        return 1.0
    ratios = [cpu_s / median(column) for cpu_s, column in zip(reading.cpu_s, zip(*alike, strict=True), strict=True)]
    # This is the smaller change if both processes changed in one direction, and otherwise no change.
    shared: float = median([1.0, *ratios])
    return shared if 1 / MAX_SLOWDOWN <= shared <= MAX_SLOWDOWN else 1.0


def compare_speeds(run: StoredRun, reference: StoredRun, phase_name: str) -> float:
    """Return how many times slower the machine was in `run` than in `reference`. Both need their phases."""
    readings = []
    for entry in (run, reference):
        values: dict[str, float | None] = {}
        for phase in entry.phases:
            if phase.phase == phase_name and not phase.invalid_reason:
                values = {stored.measurement.name: stored.measurement.value for stored in phase.measurements}
        readings.append(read_speed(entry, phase_name, values))
    return estimate_slowdown(readings[0], readings[1:])


def can_follow_speed(name: str, kind: str) -> bool:
    """Return whether a measurement is a time or a rate that a slower machine may make worse."""
    has_reference = kind in WORKLOADS_BY_KIND and bool(WORKLOADS_BY_KIND[kind].speed_measurements)
    return has_reference and name.endswith("_s") and get_min_change_ratio(name, kind) > 0


def correct_value(name: str, value: float, slowdown: float) -> float:
    return value * slowdown if name.endswith("_per_s") else value / slowdown


def is_steadier(corrected: Sequence[float], measured: Sequence[float]) -> bool:
    """Return whether the correction explains a metric's variation. It would add noise to one that waits for a disk."""
    if min(measured, default=0.0) <= 0:
        return False
    # A steady machine has no busy neighbours, so a slowdown of every process is a regression there.
    return _measure_usual_change(measured) > max(_STEADY_CHANGE, _measure_usual_change(corrected))


def _measure_usual_change(values: Sequence[float]) -> float:
    """The largest change is left out: it may be a regression, which must not become its own excuse."""
    changes = sorted(abs(math.log(new / old)) for old, new in pairwise(values))
    return fmean(changes[:-1] or [0.0])


def describe_slowdown(slowdown: float, other: str) -> str:
    """Return "" if the machine's speed was about that of the `other` runs."""
    if 1 / MIN_SHOWN_SLOWDOWN < slowdown < MIN_SHOWN_SLOWDOWN:
        return ""
    amount = f"{abs(slowdown - 1):.0%} {'more' if slowdown > 1 else 'less'}"
    return (
        f"both measured processes needed {amount} CPU time than {other}, with the same kernel and settings. "
        "That counts as the machine's speed, and times and rates are corrected for it"
    )
