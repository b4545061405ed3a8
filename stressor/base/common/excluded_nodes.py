"""Describe the nodes that placement by role passed over, in the same words for every command."""

from collections.abc import Iterable

from stressor.base.common.text import format_name_list
from stressor.base.model.hosts import ExcludedNode, ExclusionReason

_REASON_TEXTS = {
    ExclusionReason.OPERATOR: "--exclude-node",
    ExclusionReason.DEPARTED: "not in the cluster",
    ExclusionReason.WINDOWS: "Windows",
    ExclusionReason.NOT_READY: "NotReady",
    ExclusionReason.CORDONED: "cordoned",
    ExclusionReason.NODE_CONDITION: "tainted by a node condition",
    ExclusionReason.TAINTED: "taint not tolerated",
    ExclusionReason.UNKNOWN: "reason unknown",
}


def describe_excluded_nodes(nodes: Iterable[ExcludedNode]) -> str:
    """Return a text such as `no load on w3, w4 (NotReady); w5 (cordoned)`, or "" without nodes."""
    names_by_reason: dict[ExclusionReason, list[str]] = {}
    for node in nodes:
        names_by_reason.setdefault(node.reason, []).append(node.name)
    groups = [f"{format_name_list(names)} ({_REASON_TEXTS[reason]})" for reason, names in names_by_reason.items()]
    return f"no load on {'; '.join(groups)}" if groups else ""
