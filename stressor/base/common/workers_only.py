"""The statements that plans, reports and preflight make about a cluster in workers-only mode."""

from collections.abc import Sequence

ETCD_NOT_WATCHED = "etcd is not watched: the provider runs it (workers-only mode)"


def describe_unwatched_etcd(omitted_gates: Sequence[str]) -> str:
    """Say what watches the cluster instead. No gate is omitted if another etcd, such as a bystander's, reports it."""
    gates = "Any etcd readings are of other clusters"
    if omitted_gates:
        gates = f"Gates left out: {', '.join(omitted_gates)}"
    return f"{ETCD_NOT_WATCHED}. API gates read the kubeconfig's endpoint. {gates}"
