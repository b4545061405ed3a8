"""Compute what pods request as the scheduler does (k8s.io/component-helpers 0.37, resource/helpers.go).

A pod that is being resized has three sizes: the one in its spec, the one that the kubelet has allocated, and the one
that it runs with. The largest counts, because the old size is held until the resize is done.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from stressor.base.common.units import parse_quantity

Fields = Mapping[str, Any]


def sum_pod_requests(pods: Sequence[Fields], resource: str) -> float | None:
    """Return None if a quantity cannot be parsed."""
    return _sum_or_none(_compute_pod_request(pod, resource) for pod in pods)


def _compute_pod_request(pod: Fields, resource: str) -> float | None:
    """Return the pod-level request if it is set, or else that of the containers. Overhead is always added."""
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    is_infeasible = any(
        (condition.get("type"), condition.get("reason")) == ("PodResizePending", "Infeasible")
        for condition in status.get("conditions") or ()
    )
    if resource in _get_requests(spec):
        sizes = _list_sizes(spec, status, is_infeasible)
        requested = _max_or_none(parse_quantity(size.get(resource, "0")) for size in sizes)
    else:
        requested = _compute_containers_request(spec, status, resource, is_infeasible)
    overhead = (spec.get("overhead") or {}).get(resource, "0")
    return _sum_or_none((requested, parse_quantity(overhead)))


def _compute_containers_request(spec: Fields, status: Fields, resource: str, is_infeasible: bool) -> float | None:
    statuses = {}
    for entry in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        statuses[entry.get("name")] = entry

    def sum_size(index: int) -> float | None:
        def get_request(container: Fields) -> float | None:
            sizes = _list_sizes(container, statuses.get(container.get("name"), {}), is_infeasible)
            return parse_quantity(sizes[index].get(resource, "0"))

        return _sum_containers(spec, get_request)

    return _max_or_none(sum_size(index) for index in range(3))


def _list_sizes(spec: Fields, status: Fields, is_infeasible: bool) -> tuple[Fields, Fields, Fields]:
    """Return the wanted, allocated and running requests of a pod or container. An infeasible resize never happens."""
    wanted = {} if is_infeasible else _get_requests(spec)
    allocated = status.get("allocatedResources") or wanted
    return wanted, allocated, _get_requests(status) or allocated


def _get_requests(holder: Fields) -> Fields:
    return (holder.get("resources") or {}).get("requests") or {}


def _sum_containers(spec: Fields, get_request: Callable[[Fields], float | None]) -> float | None:
    """Return the larger of containers plus sidecars, and the largest init container plus the sidecars before it."""
    sidecars: float | None = 0.0
    peaks = []
    for container in spec.get("initContainers") or ():
        with_sidecars = _sum_or_none((sidecars, get_request(container)))
        if container.get("restartPolicy") == "Always":
            sidecars = with_sidecars
        else:
            peaks.append(with_sidecars)
    running = _sum_or_none((sidecars, *map(get_request, spec.get("containers") or ())))
    return _max_or_none((*peaks, running))


def _sum_or_none(values: Iterable[float | None]) -> float | None:
    total = 0.0
    for value in values:
        if value is None:
            return None
        total += value
    return total


def _max_or_none(values: Iterable[float | None]) -> float | None:
    largest = 0.0
    for value in values:
        if value is None:
            return None
        largest = max(largest, value)
    return largest
