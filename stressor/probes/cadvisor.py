"""cAdvisor writes one container_last_seen series for every cgroup that it reports, whatever else is disabled, and
pressure series for the same cgroups (metrics/prometheus.go)."""

import re
from dataclasses import dataclass
from io import BytesIO

PRESSURE_PREFIX = b"container_pressure_"
_LAST_SEEN_PREFIX = b"container_last_seen{"
_LABEL = re.compile(rb'(\w+)="((?:[^"\\]|\\.)*)"')


@dataclass(frozen=True, slots=True)
class CadvisorCounts:
    """Counts from a kubelet's /metrics/cadvisor.

    `pod_level` of the `cgroups` belong to a pod but are not containers. `pressure` counts series and `nonzero` those
    above zero: some kubelets write zeros when the kernel has no PSI (kubernetes#136333).
    """

    cgroups: int
    pod_level: int
    pressure: int
    nonzero: int


def parse_cadvisor_metrics(page: bytes) -> CadvisorCounts | str:
    """Return the counts, or the reason why there are none. A page without cgroups is unknown, not zero (I4)."""
    cgroups = pod_level = pressure = nonzero = 0
    # Read line by line to avoid copying a 100 MB page.
    for line in BytesIO(page):
        if line.startswith(_LAST_SEEN_PREFIX):
            cgroups += 1
            pod_level += _is_pod_level(line)
        elif line.startswith(PRESSURE_PREFIX):
            pressure += 1
            try:
                nonzero += _parse_sample_value(line) > 0.0
            except ValueError:
                return f"not a metric: {line[:100].decode('utf-8', 'replace')}"
    if not cgroups:
        return "the response lists no cgroups"
    return CadvisorCounts(cgroups, pod_level, pressure, nonzero)


def _is_pod_level(line: bytes) -> bool:
    """Match a pod's cgroup or its sandbox, which CRI-O names POD and containerd leaves unnamed."""
    labels = dict(_LABEL.findall(line))
    return bool(labels.get(b"pod")) and labels.get(b"container", b"") in (b"", b"POD")


def _parse_sample_value(line: bytes) -> float:
    """Parse the value after the labels, ignoring a timestamp. Raises ValueError."""
    return float(line.rpartition(b"} ")[2].partition(b" ")[0])
