"""The CPU and memory that a host leaves to pods. The real script reads imitated /proc and cgroup trees."""

import subprocess

import pytest

from stressor.base.common.framing import parse_facts
from stressor.safety.kubelet import limits
from stressor.safety.kubelet.audit import KubeletConfig
from tests.support.paths import ROOT

MIB, GIB = 2**20, 2**30
V2 = {"cgroup.controllers": "cpu memory"}
V1 = {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 20000, "memory/memory.limit_in_bytes": 2**63 - 4096}
DEFAULT_KUBELET = KubeletConfig({"memory.available": "100Mi"})


@pytest.fixture
def read_host(tmp_path):
    """Read a host with 8 CPUs and 10 GiB, of which 8 GiB are available."""

    def read(cgroup_files, active_gib=1, more_meminfo=""):
        sizes = {"MemTotal": 10, "MemAvailable": 8, "Active": active_gib, "Inactive(anon)": 1}
        files = {
            "proc/stat": "cpu  1 2\n" + "".join(f"cpu{number} 1 2\n" for number in range(8)) + "intr 3",
            "proc/meminfo": "\n".join(f"{name}:  {gib * MIB} kB" for name, gib in sizes.items()) + more_meminfo,
            **{f"cgroup/{name}": value for name, value in cgroup_files.items()},
        }
        for name, value in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(f"{value}\n")
        argv = limits.build_limits_command(str(tmp_path / "cgroup"), str(tmp_path / "proc"))
        return parse_facts(limits.SCRIPT_NAME, subprocess.run(argv, capture_output=True, text=True, check=True).stdout)

    return read


@pytest.mark.parametrize(
    ("files", "cores"),
    [
        (V1, 8),
        ({**V1, "cpu/cpu.cfs_quota_us": 30000}, 1.5),
        ({**V1, "cpuset/kubepods/cpuset.effective_cpus": "0-1,4"}, 3),
        ({**V2, "kubepods.slice/cpu.max": "max 100000"}, 8),
        ({**V2, "cpu.max": "50000 100000", "kubepods.slice/cpu.max": "200000 100000"}, 0.5),
        ({**V2, "kubelet.slice/cpu.max": "200000 100000", "kubelet.slice/kubelet-kubepods.slice/cpu.max": "max 1"}, 2),
        ({**V2, "system.slice/cpu.max": "10000 100000"}, 8),
        ({**V2, "cpu.max": ""}, None),
        ({**V2, "cpu.max": "1 0"}, None),
        ({**V1, "cpu/cpu.cfs_quota_us": "garbage"}, None),
        ({}, None),
    ],
)
def test_cpu_is_the_lowest_limit_above_the_pods_or_unknown(read_host, files, cores):
    assert limits.compute_cpu_cores(read_host(files)) == cores


@pytest.mark.parametrize(
    ("kubelet", "size_bytes"),
    [
        (DEFAULT_KUBELET, 7 * GIB - 100 * MIB),
        (KubeletConfig({"memory.available": "100Mi"}, {"memory.available": "20%"}), 5 * GIB),
        (KubeletConfig({"nodefs.available": "5%"}), 6 * GIB),
        (KubeletConfig({"memory.available": "0%"}), 6 * GIB),
        (None, 6 * GIB),
    ],
)
def test_memory_stays_a_reserve_away_from_the_eviction_threshold(read_host, kubelet, size_bytes):
    assert limits.compute_fillable_bytes(read_host(V1), kubelet) == size_bytes


def test_active_page_cache_counts_as_used_as_it_does_for_the_kubelet(read_host):
    assert limits.compute_fillable_bytes(read_host(V1, active_gib=5), DEFAULT_KUBELET) == 3 * GIB - 100 * MIB


@pytest.mark.parametrize(
    ("files", "size_bytes"),
    [
        (
            {**V2, "memory.max": 4 * GIB, "memory.current": 2 * GIB, "memory.stat": f"inactive_file {GIB}"},
            3 * GIB - 612 * MIB,
        ),
        (
            {
                "memory/kubepods/memory.limit_in_bytes": 4 * GIB,
                "memory/kubepods/memory.usage_in_bytes": 2 * GIB,
                "memory/kubepods/memory.stat": f"inactive_file 0\ntotal_inactive_file {GIB}",
            },
            3 * GIB - 612 * MIB,
        ),
        ({**V2, "memory.max": GIB, "memory.current": GIB}, 0),
        ({**V2, "memory.max": GIB}, None),
    ],
)
def test_a_cgroup_limit_and_its_working_set_lower_the_memory(read_host, files, size_bytes):
    assert limits.compute_fillable_bytes(read_host(files), DEFAULT_KUBELET) == size_bytes


def test_real_node_with_the_systemd_driver_is_limited_by_its_pods_slice():
    name, recorded = limits.SCRIPT_NAME, (ROOT / "tests/fixtures/systemd_node/limits.txt").read_text()
    facts = parse_facts(name, f"stressor-facts {name}\n{recorded}end {name}\n")
    total_mib, system_mib, used_mib, reserve_mib, threshold_mib = 2480, 700, 1, 512, 100
    assert limits.compute_cpu_cores(facts) == 2
    fillable_mib = limits.compute_fillable_bytes(facts, DEFAULT_KUBELET) // MIB
    assert fillable_mib == total_mib - system_mib - used_mib - reserve_mib - threshold_mib


@pytest.mark.parametrize(
    "huge_pages",
    [
        # Hugetlb also has the pages of 1 GiB, which are not the default size.
        f"\nHugePages_Total: 512\nHugepagesize: 2048 kB\nHugetlb: {2 * MIB} kB",
        "\nHugePages_Total: 1024\nHugepagesize: 2048 kB",
    ],
)
def test_huge_pages_are_subtracted_as_well_as_the_active_cache(read_host, huge_pages):
    without = limits.compute_fillable_bytes(read_host(V2, active_gib=4), DEFAULT_KUBELET)
    assert limits.compute_fillable_bytes(read_host(V2, 4, huge_pages), DEFAULT_KUBELET) == without - 2 * GIB
