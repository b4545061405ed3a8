"""`turns` in phase files, and its validation errors."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.config.phases import load_suite
from stressor.errors import ConfigError
from stressor.model import Host, Inventory, Phase, Role, Turns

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


def load(path: Path, text: str, inventory: Inventory | None = INVENTORY) -> Phase:
    path = path / "p.yaml"
    path.write_text(text)
    return load_suite(path, inventory=inventory).phases[0]


def test_each_node_gets_its_part_of_the_total(tmp_path: Path) -> None:
    assert load(tmp_path, GOOD).turns == Turns(6, 0, {"workers": 2})
    seeded = load(tmp_path, GOOD.replace("turns: 6", "turns: 6, seed: 12, count: 2"))
    assert seeded.turns == Turns(6, 12, {"workers": 3})
    named = load(tmp_path, GOOD.replace("role: control_plane", "nodes: [cp1, w1]"))
    assert named.turns == Turns(6, 0, {"workers": 3})
    assert load(tmp_path, GOOD.replace(", turns: 6", "")).turns is None


MOVED = GOOD.replace("turns: 6", "count: 1, turns: 6, move_leader: true")


def test_the_load_may_stay_while_the_leader_moves(tmp_path: Path) -> None:
    found = load(tmp_path, MOVED.replace("workers: 6", "workers: 5"))
    assert (found.nodes, found.turns) == (("cp1",), Turns(6, 0, {}, move_leader=True))
    assert load(tmp_path, MOVED, None).turns == Turns(6, 0, {}, move_leader=True)
    assert load(tmp_path, GOOD.replace("turns: 6", "turns: 6, move_leader: false")).turns == Turns(6, 0, {"workers": 2})


ALONE = replace(INVENTORY, hosts=(INVENTORY.hosts[0], *INVENTORY.hosts[3:]))


@pytest.mark.parametrize(
    ("old", "new", "told", "inventory"),
    [
        ("count: 1, ", "", "`move_leader` needs exactly 1 node, but the phase has 3", INVENTORY),
        ("control_plane", "worker", "`move_leader`: w1 has no etcd member", INVENTORY),
        ("turns", "turns", "`move_leader`: cp1 has the only etcd member", ALONE),
        ("turns: 6, ", "", "`move_leader` requires `turns`", INVENTORY),
        ("true", "1", "`move_leader` must be true or false", INVENTORY),
        ("turns: 6", "turns: 13", "`turns` is 13 (limit 12)", INVENTORY),
    ],
)
def test_what_keeps_the_leader_from_moving_is_told_with_its_line(
    tmp_path: Path, old: str, new: str, told: str, inventory: Inventory
) -> None:
    with pytest.raises(ConfigError) as error:
        load(tmp_path, MOVED.replace(old, new, 1), inventory)
    (found,) = error.value.mistakes
    assert found.startswith(f"{tmp_path}/p.yaml:5: {told}")


def test_without_an_inventory_nobody_knows_among_how_many(tmp_path: Path) -> None:
    assert load(tmp_path, GOOD, None).turns == Turns(6, 0, {})


@pytest.mark.parametrize(
    ("old", "new", "told"),
    [
        (
            "workers: 6",
            "workers: 4",
            "8: `workers`: 4 cannot be shared equally by 3 nodes: write 6",
        ),
        ("{workers: 6, load: 30%}", "{}", "5: `workers`: 1 cannot be shared equally by 3 nodes"),
        ("turns: 6", "turns: 0", "5: `turns` must be at least 1"),
        ("turns: 6", "turns: many", "5: `turns` must be a whole number"),
        ("turns: 6", "turns: 13", "5: `turns` is 13 (limit 12)"),
        (
            "turns: 6",
            "turns: 6, count: 1",
            "5: `turns` compares nodes: it needs at least 2, but the phase has 1",
        ),
        ("role: control_plane", "role: bystander", "5: cannot place load on role `bystander`"),
        ("turns: 6", "seed: 6", "5: `seed` requires `turns`"),
        (
            "kind: cpu",
            "kind: disk",
            "5: `turns`: load of kind `disk` cannot be split across nodes (supported:",
        ),
        (
            "    hold",
            "    steps: [{}]\n    hold",
            "6: `steps` cannot be used with `turns`",
        ),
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
def test_each_mistake_is_told_once_with_its_line(tmp_path: Path, old: str, new: str, told: str) -> None:
    text = GOOD.replace(old, new, 1)
    if "disk" in new:
        text = text.replace("{workers: 6, load: 30%}", "{}")
    if "count: 30" in new:
        text = text.replace("workers: 6", "workers: 30")
    with pytest.raises(ConfigError) as error:
        load(tmp_path, text)
    found = [line.removeprefix(f"{tmp_path}/p.yaml:") for line in error.value.mistakes]
    assert [line.startswith(told) for line in found] == [True], found
