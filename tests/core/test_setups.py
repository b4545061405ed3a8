"""Differences between two configuration snapshots."""

import json
from dataclasses import replace

import pytest

from stressor.core.setups import (
    CLUSTER,
    LONGEST,
    MOST_CHANGES,
    MOST_SETTINGS,
    SAME,
    UNSET,
    Altered,
    Group,
    Topic,
    Unrecorded,
    bounded,
    differences,
    settings_of,
    setup_of,
    written,
)


def group(topic: Topic, nodes: str, **values: str) -> Group:
    return Group(topic, tuple(nodes.split(" ")), tuple(sorted(values.items())))


NODES = group(Topic.NODE, "a b c", pods="110")


def test_a_change_is_told_once_for_all_nodes_that_have_it() -> None:
    old = (group(Topic.SYSCTL, "a c", x="1", y="1"), group(Topic.SYSCTL, "b", x="1", y="2"))
    new = (group(Topic.SYSCTL, "a", x="5", y="1"), group(Topic.SYSCTL, "b", x="5", y="2"))
    found = differences(old, (*new, group(Topic.SYSCTL, "c", x="1", y="1")))
    assert found == replace(SAME, changed=(Altered(Topic.SYSCTL, "x", "1", "5", ("a", "b"), 2),))
    assert differences(old, old) == SAME


def test_what_a_whole_list_lacks_was_not_set_and_comes_after_other_values() -> None:
    old, new = group(Topic.KUBELET, "a", z="1"), group(Topic.KUBELET, "a", gate="true", z="2")
    found = differences((old,), (new,)).changed
    assert [(one.name, one.before) for one in found] == [("z", "1"), ("gate", UNSET)]


@pytest.mark.parametrize(
    ("complete", "part", "nodes"),
    [
        (group(Topic.KUBELET, "a b", x="1"), (), ()),
        (group(Topic.IMAGES, CLUSTER, x="1"), (), ()),
        (group(Topic.KUBELET, "a b", x="1"), (group(Topic.KUBELET, "a", x="1"),), ("b",)),
        (group(Topic.SYSCTL, "a", x="1", y="1"), (group(Topic.SYSCTL, "a", x="1"),), ("a",)),
    ],
)
def test_i4_what_one_run_has_not_recorded_is_not_known_and_no_change(
    whole: Group, part: tuple[Group, ...], nodes: tuple[str, ...]
) -> None:
    expected = replace(SAME, not_known=(Unrecorded(whole.topic, nodes, len(nodes)),))
    assert differences((NODES, whole), (NODES, *part)) == expected
    assert differences((NODES, *part), (NODES, whole)) == expected


def test_a_new_node_counts_with_what_no_node_had_but_not_with_where_it_stands() -> None:
    old = (group(Topic.SYSCTL, "a", x="1", y="1"), group(Topic.HYPERVISOR, "a", on="h1"))
    new = (group(Topic.SYSCTL, "b", x="1", y="2"), group(Topic.HYPERVISOR, "b", on="h2"))
    changed = (Altered(Topic.SYSCTL, "y", "1", "2", ("b",), 1),)
    assert differences(old, new) == replace(SAME, changed=changed)


def test_2000_nodes_that_all_differ_are_bounded_in_record_and_difference() -> None:
    def setup(night: int) -> tuple[Group, ...]:
        usual = {f"setting{at}": "x" * 20 for at in range(50)}
        own = [group(Topic.KUBELET, f"n{at}", own=f"{at}", **usual) for at in range(1000)]
        many = group(Topic.KUBELET, " ".join(f"n{at}" for at in range(1000, 2000)), a=f"{night}")
        seats = (group(Topic.HYPERVISOR, f"n{at}", on=f"h{at + night}") for at in range(2000))
        return bounded((*own, many, *seats))

    assert len(json.dumps(written(setup(0)))) < 400_000
    found = differences(setup(0), setup(1))
    assert (found.changed[0].count, len(found.changed[0].nodes)) == (1000, 9)
    assert found.more == ((Topic.HYPERVISOR, 2000 - MOST_CHANGES),)


def test_long_values_are_cut_and_still_differ_and_too_many_are_not_known() -> None:
    found = settings_of({"a": "x" * 999 + "1", "b": "x" * 999 + "\ud800"})
    assert found is not None
    assert [len(value) for value in {value for _, value in found}] == [LONGEST, LONGEST]
    assert settings_of(dict.fromkeys(map(str, range(MOST_SETTINGS + 1)), "")) is None


@pytest.mark.parametrize(
    "damage",
    [{"topic": "later"}, {"on": [9, -1, "a", []]}, {"settings": {"x": 1}}, {"settings": None}],
)
def test_a_damaged_group_is_left_out(damage: dict[str, object]) -> None:
    data = json.loads(json.dumps(written((NODES,))))
    data["groups"] += [{**data["groups"][0], **damage}, 7]
    assert setup_of(data) == (NODES,)
    assert setup_of({"nodes": 1}) == setup_of(None) == ()
