"""Check that the kubeconfig of `cleanup` or `unlock` still leads to the run's cluster."""

import os

from stressor.access.kube.model import Kube
from stressor.access.state.known_clusters import get_uid_path, read_known_uid
from stressor.access.state.lifeline import get_state_dir
from stressor.base.errors import KubeError
from stressor.safety.cluster.lock import API_DEADLINE_S


def verify_same_cluster(cluster: str, kube: Kube, pinned_uid: str | None = None) -> None:
    """Raise KubeError for a different cluster, which would look clean and unlocked because it never had the run."""
    state_dir = get_state_dir(os.environ)
    expected = pinned_uid or read_known_uid(state_dir, cluster)
    if expected is None:
        return
    uid = kube.get_cluster_uid(deadline_s=API_DEADLINE_S)
    if uid == expected:
        return
    hint = "check the kubeconfig's context"
    if pinned_uid is None:
        hint = f"if that cluster no longer exists, remove {get_uid_path(state_dir, cluster)}"
    raise KubeError(f"wrong cluster: UID is {uid}, but {cluster} had {expected}; {hint}")
