"""No verb changes a cluster whose UID is neither the pinned one nor that of the first contact."""

from pathlib import Path

from stressor.checks import pin
from stressor.checks.base import Level
from stressor.core.nodes import nodes_of
from stressor.errors import Refused
from stressor.known_clusters import file_of, first_uid, remember
from stressor.kube.base import Kube
from stressor.model import Inventory

API_DEADLINE_S = 5.0


def refuse_stranger(state: Path, site: Inventory, kube: Kube) -> None:
    """Raises Refused unless `kube` is the cluster that `site` means, which is then remembered.
    Without pin and memory that is one that has nodes of the inventory: a wrong context is not
    remembered. Raises KubeError and ConfigError, too."""
    uid, known = kube.cluster_uid(deadline_s=API_DEADLINE_S), first_uid(state, site)
    (found,) = pin.judge(uid, site.cluster_uid, known=known)
    if found.level is Level.FAIL:
        memory = "" if site.cluster_uid else f"\n  Remembered in {file_of(state, site.cluster)}"
        raise Refused(f"REFUSED: {found.text}\n  {found.remedy}{memory}")
    first = site.cluster_uid is None and known is None
    if first and not nodes_of(site.hosts, kube.nodes(deadline_s=API_DEADLINE_S)):
        raise Refused(
            f"REFUSED: unknown cluster {uid}: it is not pinned, and has no node of the inventory\n  {pin.REMEDY}"
        )
    if uid != known:
        remember(state, site.cluster, uid)
