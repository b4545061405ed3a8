"""A small Ceph: `vms` and `rancher` share two disks, and `bench` is on the SSDs of two other machines."""

from dataclasses import replace

from stressor.core.osds import Ceph, Node, Osd, Placed, Pool, Take

MACHINES = {0: "ceph1", 1: "ceph1", 2: "ceph2", 3: "ceph2", 4: "ceph3"}
CEPH = Ceph(
    fsid="2a0e1996",
    pools={
        "vms": Pool(1, 1, 4),
        "rancher": Pool(2, 1, 4),
        "bench": Pool(3, 2, 4),
        "images": Pool(4, 0, 4),
    },
    rules={0: (Take("default"),), 1: (Take("default", "hdd"),), 2: (Take("default", "ssd"),)},
    tree={
        -1: Node("default", (-3, -5, -7)),
        -3: Node("ceph1", (0, 1)),
        -5: Node("ceph2", (2, 3)),
        -7: Node("ceph3", (4,)),
        **{osd: Node(f"osd.{osd}", (), "hdd" if osd < 2 else "ssd") for osd in MACHINES},
    },
    placed={
        1: Placed(4, frozenset({0, 1})),
        2: Placed(4, frozenset({0, 1})),
        3: Placed(4, frozenset({2, 4})),
        4: Placed(4, frozenset({0, 1})),
    },
    osds={osd: Osd(machine, frozenset({f"ST2000_{osd}"})) for osd, machine in MACHINES.items()},
)


def with_osd(number: int, osd: Osd) -> Ceph:
    """Return the cluster with one OSD replaced."""
    return replace(CEPH, osds={**CEPH.osds, number: osd})
