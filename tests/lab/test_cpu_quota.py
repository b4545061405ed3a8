"""A lab node's CPU quota, on folders that imitate both cgroup versions."""

import pytest

from stressor.lab import cpu_quota
from stressor.lab.errors import LabError
from stressor.lab.presets import get_profile


def create_files(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
    return folder


def test_cgroup_v1_gets_the_quota_in_the_cpu_hierarchy(tmp_path):
    memory = create_files(tmp_path / "memory", "memory.limit_in_bytes")
    cpu = create_files(tmp_path / "cpu", "cpu.cfs_quota_us", "cpu.cfs_period_us")
    cpu_quota.set_cpu_quota((memory, cpu), 0.75)
    assert [(cpu / name).read_text() for name in ("cpu.cfs_quota_us", "cpu.cfs_period_us")] == ["15000", "20000"]


def test_cgroup_v2_gets_the_quota_where_the_host_can_read_it(tmp_path):
    cpu_quota.set_cpu_quota((create_files(tmp_path, "cpu.max", "payload/cpu.max"),), 1.5)
    assert [(tmp_path / name).read_text() for name in ("cpu.max", "payload/cpu.max")] == ["", "30000 20000"]


@pytest.mark.parametrize(
    "expected", [{"cpu.cfs_quota_us": "110000", "cpu.cfs_period_us": "200000"}, {"payload/cpu.max": "110000 200000"}]
)
def test_longer_period_keeps_the_share(tmp_path, expected):
    cpu_quota.set_cpu_quota((create_files(tmp_path, *expected),), 0.55, period_ms=200)
    assert {name: (tmp_path / name).read_text() for name in expected} == expected


@pytest.mark.parametrize(("name", "weight"), [("cpu.shares", "512"), ("cpu.weight", "50")])
def test_worker_gets_half_of_the_default_weight(tmp_path, name, weight):
    cpu_quota.lower_worker_weight((create_files(tmp_path, name),))
    assert [(file.name, file.read_text()) for file in tmp_path.iterdir()] == [(name, weight)]


def test_missing_bandwidth_control_is_an_error(tmp_path):
    with pytest.raises(LabError, match="no CPU bandwidth control"):
        cpu_quota.set_cpu_quota((tmp_path,), 1.0)


@pytest.mark.parametrize(
    ("cpus", "nodes", "profile", "cores"), [(2, 5, "stock", 1.0), (16, 3, "plain", 5.0), (2, 3, "storage-bound", 1.2)]
)
def test_default_quota(cpus, nodes, profile, cores):
    assert cpu_quota.compute_default_cores(cpus, nodes, get_profile(profile)) == cores
