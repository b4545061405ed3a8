"""Parsing Ceph's output. Partial output gives None."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from stressor.core.osds import Node, Osd, Placed, Pool, Take
from stressor.probes import ceph
from stressor.probes.ceph import Image, ImageDefaults

FIXTURES = Path(__file__).parent / "fixtures" / "ceph"


def text(name: str) -> str:
    return (FIXTURES / f"{name}.json").read_text()


def edited(name: str, edit: Callable[[Any], object]) -> str:
    found = json.loads(text(name))
    edit(found)
    return json.dumps(found)


PARSERS: dict[str, Callable[[str], object]] = {
    "fsid": ceph.fsid,
    "pools": ceph.pools,
    "rules": ceph.rules,
    "tree": ceph.tree,
    "pgs": ceph.placed,
    "osds": ceph.osds,
    "config": ceph.parse_cluster_defaults,
    "pool-config": ceph.parse_pool_defaults,
    "clone": lambda said: ceph.image(said, "volumes"),
}


def test_pools_and_the_rules_that_place_them() -> None:
    pools, rules = ceph.pools(text("pools")), ceph.rules(text("rules"))
    assert pools is not None
    assert rules is not None
    assert pools["bench"] == Pool(3, 2, 4)
    assert rules == {
        0: (Take("default"),),
        1: (Take("default", "hdd"),),
        2: (Take("default", "ssd"),),
        3: (Take("empty"),),
    }


@pytest.mark.parametrize("change", [{"tiers": [9]}, {"read_tier": 9}, {"tier_of": 9}])
def test_a_pool_with_a_cache_says_so(change: dict[str, object]) -> None:
    pools = ceph.pools(edited("pools", lambda found: found[0].update(change)))
    assert pools is not None
    assert [name for name, pool in pools.items() if pool.tiered] == ["vms"]


def test_the_tree_has_buckets_and_osds() -> None:
    tree = ceph.tree(text("tree"))
    assert tree is not None
    assert tree[-1] == Node("default", (-7, -5, -3))
    assert tree[4] == Node("osd.4", (), "ssd")


def test_placement_groups_are_counted_by_pool() -> None:
    placed = ceph.placed(text("pgs"))
    assert placed is not None
    assert placed[2] == Placed(4, frozenset({0, 1}))
    assert placed[3] == Placed(4, frozenset({2, 3, 4}))


def test_where_data_moves_to_counts_and_a_gap_does_not() -> None:
    def move(found: Any) -> None:
        found["pg_stats"][0] |= {"up": [0, 3], "acting": [0, 2147483647]}

    placed = ceph.placed(edited("pgs", move))
    assert placed is not None
    assert placed[1].osds == {0, 1, 3}


def test_i11_no_pool_is_complete_until_the_manager_is_ready() -> None:
    placed = ceph.placed(edited("pgs", lambda dump: dump.update(pg_ready=False)))
    assert placed[1] == Placed(4, frozenset({0, 1}), complete=False)
    assert not any(pool.complete for pool in placed.values())


def test_i11_a_group_without_osds_affects_only_its_pool() -> None:
    lost = {"up": [], "acting": [], "state": "unknown"}
    placed = ceph.placed(edited("pgs", lambda dump: dump["pg_stats"][0].update(lost)))
    assert placed[1] == Placed(4, frozenset({0, 1}), complete=False)
    assert placed[2].complete


@pytest.mark.parametrize("number", ["inf", "-inf", "nan", "-nan"])
def test_bare_non_finite_numbers_are_read(number: str) -> None:
    balance = f'"read_balance": {{"score_acting": {number}, "scores":[{number}]}}, "auid"'
    output = text("pools").replace('"auid"', balance).replace('"vms"', '"inf \\" nan"')
    pools = ceph.pools(output)
    assert pools['inf " nan'] == Pool(1, 1, 4)
    assert pools["bench"] == Pool(3, 2, 4)


def test_an_osd_has_its_machine_and_its_disks() -> None:
    osds = ceph.osds(text("osds"))
    assert osds is not None
    assert osds[4] == Osd("ceph3", frozenset({"INTEL_SSDPE2KX020T8_PHLJ0003"}))


def test_i4_one_device_without_an_id_makes_an_osds_disks_unknown() -> None:
    osds = ceph.osds(edited("osds", lambda found: found[0].update(devices="nvme1n1,sda")))
    assert osds is not None
    assert osds[0].disks == frozenset()


def test_a_disk_of_virtio_is_marked_as_made_up() -> None:
    """The hypervisor assigns its id."""
    made_up = {"devices": "vdd,vde", "device_ids": "vdd=e8d89e2f-ffc6-4988-9,vde=2926ff77-7491"}
    osds = ceph.osds(edited("osds", lambda found: found[0].update(made_up)))
    assert osds is not None
    assert osds[0].disks == {"virtio-e8d89e2f-ffc6-4988-9", "virtio-2926ff77-7491"}


def test_new_images_may_keep_their_data_elsewhere() -> None:
    assert ceph.parse_cluster_defaults(text("config")) == ImageDefaults(frozenset({"images-ec"}))
    assert ceph.parse_cluster_defaults("[]") == ImageDefaults()
    assert ceph.parse_cluster_defaults("{}") is None


def test_a_data_pool_that_is_set_on_a_pool_is_enforced() -> None:
    assert ceph.parse_pool_defaults(text("pool-config")) == ImageDefaults()
    output = edited("pool-config", lambda rows: rows[1].update(value="ec", source="pool"))
    assert ceph.parse_pool_defaults(output) == ImageDefaults(frozenset({"ec"}), enforced=True)
    assert ceph.parse_pool_defaults("[]") is None


def test_an_image_is_written_in_its_data_pool_and_reads_its_parent() -> None:
    parent = ("images", "c3f6c1b8-2d0f-4a52-9a3f-0f0c5d1e7a11")
    assert ceph.image(text("clone"), "volumes") == Image("volumes", parent)
    assert ceph.image(text("image"), "images") == Image("images-ec")


@pytest.mark.parametrize(
    "change",
    [
        {"parent": {"pool": "images", "image": "i", "pool_namespace": "tenant", "trash": False}},
        {"parent": {"pool": "images", "image": "i", "pool_namespace": "", "trash": True}},
        {"journal": "5e2c7a9f1b3d"},
        {"features": ["layering", "migrating"]},
    ],
)
def test_i4_an_image_that_also_stands_where_nobody_looks_says_so(change: object) -> None:
    """A parent's name may be ambiguous, and a journal may be in another pool."""
    found = ceph.image(edited("clone", lambda found: found.update(change)), "volumes")
    assert found is not None
    assert found.limitation


@pytest.mark.parametrize("name", PARSERS)
def test_i4_whatever_is_cut_or_of_another_shape_is_unknown(name: str) -> None:
    whole = text(name)
    assert PARSERS[name](whole) is not None
    for said in (
        "",
        "null",
        "3",
        "[3]",
        '"x"',
        '{"nodes": 1}',
        whole[: len(whole) // 2],
        "[" * 9999,
    ):
        assert PARSERS[name](said) is None, said[:20]
