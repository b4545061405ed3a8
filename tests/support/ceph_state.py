"""A small Ceph: `vms` and `rancher` share two disks, and `bench` is on the SSDs of two other machines."""

from dataclasses import replace

from stressor.safety.storage.isolation import CephPool, CephState, CrushNode, CrushTake, Osd, PoolPlacement

MACHINES = {0: "ceph1", 1: "ceph1", 2: "ceph2", 3: "ceph2", 4: "ceph3"}
CEPH = CephState(
    fsid="2a0e1996",
    pools={
        "vms": CephPool(1, 1, 4),
        "rancher": CephPool(2, 1, 4),
        "bench": CephPool(3, 2, 4),
        "images": CephPool(4, 0, 4),
    },
    rules={0: (CrushTake("default"),), 1: (CrushTake("default", "hdd"),), 2: (CrushTake("default", "ssd"),)},
    tree={
        -1: CrushNode("default", (-3, -5, -7)),
        -3: CrushNode("ceph1", (0, 1)),
        -5: CrushNode("ceph2", (2, 3)),
        -7: CrushNode("ceph3", (4,)),
        **{osd: CrushNode(f"osd.{osd}", (), "hdd" if osd < 2 else "ssd") for osd in MACHINES},
    },
    placements={
        1: PoolPlacement(4, frozenset({0, 1})),
        2: PoolPlacement(4, frozenset({0, 1})),
        3: PoolPlacement(4, frozenset({2, 4})),
        4: PoolPlacement(4, frozenset({0, 1})),
    },
    osds={osd: Osd(machine, frozenset({f"ST2000_{osd}"})) for osd, machine in MACHINES.items()},
)


def with_osd(number: int, osd: Osd) -> CephState:
    """Return the cluster with one OSD replaced."""
    return replace(CEPH, osds={**CEPH.osds, number: osd})
