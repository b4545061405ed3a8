from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from stressor.checks.base import CheckFinding, CheckLevel, make_unknown_finding
from stressor.core.etcd_coverage import is_watched, suggest_variables
from stressor.core.nodes import is_same_node
from stressor.model import Host, Inventory, Role

NODES = "nodes"
API = "api"
BYSTANDERS = "bystanders"


@dataclass(frozen=True, slots=True)
class Member:
    """A Kubernetes node. `control_plane` includes etcd-only nodes. `ready` is None if unknown."""

    name: str
    addresses: tuple[str, ...]
    control_plane: bool
    ready: bool | None


@dataclass(frozen=True, slots=True)
class Endpoint:
    """An API server's /readyz response. `status` is None if there was none; `problem` gives the reason."""

    host: str
    status: int | None
    took_s: float | None = None
    problem: str = ""


def judge_nodes(inventory: Inventory, members: Sequence[Member]) -> tuple[CheckFinding, ...]:
    """Compare the cluster's nodes with the inventory.

    An unlisted control-plane node fails, because it is not monitored and abort cannot reach it. A listed node that is
    not in the cluster fails, because load would never start on it. An unlisted worker only warns.
    """
    if not members:
        return (
            make_unknown_finding(
                NODES, "", CheckLevel.FAIL, "the API lists no nodes", "kubectl get nodes", code="no-nodes"
            ),
        )
    found = (*_missing(inventory, members), *_strangers(inventory, members), *_unready(members))
    text = f"all {len(members)} nodes are in the inventory and Ready"
    return found or (CheckFinding(NODES, "", CheckLevel.PASS, text),)


def _missing(inventory: Inventory, members: Sequence[Member]) -> Iterator[CheckFinding]:
    for member in members:
        hosts = [host for host in inventory.hosts if is_same_node(host, member.name, member.addresses)]
        if member.control_plane and not any(Role.CONTROL_PLANE in h.roles for h in hosts):
            where = "the group control_plane" if hosts else "the inventory"
            text = f"control-plane node {member.name} is not in {where}"
            remedy = f"add {member.name} to the group control_plane"
            yield CheckFinding(NODES, "", CheckLevel.FAIL, text, remedy, code="control-plane-node-not-listed")
        elif not hosts:
            text = f"node {member.name} is not in the inventory"
            yield CheckFinding(
                NODES, "", CheckLevel.WARN, text, f"add {member.name} to the group workers", code="node-not-listed"
            )


def _strangers(inventory: Inventory, members: Sequence[Member]) -> Iterator[CheckFinding]:
    for host in inventory.hosts:
        claims = host.roles & {Role.CONTROL_PLANE, Role.WORKER}
        if claims and not any(is_same_node(host, m.name, m.addresses) for m in members):
            text = "no node in this cluster has this host's name or address"
            remedy = "move it to the group bystanders (another cluster's host) or etcd (not a node)"
            yield CheckFinding(NODES, host.name, CheckLevel.FAIL, text, remedy, code="host-not-a-node")


def _unready(members: Sequence[Member]) -> Iterator[CheckFinding]:
    for member in members:
        remedy = f"kubectl describe node {member.name}"
        if member.ready is None:
            yield make_unknown_finding(
                NODES, "", CheckLevel.FAIL, f"readiness of node {member.name}", remedy, code="node-readiness-unknown"
            )
        elif not member.ready:
            yield CheckFinding(
                NODES, "", CheckLevel.FAIL, f"node {member.name} is not ready", remedy, code="node-not-ready"
            )


def judge_endpoints(endpoints: Iterable[Endpoint]) -> tuple[CheckFinding, ...]:
    """Check that every API server that a gate monitors is ready before load starts."""
    found = tuple(map(_endpoint, endpoints))
    why, remedy = "no inventory host has an apiserver_url", "set apiserver_url: https://ADDRESS:6443"
    return found or (make_unknown_finding(API, "", CheckLevel.FAIL, why, remedy, code="apiserver-url-missing"),)


def _endpoint(endpoint: Endpoint) -> CheckFinding:
    remedy = "run crictl ps -a | grep kube-apiserver on the host and read the container's log"
    if endpoint.status is None:
        return make_unknown_finding(
            API, endpoint.host, CheckLevel.FAIL, f"/readyz: {endpoint.problem}", remedy, code="apiserver-unreachable"
        )
    if endpoint.status != 200:
        text = f"/readyz returned HTTP {endpoint.status}"
        return CheckFinding(API, endpoint.host, CheckLevel.FAIL, text, remedy, code="apiserver-not-ready")
    return CheckFinding(API, endpoint.host, CheckLevel.PASS, f"ready in {endpoint.took_s or 0.0:.2f} s")


def judge_bystanders(inventory: Inventory, *, needed: bool = False) -> tuple[CheckFinding, ...]:
    """Check that the inventory declares which other clusters' hosts may share disks or hypervisors with this one.

    With `required` (load that runs for hours), a missing declaration fails instead of warning.
    """
    named = inventory.list_hosts_with_role(Role.BYSTANDER)
    if named:
        return tuple(_evaluate_listed_bystanders(named))
    if inventory.bystanders_none_reason:
        text = f"none: {inventory.bystanders_none_reason}"
        return (CheckFinding(BYSTANDERS, "", CheckLevel.PASS, text),)
    text = "no bystanders are configured (hosts of other clusters that may share storage)"
    remedy = "list them in the group bystanders, or set stressor_bystanders_none: REASON"
    level = CheckLevel.FAIL if needed else CheckLevel.WARN
    return (CheckFinding(BYSTANDERS, "", level, text, remedy, code="bystanders-not-configured"),)


def _evaluate_listed_bystanders(bystanders: Sequence[Host]) -> Iterator[CheckFinding]:
    """Report the inventory's view. The `etcd-metrics` check compares it with each host."""
    watched = [host.name for host in bystanders if is_watched(host)]
    if watched:
        yield CheckFinding(BYSTANDERS, "", CheckLevel.PASS, f"watched: {', '.join(watched)}")
    for host in bystanders:
        if host.no_etcd_reason is not None:
            text = f"{host.name} is declared to have no etcd: {host.no_etcd_reason}"
            yield CheckFinding(BYSTANDERS, "", CheckLevel.PASS, text)
        elif not is_watched(host):
            text = f"no gate reads the etcd of {host.name}: it has no usable etcd_metrics_url"
            yield CheckFinding(
                BYSTANDERS, "", CheckLevel.FAIL, text, suggest_variables(host), code="bystander-etcd-not-watched"
            )
