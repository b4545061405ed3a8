"""Identify a cluster by its UID, before stressor changes it or the files that are stored under its name."""

from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.kube.model import Kube
from stressor.access.kube.nodes import match_nodes
from stressor.access.state.known_clusters import read_stored_uid, write_known_uid
from stressor.access.state.lifeline import Lifeline, lock_lifeline, read_or_create_lifeline, write_lifeline
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.errors import ConfigError, KubeError, Refused
from stressor.base.model.hosts import Inventory
from stressor.safety.cluster import checks
from stressor.safety.cluster.connect import API_DEADLINE_S, open_cluster
from stressor.safety.cluster.name_conflict import ReportedCluster, find_name_conflict, select_cluster_uid


class WrongCluster(Refused):
    """The API, the inventory and the stored files do not mean the same cluster. Preflight reports `finding`."""

    def __init__(self, finding: CheckFinding) -> None:
        super().__init__(f"REFUSED: {finding.text}\n  {finding.remedy}", code=finding.code)
        self.finding = finding


@dataclass(frozen=True, slots=True)
class ClusterIdentity:
    """An inventory, and the API's view of its cluster. `reported` is None if the API was not needed or is down."""

    inventory: Inventory
    reported: ReportedCluster | None

    def claim_lifeline(self, state_dir: Path) -> Lifeline:
        """Return the stored lifeline with the UID to write. Raises WrongCluster or ConfigError, and writes nothing."""
        stored = _read_lifeline_with_uid(state_dir, self.inventory)
        conflict = find_name_conflict(stored, self.inventory, self.reported)
        if conflict is not None:
            raise WrongCluster(conflict)
        if stored.cluster_uid is not None or self.inventory.cluster_uid is None:
            # A UID that is not pinned is stored only once the hosts have been compared with the nodes.
            return stored
        return replace(stored, cluster_uid=select_cluster_uid(self.inventory, self.reported))


def identify_cluster(state_dir: Path, inventory: Inventory) -> ClusterIdentity:
    """Query the API only if the inventory differs from the stored cluster. Raises ConfigError."""
    stored = _read_lifeline_with_uid(state_dir, inventory)
    if not stored.hosts:
        needs_api = False
    elif inventory.cluster_uid is not None:
        needs_api = inventory.cluster_uid != stored.cluster_uid
    else:
        stored_routes = {host.name: host.routes for host in stored.hosts}
        needs_api = stored_routes != {host.name: host.routes for host in inventory.hosts}
    return ClusterIdentity(inventory, fetch_reported_cluster(inventory) if needs_api else None)


def _read_lifeline_with_uid(state_dir: Path, inventory: Inventory) -> Lifeline:
    stored = read_or_create_lifeline(state_dir, inventory.cluster)
    return replace(stored, cluster_uid=read_stored_uid(state_dir, inventory))


def fetch_reported_cluster(inventory: Inventory) -> ReportedCluster | None:
    """Return None if the API does not answer, because a drill must work without it."""
    try:
        kube = open_cluster(inventory)
        uid = kube.get_cluster_uid(deadline_s=API_DEADLINE_S)
    except ConfigError, KubeError:
        return None
    addresses: set[str] = set()
    try:
        for node in kube.list_nodes(deadline_s=API_DEADLINE_S):
            addresses.update(node.addresses)
    except KubeError:
        pass  # The UID alone can still show a conflict (I11).
    return ReportedCluster(uid, frozenset(addresses))


def verify_cluster_identity(state_dir: Path, inventory: Inventory, kube: Kube) -> str:
    """Raise Refused unless `kube` is the inventory's cluster and the one stored under its name. Return its UID.

    The UID is stored. On first contact without a pin, the cluster must contain an inventory node, so that a wrong
    context is never remembered. Also raises KubeError and ConfigError.
    """
    uid = kube.get_cluster_uid(deadline_s=API_DEADLINE_S)
    remembered = read_stored_uid(state_dir, inventory)
    (finding,) = checks.check_cluster_uid(uid, inventory.cluster_uid, remembered=remembered)
    if finding.level is CheckLevel.FAIL:
        raise WrongCluster(finding)
    is_first_contact = inventory.cluster_uid is None and remembered is None
    if is_first_contact and not match_nodes(inventory.hosts, kube.list_nodes(deadline_s=API_DEADLINE_S)):
        raise Refused(
            f"REFUSED: unknown cluster {uid}: its UID is not pinned and it has no inventory node\n"
            f"  {checks.PIN_REMEDY}",
            code="cluster-not-recognized",
        )
    store_cluster_uid(state_dir, inventory, uid)
    return uid


def store_cluster_uid(state_dir: Path, inventory: Inventory, uid: str) -> None:
    """Store a verified UID. Raises WrongCluster if the name belongs to another cluster, or ConfigError."""
    identity = identify_cluster(state_dir, replace(inventory, cluster_uid=uid))
    with lock_lifeline(state_dir, inventory.cluster):
        lifeline = identity.claim_lifeline(state_dir)
        write_known_uid(state_dir, inventory.cluster, uid)
        # Never create a file without hosts: an abort would select it and have nothing to verify.
        if lifeline.hosts:
            write_lifeline(state_dir, lifeline)
