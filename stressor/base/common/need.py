"""What production needs, as one soak holds it.

A soak with `need: true` takes its levels from the requirements, and holds them all at once. Each load then reports a
`Delivery`. READY rests on those: a load that was only planned has shown nothing (I12).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire

NEED = "need"
"""The parameter that makes a soak the hold of the need."""
MIN_HOLD_S = 300.0
"""One window of Kubernetes' SLOs."""
MAX_LOADED_WORKERS = 60
"""Each gets two Jobs at once, which must all start within 40 s, and the Job controller keeps up with three a second."""

DEFAULT_PODS_PER_WORKER, DEFAULT_API_PER_S = 30, 20.0
"""Kubernetes' scalability tests run 30 pods on each node, and its SLOs assume up to 20 changes a second."""
DEFAULT_POD_STARTS_PER_S, DEFAULT_IN_USE = 0.2, "50%"
"""Our own choices. The share is of each worker's free CPU and memory."""

MIN_API_SHARE = 0.99
"""Of the reads and of the writes that were planned, as in the SLO. The other loads need MIN_DELIVERED_RATIO."""
START_LIMIT_S = 5.0
"""Kubernetes' SLO: 99% of pods start within this time."""


def holds_need(params: Mapping[str, object]) -> bool:
    return params.get(NEED) is True


class NeedLoad(StrEnum):
    """The loads of a hold, and the unit of their amounts."""

    PODS = "pods"
    """Pods on all workers together."""
    API = "api"
    """Requests a second to all servers together."""
    POD_STARTS = "pod-starts"
    """Pods a second on all workers together."""
    CPU = "cpu"
    """Cores on the smallest worker. A larger worker must deliver the same share of its own level."""
    MEMORY = "memory"
    """Bytes on each worker, likewise."""
    TRAFFIC = "traffic"
    """Workers on which the checks of DNS, the Service and the pod network all ran. They may have failed."""


@wire.names()
@dataclass(frozen=True, slots=True)
class Delivery:
    """One load of a hold. stressor tried `planned` of the `needed` amount, and 0 if it left the load out.

    `delivered` is None if the load did not report. `reason` says why either is less than was needed.
    `is_cluster_limit`: the cluster was that reason, and not stressor or its access.
    `is_sample`: a share of the workers held `planned` at the needed density, and stands for all.
    `is_generator_limit`: stressor cannot generate more than `planned`, however often it is run.
    """

    load: NeedLoad
    needed: float
    planned: float
    delivered: float | None
    reason: str = ""
    is_cluster_limit: bool = False
    is_sample: bool = False
    is_generator_limit: bool = False


@wire.names()
@dataclass(frozen=True, slots=True)
class PodStarts:
    """Of the `count` pods that were due during a hold, `late` took over START_LIMIT_S or never started."""

    count: int
    late: int
    median_s: float | None


@wire.names()
@dataclass(frozen=True, slots=True)
class RequiredPods:
    count: int
    cpu_millicores: int
    memory_bytes: int


@wire.names()
@dataclass(frozen=True, slots=True)
class NeedHold:
    """What one unbroken hold was asked for, and what it delivered on its `workers`.

    `pods` are the required ones, and empty for the default need. They ran without `lost_worker`, if that is set.
    `cpu_in_use` and `memory_in_use` are as in the requirements: a share such as "50%", or a quantity.
    `margin` says which safety margin ended the hold, and how far its load had risen. It is empty if none did.
    """

    workers: int
    deliveries: tuple[Delivery, ...]
    pods: tuple[RequiredPods, ...] = ()
    lost_worker: str = ""
    cpu_in_use: str = DEFAULT_IN_USE
    memory_in_use: str = DEFAULT_IN_USE
    starts: PodStarts | None = None
    margin: str = ""

    def get_delivery(self, load: NeedLoad) -> Delivery | None:
        return next((delivery for delivery in self.deliveries if delivery.load is load), None)
