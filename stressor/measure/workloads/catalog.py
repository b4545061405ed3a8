"""The kinds of load. The soak is made of them, and `measure.registry` adds it."""

from importlib import import_module

from stressor.measure.workloads.base.workload import Workload

_PACKAGES = (
    "cpu",
    "disk",
    "isolation",
    "memory",
    "network",
    "control_plane",
    "api",
    "service_traffic",
    "api_distributed",
    "density",
    "pods_held",
    "pod_rate",
)

LOADS: tuple[Workload, ...] = tuple(
    import_module(f"stressor.measure.workloads.{name}.workload").WORKLOAD for name in _PACKAGES
)
