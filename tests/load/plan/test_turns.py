"""`turns` in phase files, and its validation errors."""

from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import BlockDesign, Phase
from stressor.load.plan.phase_file import load_suite

INVENTORY = Inventory(
    "c",
    tuple(Host(f"cp{n}", (), frozenset({Role.CONTROL_PLANE})) for n in (1, 2, 3))
    + tuple(Host(f"w{n}", (), frozenset({Role.WORKER})) for n in range(1, 40)),
)
GOOD = """\
suite: s
phases:
  - name: p
    kind: cpu
    placement: {role: control_plane, turns: 6}
    hold: 5s
    deadline: 60s
    params: {workers: 6, load: 30%}
"""


def load_phase(path: Path, text: str, inventory: Inventory | None = INVENTORY) -> Phase:
    path = path / "p.yaml"
    path.write_text(text)
    return load_suite(path, inventory=inventory).phases[0]


def test_load_is_split_equally_across_nodes(tmp_path: Path) -> None:
    assert load_phase(tmp_path, GOOD).turns == BlockDesign(6, 0, {"workers": 2})
    seeded = load_phase(tmp_path, GOOD.replace("turns: 6", "turns: 6, seed: 12, count: 2"))
    assert seeded.turns == BlockDesign(6, 12, {"workers": 3})
    named = load_phase(tmp_path, GOOD.replace("role: control_plane", "nodes: [cp1, w1]"))
    assert named.turns == BlockDesign(6, 0, {"workers": 3})
    assert load_phase(tmp_path, GOOD.replace(", turns: 6", "")).turns is None


@pytest.mark.parametrize(
    ("new", "expected"),
    [
        ("turns: 6, move_leader: true", "`move_leader` was removed: use `turns`"),
        ("spread: false", "`spread` requires `turns`"),
        ("turns: 13", "`turns` is 13 (limit 12)"),
    ],
)
def test_invalid_placement_is_reported_with_its_line(tmp_path: Path, new: str, expected: str) -> None:
    with pytest.raises(ConfigError) as error:
        load_phase(tmp_path, GOOD.replace("turns: 6", new, 1))
    (message,) = error.value.problems
    assert message.startswith(f"{tmp_path}/p.yaml:5: {expected}")


def test_load_is_not_split_without_an_inventory(tmp_path: Path) -> None:
    assert load_phase(tmp_path, GOOD, None).turns == BlockDesign(6, 0, {})


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("workers: 6", "workers: 4", "8: `workers`: 4 cannot be divided equally among 3 nodes: use 6"),
        ("{workers: 6, load: 30%}", "{}", "5: `workers`: 1 cannot be divided equally among 3 nodes"),
        ("turns: 6", "turns: 0", "5: `turns` must be at least 1"),
        ("turns: 6", "turns: many", "5: `turns` must be a whole number"),
        ("turns: 6", "turns: 13", "5: `turns` is 13 (limit 12)"),
        ("turns: 6", "turns: 6, count: 1", "5: `turns` compares nodes: it needs at least 2, but the phase has 1"),
        ("role: control_plane", "role: bystander", "5: cannot place load on role `bystander`"),
        ("turns: 6", "seed: 6", "5: `seed` requires `turns`"),
        ("kind: cpu", "kind: disk", "5: `turns`: load of kind `disk` cannot be split across nodes (supported:"),
        ("    hold", "    steps: [{}]\n    hold", "6: `steps` cannot be used with `turns`"),
        (
            "role: control_plane",
            "role: worker, count: 30",
            "5: `turns`: 6 blocks on 30 nodes are 372 steps (limit 200): choose fewer",
        ),
        (
            "deadline: 60s",
            "deadline: 1h",
            "5: `turns`: 6 blocks on 3 nodes are 48 steps, which may take 49h (limit 24h): shorten",
        ),
    ],
)
def test_each_error_is_reported_once_with_its_line(tmp_path: Path, old: str, new: str, expected: str) -> None:
    text = GOOD.replace(old, new, 1)
    if "disk" in new:
        text = text.replace("{workers: 6, load: 30%}", "{}")
    if "count: 30" in new:
        text = text.replace("workers: 6", "workers: 30")
    with pytest.raises(ConfigError) as error:
        load_phase(tmp_path, text)
    errors = [line.removeprefix(f"{tmp_path}/p.yaml:") for line in error.value.problems]
    assert [line.startswith(expected) for line in errors] == [True], errors


def test_load_that_is_never_spread_need_not_divide(tmp_path: Path) -> None:
    text = GOOD.replace("turns: 6", "turns: 2, spread: false").replace("workers: 6", "workers: 1")
    assert load_phase(tmp_path, text).turns == BlockDesign(2, 0, {}, spread=False)
