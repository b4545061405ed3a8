"""Checks that the API server belongs to the inventory's cluster, and that nodes and inventory agree.

Context names and addresses get reused, but the UID of the kube-system namespace identifies a cluster for life. Pinning
it in the inventory prevents a wrong context from sending load to another cluster.
"""

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding

PIN_CHECK = "pin"
PIN_REMEDY = "check stressor_kubeconfig, stressor_context and the API server address"


def check_cluster_uid(
    actual: str | None, pinned: str | None, problem: str = "", *, remembered: str | None = None
) -> tuple[CheckFinding, ...]:
    """Compare the cluster's UID with the pinned one or, if none is pinned, the remembered one.

    `actual` is None if the API did not answer; `problem` gives the reason. A different or unknown UID fails. An
    unpinned UID warns.
    """
    if not actual:
        reason = problem or "the API returned no UID for kube-system"
        return (make_unknown_finding(PIN_CHECK, "", CheckLevel.FAIL, reason, PIN_REMEDY, code="cluster-uid-unknown"),)
    if pinned is None and remembered not in (None, actual):
        text = f"wrong cluster: UID is {actual}, but earlier runs used {remembered}"
        remedy = f"{PIN_REMEDY}; if the cluster was rebuilt, set stressor_cluster_uid: {actual}"
        return (CheckFinding(PIN_CHECK, "", CheckLevel.FAIL, text, remedy, code="cluster-uid-changed"),)
    if pinned is None:
        text, remedy = f"cluster UID {actual} is not pinned", f"set stressor_cluster_uid: {actual}"
        return (CheckFinding(PIN_CHECK, "", CheckLevel.WARN, text, remedy, code="cluster-uid-not-pinned"),)
    if actual != pinned:
        text = f"wrong cluster: UID is {actual}, but the inventory pins {pinned}"
        return (CheckFinding(PIN_CHECK, "", CheckLevel.FAIL, text, PIN_REMEDY, code="cluster-uid-mismatch"),)
    return (CheckFinding(PIN_CHECK, "", CheckLevel.PASS, f"cluster UID matches the pinned UID {actual}"),)
