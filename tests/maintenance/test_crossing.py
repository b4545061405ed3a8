"""A crossover from random assignment to analysis, on simulated hosts with a known effect."""

import json
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from stressor.cli.psi_crossover import design_of, experiment_of, keep
from stressor.cli.psi_options import Crossed
from stressor.core.periods import blocks_needed, dealt, reboots
from stressor.engine.maintenance.course import Halted
from stressor.engine.maintenance.crossover import Crossing
from stressor.errors import ConfigError
from stressor.model import Host
from stressor.probes.outcomes import cpu_busy_ratio, sched_pipe
from stressor.remote.base import CommandOutcome, Completed
from stressor.report.maintenance import crossed, lot
from tests.maintenance.world import W1, W2, World, printed

ASKED = Crossed(None, None, washout_s=60.0, hold_s=60.0, loops=10**6, probes=(), repeats=2)


def crossing(world: World, folder: Path, blocks: int | None = None) -> Crossing:
    """PSI costs 0.35 µs, w2 is a slower machine, and both slow down over time."""

    def perf(host: Host) -> CommandOutcome:
        if "perf" in world.failing:
            return Completed(127, b"", b"perf: not found", 0.0)
        world.after.get("perf", tuple)()
        own = 0.35 * bool(world.boots[host.name].psi) + 2 * (host is W2)
        return printed(f"{5 + own + world.at_s / 1000}\n")

    def run(hosts: Sequence[Host], commands: Sequence[object]) -> list[dict[Host, CommandOutcome]]:
        return [{host: perf(host) for host in hosts} for _ in commands]

    design = design_of(["w1", "w2"], replace(ASKED, blocks=blocks), 1)
    found = {host: world.boots[host.name] for host in (W1, W2)}
    return Crossing(design, found, world.rolling(), run, partial(keep, folder))


def test_the_effect_is_told_from_host_and_time_and_hosts_are_as_they_were(tmp_path: Path) -> None:
    world = World()
    (one := crossing(world, tmp_path)).run()
    ending = crossed({n: experiment_of(tmp_path / f"{n}.csv") for n in one.design.outcomes})
    found = json.loads(ending.as_json())["outcomes"]
    assert found["sched_pipe_us"]["effects"]["treatment"]["value"] == pytest.approx(0.35)
    assert (ending.exit_code, found["cpu_busy_ratio"]["baseline_mean"]) == (0, 0.25)
    assert not any(boot.psi for boot in world.boots.values())
    assert one.rolling.rebooted[:24] == ["w1", "w2"] * 12
    assert len(one.rolling.rebooted) == reboots(one.design.periods, frozenset())


def test_one_host_a_side_is_warned_of_before_and_after(tmp_path: Path) -> None:
    (one := crossing(World(), tmp_path, blocks=1)).run()
    ending = crossed({"pipe": experiment_of(tmp_path / "sched_pipe_us.csv")})
    plan = "\n".join(lot({"w1": False, "w2": False}, one.design.periods, 1))
    assert all("no p below 1.0 is possible" in text for text in (plan, ending.text()))
    assert ending.exit_code == 6


def test_a_missing_perf_costs_no_reboot(tmp_path: Path) -> None:
    world = World(failing={"perf"})
    with pytest.raises(Halted, match="w1: sched_pipe_us: exit 127: perf: not found"):
        crossing(world, tmp_path).run()
    assert world.done == []
    assert crossed({"pipe": experiment_of(tmp_path / "sched_pipe_us.csv")}).exit_code == 6


def test_i4_a_benchmark_that_fails_later_leaves_no_zero(tmp_path: Path) -> None:
    world = World()
    world.after = dict.fromkeys(("set w1", "set w2"), lambda: world.failing.add("perf"))
    crossing(world, tmp_path).run()
    assert all(row[-1] == "," for row in (tmp_path / "sched_pipe_us.csv").read_text().split()[1:])
    assert crossed({"pipe": experiment_of(tmp_path / "sched_pipe_us.csv")}).exit_code == 6


def test_what_was_measured_across_a_reboot_is_not_kept(tmp_path: Path) -> None:
    world = World()
    world.after["perf"] = lambda: world.boots.update(w1=replace(world.boots["w1"], boot_id=str(world.at_s)))
    one = crossing(world, tmp_path)
    with pytest.raises(Halted, match="w1 rebooted or became unreachable"):
        one.run()
    assert [*tmp_path.iterdir()] == []
    assert "psi disable --for grub --host w2" in one.rolling.left["w2"][-1]


def test_every_lot_swaps_and_lets_each_group_begin() -> None:
    lots = {dealt("abcde", 3, seed) for seed in range(200)}
    assert len(lots) > 40
    for periods in lots:
        assert {len(one.treated) for one in periods[::2]} == {2, 3}
        halves = zip(periods[::2], periods[1::2], strict=True)
        assert all(first.treated ^ second.treated == {*"abcde"} for first, second in halves)


def test_few_hosts_need_more_blocks() -> None:
    assert [blocks_needed(hosts) for hosts in (2, 6, 8)] == [6, 6, 1]


@pytest.mark.parametrize("probe", ["x", "x=", "../x=true", "x='", "sched_pipe_us=true"])
def test_what_is_no_probe(probe: str) -> None:
    with pytest.raises(ConfigError, match="--probe"):
        design_of("ab", replace(ASKED, probes=(probe,)), 1)


@pytest.mark.parametrize("text", ["", "nan", "inf", "1e308", "0.6\nkilled"])
def test_i4_what_is_no_measurement(text: str) -> None:
    assert sched_pipe(5000).parse("0.657\n") == pytest.approx(131.4)
    assert sched_pipe(5000).parse(text) is None


@pytest.mark.parametrize("after", ["", "cpu 9 9", "cpu 5 5 5 5 5 5 5", "cpu 1 1 1 1 1 1 1"])
def test_i4_what_says_nothing_of_cpus(after: str) -> None:
    assert cpu_busy_ratio("cpu 5 5 5 5 5 5 5 5", "cpu 6 5 5 7 6 5 5 99") == 0.25
    assert cpu_busy_ratio("cpu 5 5 5 5 5 5 5", after) is None
