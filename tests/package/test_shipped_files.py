"""The phase files and the example inventory that ship with stressor are valid."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.config.values import CLUSTER_VARIABLES
from stressor.access.inventory.routes import ALL_HOST_VARIABLES
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.engine.controller import schedule
from stressor.load.plan.levels import resolve_levels
from stressor.load.plan.phase_file import load_suite
from tests.support.inventories import load_inventory
from tests.support.paths import ROOT
from tests.support.pulses import plan_pulse_rounds

LAB = Inventory(
    "lab",
    tuple(Host(f"node{n}", (Route(f"10.0.0.{n}"),), frozenset({Role.CONTROL_PLANE, Role.WORKER})) for n in (1, 2, 3)),
)

AROUND_STEP_S = 10.0
"""Time for Jobs to start and for hosts to be proven clean. The simulator draws up to 7 s."""


@pytest.mark.parametrize(
    ("name", "phases"),
    [
        ("demo-cpu", ["cpu"]),
        ("demo-disk", ["disk"]),
        ("demo", ["cpu", "disk"]),
        ("disk", ["fsync", "pods"]),
        ("isolation", ["pulses"]),
        ("network", ["network"]),
        ("control-plane", ["api-requests", "etcd-writes"]),
        ("cpu", ["cpu-ramp"]),
        ("cpu-placement", ["cpu-placement"]),
        ("memory", ["memory"]),
        ("api", ["api-ramp"]),
        ("density", ["density"]),
        ("psi-containers", ["containers"]),
        ("soak", ["soak"]),
        ("soak-full", ["soak"]),
        ("storage-bound", ["cpu-ramp", "memory", "fsync", "network", "etcd-writes", "density"]),
    ],
)
def test_the_files_load_on_the_lab(name: str, phases: list[str]) -> None:
    suite = load_suite(ROOT / "phases" / f"{name}.yaml", inventory=LAB)
    assert suite.name == name
    assert [phase.name for phase in suite.phases] == phases


@pytest.mark.parametrize(("name", "minutes"), [("smoke", 3), ("staging-full", 60)])
def test_a_suite_takes_no_longer_than_it_says(name: str, minutes: int) -> None:
    """Uses the planned durations, plus time to start and prove each step. A search counts as one step."""
    suite = load_suite(ROOT / "phases" / f"{name}.yaml", inventory=LAB)
    assert suite.name == name
    resolved = replace(suite, phases=tuple(resolve_levels(phase, {}) for phase in suite.phases))
    planned = schedule.build_plan(resolved, LAB, run="r", image="i", signals=(), safety_gates=())
    spans_s = (s.warm_up_s + s.hold_s + s.cool_down_s + AROUND_STEP_S for s in planned.steps if not s.is_spare)
    assert suite.baseline_s + sum(spans_s) <= 60 * minutes


def test_a_burst_of_pods_needs_a_deadline_that_waits_for_the_last(tmp_path: Path) -> None:
    short = tmp_path / "p.yaml"
    written = (ROOT / "phases" / "density.yaml").read_text()
    short.write_text(written.replace("deadline: 120s", "deadline: 82s"))
    with pytest.raises(ConfigError, match=r"warm_up \+ hold \+ 75s for late pods = 95s"):
        load_suite(short, inventory=LAB)


def test_isolation_arms_follow_the_seeded_random_order() -> None:
    (phase,) = load_suite(ROOT / "phases" / "isolation.yaml", inventory=LAB).phases
    drawn = [str(arm) for arms in plan_pulse_rounds(7) for arm in arms]
    assert [step["arm"] for step in phase.steps] == drawn


def test_no_phase_file_is_left_untested() -> None:
    shipped = {path.stem for path in (ROOT / "phases").glob("*.yaml")}
    assert {"demo", "demo-cpu", "demo-disk"} <= shipped
    for path in (ROOT / "phases").glob("*.yaml"):
        assert load_suite(path, inventory=None).phases


def test_example_inventory_loads() -> None:
    inventory = load_inventory(ROOT / "inventories" / "example.yaml")
    assert [len(inventory.list_hosts_with_role(role)) for role in Role] == [3, 2, 1, 0]
    assert not inventory.disposable


@pytest.mark.parametrize("name", [*ALL_HOST_VARIABLES, *CLUSTER_VARIABLES])
def test_every_inventory_variable_is_documented(name: str) -> None:
    page = (ROOT / "docs" / "reference" / "inventory.md").read_text()
    first_cells = [line.split("|")[1] for line in page.splitlines() if line.startswith("| `")]
    assert any(f"`{name}`" in cell for cell in first_cells)
