"""The cluster as a run's preflight found it, before any load. None and empty texts mean unknown."""

from dataclasses import dataclass
from enum import StrEnum

from stressor.access.kube.capacity import FreeResources
from stressor.base import wire


class ClusterTopic(StrEnum):
    """What a finding is about, most important first. QUORUM: whether etcd survives the loss of one hypervisor."""

    QUORUM = "quorum"
    MEMORY_EVICTION = "memory_eviction"
    DISK_EVICTION = "disk_eviction"
    SHARED_STORAGE = "shared_storage"
    OVERCOMMIT = "overcommit"
    STORAGE_CLASS = "storage_class"


class FindingState(StrEnum):
    """Worst first. UNKNOWN: the check did not run, or could not read its answer."""

    FAULTY = "faulty"
    UNKNOWN = "unknown"
    FINE = "fine"


@wire.names()
@dataclass(frozen=True, slots=True)
class ClusterFinding:
    """One answer of preflight, for all `hosts` that gave it. Without hosts, it is about the whole cluster.

    `text` is the evidence. Unless the state is FINE, `code` is preflight's name for the condition, and `remedy` says
    how to fix it or find it out. `is_serious`: the fault can cause an outage.
    """

    topic: ClusterTopic
    state: FindingState
    text: str
    remedy: str = ""
    code: str = ""
    hosts: tuple[str, ...] = ()
    is_serious: bool = False


@wire.names()
@dataclass(frozen=True, slots=True)
class ClusterNodeFacts:
    """A Kubernetes node. Its sizes are allocatable, and `free` is what pods other than stressor's leave of them.

    `is_schedulable`: it is a Ready Linux node without a cordon or a taint that keeps ordinary pods off.
    `versions` has the keys kubelet, runtime, os and kernel.
    """

    name: str
    is_control_plane: bool
    is_schedulable: bool
    cpu_cores: float | None
    memory_bytes: int | None
    pod_limit: int | None
    free: FreeResources
    versions: dict[str, str]
    is_etcd_voter: bool = False
    hypervisor: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """`uid` is that of the namespace kube-system. A component has several versions during an upgrade."""

    uid: str
    distribution: str
    apiserver_versions: tuple[str, ...]
    etcd_versions: tuple[str, ...]
    nodes: tuple[ClusterNodeFacts, ...]
    findings: tuple[ClusterFinding, ...]

    def list_findings(self, topic: ClusterTopic) -> list[ClusterFinding]:
        """Return a topic's findings, worst first."""
        findings = [finding for finding in self.findings if finding.topic is topic]
        return sorted(findings, key=lambda finding: list(FindingState).index(finding.state))

    def get_state(self, topic: ClusterTopic) -> FindingState:
        """Return a topic's worst state. One without findings was not checked, which is never fine (I11)."""
        findings = self.list_findings(topic)
        return findings[0].state if findings else FindingState.UNKNOWN
