"""Refuse to change a cluster whose UID is neither pinned nor remembered from first contact."""

from pathlib import Path

from stressor.checks import pin
from stressor.checks.base import CheckLevel
from stressor.core.nodes import match_nodes
from stressor.errors import Refused
from stressor.known_clusters import get_uid_path, read_uid_unless_pinned, write_known_uid
from stressor.kube.base import Kube
from stressor.model import Inventory

API_DEADLINE_S = 5.0


def refuse_stranger(state: Path, site: Inventory, kube: Kube) -> None:
    """Raise Refused unless `kube` is the inventory's cluster, then remember its UID.

    On first contact without a pin, the cluster must contain an inventory node, so that a wrong context is never
    remembered. Also raises KubeError and ConfigError.
    """
    uid, known = kube.get_cluster_uid(deadline_s=API_DEADLINE_S), read_uid_unless_pinned(state, site)
    (found,) = pin.judge(uid, site.cluster_uid, known=known)
    if found.level is CheckLevel.FAIL:
        memory = "" if site.cluster_uid else f"\n  Remembered in {get_uid_path(state, site.cluster)}"
        raise Refused(f"REFUSED: {found.text}\n  {found.remedy}{memory}")
    first = site.cluster_uid is None and known is None
    if first and not match_nodes(site.hosts, kube.list_nodes(deadline_s=API_DEADLINE_S)):
        raise Refused(
            f"REFUSED: unknown cluster {uid}: its UID is not pinned and it has no inventory node\n  {pin.REMEDY}"
        )
    if uid != known:
        write_known_uid(state, site.cluster, uid)
