"""The load that a soak may take from the capacity that an earlier phase measured. The shares are our own choice."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity, PhaseResult
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.measure.soak.inherited_levels import API, CPU, DISK, MEMORY, NETWORK, PODS
from stressor.measure.workloads.base.probe_latency import PROBE_SOURCE
from stressor.measure.workloads.base.soak_part import MAX_IDLE_PODS, MAX_REQUESTS_PER_S
from stressor.measure.workloads.catalog import LOADS


@dataclass(frozen=True, slots=True)
class _Rule:
    """The share of a capacity and its reason. The level is in `unit`, which is `unit_size` of the capacity's units."""

    share: float
    reason: str
    unit: str
    unit_size: float = 1.0
    maximum: float = float("inf")


_TOGETHER = "because it runs beside the other load, and for longer"
_SHARED_DISKS = "because etcd may share the disks"
_MAX_WRITES_PER_S = 20
"""The most that the fsync probe may write."""
_RULES: Mapping[tuple[str, str], _Rule] = {
    (CPU, "cores"): _Rule(0.5, _TOGETHER, "cores"),
    (MEMORY, "bytes"): _Rule(0.5, "to leave room for the other pods and for growth", "MiB", 2**20),
    (API, "requests/s"): _Rule(0.5, _TOGETHER, "requests/s", maximum=MAX_REQUESTS_PER_S),
    (PODS, "pods"): _Rule(0.5, "so that all start in time beside the other load", "pods", maximum=MAX_IDLE_PODS),
    (NETWORK, "Gbit/s"): _Rule(0.1, "because etcd may share the links", "Mbit/s", 1e-3, maximum=1000),
    (DISK, "IOPS"): _Rule(0.5, _SHARED_DISKS, "IOPS", maximum=_MAX_WRITES_PER_S),
    # This is the most that the disk could do, while IOPS are usually paced.
    (DISK, "fsyncs/s"): _Rule(0.1, _SHARED_DISKS, "fsyncs/s", maximum=_MAX_WRITES_PER_S),
}
"""By the resource and the unit of its capacity."""
_LOADS = {load.kind: load for load in LOADS if load.soak_resource}


@dataclass(frozen=True, slots=True)
class CapacityShare:
    """A soak's level. `fraction` is that of the node's total, if the level scales with the node."""

    amount: float
    fraction: float | None
    reason: str


def derive_capacity_share(result: PhaseResult) -> CapacityShare | None:
    """Return the level that a passed phase allows: bytes of memory, Mbit/s of traffic, or else the capacity's unit."""
    capacity = result.capacity
    rule = _RULES.get((result.kind, capacity.unit)) if capacity else None
    if rule is None or capacity is None or not capacity.carried or result.verdict is not Verdict.PASS:
        return None
    if not _supersedes_steps(result, capacity):
        return None
    carried = capacity.carried / rule.unit_size
    amount = min(round(rule.share * carried, 6), rule.maximum)
    reason = f"{rule.share:.0%} of its highest good level, {format_number(carried, 4)} {rule.unit}, {rule.reason}"
    if rule.share * carried > rule.maximum:
        reason += f"; at most {rule.maximum:g} {rule.unit}"
    is_scaled = result.kind in (CPU, MEMORY)
    fraction = rule.share * capacity.carried / capacity.available if is_scaled and capacity.available else None
    return CapacityShare(amount * rule.unit_size if result.kind == MEMORY else amount, fraction, reason)


def derive_search_load(
    run: str, result: PhaseResult, nodes: tuple[str, ...], params: Mapping[str, object]
) -> SustainedLoad | None:
    """Return the level that a capacity search allows, or why it gives none. None if a soak has no such load."""
    load, capacity = _LOADS.get(result.kind), result.capacity
    if load is None:
        return None
    kind = str(load.soak_resource)
    if capacity is None or capacity.search is None or (kind, capacity.unit) not in _RULES:
        return None
    share = derive_capacity_share(replace(result, kind=kind))
    if share is None:
        reason = "it failed" if result.verdict is Verdict.FAIL else "it confirmed no level"
        return SustainedLoad(run, result.phase, kind, nodes, None, reason)
    amount, reason = share.amount, share.reason
    server_count = len(result.requests.servers) if result.requests else 1
    if kind == API and server_count > 1 and capacity.carried:
        # The search loaded one server, but a soak loads each. They share etcd and the admission webhooks.
        amount = min(amount, _RULES[kind, capacity.unit].share * capacity.carried / server_count)
        reason += f"; that share is divided among {server_count} API servers"
    if capacity.search.judged is RequestType.READS:
        reason += "; judged on reads"
    writes = str({**load.defaults, **params}["writes"]) if "writes" in load.defaults else ""
    return SustainedLoad(run, result.phase, kind, nodes, amount, reason, share.fraction, capacity.carried, writes)


def _supersedes_steps(result: PhaseResult, capacity: Capacity) -> bool:
    """CPU and memory phases with written steps and no probe keep the rules of `report.phases`."""
    if result.kind not in (CPU, MEMORY) or capacity.available is not None or capacity.search is not None:
        return True
    return any(measurement.source == PROBE_SOURCE for measurement in result.measurements)
