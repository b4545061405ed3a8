"""A CPU quota for each lab node, so that load can saturate one node without slowing the others."""

from collections.abc import Iterable
from pathlib import Path

from stressor.lab.errors import LabError
from stressor.lab.presets import LabProfile

DEFAULT_PERIOD_MS = 20
"""A throttled node stalls for the rest of the period. A short period keeps stalls near the time of one request, but
throttles bursts well below the quota. A long one throttles only a saturated node, and then heavily."""
MAX_PERIOD_MS = 500
"""Half of etcd's election timeout."""
MIN_CORES = 0.25
"""With less, a control-plane node may miss etcd's heartbeats while idle."""
WORKER_WEIGHT_SHARE = 1 / 2
"""A worker's CPU weight, as a share of the default. In a real cluster, the control plane has CPUs of its own. With the
full weight, the start of a pod starves it on a busy machine. With much less, pods start only when it is idle."""
_DEFAULT_WEIGHTS = {"cpu.shares": 1024, "cpu.weight": 100}
"""By the file's name on cgroup v1 and v2."""


def compute_default_cores(cpus: int, nodes: int, profile: LabProfile) -> float:
    """Return an equal share of the machine, but at least one core, and at least what the profile offers to pods."""
    return max(1.0, cpus // nodes, (profile.pods_cpu_m or 0) / 1000)


def set_cpu_quota(trees: Iterable[Path], cores: float, period_ms: int = DEFAULT_PERIOD_MS) -> None:
    """Limit a running host, given its cgroup in each hierarchy. Raises LabError if the kernel does not allow it."""
    period_us = period_ms * 1000
    quota_us = round(cores * period_us)
    for tree in trees:
        try:
            if (tree / "cpu.cfs_quota_us").exists():
                (tree / "cpu.cfs_period_us").write_text(str(period_us))
                (tree / "cpu.cfs_quota_us").write_text(str(quota_us))
                return
            # On cgroup v2 this child is the root of the host's cgroup namespace, so the host can read its quota.
            if (tree / "payload" / "cpu.max").exists():
                (tree / "payload" / "cpu.max").write_text(f"{quota_us} {period_us}")
                return
        except OSError as error:
            raise LabError(f"could not limit {tree} to {cores:g} cores: {error.strerror}") from error
    raise LabError("this machine's cgroups have no CPU bandwidth control")


def lower_worker_weight(trees: Iterable[Path]) -> None:
    """Let a worker yield to the other hosts, given its cgroup in each hierarchy. Raises LabError."""
    for tree in trees:
        for name, default in _DEFAULT_WEIGHTS.items():
            if not (tree / name).exists():
                continue
            try:
                (tree / name).write_text(str(int(default * WORKER_WEIGHT_SHARE)))
            except OSError as error:
                raise LabError(f"could not lower the CPU weight of {tree}: {error.strerror}") from error
