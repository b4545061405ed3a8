"""Check that the load can displace no other pod (I13). `kube.priority` explains the rule."""

from collections.abc import Mapping

from stressor.access.kube.model import NodeRequests
from stressor.access.kube.priority import (
    PRIORITY_CLASS,
    PRIORITY_CLASS_REMEDY,
    LoadPriority,
    describe_lower_pod,
    describe_missing_class,
)
from stressor.base.common.checks import Check, CheckFinding

NAME = "pod-priority"
_CHECK = Check(NAME)


def check_pod_priority(priority: LoadPriority, requests: Mapping[str, NodeRequests]) -> tuple[CheckFinding, ...]:
    """Without the class, FAIL for each loaded host that holds a pod of lower priority, or else WARN.

    `requests` are by host.
    """
    if not priority.problem:
        return (_CHECK.ok(f"the load gets the PriorityClass {PRIORITY_CLASS}, so it displaces no pod"),)
    if priority.is_assumed:
        # A policy may reject pods here, and admit them in the run's own namespace.
        return (_CHECK.skip("no pod could be dry-run, so the run checks its priority before it creates a pod"),)
    findings = []
    for host, node in requests.items():
        if node.lowest_pod is not None and node.lowest_pod.value < priority.value:
            text = describe_lower_pod(node.node, node.lowest_pod, priority)
            remedy = f"add --exclude-node {host}; or {PRIORITY_CLASS_REMEDY}"
            findings.append(_CHECK.fail(text, remedy, host, code="lower-priority-pod"))
    if findings:
        return tuple(findings)
    text = f"{describe_missing_class(priority)}; no loaded node holds a pod of lower priority now"
    return (_CHECK.warn(text, PRIORITY_CLASS_REMEDY, code="priority-class-unusable"),)
