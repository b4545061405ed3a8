"""The image's stress-ng stays within its pod's memory limit, whatever processor it is shown."""

import os
from pathlib import Path

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base import cpu_stress
from stressor.safety.kubelet.throttling import FORMER_DEFAULT_FACTOR
from tests.load.plan.test_overview import INVENTORY
from tests.support.inventories import load_inventory
from tests.support.load_container import MIB, OVERRIDES, measure_peak_bytes, start_load
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster]

HOLD_S = 3
CACHES = ((1, "Data", 48), (1, "Instruction", 32), (2, "Unified", 2048), (3, "Unified", 260 * 1024))
"""The level, type and KiB of a large Xeon's caches."""
# stress-ng counts the NUMA nodes in its own /proc/PID/status.
WRAPPER = f"""#!/bin/sh
busybox mount --bind {OVERRIDES}/status /proc/$$/status && exec /usr/bin/stress-ng "$@"
"""


def show_processor(folder, numa_nodes):
    """Return the binds that show CACHES and this many NUMA nodes."""
    for index, (level, kind, size_kib) in enumerate(CACHES):
        cache = folder / f"cache/index{index}"
        cache.mkdir(parents=True)
        files = {"level": level, "type": kind, "size": f"{size_kib}K"}
        for name, value in (files | {"coherency_line_size": 64, "ways_of_associativity": 16}).items():
            (cache / name).write_text(f"{value}\n")
    (folder / "status").write_text(f"Mems_allowed:\t00000000,{2**numa_nodes - 1:08x}\n")
    (folder / "stress-ng").write_text(WRAPPER)
    (folder / "stress-ng").chmod(0o755)
    caches = Path("/sys/devices/system/cpu").glob("cpu[0-9]*/cache")
    return {OVERRIDES: folder, **dict.fromkeys(map(str, caches), folder / "cache")}


def plan_smoke_step(folder, phase):
    (folder / "inventory.yaml").write_text(INVENTORY)
    inventory = load_inventory(folder / "inventory.yaml")
    suite = load_suite(ROOT / "phases/smoke.yaml", inventory=inventory)
    plan = make_plan(suite, inventory, run="r", image="i", election_timeout_s=1.0)
    return next(step for step in plan.steps if step.phase == phase)


def assert_load_fits(kind, params, binds):
    workload = get_workload(kind)
    with start_load(workload.build_command(params, HOLD_S), binds) as load:
        peak_bytes = measure_peak_bytes(load)
        result = workload.parse_result(load.stdout.read(), load.returncode, HOLD_S, "n1")
    needs = workload.get_requirements(params)
    print(f"{kind} {dict(params)}: {peak_bytes // MIB} of {needs.memory_limit_bytes // MIB} MiB")
    assert result.verdict is Verdict.PASS, result.problems
    assert needs.held_bytes < peak_bytes < FORMER_DEFAULT_FACTOR * needs.memory_limit_bytes
    assert result.metrics.get("written_bytes", 0) >= needs.held_bytes


@pytest.mark.parametrize("numa_nodes", [1, 8])
@pytest.mark.parametrize("phase", ["cpu-ramp", "memory"])
def test_smoke_fits_beside_a_large_cache(tmp_path, phase, numa_nodes):
    step = plan_smoke_step(tmp_path, phase)
    assert_load_fits(step.kind, step.params, show_processor(tmp_path, numa_nodes))


@pytest.mark.parametrize(
    ("kind", "params"),
    [
        ("cpu", {"workers": 192, "load": "50%", "smooth": True}),
        ("memory", {"bytes": "257MiB", "fill_workers": 16}),
        ("soak", {**cpu_stress.build_core_params(0.1), "bytes": "256MiB"}),
        ("soak", {**cpu_stress.build_core_params(96), "bytes": "1MiB"}),
        ("soak_disk", {"load": "10%", "bytes": "64MiB", "size": "8MiB"}),
    ],
)
def test_every_load_fits_beside_a_large_cache(tmp_path, kind, params):
    assert_load_fits(kind, params, show_processor(tmp_path, 8))


def test_worker_of_all_methods_needs_less_than_its_allowance():
    """Each worker has a core, so that it gets through every method."""
    workers = min(2, len(os.sched_getaffinity(0)))
    peaks_bytes = []
    for count in (workers, 2 * workers):
        with start_load(cpu_stress.build_command({"workers": count}, HOLD_S)) as load:
            peaks_bytes.append(measure_peak_bytes(load))
    print(f"{(peaks_bytes[1] - peaks_bytes[0]) / workers / MIB:.1f} MiB for each worker")
    assert 0 < peaks_bytes[1] - peaks_bytes[0] < cpu_stress.estimate_worker_bytes({"workers": workers})


@pytest.mark.parametrize(("phase", "numa_nodes"), [("cpu-ramp", 1), ("memory", 1), ("cpu-ramp", 2)])
def test_control_without_cache_level_exceeds_the_limit(tmp_path, phase, numa_nodes):
    step = plan_smoke_step(tmp_path, phase)
    workload = get_workload(step.kind)
    argv = list(workload.build_command(step.params, HOLD_S))
    index = argv.index("--cache-level")
    del argv[index : index + 2]
    with start_load(argv, show_processor(tmp_path, numa_nodes)) as load:
        peak_bytes = measure_peak_bytes(load)
    needs = workload.get_requirements(step.params)
    print(f"{phase} without --cache-level: {peak_bytes // MIB} of {needs.memory_limit_bytes // MIB} MiB")
    assert peak_bytes > max(needs.memory_limit_bytes, needs.held_bytes + numa_nodes * 260 * MIB)
