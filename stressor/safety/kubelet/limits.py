"""Compute the CPU and memory that a host leaves to its pods, from the output of node_limits.sh."""

from collections import defaultdict
from collections.abc import Iterator, Mapping

from stressor.base.common.framing import ScriptFacts, build_script_argv, parse_unsigned_int
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.units import parse_quantity, try_parse_percent
from stressor.safety.kubelet.audit import DISABLED_THRESHOLDS, MEMORY_SIGNAL, KubeletConfig

SCRIPT_NAME = "node-limits"
MEMORY_RESERVE_FRACTION = 0.1
MIN_MEMORY_RESERVE_BYTES = 512 * 2**20
"""Memory that must stay free: 10 % of the node, and at least five times the kubelet's default 100Mi eviction threshold,
because other pods, page tables and etcd's cache grow meanwhile. Chosen, not measured."""
_NO_THRESHOLD_FRACTION = 0.1
"""Stands in for a missing or unknown eviction threshold, because the OOM killer would then act first."""
_NO_LIMIT = ("max", "-1")

CgroupFiles = Mapping[str, str]


def build_limits_command(cgroup_root: str = "/sys/fs/cgroup", proc_root: str = "/proc") -> tuple[str, ...]:
    return build_script_argv(
        SCRIPT_NAME, load_scripts("stressor.safety.kubelet", "node_limits"), cgroup_root, proc_root
    )


def compute_memory_reserve_bytes(total_bytes: int) -> int:
    return max(MIN_MEMORY_RESERVE_BYTES, round(MEMORY_RESERVE_FRACTION * total_bytes))


def compute_cpu_cores(facts: ScriptFacts) -> float | None:
    """Return the lowest of the CPU count and every quota and cpuset above the pods; None if one is unreadable."""
    cgroups = _group_cgroup_files(facts)
    try:
        limits = [limit for files in cgroups for limit in _list_cpu_limits(files)]
    except ValueError, ZeroDivisionError:
        return None
    return (min((float(len(facts.get_all("cpu"))), *limits)) or None) if cgroups else None


def compute_fillable_bytes(facts: ScriptFacts, kubelet: KubeletConfig | None) -> int | None:
    """Return the memory that load can fill while the host and every cgroup above the pods keep the eviction threshold
    and a reserve free. None if a value is unreadable."""
    cgroups = _group_cgroup_files(facts)
    try:
        total, available = _parse_host_memory(facts)
        pools = [(total, available), *(pool for files in cgroups for pool in _list_memory_pools(files, total))]
    except KeyError, ValueError:
        return None
    threshold = _parse_threshold_bytes(kubelet, total)
    fillable = min(
        free - compute_memory_reserve_bytes(size) - (threshold or round(_NO_THRESHOLD_FRACTION * size))
        for size, free in pools
    )
    return max(0, fillable) if cgroups else None


def _group_cgroup_files(facts: ScriptFacts) -> tuple[CgroupFiles, ...]:
    by_path: dict[str, dict[str, str]] = defaultdict(dict)
    for line in facts.get_all("cgroup"):
        name, _, rest = line.partition("|")
        value, _, path = rest.partition("|")
        by_path[path][name] = value
    return tuple(by_path.values())


def _parse_count(text: str) -> int:
    count = parse_unsigned_int(text)
    if count is None:
        raise ValueError(f"not a number: {text!r}")
    return count


def _list_cpu_limits(files: CgroupFiles) -> Iterator[float]:
    v1_limit = f"{files.get('cpu.cfs_quota_us', '-1')} {files.get('cpu.cfs_period_us', '')}"
    quota, _, period = files.get("cpu.max", v1_limit).partition(" ")
    if quota not in _NO_LIMIT:
        yield _parse_count(quota) / _parse_count(period)
    if cpus := files.get("cpuset.cpus.effective") or files.get("cpuset.effective_cpus"):
        ranges = (part.split("-") for part in cpus.split(","))
        yield float(sum(_parse_count(ends[-1]) - _parse_count(ends[0]) + 1 for ends in ranges))


def _parse_host_memory(facts: ScriptFacts) -> tuple[int, int]:
    """Return total and available bytes.

    Unlike the kernel, the kubelet counts the active page cache as used. From 1.37 it subtracts the huge pages as well.
    """
    fields = dict(line.replace(":", " ").split()[:2] for line in facts.get_all("meminfo"))
    total, available, *working_set = (
        1024 * _parse_count(fields[name]) for name in ("MemTotal", "MemAvailable", "Active", "Inactive(anon)")
    )
    return total, min(available, total - sum(working_set) - _parse_huge_page_bytes(fields))


def _parse_huge_page_bytes(meminfo: Mapping[str, str]) -> int:
    """`Hugetlb` covers every page size. Before Linux 4.16, only the pages of the default size are listed."""
    if "Hugetlb" in meminfo:
        return 1024 * _parse_count(meminfo["Hugetlb"])
    return 1024 * _parse_count(meminfo.get("HugePages_Total", "0")) * _parse_count(meminfo.get("Hugepagesize", "0"))


def _list_memory_pools(files: CgroupFiles, total_bytes: int) -> Iterator[tuple[int, int]]:
    """Yield each limit of a cgroup with the bytes that its working set leaves free."""
    for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
        if files.get(name, "max") not in _NO_LIMIT and (limit := _parse_count(files[name])) < total_bytes:
            used = _parse_count(files.get("memory.current") or files["memory.usage_in_bytes"])
            yield limit, limit - max(0, used - (parse_unsigned_int(files.get("inactive_file", "")) or 0))


def _parse_threshold_bytes(kubelet: KubeletConfig | None, total_bytes: int) -> int | None:
    """Return the higher of the hard and soft thresholds, or None if there is none or one is unreadable."""
    settings = () if kubelet is None else (kubelet.eviction_hard, kubelet.eviction_soft)
    sizes = []
    for text in {setting.get(MEMORY_SIGNAL, "0%") for setting in settings} - DISABLED_THRESHOLDS:
        share = try_parse_percent(text)
        size = parse_quantity(text) if share is None else share * total_bytes
        if size is None or size < 0:
            return None
        sizes.append(round(size))
    return max(sizes, default=None)
