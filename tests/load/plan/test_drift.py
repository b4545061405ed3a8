"""Every change to a plan's inputs is detected as drift, and nothing else is."""

from dataclasses import fields, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.model.hosts import Inventory, Route
from stressor.base.model.plans import Suite
from stressor.load.plan.drift import PlanInputs, detect_cluster_drift, detect_drift, detect_suite_drift
from tests.support.plan_inputs import INVENTORY, NODE, NODE3, NODE4, PHASE, PLAN_INPUTS, ROUTE, generate_changes

ALL_CHANGES = dict(generate_changes(PLAN_INPUTS))
CHANGED = {location: inputs for location, inputs in ALL_CHANGES.items() if not location.endswith(".agent_socket")}


def describe_drift(planned: PlanInputs, current: PlanInputs) -> list[str]:
    return [str(difference) for difference in detect_drift(planned, current)]


def with_host(**changed: object) -> PlanInputs:
    hosts = (replace(NODE3, **changed), NODE4)  # type: ignore[arg-type]
    return replace(PLAN_INPUTS, inventory=replace(INVENTORY, hosts=hosts))


def test_every_field_is_among_the_changes() -> None:
    field_names = {location.split(".")[1].split("+")[0].split("-")[0] for location in CHANGED}
    assert field_names == {field.name for field in fields(PlanInputs)}
    assert len(CHANGED) > 100


def test_another_agent_socket_is_no_drift() -> None:
    moved = [inputs for location, inputs in ALL_CHANGES.items() if location not in CHANGED]
    assert {detect_drift(PLAN_INPUTS, inputs) for inputs in moved} == {()}


@given(st.sampled_from([PLAN_INPUTS, *CHANGED.values()]))
def test_nothing_differs_from_itself(inputs: PlanInputs) -> None:
    assert detect_drift(inputs, inputs) == ()
    assert detect_drift(inputs, replace(inputs)) == ()


@pytest.mark.parametrize("location", CHANGED)
def test_each_change_is_detected_in_both_directions(location: str) -> None:
    forward, back = detect_drift(PLAN_INPUTS, CHANGED[location]), detect_drift(CHANGED[location], PLAN_INPUTS)
    assert forward
    assert back
    assert {difference.location for difference in forward} == {difference.location for difference in back}


@given(*(st.sampled_from(sorted(CHANGED)) for _ in range(2)))
def test_two_changes_never_cancel_out(first: str, other: str) -> None:
    if first != other:
        assert detect_drift(CHANGED[first], CHANGED[other])


def test_difference_is_described_in_one_line() -> None:
    moved = with_host(routes=(replace(ROUTE, address="10.0.0.4"),))
    assert describe_drift(PLAN_INPUTS, moved) == ["node3 address 10.0.0.3 -> 10.0.0.4"]
    assert describe_drift(PLAN_INPUTS, with_host(etcd_data_dir=None)) == ["node3 etcd_data_dir /var/lib/etcd -> (none)"]
    assert describe_drift(PLAN_INPUTS, with_host(roles=frozenset())) == ["node3 roles control_plane -> (empty)"]
    newer = replace(NODE, kubelet_version="v1.35.0")
    assert PLAN_INPUTS.cluster is not None
    cluster = replace(PLAN_INPUTS.cluster, nodes=(newer,))
    assert describe_drift(PLAN_INPUTS, replace(PLAN_INPUTS, cluster=cluster)) == [
        "cluster node cp3 kubelet_version v1.34.1 -> v1.35.0"
    ]


def test_hosts_are_matched_by_name() -> None:
    def with_hosts(*hosts: object) -> PlanInputs:
        return replace(PLAN_INPUTS, inventory=replace(INVENTORY, hosts=hosts))  # type: ignore[arg-type]

    assert describe_drift(PLAN_INPUTS, with_hosts(NODE4, NODE3)) == []
    assert describe_drift(PLAN_INPUTS, with_hosts(NODE4)) == ["node3 present -> absent"]
    assert describe_drift(with_hosts(NODE4), PLAN_INPUTS) == ["node3 absent -> present"]


def test_second_route_is_named_by_its_index() -> None:
    twice = with_host(routes=(ROUTE, Route("10.1.0.3")))
    assert describe_drift(PLAN_INPUTS, twice) == ["node3 routes 1 absent -> present"]
    moved = with_host(routes=(ROUTE, Route("10.1.0.4")))
    assert describe_drift(twice, moved) == ["node3 routes 1 address 10.1.0.3 -> 10.1.0.4"]


def test_source_path_change_is_not_drift() -> None:
    elsewhere = replace(INVENTORY, source_path="/copy.yaml")
    suite = replace(PLAN_INPUTS.suite, source_path="/copy.yaml")
    assert describe_drift(PLAN_INPUTS, replace(PLAN_INPUTS, inventory=elsewhere, suite=suite)) == []


def test_true_is_not_one() -> None:
    planned, current = (
        replace(PLAN_INPUTS, suite=Suite("s", 5.0, (replace(PHASE, params={"n": value}),))) for value in (1, True)
    )
    assert describe_drift(planned, current) == ["phase warm params n 1 -> true"]


def test_the_order_of_phases_counts() -> None:
    other = replace(PHASE, name="hot")
    planned, current = Suite("s", 5.0, (PHASE, other)), Suite("s", 5.0, (other, PHASE))
    assert [str(difference) for difference in detect_suite_drift(planned, current)] == [
        "suite phases order phase warm, phase hot -> phase hot, phase warm"
    ]


def test_i4_unknown_cluster_is_drift_only_if_it_was_recorded() -> None:
    without_cluster = replace(PLAN_INPUTS, cluster=None)
    assert describe_drift(PLAN_INPUTS, without_cluster) == ["cluster uid uid-c -> unknown"]
    assert describe_drift(without_cluster, PLAN_INPUTS) == []
    assert detect_cluster_drift(None, None) == ()


def test_every_inventory_field_is_compared() -> None:
    """The comparison walks the records, so it has no field list to keep up to date."""
    for field in fields(Inventory):
        if field.name != "source_path":
            assert any(location.startswith(f".inventory.{field.name}") for location in CHANGED)
