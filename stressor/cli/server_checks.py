from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.checks import pin, scheduling
from stressor.checks.base import Finding, Level, unknown
from stressor.checks.cluster import Member, judge_nodes
from stressor.core.drift import ClusterFooting, NodeFooting
from stressor.core.nodes import nodes_of
from stressor.errors import KubeError
from stressor.kube.base import Kube, NodeFacts
from stressor.model import Host, Inventory, Plan, Role, Step
from stressor.workloads import on_host, workload

API_DEADLINE_S = 5.0
CLUSTER = "cluster"
PLACEMENT = scheduling.NAME


def server_findings(plan: Plan, inventory: Inventory, kube: Kube, known_uid: str | None = None) -> tuple[Finding, ...]:
    """Check `plan` against the API. A failed request gives an unknown FAIL."""
    return (*_identity(inventory, kube, known_uid), *_nodes(plan, inventory, kube))


def cluster_footing(kube: Kube, deadline_s: float = API_DEADLINE_S) -> ClusterFooting:
    """Read the current cluster state. Raises KubeError."""
    uid = kube.cluster_uid(deadline_s=deadline_s)
    return ClusterFooting(uid, tuple(map(_node, kube.nodes(deadline_s=deadline_s))))


def _node(node: NodeFacts) -> NodeFooting:
    return NodeFooting(
        name=node.name,
        uid=node.uid,
        hostname=node.hostname,
        control_plane=node.control_plane,
        unschedulable=node.unschedulable,
        addresses=node.addresses,
        # Plan files have always stored taints without their values.
        taints=tuple(f"{taint.key}:{taint.effect}" for taint in node.taints),
        cpu_cores=node.cpu_cores,
        memory_bytes=node.memory_bytes,
        kubelet_version=node.kubelet_version,
        kernel_version=node.kernel_version,
        os_image=node.os_image,
    )


def _identity(inventory: Inventory, kube: Kube, known: str | None) -> Iterator[Finding]:
    """Check by UID that this is the inventory's cluster."""
    try:
        uid = kube.cluster_uid(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        yield unknown(CLUSTER, "", Level.FAIL, str(error), pin.REMEDY, code="cluster-uid-unknown")
        return
    yield replace(pin.judge(uid, inventory.cluster_uid, known=known)[0], check=CLUSTER)


def _nodes(plan: Plan, inventory: Inventory, kube: Kube) -> Iterator[Finding]:
    try:
        nodes = kube.nodes(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        yield unknown(PLACEMENT, "", Level.FAIL, str(error), "kubectl get nodes", code="nodes-unknown")
        return
    members = (Member(n.name, n.addresses, n.is_control_plane_or_etcd, n.ready) for n in nodes)
    yield from judge_nodes(inventory, tuple(members))
    for host, node, steps in list_pod_placements(plan, inventory, nodes):
        yield from _placed(host, node, steps)


def list_pod_placements(
    plan: Plan, inventory: Inventory, nodes: Sequence[NodeFacts]
) -> Iterator[tuple[Host, NodeFacts, tuple[Step, ...]]]:
    """Each host that runs load pods, with its node and the steps that create them."""
    node_by_host = node_of(inventory, nodes)
    pod_steps = tuple(step for step in plan.steps if not on_host(step))
    for name in dict.fromkeys(name for step in pod_steps for name in step.nodes):
        if name in node_by_host:
            steps = tuple(step for step in pod_steps if name in step.nodes)
            yield inventory.host(name), node_by_host[name], steps


def node_of(inventory: Inventory, nodes: Sequence[NodeFacts]) -> Mapping[str, NodeFacts]:
    """Map inventory host names to nodes, omitting hosts that are not nodes."""
    hosts = (host for host in inventory.hosts if host.roles & {Role.CONTROL_PLANE, Role.WORKER})
    return nodes_of(hosts, nodes)


def _placed(host: Host, node: NodeFacts, steps: tuple[Step, ...]) -> Iterator[Finding]:
    """Check that the load can be scheduled on the node and that the node is large enough."""
    against = scheduling.check_steps(host, node, steps)
    yield from against
    small = tuple(_too_small(node, steps))
    for text in small:
        remedy = "lower the phase's params, or expect the load to be throttled"
        yield Finding(PLACEMENT, host.name, Level.WARN, text, remedy, code="node-smaller-than-load")
    if not against and not small:
        yield Finding(PLACEMENT, host.name, Level.PASS, f"node {node.name} can run the load")


def _too_small(node: NodeFacts, steps: tuple[Step, ...]) -> Iterator[str]:
    """Yield warnings for limits above the node's size. An unknown size is fine, because requests are small."""
    for step in steps:
        needs = workload(step.kind).needs(step.params)
        if node.cpu_cores is not None and needs.cpu_limit_cores > node.cpu_cores:
            yield f"step {step.index} may use {needs.cpu_limit_cores:g} CPU, but node {node.name} has {node.cpu_cores:g}"
        if node.memory_bytes is not None and needs.memory_limit_bytes > node.memory_bytes:
            yield (
                f"step {step.index} may use {needs.memory_limit_bytes} bytes of memory, but node "
                f"{node.name} has {node.memory_bytes}"
            )
