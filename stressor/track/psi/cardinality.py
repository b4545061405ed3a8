"""Estimate the Prometheus series and memory that container pressure (PSI) costs.

A kubelet exposes SERIES_PER_CGROUP container_pressure_* series for each cgroup. Memory per series varies between
installations, so there are three estimates, each with its formula and source.
"""

import math
from dataclasses import dataclass

from stressor.base import wire

SERIES_PER_CGROUP = 6
"""cpu, memory and io, each waiting and stalled (cAdvisor, metrics/prometheus.go)."""
POD_LEVEL_CGROUPS = 2
"""A pod's cgroups that are not containers: the pod's and its sandbox's. This holds for CRI-O (kubernetes#136642) and
containerd (grafana/k8s-monitoring-helm#2561)."""
NODE_CGROUPS = 4
"""Cgroups that every node reports besides its pods: root, all pods, Burstable and BestEffort (kubernetes#109398). Most
nodes also report some services."""
MIN_SERIES_BYTES = 3_000
"""A stable series: robustperception.io, "Why does Prometheus use so much RAM?", for version 2.20."""
MAX_SERIES_BYTES = 8_000
"""A series including churn: the maintainers' rule of thumb (prometheus#4553)."""
OBSERVED_BYTES, OBSERVED_SERIES = 1_300_000_000, 9_000
"""kubernetes#136642: the largest growth of an OpenShift Prometheus when PSI was enabled with 500 pods of 3 cgroups."""


@wire.names(renamed={"pod_level": "around"})
@dataclass(frozen=True, slots=True)
class NodeCgroups:
    """The cgroups that a node's kubelet reports. `pod_level` of them belong to pods but are not containers.

    If `problem` is set, the kubelet could not be queried and the counts are estimated from the node's pods.
    """

    node: str
    cgroups: int
    pod_level: int
    problem: str = ""

    @property
    def is_counted(self) -> bool:
        """Whether the counts come from the kubelet."""
        return not self.problem


@wire.names(renamed={"min_bytes": "least_bytes", "max_bytes": "most_bytes"})
@dataclass(frozen=True, slots=True)
class MemoryEstimate:
    """The additional memory for one Prometheus. A bound is None if there is none or it is unknown."""

    name: str
    min_bytes: int | None
    max_bytes: int | None
    formula: str
    source: str


@dataclass(frozen=True, slots=True)
class PsiCost:
    """The cost of `series` PSI series. `churned` counts other series that reboots recreate, if known."""

    series: int
    churned: int | None = None

    @property
    def series_bytes(self) -> int:
        """The upper bound for the series themselves."""
        return self.series * MAX_SERIES_BYTES

    @property
    def observed_bytes(self) -> int:
        """Their memory if they alone caused the growth observed in kubernetes#136642."""
        return self.series * OBSERVED_BYTES // OBSERVED_SERIES

    @property
    def unexplained_series(self) -> int:
        """How many more series it would take to explain the observed growth."""
        return max(math.ceil(self.observed_bytes / MAX_SERIES_BYTES) - self.series - (self.churned or 0), 0)

    def list_estimates(self) -> tuple[MemoryEstimate, ...]:
        """Return the steady, peak and observed estimates."""
        return (self._estimate_steady(), self._estimate_peak(), self._estimate_observed())

    def _estimate_steady(self) -> MemoryEstimate:
        formula = f"{self.series:,} series x {MIN_SERIES_BYTES // 1000} to {MAX_SERIES_BYTES // 1000} kB"
        source = "Robust Perception for Prometheus 2.20; prometheus#4553"
        return MemoryEstimate("steady", self.series * MIN_SERIES_BYTES, self.series_bytes, formula, source)

    def _estimate_peak(self) -> MemoryEstimate:
        """Until the head block is truncated, stale series stay in memory beside the new ones."""
        churn = "churned" if self.churned is None else f"{self.churned:,} churned"
        formula = f"({self.series:,} + {churn} series) x {MAX_SERIES_BYTES // 1000} kB"
        min_bytes = (self.series + (self.churned or 0)) * MAX_SERIES_BYTES
        max_bytes = None if self.churned is None else min_bytes
        return MemoryEstimate("peak", min_bytes, max_bytes, formula, "prometheus#4553")

    def _estimate_observed(self) -> MemoryEstimate:
        kb_per_series = OBSERVED_BYTES / OBSERVED_SERIES / 1000
        formula = f"{self.series:,} series x {kb_per_series:.0f} kB"
        source = "kubernetes#136642: 1.3 GB with 500 pods on OpenShift"
        return MemoryEstimate("observed", None, self.observed_bytes, formula, source)


def estimate_node_cgroups(node: str, pods: int, containers: int, problem: str) -> NodeCgroups:
    """Estimate a lower bound, never zero, for a kubelet that could not be queried."""
    return NodeCgroups(node, NODE_CGROUPS + POD_LEVEL_CGROUPS * pods + containers, POD_LEVEL_CGROUPS * pods, problem)
