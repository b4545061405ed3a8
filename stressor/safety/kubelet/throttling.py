"""Whether a load can fill its memory where the kubelet throttles containers below their limit.

With the MemoryQoS feature on cgroup v2, the kubelet sets memory.high to the request plus memoryThrottlingFactor of the
way to the limit (pkg/kubelet/kuberuntime/kuberuntime_container_linux.go). Without swap, a load stalls there.
"""

import math
from collections.abc import Iterable

from stressor.access.kube.job import MIB, LoadRequirements
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.safety.kubelet.audit import NODE_CONFIG_CHECK, KubeletConfig

FORMER_DEFAULT_FACTOR = 0.9
"""memoryThrottlingFactor before Kubernetes 1.37. An upgrade keeps it where it was written to the configuration."""
_MIN_TOOL_BYTES = 8 * MIB


def compute_limit_bytes(used_bytes: int) -> int:
    """Return the limit, in whole MiB, with which a container can use `used_bytes` at the former default factor."""
    return math.ceil(used_bytes / FORMER_DEFAULT_FACTOR / MIB) * MIB


def check_memory_throttling(
    host: str, kubelet: KubeletConfig, loads: Iterable[LoadRequirements]
) -> tuple[CheckFinding, ...]:
    """Warn of the largest of the host's `loads` that would stall. That harms nothing, and the load does not pass."""
    factor = kubelet.memory_throttling_factor
    if factor is None:
        return ()
    for load in sorted(loads, key=lambda load: load.held_bytes, reverse=True):
        high_bytes = load.memory_request_bytes + factor * (load.memory_limit_bytes - load.memory_request_bytes)
        page_table_bytes = load.held_bytes // 512
        if high_bytes < load.held_bytes + page_table_bytes + _MIN_TOOL_BYTES:
            text = (
                f"memoryThrottlingFactor is {factor:g}: with MemoryQoS on cgroup v2, a load of "
                f"{load.held_bytes // MIB} MiB is throttled at {high_bytes // MIB:.0f} MiB, and does not fill"
            )
            fix = f"set the kubelet's memoryThrottlingFactor to {FORMER_DEFAULT_FACTOR} or more, or lower `bytes`"
            return (CheckFinding(NODE_CONFIG_CHECK, host, CheckLevel.WARN, text, fix, code="memory-load-throttled"),)
    return ()
