"""The phases that follow the hold of a need: a required network throughput, disk rate and burst, each at the need."""

import math

from stressor.access.config.schema import NodeSelectionEntry
from stressor.base.common.units import format_amount
from stressor.base.model.hosts import Inventory
from stressor.engine.controller.traits import LoadOrigin
from stressor.load.plan.placement import select_nodes
from stressor.measure.report.model import Requirements
from stressor.measure.workloads.base.need_params import MAX_BURST_PODS, MAX_RATE_MBPS, MIN_BURST_PODS

_MAX_BURST_WORKERS = 200
"""As in the hold."""
_MAX_STREAMS, _MBPS_PER_STREAM = 8, 100
"""iperf3 sends blocks of 128 KiB, so a slow stream misses its rate by a large share."""


def list_phases_after_hold(requirements: Requirements, inventory: Inventory) -> list[dict[str, object]]:
    """Return the phases as a phase file would write them. They are not validated yet."""
    phases = []
    if requirements.network_gbit_per_s is not None:
        phases.append(_build_network_phase(requirements.network_gbit_per_s))
    if requirements.disk_iops is not None:
        phases.append(_build_disk_phase(requirements.disk_iops))
    if requirements.burst_pods is not None:
        phases.append(_build_burst_phase(requirements.burst_pods, inventory))
    return phases


def describe_limits(requirements: Requirements, inventory: Inventory) -> list[str]:
    """Describe each need that is more than stressor can generate."""
    limits = []
    gbit_per_s = requirements.network_gbit_per_s
    if gbit_per_s is not None and _convert_to_mbps(gbit_per_s) > MAX_RATE_MBPS:
        needed, most = format_amount(gbit_per_s, "Gbit/s"), format_amount(MAX_RATE_MBPS / 1000, "Gbit/s")
        limits.append(f"{needed} between two pods are required, but stressor sends at most {most}")
    if count := requirements.burst_pods:
        workers, pods_per_worker = _spread_burst(count, inventory)
        if workers * pods_per_worker < count:
            most = f"{workers * pods_per_worker} ({MAX_BURST_PODS} on each worker)"
            limits.append(f"a burst of {count} pods is required, but stressor starts at most {most}")
    return limits


def _convert_to_mbps(gbit_per_s: float) -> int:
    return max(1, math.ceil(round(gbit_per_s * 1000, 6)))


def _build_network_phase(gbit_per_s: float) -> dict[str, object]:
    rate_mbps = min(_convert_to_mbps(gbit_per_s), MAX_RATE_MBPS)
    streams = min(math.ceil(rate_mbps / _MBPS_PER_STREAM), _MAX_STREAMS)
    return {
        "name": "need-network",
        "kind": "network",
        "optional": True,
        "placement": {"role": "worker", "count": 2, "avoid_etcd": True},
        "warm_up": "1s",
        "hold": "30s",
        "cool_down": "5s",
        "deadline": "90s",
        "objective": {"within": "1s", "share": "99%"},
        # No host path: the need is between pods, and that path needs no privileges.
        "params": {"path": "pod", "streams": streams, "rate_mbps": rate_mbps},
    }


def _build_disk_phase(iops: float) -> dict[str, object]:
    return {
        "name": "need-disk",
        "kind": "disk",
        "optional": True,
        "placement": {"role": "worker", "count": 1, "avoid_etcd": True},
        "hold": "60s",
        "cool_down": "5s",
        "deadline": "120s",
        "objective": {"within": "1s", "share": "99%"},
        # An emptyDir is where pods write, and it needs no preparation. Its storage is still compared with etcd's.
        "params": {"profile": "sync", "rate_iops": math.ceil(iops)},
    }


def _build_burst_phase(count: int, inventory: Inventory) -> dict[str, object]:
    workers, pods_per_worker = _spread_burst(count, inventory)
    return {
        "name": "need-burst",
        "kind": "density",
        "optional": True,
        "placement": {"role": "worker", "max_count": workers, "avoid_etcd": True},
        "hold": "20s",
        "cool_down": "20s",
        "deadline": "120s",
        "params": {"pods": pods_per_worker, "cpu_request": "10m"},
    }


def _spread_burst(count: int, inventory: Inventory) -> tuple[int, int]:
    """Return the number of workers, and the pods on each."""
    placement = NodeSelectionEntry(role="worker", max_count=_MAX_BURST_WORKERS, avoid_etcd=True)
    available = len(select_nodes(placement, inventory, (), LoadOrigin.PODS))
    pods_per_worker = max(MIN_BURST_PODS, math.ceil(count / max(1, available)))
    # Rounding up on every worker would start far more pods than are required.
    workers = min(max(1, available), math.ceil(count / pods_per_worker))
    return workers, min(pods_per_worker, MAX_BURST_PODS)
