"""Including phases from other files, and where their errors are reported."""

from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.plans import Suite
from stressor.load.plan.phase_file import load_suite

CPU = """\
suite: cpu
baseline: 9s
phases:
  - name: cpu
    kind: cpu
    placement: {nodes: [node1]}
    hold: 10s
    deadline: 60s
    params: {workers: 1, load: 50%}
  - name: more
    kind: cpu
    placement: {nodes: [node1]}
    hold: 20s
    deadline: 60s
"""
INVENTORY = Inventory("c", (Host("node1", (Route("10.0.0.1"),), frozenset({Role.WORKER})),))


def load_files(folder: Path, phases: str, cpu: str = CPU, inventory: Inventory | None = None) -> Suite:
    (folder / "cpu.yaml").write_text(cpu)
    (folder / "s.yaml").write_text(f"suite: s\nbaseline: 1s\nphases:\n{phases}")
    return load_suite(folder / "s.yaml", inventory=inventory)


def list_errors(folder: Path, phases: str, cpu: str = CPU, inventory: Inventory | None = None) -> list[str]:
    with pytest.raises(ConfigError) as raised:
        load_files(folder, phases, cpu, inventory)
    return [line.replace(f"{folder}/", "") for line in raised.value.problems]


def test_include_expands_to_all_phases_in_position(tmp_path: Path) -> None:
    inline_phase = "{name: own, kind: cpu, placement: {nodes: [node1]}, hold: 1s, deadline: 9s}"
    suite = load_files(tmp_path, f"  - {inline_phase}\n  - {{from: cpu.yaml}}\n")
    assert [phase.name for phase in suite.phases] == ["own", "cpu", "more"]
    assert suite.phases[1:] == load_suite(tmp_path / "cpu.yaml", inventory=None).phases
    assert (suite.name, suite.baseline_s) == ("s", 1.0)


def test_sibling_keys_replace_whole_keys(tmp_path: Path) -> None:
    item = "  - {from: cpu.yaml, phases: [cpu], name: again, hold: 5s, params: {workers: 2}}\n"
    (phase,) = load_files(tmp_path, item).phases
    assert (phase.name, phase.hold_s, phase.deadline_s) == ("again", 5.0, 60.0)
    assert phase.params == {"workers": 2}


@pytest.mark.parametrize(
    ("item", "expected"),
    [
        ("{from: cpuu.yaml}", "s.yaml:4: `from`: file cpuu.yaml not found (did you mean `cpu.ya"),
        ("{from: 7}", "s.yaml:4: `from` must be the name of a phase file"),
        ("{from: cpu.yaml, phases: [mor]}", "s.yaml:4: cpu.yaml has no phase `mor` (did you mean"),
        ("{from: cpu.yaml, phases: [cpu], hodl: 1s}", "s.yaml:4: unknown key `hodl` (did you mean"),
        ("{from: cpu.yaml, phases: [cpu], hold: 2}", "s.yaml:4: `hold`: `2` is not a duration"),
        ("{from: s.yaml}", "s.yaml:4: `from`: s.yaml would include itself"),
    ],
)
def test_error_in_the_include_points_to_the_suite(tmp_path: Path, item: str, expected: str) -> None:
    (only,) = list_errors(tmp_path, f"  - {item}\n")
    assert only.startswith(expected)


def test_error_in_included_file_names_both_files(tmp_path: Path) -> None:
    cpu = CPU.replace("[node1]", "[nod1]", 1).replace("hold: 20s", "hodl: 20s\n    hodl: 1s")
    errors = list_errors(tmp_path, "  - {from: cpu.yaml}\n  - 7\n", cpu, INVENTORY)
    assert errors == [
        "s.yaml:5: a phase must be a mapping of names to values",
        "cpu.yaml:6: unknown node `nod1` (did you mean `node1`?); included from s.yaml:4",
        "cpu.yaml:10: missing `hold`; included from s.yaml:4",
        "cpu.yaml:13: unknown key `hodl` (did you mean `hold`?); included from s.yaml:4",
        "cpu.yaml:14: duplicate key `hodl` (first on line 13)",
    ]


@pytest.mark.parametrize("cpu", ["suite: cpu\n", "suite: cpu\nphases: []\n", "[1]\n"])
def test_including_a_file_without_phases_is_an_error(tmp_path: Path, cpu: str) -> None:
    expected = ["cpu.yaml:1: has no `phases` to include"]
    assert list_errors(tmp_path, "  - {from: cpu.yaml}\n", cpu) == expected


def test_included_file_may_include_another_and_the_outermost_key_wins(tmp_path: Path) -> None:
    (tmp_path / "middle.yaml").write_text("suite: m\nphases:\n  - {from: cpu.yaml, hold: 5s, cool_down: 7s}\n")
    (phase,) = load_files(tmp_path, "  - {from: middle.yaml, phases: [more], hold: 3s}\n").phases
    assert (phase.name, phase.hold_s, phase.cool_down_s, phase.deadline_s) == ("more", 3.0, 7.0, 60.0)


def test_errors_in_nested_includes_name_the_file_that_has_them(tmp_path: Path) -> None:
    (tmp_path / "middle.yaml").write_text("suite: m\nphases:\n  - {from: cpu.yaml, hold: 5}\n  - {from: s.yaml}\n")
    errors = list_errors(tmp_path, "  - {from: middle.yaml}\n", CPU.replace("[node1]", "[nod1]", 1), INVENTORY)
    assert [error.partition(": ")[0] for error in errors] == ["cpu.yaml:6", "middle.yaml:3", "middle.yaml:4"]
    assert errors[0].endswith("included from s.yaml:4")
    assert "s.yaml would include itself" in errors[2]


def test_names_are_unique_over_all_files(tmp_path: Path) -> None:
    twice = "  - {from: cpu.yaml, phases: [cpu]}\n  - {from: cpu.yaml, phases: [cpu]}\n"
    assert list_errors(tmp_path, twice) == [
        "cpu.yaml:4: duplicate phase name `cpu` (first in cpu.yaml:4); included from s.yaml:5"
    ]


def test_needs_must_name_an_earlier_phase(tmp_path: Path) -> None:
    only = "{from: cpu.yaml, phases: [%s], needs: [%s]}"
    item = "  - {from: cpu.yaml, phases: [cpu]}\n"
    assert load_files(tmp_path, f"{item}  - {only % ('more', 'cpu')}\n").phases[1].needs == ("cpu",)
    for needed in ("more", "cpuu"):
        (error,) = list_errors(tmp_path, f"{item}  - {only % ('more', needed)}\n")
        assert error.startswith(f"s.yaml:5: no earlier phase is named `{needed}`")
    assert list_errors(tmp_path, f"{item}  - {{from: cpu.yaml, phases: [more], needs: cpu}}\n") == [
        "s.yaml:5: `needs` must be a list"
    ]
