"""Kubernetes cannot see hypervisors, so failure domains come from the inventory. Losing a machine that hosts most of
the control plane loses etcd's quorum."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown
from stressor.core.taints import find_blocking_taints
from stressor.model import Host, Taint

NAME = "failure-domain"
_TAINT = "node-role.kubernetes.io/control-plane:NoSchedule"
_SAY = "set stressor_hypervisor for each in the inventory (on bare metal, to the host's name)"


@dataclass(frozen=True, slots=True)
class Node:
    """A control-plane node. `worker` is its inventory name if it is in the workers group too."""

    name: str
    taints: tuple[Taint, ...]
    unschedulable: bool
    worker: str = ""


def judge(hosts: Sequence[Host], nodes: Sequence[Node]) -> tuple[Finding, ...]:
    """Check the control plane's inventory `hosts` and its `nodes` from the API."""
    return (*judge_hypervisors(hosts), *judge_taints(nodes))


def judge_hypervisors(hosts: Sequence[Host]) -> tuple[Finding, ...]:
    """WARN for each hypervisor whose loss would leave no control-plane majority.

    If missing hypervisor names could change the result, WARN as unknown.
    """
    if len(hosts) < 2:
        text = "one control-plane node, one failure domain: nothing to compare"
        return (Finding(NAME, "", Level.SKIP, text),)
    carried = Counter(host.hypervisor for host in hosts if host.hypervisor)
    unsaid = tuple(host.name for host in hosts if not host.hypervisor)
    found = tuple(_heavy(carried, len(hosts)))
    if found:
        return found
    if unsaid and _loses_quorum(max(carried.values(), default=0) + len(unsaid), len(hosts)):
        why = f"the hypervisor of {', '.join(unsaid)}"
        return (unknown(NAME, "", Level.WARN, why, _SAY, code="hypervisor-unknown"),)
    text = f"no hypervisor hosts a majority of {len(hosts)} control-plane nodes"
    return (Finding(NAME, "", Level.PASS, text),)


def _heavy(carried: Counter[str], total: int) -> Iterator[Finding]:
    for hypervisor, count in carried.items():
        if not _loses_quorum(count, total):
            continue
        part = f"all {total}" if count == total else f"{count} of {total}"
        text = f"{part} control-plane nodes are on {hypervisor}: losing it loses quorum"
        remedy = f"move nodes off {hypervisor}, then update stressor_hypervisor"
        yield Finding(NAME, "", Level.WARN, text, remedy, code="quorum-on-one-hypervisor")


def _loses_quorum(lost: int, total: int) -> bool:
    """etcd needs more than half of its members."""
    return total - lost <= total // 2


def judge_taints(nodes: Sequence[Node]) -> tuple[Finding, ...]:
    """WARN for each control-plane node that accepts workloads, which compete with etcd."""
    if not nodes:
        remedy = "kubectl get nodes --selector node-role.kubernetes.io/control-plane"
        return (
            unknown(
                NAME, "", Level.WARN, "the API lists no control-plane node", remedy, code="control-plane-nodes-unknown"
            ),
        )
    found = tuple(
        Finding(
            NAME,
            "",
            Level.WARN,
            f"control-plane node {node.name} accepts workloads",
            _suggest_taint(node),
            code="control-plane-schedulable",
        )
        for node in nodes
        if not find_blocking_taints(node.taints, (), cordoned=node.unschedulable)
    )
    return found or (Finding(NAME, "", Level.PASS, "control-plane nodes accept no workloads"),)


def _suggest_taint(node: Node) -> str:
    """The taint alone would block the `role: worker` phases that select the node."""
    command = f"kubectl taint node {node.name} {_TAINT}"
    if not node.worker:
        return command
    return f"remove {node.worker} from the inventory's workers group, then: {command}"
