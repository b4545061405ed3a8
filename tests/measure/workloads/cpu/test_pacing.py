"""A paced load in the load image: it delivers its level when that is free, no more, and ends with its container."""

import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base import cpu_stress
from stressor.measure.workloads.base.stress_ng import build_common_options, compute_busy_cores
from tests.e2e.harness import wait_for
from tests.support.load_container import RUN, list_descendants, measure_cpu_s, read_process_files, start_load

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.serial]

ONE_CPU = ("taskset", "--cpu-list", str(max(os.sched_getaffinity(0))))
LOW_WEIGHT = (*ONE_CPU, "nice", "-n", "13")
"""A weight of 56 beside 1024, about that of a request of 50m."""
TENTH = cpu_stress.build_core_params(0.1)
NEIGHBOUR = """
import sys, time
busy_s, idle_s, bursts = map(float, sys.argv[1:])
for _ in range(int(bursts)):
    end_s = time.monotonic() + busy_s
    while time.monotonic() < end_s:
        pass
    time.sleep(idle_s)
"""


@contextmanager
def start_neighbour(busy_s, idle_s, bursts):
    with subprocess.Popen((*ONE_CPU, sys.executable, "-c", NEIGHBOUR, *map(str, (busy_s, idle_s, bursts)))) as process:
        try:
            yield process
        finally:
            process.kill()


def read_cores(load, hold_s):
    output, _ = load.communicate(timeout=hold_s + 10)
    result = cpu_stress.parse_result(output, load.returncode, hold_s, "n1")
    assert (result.verdict, result.problems) == (Verdict.PASS, ()), output
    cores = compute_busy_cores(result.metrics)
    print(f"{cores:.4f} cores")
    return cores


def wait_until_stopped(load):
    def has_stopped_worker():
        return any("State:\tT" in status for status in read_process_files(load, "status")) or None

    wait_for(has_stopped_worker, 10.0, lambda: "no worker was stopped")


@pytest.mark.parametrize(
    ("kind", "params", "cores"),
    [
        ("cpu", {"load": "50%"}, 0.5),
        ("cpu", {"workers": 8, "load": "5%"}, 0.4),
        ("cpu", cpu_stress.build_core_params(1.2), 1.2),
        ("soak", {**TENTH, "bytes": "256MiB"}, 0.1),
    ],
)
def test_idle_node_gets_the_level_and_no_more(kind, params, cores):
    if cores > len(os.sched_getaffinity(0)):
        pytest.skip("too few CPUs")
    with start_load(get_workload(kind).build_command(params, 10)) as load:
        assert read_cores(load, 10) == pytest.approx(cores, rel=0.05)


def test_level_is_delivered_beside_bursts_that_leave_28_percent_idle():
    with start_neighbour(0.5, 0.2, 50), start_load(cpu_stress.build_command(TENTH, 20), prefix=LOW_WEIGHT) as load:
        assert read_cores(load, 20) == pytest.approx(0.1, rel=0.05)


def test_control_paced_by_stress_ng_falls_short_beside_bursts():
    pacing = ("--cpu-load", "10", "--cpu-load-slice", "2")
    argv = ("stress-ng", *cpu_stress.build_cpu_options(TENTH), *pacing, *build_common_options(10))
    with start_neighbour(0.5, 0.2, 50), start_load(argv, prefix=LOW_WEIGHT) as load:
        assert read_cores(load, 10) < 0.09


def test_full_node_shows_its_shortfall():
    with start_neighbour(30, 0, 1), start_load(cpu_stress.build_command({"load": "50%"}, 5), prefix=LOW_WEIGHT) as load:
        assert read_cores(load, 5) < 0.1


def test_long_shortage_is_not_made_up_for():
    """In 10 s, the load gets about 0.5 of its 3 s. It may make up for 1.5 s, so 1 s of the 4.8 s stays lost."""
    with (
        start_neighbour(10, 0, 1),
        start_load(cpu_stress.build_command({"load": "30%"}, 16), prefix=LOW_WEIGHT) as load,
    ):
        assert 3.4 < 16 * read_cores(load, 16) < 4.3


def test_pacer_adds_less_than_two_percent_of_a_core():
    with start_load(cpu_stress.build_command(TENTH, 30)) as load:
        wait_until_stopped(load)
        before_s = measure_cpu_s(load)
        time.sleep(8)
        assert 0.08 < (measure_cpu_s(load) - before_s) / 8 < 0.12


@pytest.mark.parametrize("kind", ["cpu", "soak_disk"])
@pytest.mark.parametrize("victim", ["timeout", "busybox"])
def test_marked_load_dies_with_its_entry_point_or_pacer(kind, victim):
    with start_load(get_workload(kind).build_command(TENTH, 60)) as load:
        wait_until_stopped(load)
        pids = list_descendants(load.pid)
        assert all(f"STRESSOR_RUN={RUN}\0" in text for text in read_process_files(load, "environ"))
        os.kill(next(pid for pid in pids if Path(f"/proc/{pid}/comm").read_text() == f"{victim}\n"), signal.SIGKILL)
        assert load.wait(5) != 0
        assert not any(Path(f"/proc/{pid}").exists() for pid in pids)


def test_deadline_ends_stopped_workers_and_they_report():
    with start_load(cpu_stress.build_command({"workers": 2, "load": "1%"}, 60), deadline_s=4) as load:
        output, _ = load.communicate(timeout=10)
    result = cpu_stress.parse_result(output, load.returncode, 60, "n1")
    assert (load.returncode, result.verdict) == (124, Verdict.UNKNOWN)
    assert result.metrics["wall_s"] < 5


def test_stress_ng_that_fails_to_start_gives_its_exit_code():
    with start_load((*cpu_stress.build_command(TENTH, 60), "--no-such-option")) as load:
        assert load.wait(5) == 1


def test_kernel_without_cpu_times_starts_no_load(tmp_path):
    (tmp_path / "schedstat").write_text("0 0 0\n")
    argv = [word.replace("/proc/self/schedstat", "/stressor/schedstat") for word in cpu_stress.build_command(TENTH, 60)]
    with start_load(argv, {"/stressor": tmp_path}) as load:
        assert load.wait(5) == 3
