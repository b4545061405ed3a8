"""What pressure (PSI) of containers costs a Prometheus: how many series, and how much memory.

A kubelet writes METRICS series of container_pressure_* for each cgroup that it reports. What one of
them takes in memory nobody knows for your Prometheus, so there are three answers, each with its
formula and its source.
"""

import math
from dataclasses import dataclass

from stressor import wire

METRICS = 6
"""cpu, memory and io, each waiting and stalled (cAdvisor, metrics/prometheus.go)."""
AROUND = 2
"""Cgroups of a pod that are none of its containers: its own, and its sandbox's. So with CRI-O
(kubernetes#136642) and with containerd (grafana/k8s-monitoring-helm#2561)."""
OWN = 4
"""Cgroups that every node reports beside its pods: the root, that of all pods, and those of the
classes Burstable and BestEffort (kubernetes#109398). Most report some services, too."""
LEAN_BYTES = 3_000
"""A series that stays: robustperception.io, "Why does Prometheus use so much RAM?", for 2.20."""
FULL_BYTES = 8_000
"""A series with the churn around it: the maintainers' rule of thumb (prometheus#4553)."""
OBSERVED_BYTES, OBSERVED_SERIES = 1_300_000_000, 9_000
"""kubernetes#136642: what each Prometheus of an OpenShift cluster grew by, at most, when PSI was
enabled with 500 pods of 3 cgroups."""


@wire.names("node cgroups around problem")
@dataclass(frozen=True, slots=True)
class Reported:
    """What the kubelet of a node reports. `around`: the cgroups that belong to a pod and are none
    of its containers. `counted` False: reckoned from the node's pods, and `problem` says why."""

    node: str
    cgroups: int
    around: int
    problem: str = ""

    @property
    def counted(self) -> bool:
        """Whether the kubelet itself was asked."""
        return not self.problem


@wire.names("name least_bytes most_bytes formula source")
@dataclass(frozen=True, slots=True)
class Estimate:
    """Memory that one Prometheus needs more. None: there is no bound on that side, or nobody knows
    it."""

    name: str
    least_bytes: int | None
    most_bytes: int | None
    formula: str
    source: str


@dataclass(frozen=True, slots=True)
class Cost:
    """`churned` counts other series that come anew because nodes reboot; None: not known."""

    series: int
    churned: int | None = None

    @property
    def own_bytes(self) -> int:
        """The most that the series themselves take."""
        return self.series * FULL_BYTES

    @property
    def observed_bytes(self) -> int:
        """What so many would take if they were to blame for all that was observed."""
        return self.series * OBSERVED_BYTES // OBSERVED_SERIES

    @property
    def unexplained_series(self) -> int:
        """How many more series it would take to fill what was observed."""
        return max(math.ceil(self.observed_bytes / FULL_BYTES) - self.series - (self.churned or 0), 0)

    def estimates(self) -> tuple[Estimate, ...]:
        """Steady, peak and observed bound."""
        return (self._steady(), self._peak(), self._observed())

    def _steady(self) -> Estimate:
        formula = f"{self.series:,} series x {LEAN_BYTES // 1000} to {FULL_BYTES // 1000} kB"
        source = "Robust Perception for Prometheus 2.20; prometheus#4553"
        return Estimate("steady", self.series * LEAN_BYTES, self.own_bytes, formula, source)

    def _peak(self) -> Estimate:
        """Until the head is truncated, series that are gone stay in memory beside the new ones."""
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
    """The least that a kubelet that could not be asked reports of so many pods and containers: it
    is never nothing."""
    return Reported(node, OWN + AROUND * pods + containers, AROUND * pods, problem)
