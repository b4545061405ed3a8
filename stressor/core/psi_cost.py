"""Estimate the Prometheus series and memory that container pressure (PSI) costs, and how to drop some.

A kubelet exposes SERIES_PER_CGROUP container_pressure_* series for each cgroup. Memory per series varies between
installations, so there are three estimates, each with its formula and source.
"""

import math
from dataclasses import dataclass

from stressor import wire

METRICS = 6
"""cpu, memory and io, each waiting and stalled (cAdvisor, metrics/prometheus.go)."""
AROUND = 2
"""A pod's cgroups that are not containers: the pod's and its sandbox's. This holds for CRI-O (kubernetes#136642) and
containerd (grafana/k8s-monitoring-helm#2561)."""
OWN = 4
"""Cgroups that every node reports besides its pods: root, all pods, Burstable and BestEffort (kubernetes#109398). Most
nodes also report some services."""
LEAN_BYTES = 3_000
"""A stable series: robustperception.io, "Why does Prometheus use so much RAM?", for version 2.20."""
FULL_BYTES = 8_000
"""A series including churn: the maintainers' rule of thumb (prometheus#4553)."""
OBSERVED_BYTES, OBSERVED_SERIES = 1_300_000_000, 9_000
"""kubernetes#136642: the largest growth of an OpenShift Prometheus when PSI was enabled with 500 pods of 3 cgroups."""


@wire.names("node cgroups around problem")
@dataclass(frozen=True, slots=True)
class Reported:
    """The cgroups that a node's kubelet reports. `pod_level` of them belong to pods but are not containers.

    If `problem` is set, the kubelet could not be queried and the counts are estimated from the node's pods.
    """

    node: str
    cgroups: int
    around: int
    problem: str = ""

    @property
    def counted(self) -> bool:
        """Whether the counts come from the kubelet."""
        return not self.problem


@wire.names("name least_bytes most_bytes formula source")
@dataclass(frozen=True, slots=True)
class Estimate:
    """The additional memory for one Prometheus. A bound is None if there is none or it is unknown."""

    name: str
    least_bytes: int | None
    most_bytes: int | None
    formula: str
    source: str


@dataclass(frozen=True, slots=True)
class Cost:
    """The cost of `series` PSI series. `churned` counts other series that reboots recreate, if known."""

    series: int
    churned: int | None = None

    @property
    def own_bytes(self) -> int:
        """The upper bound for the series themselves."""
        return self.series * FULL_BYTES

    @property
    def observed_bytes(self) -> int:
        """Their memory if they alone caused the growth observed in kubernetes#136642."""
        return self.series * OBSERVED_BYTES // OBSERVED_SERIES

    @property
    def unexplained_series(self) -> int:
        """How many more series it would take to explain the observed growth."""
        return max(math.ceil(self.observed_bytes / FULL_BYTES) - self.series - (self.churned or 0), 0)

    def estimates(self) -> tuple[Estimate, ...]:
        """Return the steady, peak and observed estimates."""
        return (self._steady(), self._peak(), self._observed())

    def _steady(self) -> Estimate:
        formula = f"{self.series:,} series x {LEAN_BYTES // 1000} to {FULL_BYTES // 1000} kB"
        source = "Robust Perception for Prometheus 2.20; prometheus#4553"
        return Estimate("steady", self.series * LEAN_BYTES, self.own_bytes, formula, source)

    def _peak(self) -> Estimate:
        """Until the head block is truncated, stale series stay in memory beside the new ones."""
        known = "churned" if self.churned is None else f"{self.churned:,} churned"
        formula = f"({self.series:,} + {known} series) x {FULL_BYTES // 1000} kB"
        least = (self.series + (self.churned or 0)) * FULL_BYTES
        most = None if self.churned is None else least
        return Estimate("peak", least, most, formula, "prometheus#4553")

    def _observed(self) -> Estimate:
        each = OBSERVED_BYTES / OBSERVED_SERIES / 1000
        formula = f"{self.series:,} series x {each:.0f} kB"
        source = "kubernetes#136642: 1.3 GB with 500 pods on OpenShift"
        return Estimate("observed", None, self.observed_bytes, formula, source)


def reckoned(node: str, pods: int, containers: int, problem: str) -> Reported:
    """Estimate a lower bound, never zero, for a kubelet that could not be queried."""
    return Reported(node, OWN + AROUND * pods + containers, AROUND * pods, problem)
