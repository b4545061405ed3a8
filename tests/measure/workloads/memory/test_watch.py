"""Which readings end a memory ramp, which leave its step unknown, and which are none of its business."""

import pytest

from stressor.access.kube.model import EventFacts
from stressor.measure.workloads.base.host_memory import CollectionPoint, HostMemory
from stressor.measure.workloads.memory.watch import MemoryWatch

BEFORE, HELD, AFTER = CollectionPoint
OLD_KILL = "node postgres[3]"
HEALTHY = HostMemory(oom_kills=1, killed=(OLD_KILL,))
NO_PRESSURE = {"n1": False, "unloaded": True}
HOSTS_BY_NODE = {"ip-10-0-0-1": "n1"}


def build_eviction(name, node, resource="memory"):
    return EventFacts(name, "Evicted", "Pod", "shop", name, f"The node was low on resource: {resource}.", node=node)


def add_readings(watch, when, memory=HEALTHY, pressure=NO_PRESSURE, events=()):
    watch.add_host_memory(when, "n1", memory)
    watch.add_memory_pressure(when, pressure)
    if events is not None:
        watch.add_events(when, (build_eviction("old", "ip-10-0-0-1"), *events), HOSTS_BY_NODE)
    return watch


def add_kills(count, *victims):
    return HostMemory(oom_kills=1 + count, killed=(OLD_KILL, *victims))


@pytest.mark.parametrize(
    ("readings", "faults", "unknowns"),
    [
        ({}, (), ()),
        ({"memory": add_kills(1, "own java[7]")}, (), ()),
        ({"memory": add_kills(3, "own java[7]", "own sh[6]", "own java[7]")}, (), ()),
        ({"events": [build_eviction("web", "unloaded"), build_eviction("db", "ip-10-0-0-1", "pids")]}, (), ()),
        ({"memory": add_kills(1, "node java[7]")}, ("n1 ran out of memory, and the kernel killed java[7]",), ()),
        ({"events": [build_eviction("web", "ip-10-0-0-1")]}, ("pod shop/web was evicted from n1",), ()),
        ({"events": [build_eviction("web", "")]}, ("pod shop/web was evicted from an unknown node",), ()),
        ({"pressure": {"n1": True}}, ("n1 is under MemoryPressure",), ()),
        ({"memory": add_kills(2, "own java[7]")}, (), ("the kernel log of n1 lacks 1 of 2 OOM kills",)),
        ({"memory": HostMemory()}, (), ("the OOM kills on n1 could not be read",)),
        ({"memory": HostMemory(oom_kills=0)}, (), ("the OOM kills on n1 could not be read",)),
        ({"pressure": {"n1": None}}, (), ("the API did not show whether n1 is under MemoryPressure",)),
        ({"events": None}, (), ("the API did not list the evictions",)),
    ],
)
def test_readings_after_a_step(readings, faults, unknowns):
    watch = add_readings(add_readings(MemoryWatch(("n1",)), BEFORE), AFTER, **readings)
    assert (watch.list_faults(), watch.list_unknowns()) == (faults, unknowns)


def test_fault_between_two_steps_is_found():
    watch = add_readings(add_readings(MemoryWatch(("n1",)), BEFORE), AFTER)
    watch.begin_step()
    assert len(watch.list_unknowns()) == 3
    add_readings(watch, BEFORE, add_kills(1, "node java[7]"), events=[build_eviction("web", "ip-10-0-0-1")])
    assert len(watch.list_faults()) == 2


def test_i4_reading_under_load_is_no_baseline():
    watch = add_readings(add_readings(MemoryWatch(("n1",)), HELD), AFTER)
    assert watch.list_unknowns() == ("the OOM kills on n1 could not be read", "the API did not list the evictions")


def test_old_kill_is_no_fault_if_the_first_reading_missed_the_log():
    watch = add_readings(add_readings(MemoryWatch(("n1",)), BEFORE, HostMemory(oom_kills=1)), AFTER)
    assert (watch.list_faults(), watch.list_unknowns()) == ((), ())
