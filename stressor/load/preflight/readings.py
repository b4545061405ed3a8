"""What preflight's checks have read about the cluster, kept for the run's record."""

from dataclasses import dataclass, field

from stressor.access.kube.model import NodeFacts, NodeRequests, StorageClassFacts
from stressor.base.common.checks import CheckFinding
from stressor.safety.kubelet.audit import NodeConfig
from stressor.safety.storage.isolation import IsolationFinding


@dataclass(slots=True)
class ClusterReadings:
    """Each field is written by one check. It stays None or empty if that check did not run or got no answer.

    `node_configs` is by host, and `node_requests` by node. `storage_pairs` were compared for a phase with storage load.
    `mount_pairs` compare only the mounts of a few workers, which can prove shared storage but not separate storage.
    `findings` are those of all checks.
    """

    node_configs: dict[str, NodeConfig] = field(default_factory=dict)
    nodes: tuple[NodeFacts, ...] = ()
    node_requests: dict[str, NodeRequests] | None = None
    storage_classes: tuple[StorageClassFacts, ...] | None = None
    etcd_voters: tuple[str, ...] = ()
    quorum: CheckFinding | None = None
    storage_pairs: list[IsolationFinding] = field(default_factory=list)
    mount_pairs: tuple[IsolationFinding, ...] = ()
    findings: list[CheckFinding] = field(default_factory=list)
