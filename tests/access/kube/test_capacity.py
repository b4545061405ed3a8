"""Pod capacity of a node, and its bottleneck."""

from dataclasses import replace

from stressor.access.kube.capacity import FreeResources, PodCapacity, compute_pod_capacity

GIB = 1 << 30
FREE = FreeResources(cpu_cores=2.7, memory_bytes=6.5 * GIB, pods=98, addresses=240)


def test_cpu_requests_limit_pods_on_a_small_node() -> None:
    """A 4-core node with 1.3 cores requested fits 27 pods of 100m."""
    assert compute_pod_capacity(FREE, 0.1, 16 << 20) == PodCapacity(27, "CPU requests")


def test_each_resource_can_be_the_bottleneck() -> None:
    small = 0.001, 1 << 20
    assert compute_pod_capacity(replace(FREE, memory_bytes=10.0 * GIB), 0.1, GIB) == PodCapacity(10, "memory requests")
    assert compute_pod_capacity(FREE, *small) == PodCapacity(98, "the kubelet's pod limit")
    assert compute_pod_capacity(replace(FREE, addresses=13), *small) == PodCapacity(13, "the node's pod addresses")


def test_full_node_fits_no_pods() -> None:
    assert compute_pod_capacity(replace(FREE, cpu_cores=-0.2), 0.1, 1) == PodCapacity(0, "CPU requests")


def test_i4_unknown_resources_are_listed() -> None:
    capacity = compute_pod_capacity(replace(FREE, cpu_cores=None), 0.1, GIB)
    assert capacity == PodCapacity(6, "memory requests", ("CPU requests",))
    assert compute_pod_capacity(FreeResources(None, None, None), 0.1, GIB) is None
    # A CNI without per-node ranges does not make the result unknown.
    assert compute_pod_capacity(replace(FREE, addresses=None), 0.1, 1) == PodCapacity(27, "CPU requests")
