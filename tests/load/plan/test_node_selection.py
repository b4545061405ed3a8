"""Which hosts a `placement` selects, and what happens when there are too few."""

from dataclasses import replace

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import load_plan_source


def make_host(name, *roles):
    return Host(name, (Route("10.0.0.1"),), frozenset(roles))


CP1, CP2 = (make_host(name, Role.CONTROL_PLANE, Role.WORKER) for name in ("cp1", "cp2"))
W1, W2 = (make_host(name, Role.WORKER) for name in ("w1", "w2"))
MIXED = (CP1, W1, CP2, W2)


def write_suite(tmp_path, **placements):
    lines = [
        f"  - {{name: {name}, kind: cpu, hold: 5s, deadline: 30s, placement: {{{placement}}}}}\n"
        for name, placement in placements.items()
    ]
    path = tmp_path / "p.yaml"
    path.write_text("suite: s\nphases:\n" + "".join(lines))
    return path


@pytest.mark.parametrize(
    ("hosts", "keys", "expected"),
    [
        (MIXED, "", "cp1 w1 cp2 w2"),
        (MIXED, "count: 2", "cp1 w1"),
        (MIXED, "count: 2, avoid_etcd: false", "cp1 w1"),
        (MIXED, "count: 1, avoid_etcd: true", "w1"),
        (MIXED, "count: 3, avoid_etcd: true", "w1 w2 cp1"),
        (MIXED, "avoid_etcd: true", "w1 w2"),
        ((CP1, CP2), "avoid_etcd: true", "cp1 cp2"),
        (MIXED, "max_count: 3", "cp1 w1 cp2"),
        ((W1,), "max_count: 3", "w1"),
        (MIXED, "max_count: 3, avoid_etcd: true", "w1 w2"),
        (MIXED, "max_count: 1, avoid_etcd: true", "w1"),
        ((CP1, CP2), "max_count: 1, avoid_etcd: true", "cp1"),
        ((replace(W1, etcd_data_dir="/var/lib/etcd"), W2), "avoid_etcd: true", "w2"),
        ((replace(W1, etcd_metrics_url="http://10.0.0.1:2381"), W2), "avoid_etcd: true", "w2"),
    ],
)
def test_role_selects_hosts(tmp_path, hosts, keys, expected):
    path = write_suite(tmp_path, a=f"role: worker, {keys}")
    (phase,) = load_suite(path, inventory=Inventory("c", hosts)).phases
    assert phase.nodes == tuple(expected.split())


@pytest.mark.parametrize(
    ("placement", "message"),
    [
        ("nodes: [w1], avoid_etcd: true", "`avoid_etcd` requires `role` and cannot be used with `nodes`"),
        ("nodes: [w1], max_count: 1", "`max_count` requires `role` and cannot be used with `nodes`"),
        ("role: worker, count: 1, max_count: 2", "or `max_count` (up to N hosts), not both"),
        ("role: worker, max_count: 0", "`max_count` must be at least 1"),
        ("role: worker, avoid_etcd: 1", "`avoid_etcd` must be true or false"),
        ("role: control_plane, max_count: 2", "add hosts to the inventory's `control_plane` group"),
    ],
)
def test_invalid_placement_is_refused_with_its_line(tmp_path, placement, message):
    path = write_suite(tmp_path, a=placement)
    with pytest.raises(ConfigError) as raised:
        load_suite(path, inventory=Inventory("c", (W1,)))
    (error,) = raised.value.problems
    assert error.startswith(f"{path}:3: ")
    assert error.endswith(message)


def test_remedy_for_too_few_hosts_names_the_phases_that_can_run(tmp_path):
    one_worker, two_workers = "role: worker", "role: worker, count: 2"
    path = write_suite(tmp_path, a=one_worker, b=two_workers, c=two_workers, d=one_worker)
    with pytest.raises(ConfigError) as raised:
        load_suite(path, inventory=Inventory("c", (W1,)))
    assert [error.rpartition(", or ")[2] for error in raised.value.problems] == [
        "leave the phase out with --phases a,d"
    ] * 2


@pytest.mark.parametrize("placement", ["role: worker, count: 9", "role: worker, count: 9, turns: 2", "nodes: [absent]"])
def test_phase_left_out_needs_no_hosts(tmp_path, placement):
    path = write_suite(tmp_path, a="role: worker, count: 1", b=placement)
    options = RunOptions(inventory="inventories/example.yaml", image="load:1", phases="a")
    env = {"HOME": str(tmp_path)}
    assert [step.phase for step in load_plan_source(path, options, env).plan.steps] == ["a"]
    with pytest.raises(ConfigError):
        load_plan_source(path, replace(options, phases="b"), env)
