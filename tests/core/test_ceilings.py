"""Pod capacity of a node, and its bottleneck."""

from dataclasses import replace

from stressor.core.ceilings import Ceiling, Free, ceiling

GIB = 1 << 30
FREE = Free(cpu_cores=2.7, memory_bytes=6.5 * GIB, pods=98, addresses=240)


def test_the_ceiling_of_field_report_003_is_cpu_requests() -> None:
    """A 4-core node with 1.3 cores requested fits 27 pods of 100m."""
    assert ceiling(FREE, 0.1, 16 << 20) == Ceiling(27, "CPU requests")


def test_each_of_the_four_can_bind() -> None:
    small = 0.001, 1 << 20
    assert ceiling(replace(FREE, memory_bytes=10.0 * GIB), 0.1, GIB) == Ceiling(10, "memory requests")
    assert ceiling(FREE, *small) == Ceiling(98, "the kubelet's pod limit")
    assert ceiling(replace(FREE, addresses=13), *small) == Ceiling(13, "the node's pod addresses")


def test_a_full_node_takes_none() -> None:
    assert ceiling(replace(FREE, cpu_cores=-0.2), 0.1, 1) == Ceiling(0, "CPU requests")


def test_i4_what_is_not_known_may_bind_earlier_and_is_named() -> None:
    found = ceiling(replace(FREE, cpu_cores=None), 0.1, GIB)
    assert found == Ceiling(6, "memory requests", ("CPU requests",))
    assert ceiling(Free(None, None, None), 0.1, GIB) is None
    # A CNI without per-node ranges does not make the result unknown.
    assert ceiling(replace(FREE, addresses=None), 0.1, 1) == Ceiling(27, "CPU requests")
