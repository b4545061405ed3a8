"""Plan files round-trip exactly, and anything else is rejected."""

import json
import stat
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from stressor.base.errors import ConfigError
from stressor.base.model.hosts import HealthCheck, Host, MetadataEntry, Role, Route
from stressor.base.model.plans import BlockDesign, Objective
from stressor.load.plan.drift import detect_drift
from stressor.load.plan.plan_file import (
    PlanFile,
    _compute_digest,
    _validate_inputs,
    is_plan_file,
    read_plan,
    write_plan,
)
from tests.support.plan_inputs import GATE, INVENTORY, PHASE, PLAN_INPUTS, generate_changes

PLAN = PlanFile(1_800_000_000.25, "/phases.yaml", "/inventory.yaml", ("warm",), 7200.0, PLAN_INPUTS)


def write_example(tmp_path: Path, plan: PlanFile = PLAN) -> Path:
    write_plan(tmp_path / "plan.json", plan)
    return tmp_path / "plan.json"


def write_edited(tmp_path: Path, change: Mapping[str, Any], *, sign: bool = True) -> Path:
    """Write a plan file with changed top-level values, and a matching digest if `sign` is set."""
    document = {**json.loads(write_example(tmp_path).read_text()), **change}
    signed = {k: v for k, v in document.items() if k not in ("stressor_plan", "sha256")}
    document |= {"sha256": _compute_digest(signed)} if sign else {}
    (tmp_path / "plan.json").write_text(json.dumps(document))
    return tmp_path / "plan.json"


def read_error(path: Path) -> str:
    with pytest.raises(ConfigError) as error:
        read_plan(path)
    (line,) = error.value.problems
    assert line.startswith(f"{path}: ")
    assert line.endswith("stressor plan PHASEFILE --out FILE`")
    return line


@pytest.mark.parametrize(
    "fields",
    [
        {"roles": frozenset({Role.ETCD})},
        {"no_etcd_reason": "none"},
        {"ceph_pools": ("vms",), "ceph_secondary_pools": ("images",)},
    ],
)
def test_optional_host_fields_are_kept(tmp_path, fields):
    hosts = (*INVENTORY.hosts, Host("extra", (Route("192.0.2.99"),), **fields))
    plan = replace(PLAN, inputs=replace(PLAN_INPUTS, inventory=replace(INVENTORY, hosts=hosts)))
    path = write_example(tmp_path, plan)
    assert read_plan(path) == plan


def test_labels_are_kept(tmp_path):
    inventory = replace(INVENTORY, object_metadata=(MetadataEntry("", "labels", "owner", "sre"),))
    plan = replace(PLAN, inputs=replace(PLAN_INPUTS, inventory=inventory))
    path = write_example(tmp_path, plan)
    assert read_plan(path) == plan


def test_plan_round_trips(tmp_path: Path) -> None:
    path = write_example(tmp_path)
    assert is_plan_file(path)
    assert read_plan(path) == PLAN
    assert detect_drift(PLAN.inputs, read_plan(path).inputs) == ()


@pytest.mark.slow
def test_every_field_round_trips(tmp_path: Path) -> None:
    """Includes floats that rounding would change, and a plan without cluster state."""
    others = {
        location: inputs
        for location, inputs in generate_changes(PLAN_INPUTS)
        # Exclude values of the wrong type and values that fail validation.
        if not location.endswith(("known_hosts+", "jumps+", "gates+", ".3.above", ".turns"))
        and not location.endswith(("levels+", "tolerations+", "parts+", "usable+", "unmeasured+", "excluded_nodes+"))
        and not location.endswith((".ramp", ".ramp_range", ".extension", ".objective", ".node_choice"))
        and not location.endswith(("object_metadata+", "health_checks+"))
        and not list(_validate_inputs(inputs))
    }
    assert len(others) > 80
    strict = replace(PHASE, objective=Objective(0.1 + 0.2, 0.999))
    others["objective"] = replace(PLAN_INPUTS, suite=replace(PLAN_INPUTS.suite, phases=(strict,)))
    check = HealthCheck("shop", "https://shop.example/ready", 0.1 + 0.2, "/ca.pem", "/token", uses_proxy=True)
    others["health check"] = replace(PLAN_INPUTS, inventory=replace(INVENTORY, health_checks=(check,)))
    plain = replace(PLAN_INPUTS, election_timeout_s=0.1 + 0.2, cluster=None)
    for location, inputs in {**others, "plain": plain}.items():
        write_plan(tmp_path / "plan.json", replace(PLAN, inputs=inputs), force=True)
        assert read_plan(tmp_path / "plan.json").inputs == inputs, location


def test_read_only_mappings_of_a_phase_file_are_written(tmp_path: Path) -> None:
    phase = replace(PHASE, params=frozendict({"workers": 1}), steps=(frozendict(),))
    suite = replace(PLAN_INPUTS.suite, phases=(phase,))
    path = write_example(tmp_path, replace(PLAN, inputs=replace(PLAN_INPUTS, suite=suite)))
    assert read_plan(path).inputs.suite.phases[0].params == {"workers": 1}


def test_turns_round_trip(tmp_path: Path) -> None:
    turns = BlockDesign(2, 9, {"workers": 1})
    phase = replace(PHASE, nodes=("node3", "node4"), steps=({},), params={"workers": 2}, turns=turns)
    suite = replace(PLAN_INPUTS.suite, phases=(phase,))
    path = write_example(tmp_path, replace(PLAN, inputs=replace(PLAN_INPUTS, suite=suite)))
    assert read_plan(path).inputs.suite.phases[0] == phase


def test_file_mode_is_0600(tmp_path: Path) -> None:
    path = write_example(tmp_path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert [entry.name for entry in tmp_path.iterdir()] == ["plan.json"]


def test_a_file_that_exists_is_replaced_by_force_only(tmp_path: Path) -> None:
    path = tmp_path / "plan.json"
    write_plan(path, replace(PLAN, phases=("kept",)))
    with pytest.raises(ConfigError, match=r"already exists: choose another path, or use --force"):
        write_plan(path, PLAN)
    assert read_plan(path).phases == ("kept",)
    write_plan(path, PLAN, force=True)
    assert read_plan(path) == PLAN
    assert [entry.name for entry in tmp_path.iterdir()] == ["plan.json"]


@pytest.mark.parametrize("text", ["suite: s\n", "", '{"schema_version": 1, "plan": {}}'])
def test_force_replaces_plans_only(tmp_path: Path, text: str) -> None:
    path = tmp_path / "phases.yaml"
    path.write_text(text)
    with pytest.raises(ConfigError, match="not a plan file"):
        write_plan(path, PLAN, force=True)
    assert path.read_text() == text


def test_write_failure_is_a_config_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be written"):
        write_plan(tmp_path / "nowhere" / "plan.json", PLAN)


def test_truncated_file_is_refused(tmp_path: Path) -> None:
    path = write_example(tmp_path)
    whole = path.read_bytes()
    for length in (30, 200, len(whole) // 2, len(whole) - 3):
        path.write_bytes(whole[:length])
        assert is_plan_file(path)
        assert "damaged plan file" in read_error(path)


def test_an_edited_value_is_refused(tmp_path: Path) -> None:
    path = write_edited(tmp_path, {"max_duration_s": 1.0}, sign=False)
    assert "does not match its sha256" in read_error(path)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"max_duration_s": "2h"}, "max_duration_s"),
        ({"added": 1}, "unknown or missing keys"),
        ({"footing": {}}, "footing.stressor_version"),
        ({"phases": "warm"}, "phases"),
    ],
)
def test_a_file_of_another_shape_is_refused(tmp_path: Path, change: Mapping[str, object], expected: str) -> None:
    assert expected in read_error(write_edited(tmp_path, change))


def test_missing_nested_key_is_refused(tmp_path: Path) -> None:
    inputs = json.loads(write_example(tmp_path).read_text())["footing"]
    (tmp_path / "plan.json").unlink()
    del inputs["inventory"]["disposable"]
    assert "unknown or missing keys" in read_error(write_edited(tmp_path, {"footing": inputs}))


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"nodes": ("mgmt",)}, "cannot place load on `mgmt`: not a control-plane or worker host"),
        ({"nodes": ("elsewhere",)}, "cannot place load on `elsewhere`"),
        ({"nodes": ()}, "its node list is empty"),
        ({"nodes": ("node4", "node4")}, "has duplicates"),
        ({"deadline_s": 90000.0}, "above 24h"),
        ({"deadline_s": 10.5}, "`deadline` is shorter than warm_up + hold"),
        ({"hold_s": 0.0}, "`hold` is 0"),
        ({"cool_down_s": -1.0}, "below 0"),
        ({"kind": "quake"}, "unknown kind `quake`"),
        ({"params": {"workers": 5000}}, "`workers` must be 1 to 1024"),
        ({"turns": BlockDesign(2, 0, {"workers": 1})}, "it needs at least 2, but the phase has 1"),
        (
            {"nodes": ("node3", "node4"), "turns": BlockDesign(2, 0, {"workers": 2})},
            "`workers`: 1 cannot be divided equally among 2 nodes: use 2",
        ),
        (
            {"nodes": ("node3", "node4"), "params": {"workers": 4}, "turns": BlockDesign(2, 0, {"workers": 4})},
            "its nodes do not share the load equally",
        ),
        ({"gates": (replace(GATE, signal="nobody_s"),)}, "unknown signal `nobody_s`"),
    ],
)
def test_plan_that_breaks_phase_file_rules_is_refused(tmp_path: Path, change: Mapping[str, Any], expected: str) -> None:
    phase = replace(PHASE, steps=({},), **change)
    mgmt = Host("mgmt", (Route("10.0.0.8"),), frozenset({Role.BYSTANDER}))
    inputs = replace(
        PLAN_INPUTS,
        inventory=replace(INVENTORY, hosts=(*INVENTORY.hosts, mgmt)),
        suite=replace(PLAN_INPUTS.suite, phases=(phase,)),
    )
    assert expected in read_error(write_example(tmp_path, replace(PLAN, inputs=inputs)))


def test_duplicate_key_and_nan_are_refused(tmp_path: Path) -> None:
    path = write_example(tmp_path)
    whole = path.read_text()
    path.write_text(whole.replace('"phases": [', '"phases": [], "phases": [', 1))
    assert "not JSON" in read_error(path)
    path.write_text(whole.replace("7200.0", "NaN"))
    assert "not JSON" in read_error(path)


def test_phase_files_and_json_output_are_not_plan_files(tmp_path: Path) -> None:
    path = tmp_path / "some"
    for text in ("suite: s\nphases: []\n", '{"suite": "s", "phases": []}', "", "stressor_plan: 1\n"):
        path.write_text(text)
        assert not is_plan_file(path)
    path.write_text('{"schema_version": 1, "plan": {}}')
    with pytest.raises(ConfigError, match=r"the output of `stressor plan -o json`, not a plan file"):
        is_plan_file(path)


def test_plan_with_sorted_keys_is_recognized(tmp_path: Path) -> None:
    path = write_example(tmp_path)
    path.write_text(json.dumps(json.loads(path.read_text()), sort_keys=True))
    assert is_plan_file(path)
    assert read_plan(path) == PLAN
