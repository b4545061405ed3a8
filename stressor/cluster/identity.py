"""Refuse to change a cluster whose UID is neither pinned nor remembered from first contact."""

from pathlib import Path

from stressor.cluster import checks
from stressor.cluster.connect import API_DEADLINE_S
from stressor.common.checks import CheckLevel
from stressor.errors import Refused
from stressor.kube.model import Kube
from stressor.kube.nodes import match_nodes
from stressor.model import Inventory
from stressor.state.known_clusters import get_uid_path, read_uid_unless_pinned, write_known_uid


def verify_cluster_identity(state_dir: Path, inventory: Inventory, kube: Kube) -> None:
    """Raise Refused unless `kube` is the inventory's cluster, then remember its UID.

    On first contact without a pin, the cluster must contain an inventory node, so that a wrong context is never
    remembered. Also raises KubeError and ConfigError.
    """
    uid, remembered = kube.get_cluster_uid(deadline_s=API_DEADLINE_S), read_uid_unless_pinned(state_dir, inventory)
    (finding,) = checks.check_cluster_uid(uid, inventory.cluster_uid, remembered=remembered)
    if finding.level is CheckLevel.FAIL:
        location = "" if inventory.cluster_uid else f"\n  Remembered in {get_uid_path(state_dir, inventory.cluster)}"
        raise Refused(f"REFUSED: {finding.text}\n  {finding.remedy}{location}", code=finding.code)
    is_first_contact = inventory.cluster_uid is None and remembered is None
    if is_first_contact and not match_nodes(inventory.hosts, kube.list_nodes(deadline_s=API_DEADLINE_S)):
        raise Refused(
            f"REFUSED: unknown cluster {uid}: its UID is not pinned and it has no inventory node\n"
            f"  {checks.PIN_REMEDY}",
            code="cluster-not-recognized",
        )
    if uid != remembered:
        write_known_uid(state_dir, inventory.cluster, uid)
