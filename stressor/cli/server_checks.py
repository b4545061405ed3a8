from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.cluster import checks
from stressor.cluster.checks import ClusterNode, check_nodes
from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.core.drift import PlannedCluster, PlannedNode
from stressor.errors import KubeError
from stressor.kube import scheduling
from stressor.kube.model import Kube, NodeFacts
from stressor.kube.nodes import match_nodes
from stressor.model import Host, Inventory, Plan, Role, Step
from stressor.workloads.registry import get_workload, is_podless_step

API_DEADLINE_S = 5.0
CLUSTER_CHECK = "cluster"
PLACEMENT_CHECK = scheduling.SCHEDULING_CHECK


def check_plan_on_server(
    plan: Plan, inventory: Inventory, kube: Kube, known_uid: str | None = None
) -> tuple[CheckFinding, ...]:
    """Check `plan` against the API. A failed request gives an unknown FAIL."""
    return (*_check_cluster_uid(inventory, kube, known_uid), *_check_nodes(plan, inventory, kube))


def fetch_cluster_state(kube: Kube, deadline_s: float = API_DEADLINE_S) -> PlannedCluster:
    """Read the current cluster state. Raises KubeError."""
    uid = kube.get_cluster_uid(deadline_s=deadline_s)
    return PlannedCluster(uid, tuple(map(_to_planned_node, kube.list_nodes(deadline_s=deadline_s))))


def _to_planned_node(node: NodeFacts) -> PlannedNode:
    return PlannedNode(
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


def _check_cluster_uid(inventory: Inventory, kube: Kube, known_uid: str | None) -> Iterator[CheckFinding]:
    """Check by UID that this is the inventory's cluster."""
    try:
        uid = kube.get_cluster_uid(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        yield make_unknown_finding(
            CLUSTER_CHECK, "", CheckLevel.FAIL, str(error), checks.PIN_REMEDY, code="cluster-uid-unknown"
        )
        return
    yield replace(checks.check_cluster_uid(uid, inventory.cluster_uid, remembered=known_uid)[0], check=CLUSTER_CHECK)


def _check_nodes(plan: Plan, inventory: Inventory, kube: Kube) -> Iterator[CheckFinding]:
    try:
        nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        yield make_unknown_finding(
            PLACEMENT_CHECK, "", CheckLevel.FAIL, str(error), "kubectl get nodes", code="nodes-unknown"
        )
        return
    members = (ClusterNode(n.name, n.addresses, n.is_control_plane_or_etcd, n.ready) for n in nodes)
    yield from check_nodes(inventory, tuple(members))
    for host, node, steps in list_pod_placements(plan, inventory, nodes):
        yield from _check_placement(host, node, steps)


def list_pod_placements(
    plan: Plan, inventory: Inventory, nodes: Sequence[NodeFacts]
) -> Iterator[tuple[Host, NodeFacts, tuple[Step, ...]]]:
    """Each host that runs load pods, with its node and the steps that create them."""
    node_by_host = map_hosts_to_nodes(inventory, nodes)
    pod_steps = tuple(step for step in plan.steps if not is_podless_step(step))
    for name in dict.fromkeys(name for step in pod_steps for name in step.nodes):
        if name in node_by_host:
            steps = tuple(step for step in pod_steps if name in step.nodes)
            yield inventory.get_host(name), node_by_host[name], steps


def map_hosts_to_nodes(inventory: Inventory, nodes: Sequence[NodeFacts]) -> Mapping[str, NodeFacts]:
    """Map inventory host names to nodes, omitting hosts that are not nodes."""
    hosts = (host for host in inventory.hosts if host.roles & {Role.CONTROL_PLANE, Role.WORKER})
    return match_nodes(hosts, nodes)


def _check_placement(host: Host, node: NodeFacts, steps: tuple[Step, ...]) -> Iterator[CheckFinding]:
    """Check that the load can be scheduled on the node and that the node is large enough."""
    scheduling_findings = scheduling.check_step_scheduling(host, node, steps)
    yield from scheduling_findings
    size_warnings = tuple(_check_node_size(node, steps))
    for text in size_warnings:
        remedy = "lower the phase's params, or expect the load to be throttled"
        yield CheckFinding(PLACEMENT_CHECK, host.name, CheckLevel.WARN, text, remedy, code="node-smaller-than-load")
    if not scheduling_findings and not size_warnings:
        yield CheckFinding(PLACEMENT_CHECK, host.name, CheckLevel.PASS, f"node {node.name} can run the load")


def _check_node_size(node: NodeFacts, steps: tuple[Step, ...]) -> Iterator[str]:
    """Yield warnings for limits above the node's size. An unknown size is fine, because requests are small."""
    for step in steps:
        needs = get_workload(step.kind).get_requirements(step.params)
        if node.cpu_cores is not None and needs.cpu_limit_cores > node.cpu_cores:
            yield f"step {step.index} may use {needs.cpu_limit_cores:g} CPU, but node {node.name} has {node.cpu_cores:g}"
        if node.memory_bytes is not None and needs.memory_limit_bytes > node.memory_bytes:
            yield (
                f"step {step.index} may use {needs.memory_limit_bytes} bytes of memory, but node "
                f"{node.name} has {node.memory_bytes}"
            )
