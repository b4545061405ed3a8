"""Choose the node of a phase with `etcd_leader` or `smallest`, or of a fill."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from stressor.access.kube.capacity import compute_free_capacity
from stressor.access.kube.model import NodeFacts, NodeRequests
from stressor.access.kube.taints import find_blocking_taints
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import NodeRule, Phase, Plan
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base.scaling import UsableResources

_TARGETS = {
    NodeRule.ETCD_LEADER: "the etcd leader's host",
    NodeRule.SMALLEST: "the node with the least memory",
    NodeRule.FIRST_WITH_ROOM: "the first node with room",
}


def choose_node(
    phase: Phase,
    inventory: Inventory,
    leaders: Collection[str],
    nodes: Mapping[str, NodeFacts],
    requests: Mapping[str, NodeRequests],
) -> tuple[Phase, str]:
    """Return the phase on its node, and a note if its rule could not be followed.

    `leaders` are the hosts whose etcd says that it leads. `nodes` are by host name, and `requests` by node name.
    """
    choice = phase.node_choice
    if choice is None:
        return phase, ""
    if choice.rule is NodeRule.ETCD_LEADER:
        # During an election, two members can claim to lead.
        matches = [host for host in choice.candidates if host in leaders and len(leaders) == 1]
        problem = "the leader is unknown" if len(leaders) != 1 else "etcd runs outside the control plane"
        if any(node.name in leaders for node in inventory.excluded_nodes):
            problem = "that host is excluded"
    elif choice.rule is NodeRule.FIRST_WITH_ROOM:
        # The inventory's order keeps the same worker from night to night: `init --refresh` adds new ones last.
        matches = [host for host in choice.candidates if host in nodes and _has_room(phase, nodes[host], requests)]
        problem = "none has room"
    else:
        matches = _sort_by_memory(phase, choice.candidates, nodes)
        problem = "no schedulable node reports its memory"
    if not matches:
        return phase, f"{phase.name} runs on {phase.nodes[0]}, not on {_TARGETS[choice.rule]}: {problem}"
    node = matches[0]
    tolerates_control_plane = phase.control_plane_nodes and Role.CONTROL_PLANE in inventory.get_host(node).roles
    return replace(phase, nodes=(node,), control_plane_nodes=(node,) if tolerates_control_plane else ()), ""


def _has_room(phase: Phase, node: NodeFacts, requests: Mapping[str, NodeRequests]) -> bool:
    """The API's figures are enough to choose. The fill is sized afterwards, with the memory that is really free."""
    pacing = get_workload(phase.kind).pacing
    scale = pacing.fill_scale if pacing else None
    assert scale is not None
    assert scale.get_usable is not None
    free = compute_free_capacity(node, requests.get(node.name))
    usable = UsableResources(memory_bytes=node.memory_bytes, free=free, max_pods=node.pod_limit)
    return (scale.get_usable(usable, phase.params) or 0) >= scale.minimum


def _sort_by_memory(phase: Phase, candidates: Iterable[str], nodes: Mapping[str, NodeFacts]) -> list[str]:
    """Sort by allocatable memory. Unlike free memory it is stable, so two runs load the same node."""
    sizes_bytes = {}
    for host in candidates:
        node = nodes.get(host)
        if node is None or node.memory_bytes is None:
            continue
        if not find_blocking_taints(node.taints, phase.tolerations, cordoned=node.unschedulable):
            sizes_bytes[host] = node.memory_bytes
    return sorted(sizes_bytes, key=sizes_bytes.__getitem__)


def describe_open_choices(phases: Iterable[Phase]) -> str:
    """Say which nodes of an offline plan only stand in; "" if none does."""
    choices = [f"{_TARGETS[phase.node_choice.rule]} for {phase.name}" for phase in phases if phase.node_choice]
    if not choices:
        return ""
    return f"a run or --dry-run=server chooses {' and '.join(choices)}; a saved plan keeps the nodes that it shows"


def list_standby_hosts(phase: Phase) -> tuple[str, ...]:
    """Return the hosts that the next run may choose although no node has changed: the leader moves by itself."""
    choice = phase.node_choice
    return choice.candidates if choice is not None and choice.rule is NodeRule.ETCD_LEADER else ()


def add_standby_hosts(plan: Plan, phases: Iterable[Phase]) -> Plan:
    """Return the plan with each step on its standby hosts too. It says where to prepare, and is never run."""
    standby = {phase.name: list_standby_hosts(phase) for phase in phases}
    steps = []
    for step in plan.steps:
        nodes = dict.fromkeys((*step.nodes, *standby.get(step.phase, ())))
        steps.append(replace(step, nodes=tuple(nodes)))
    return replace(plan, steps=tuple(steps))
