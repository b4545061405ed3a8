"""Kubernetes cannot see hypervisors, so failure domains come from the inventory. Losing a machine that hosts most of
the control plane loses etcd's quorum."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.kube.taints import find_blocking_taints
from stressor.model import Host, Taint

FAILURE_DOMAIN_CHECK = "failure-domain"
_CONTROL_PLANE_TAINT = "node-role.kubernetes.io/control-plane:NoSchedule"
_SET_HYPERVISOR_REMEDY = "set stressor_hypervisor for each in the inventory (on bare metal, to the host's name)"


@dataclass(frozen=True, slots=True)
class ControlPlaneNode:
    """A control-plane node. `worker` is its inventory name if it is in the workers group too."""

    name: str
    taints: tuple[Taint, ...]
    unschedulable: bool
    worker: str = ""


def check_failure_domains(hosts: Sequence[Host], nodes: Sequence[ControlPlaneNode]) -> tuple[CheckFinding, ...]:
    """Check the control plane's inventory `hosts` and its `nodes` from the API."""
    return (*check_hypervisors(hosts), *check_control_plane_taints(nodes))


def check_hypervisors(hosts: Sequence[Host]) -> tuple[CheckFinding, ...]:
    """WARN for each hypervisor whose loss would leave no control-plane majority.

    If missing hypervisor names could change the result, WARN as unknown.
    """
    if len(hosts) < 2:
        text = "one control-plane node, one failure domain: nothing to compare"
        return (CheckFinding(FAILURE_DOMAIN_CHECK, "", CheckLevel.SKIP, text),)
    counts = Counter(host.hypervisor for host in hosts if host.hypervisor)
    unassigned = tuple(host.name for host in hosts if not host.hypervisor)
    findings = tuple(_find_critical_hypervisors(counts, len(hosts)))
    if findings:
        return findings
    if unassigned and _is_quorum_lost(max(counts.values(), default=0) + len(unassigned), len(hosts)):
        reason = f"the hypervisor of {', '.join(unassigned)}"
        return (
            make_unknown_finding(
                FAILURE_DOMAIN_CHECK, "", CheckLevel.WARN, reason, _SET_HYPERVISOR_REMEDY, code="hypervisor-unknown"
            ),
        )
    text = f"no hypervisor hosts a majority of {len(hosts)} control-plane nodes"
    return (CheckFinding(FAILURE_DOMAIN_CHECK, "", CheckLevel.PASS, text),)


def _find_critical_hypervisors(counts: Counter[str], total: int) -> Iterator[CheckFinding]:
    for hypervisor, count in counts.items():
        if not _is_quorum_lost(count, total):
            continue
        part = f"all {total}" if count == total else f"{count} of {total}"
        text = f"{part} control-plane nodes are on {hypervisor}: losing it loses quorum"
        remedy = f"move nodes off {hypervisor}, then update stressor_hypervisor"
        yield CheckFinding(FAILURE_DOMAIN_CHECK, "", CheckLevel.WARN, text, remedy, code="quorum-on-one-hypervisor")


def _is_quorum_lost(lost: int, total: int) -> bool:
    """etcd needs more than half of its members."""
    return total - lost <= total // 2


def check_control_plane_taints(nodes: Sequence[ControlPlaneNode]) -> tuple[CheckFinding, ...]:
    """WARN for each control-plane node that accepts workloads, which compete with etcd."""
    if not nodes:
        remedy = "kubectl get nodes --selector node-role.kubernetes.io/control-plane"
        return (
            make_unknown_finding(
                FAILURE_DOMAIN_CHECK,
                "",
                CheckLevel.WARN,
                "the API lists no control-plane node",
                remedy,
                code="control-plane-nodes-unknown",
            ),
        )
    findings = tuple(
        CheckFinding(
            FAILURE_DOMAIN_CHECK,
            "",
            CheckLevel.WARN,
            f"control-plane node {node.name} accepts workloads",
            _suggest_taint(node),
            code="control-plane-schedulable",
        )
        for node in nodes
        if not find_blocking_taints(node.taints, (), cordoned=node.unschedulable)
    )
    return findings or (
        CheckFinding(FAILURE_DOMAIN_CHECK, "", CheckLevel.PASS, "control-plane nodes accept no workloads"),
    )


def _suggest_taint(node: ControlPlaneNode) -> str:
    """The taint alone would block the `role: worker` phases that select the node."""
    command = f"kubectl taint node {node.name} {_CONTROL_PLANE_TAINT}"
    if not node.worker:
        return command
    return f"remove {node.worker} from the inventory's workers group, then: {command}"
