"""Checks that the API server belongs to the inventory's cluster, and that nodes and inventory agree.

Context names and addresses get reused, but the UID of the kube-system namespace identifies a cluster for life. Pinning
it in the inventory prevents a wrong context from sending load to another cluster.
"""

from stressor.checks.base import CheckFinding, CheckLevel, make_unknown_finding

NAME = "pin"
REMEDY = "check stressor_kubeconfig, stressor_context and the API server address"


def judge(
    asked: str | None, pinned: str | None, problem: str = "", *, known: str | None = None
) -> tuple[CheckFinding, ...]:
    """Compare the cluster's UID with the pinned one or, if none is pinned, the remembered one.

    `actual` is None if the API did not answer; `problem` gives the reason. A different or unknown UID fails. An
    unpinned UID warns.
    """
    if not asked:
        why = problem or "the API returned no UID for kube-system"
        return (make_unknown_finding(NAME, "", CheckLevel.FAIL, why, REMEDY, code="cluster-uid-unknown"),)
    if pinned is None and known not in (None, asked):
        text = f"wrong cluster: UID is {asked}, but earlier runs used {known}"
        remedy = f"{REMEDY}; if the cluster was rebuilt, set stressor_cluster_uid: {asked}"
        return (CheckFinding(NAME, "", CheckLevel.FAIL, text, remedy, code="cluster-uid-changed"),)
    if pinned is None:
        text, remedy = f"cluster UID {asked} is not pinned", f"set stressor_cluster_uid: {asked}"
        return (CheckFinding(NAME, "", CheckLevel.WARN, text, remedy, code="cluster-uid-not-pinned"),)
    if asked != pinned:
        text = f"wrong cluster: UID is {asked}, but the inventory pins {pinned}"
        return (CheckFinding(NAME, "", CheckLevel.FAIL, text, REMEDY, code="cluster-uid-mismatch"),)
    return (CheckFinding(NAME, "", CheckLevel.PASS, f"cluster UID matches the pinned UID {asked}"),)
