"""Differences between two configuration snapshots."""

import json
from dataclasses import replace

import pytest

from stressor.safety.cluster.config_snapshot import (
    CLUSTER_SCOPE,
    MAX_CHANGES,
    MAX_SETTINGS,
    MAX_TEXT_LENGTH,
    NO_CONFIG_CHANGES,
    UNSET,
    ConfigTopic,
    SettingChange,
    SettingsGroup,
    UnrecordedTopic,
    deserialize_snapshot,
    diff_snapshots,
    limit_snapshot_size,
    normalize_settings,
    serialize_snapshot,
)


def build_group(topic: ConfigTopic, nodes: str, **values: str) -> SettingsGroup:
    return SettingsGroup(topic, tuple(nodes.split(" ")), tuple(sorted(values.items())))


NODES = build_group(ConfigTopic.NODE, "a b c", pods="110")


def test_change_is_reported_once_for_all_affected_nodes() -> None:
    old = (build_group(ConfigTopic.SYSCTL, "a c", x="1", y="1"), build_group(ConfigTopic.SYSCTL, "b", x="1", y="2"))
    new = (build_group(ConfigTopic.SYSCTL, "a", x="5", y="1"), build_group(ConfigTopic.SYSCTL, "b", x="5", y="2"))
    diff = diff_snapshots(old, (*new, build_group(ConfigTopic.SYSCTL, "c", x="1", y="1")))
    assert diff == replace(
        NO_CONFIG_CHANGES, changed=(SettingChange(ConfigTopic.SYSCTL, "x", "1", "5", ("a", "b"), 2),)
    )
    assert diff_snapshots(old, old) == NO_CONFIG_CHANGES


def test_setting_missing_from_complete_topic_is_unset_and_sorted_last() -> None:
    old, new = build_group(ConfigTopic.KUBELET, "a", z="1"), build_group(ConfigTopic.KUBELET, "a", gate="true", z="2")
    diff = diff_snapshots((old,), (new,)).changed
    assert [(change.name, change.before) for change in diff] == [("z", "1"), ("gate", UNSET)]


@pytest.mark.parametrize(
    ("complete", "part", "nodes"),
    [
        (build_group(ConfigTopic.KUBELET, "a b", x="1"), (), ()),
        (build_group(ConfigTopic.IMAGES, CLUSTER_SCOPE, x="1"), (), ()),
        (build_group(ConfigTopic.KUBELET, "a b", x="1"), (build_group(ConfigTopic.KUBELET, "a", x="1"),), ("b",)),
        (build_group(ConfigTopic.SYSCTL, "a", x="1", y="1"), (build_group(ConfigTopic.SYSCTL, "a", x="1"),), ("a",)),
    ],
)
def test_i4_setting_recorded_by_one_run_only_is_unknown(
    complete: SettingsGroup, part: tuple[SettingsGroup, ...], nodes: tuple[str, ...]
) -> None:
    expected = replace(NO_CONFIG_CHANGES, unrecorded=(UnrecordedTopic(complete.topic, nodes, len(nodes)),))
    assert diff_snapshots((NODES, complete), (NODES, *part)) == expected
    assert diff_snapshots((NODES, *part), (NODES, complete)) == expected


def test_new_node_reports_new_values_but_not_its_hypervisor() -> None:
    old = (build_group(ConfigTopic.SYSCTL, "a", x="1", y="1"), build_group(ConfigTopic.HYPERVISOR, "a", on="h1"))
    new = (build_group(ConfigTopic.SYSCTL, "b", x="1", y="2"), build_group(ConfigTopic.HYPERVISOR, "b", on="h2"))
    changed = (SettingChange(ConfigTopic.SYSCTL, "y", "1", "2", ("b",), 1),)
    assert diff_snapshots(old, new) == replace(NO_CONFIG_CHANGES, changed=changed)


def test_snapshot_and_diff_of_2000_distinct_nodes_are_bounded() -> None:
    def build_snapshot(offset: int) -> tuple[SettingsGroup, ...]:
        usual = {f"setting{index}": "x" * 20 for index in range(50)}
        distinct = [build_group(ConfigTopic.KUBELET, f"n{index}", own=f"{index}", **usual) for index in range(1000)]
        many = build_group(ConfigTopic.KUBELET, " ".join(f"n{index}" for index in range(1000, 2000)), a=f"{offset}")
        hypervisors = (
            build_group(ConfigTopic.HYPERVISOR, f"n{index}", on=f"h{index + offset}") for index in range(2000)
        )
        return limit_snapshot_size((*distinct, many, *hypervisors))

    assert len(json.dumps(serialize_snapshot(build_snapshot(0)))) < 400_000
    diff = diff_snapshots(build_snapshot(0), build_snapshot(1))
    assert (diff.changed[0].count, len(diff.changed[0].nodes)) == (1000, 9)
    assert diff.omitted == ((ConfigTopic.HYPERVISOR, 2000 - MAX_CHANGES),)


def test_long_values_are_truncated_and_too_many_are_unknown() -> None:
    settings = normalize_settings({"a": "x" * 999 + "1", "b": "x" * 999 + "\ud800"})
    assert settings is not None
    assert [len(value) for value in {value for _, value in settings}] == [MAX_TEXT_LENGTH, MAX_TEXT_LENGTH]
    assert normalize_settings(dict.fromkeys(map(str, range(MAX_SETTINGS + 1)), "")) is None


@pytest.mark.parametrize(
    "damage", [{"topic": "later"}, {"on": [9, -1, "a", []]}, {"settings": {"x": 1}}, {"settings": None}]
)
def test_a_damaged_group_is_left_out(damage: dict[str, object]) -> None:
    data = json.loads(json.dumps(serialize_snapshot((NODES,))))
    data["groups"] += [{**data["groups"][0], **damage}, 7]
    assert deserialize_snapshot(data) == (NODES,)
    assert deserialize_snapshot({"nodes": 1}) == deserialize_snapshot(None) == ()
