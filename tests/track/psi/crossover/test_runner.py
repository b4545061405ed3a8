"""A crossover from random assignment to analysis, on simulated hosts with a known effect."""

import json
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from stressor.access.ssh.base import CommandOutcome, Completed
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host
from stressor.track.psi.crossover.analysis import (
    CPU_QUERY,
    assign_periods,
    build_sched_pipe_benchmark,
    compute_cpu_busy_ratio,
    count_blocks_needed,
    count_reboots,
)
from stressor.track.psi.crossover.render import format_crossover_plan, summarize_crossovers
from stressor.track.psi.crossover.runner import CrossoverRunner
from stressor.track.psi.crossover.service import build_design, load_experiment, save_measurements
from stressor.track.psi.options import CrossoverOptions
from stressor.track.psi.reboot.session import MaintenanceHalted
from tests.support.fake_reboot_cluster import W1, W2, FakeRebootCluster, build_success

OPTIONS = CrossoverOptions(None, None, washout_s=60.0, hold_s=60.0, loops=10**6, probes=(), repeats=2)


def build_runner(cluster: FakeRebootCluster, folder: Path, blocks: int | None = None) -> CrossoverRunner:
    """PSI costs 0.35 µs, w2 is a slower machine, and both slow down over time."""

    def run_perf(host: Host) -> CommandOutcome:
        if "perf" in cluster.failing:
            return Completed(127, b"", b"perf: not found", 0.0)
        cluster.after.get("perf", tuple)()
        overhead = 0.35 * bool(cluster.boots[host.name].psi) + 2 * (host is W2)
        return build_success(f"{5 + overhead + cluster.at_s / 1000}\n")

    def run(hosts: Sequence[Host], commands: Sequence[object]) -> list[dict[Host, CommandOutcome]]:
        return [{host: run_perf(host) for host in hosts} for _ in commands]

    design = build_design(["w1", "w2"], replace(OPTIONS, blocks=blocks), 1)
    initial_boots = {host: cluster.boots[host.name] for host in (W1, W2)}
    return CrossoverRunner(
        design, initial_boots, cluster.build_rolling_reboot(), run, partial(save_measurements, folder)
    )


def test_effect_is_recovered_and_hosts_are_restored(tmp_path: Path) -> None:
    cluster = FakeRebootCluster()
    (runner := build_runner(cluster, tmp_path)).run()
    result = summarize_crossovers({n: load_experiment(tmp_path / f"{n}.csv") for n in runner.design.outcomes})
    outcomes = json.loads(result.render_json())["outcomes"]
    assert outcomes["sched_pipe_us"]["effects"]["treatment"]["value"] == pytest.approx(0.35)
    assert (result.exit_code, outcomes["cpu_busy_ratio"]["baseline_mean"]) == (0, 0.25)
    assert not any(boot.psi for boot in cluster.boots.values())
    assert runner.rolling.rebooted[:24] == ["w1", "w2"] * 12
    assert len(runner.rolling.rebooted) == count_reboots(runner.design.periods, frozenset())


def test_one_host_per_group_warns_in_plan_and_result(tmp_path: Path) -> None:
    (runner := build_runner(FakeRebootCluster(), tmp_path, blocks=1)).run()
    result = summarize_crossovers({"pipe": load_experiment(tmp_path / "sched_pipe_us.csv")})
    plan = "\n".join(format_crossover_plan({"w1": False, "w2": False}, runner.design.periods, 1))
    assert all("no p below 1.0 is possible" in text for text in (plan, result.render_text()))
    assert result.exit_code == 6


def test_missing_perf_stops_before_any_reboot(tmp_path: Path) -> None:
    cluster = FakeRebootCluster(failing={"perf"})
    with pytest.raises(MaintenanceHalted, match="w1: sched_pipe_us: exit 127: perf: not found"):
        build_runner(cluster, tmp_path).run()
    assert cluster.done == []
    assert summarize_crossovers({"pipe": load_experiment(tmp_path / "sched_pipe_us.csv")}).exit_code == 6


def test_i4_a_benchmark_that_fails_later_leaves_no_zero(tmp_path: Path) -> None:
    cluster = FakeRebootCluster()
    cluster.after = dict.fromkeys(("set w1", "set w2"), lambda: cluster.failing.add("perf"))
    build_runner(cluster, tmp_path).run()
    assert all(row[-1] == "," for row in (tmp_path / "sched_pipe_us.csv").read_text().split()[1:])
    assert summarize_crossovers({"pipe": load_experiment(tmp_path / "sched_pipe_us.csv")}).exit_code == 6


def test_values_measured_across_a_reboot_are_discarded(tmp_path: Path) -> None:
    cluster = FakeRebootCluster()
    cluster.after["perf"] = lambda: cluster.boots.update(w1=replace(cluster.boots["w1"], boot_id=str(cluster.at_s)))
    runner = build_runner(cluster, tmp_path)
    with pytest.raises(MaintenanceHalted, match="w1 rebooted or became unreachable"):
        runner.run()
    assert [*tmp_path.iterdir()] == []
    assert "psi disable --for grub --host w2" in runner.rolling.leftovers["w2"][-1]


def test_every_assignment_swaps_and_lets_each_group_start() -> None:
    assignments = {assign_periods("abcde", 3, seed) for seed in range(200)}
    assert len(assignments) > 40
    for periods in assignments:
        assert {len(period.treated) for period in periods[::2]} == {2, 3}
        halves = zip(periods[::2], periods[1::2], strict=True)
        assert all(first.treated ^ second.treated == {*"abcde"} for first, second in halves)


def test_few_hosts_need_more_blocks() -> None:
    assert [count_blocks_needed(hosts) for hosts in (2, 6, 8)] == [6, 6, 1]


@pytest.mark.parametrize("probe", ["x", "x=", "../x=true", "x='", "sched_pipe_us=true"])
def test_invalid_probe_is_a_config_error(probe: str) -> None:
    with pytest.raises(ConfigError, match="--probe"):
        build_design("ab", replace(OPTIONS, probes=(probe,)), 1)


@pytest.mark.parametrize("text", ["", "nan", "inf", "1e308", "0.6\nkilled"])
def test_i4_invalid_benchmark_output_is_none(text: str) -> None:
    assert build_sched_pipe_benchmark(5000).parse_output("0.657\n") == pytest.approx(131.4)
    assert build_sched_pipe_benchmark(5000).parse_output(text) is None


@pytest.mark.parametrize("after", ["", "cpu 9 9", "cpu 5 5 5 5 5 5 5", "cpu 1 1 1 1 1 1 1"])
def test_i4_invalid_cpu_ticks_are_none(after: str) -> None:
    assert (
        compute_cpu_busy_ratio(CPU_QUERY.parse("cpu 5 5 5 5 5 5 5 5"), CPU_QUERY.parse("cpu 6 5 5 7 6 5 5 99")) == 0.25
    )
    assert compute_cpu_busy_ratio(CPU_QUERY.parse("cpu 5 5 5 5 5 5 5"), CPU_QUERY.parse(after)) is None
