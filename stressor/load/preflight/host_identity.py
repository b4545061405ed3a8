"""The `boot-id` check: every SSH route of a host leads to the machine on which its node's kubelet runs.

Names and addresses can come to mean another machine. A guard there would never see the load, and an abort would report
the host as clean.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence

from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.kube.nodes import has_node_role, match_nodes
from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.polling import poll_until
from stressor.base.model.hosts import Host
from stressor.safety.cluster.connect import API_DEADLINE_S

NAME = "boot-id"
KUBELET_REPORT_S = 30.0
"""How long a kubelet gets to report a reboot: three times its default nodeStatusUpdateFrequency."""
POLL_INTERVAL_S = 3.0
_CHECK = Check(NAME)
_MISMATCH_CODE = "boot-id-mismatch"
_ROUTE_REMEDY = "correct the host's address in the inventory or ssh_config"

RouteBootIds = Mapping[int, str | None]
"""A host's boot ID by the index of each route whose login worked. None means unreadable."""


def check_boot_ids(
    hosts: Sequence[Host],
    boot_ids: Mapping[str, RouteBootIds],
    kube: Kube,
    *,
    unused_workers: Collection[str] = (),
    now_s: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> tuple[CheckFinding, ...]:
    """Compare hosts with nodes, and repeat while a reboot could explain a difference. Raises KubeError.

    The kubelets of `unused_workers` are not waited for: a broken one would delay every run.
    """
    deadline_s = now_s() + KUBELET_REPORT_S
    return poll_until(
        lambda: _compare_hosts(hosts, boot_ids, kube.list_nodes(deadline_s=API_DEADLINE_S)),
        lambda findings: all(f.code != _MISMATCH_CODE or f.host in unused_workers for f in findings),
        is_expired=lambda: now_s() >= deadline_s,
        interval_s=POLL_INTERVAL_S,
        sleep=sleep,
    )


def _compare_hosts(
    hosts: Sequence[Host], boot_ids: Mapping[str, RouteBootIds], nodes: Sequence[NodeFacts]
) -> tuple[CheckFinding, ...]:
    node_hosts = [host for host in hosts if has_node_role(host)]
    nodes_by_host = match_nodes(node_hosts, nodes)
    node_names_by_boot_id = {node.boot_id: node.name for node in nodes}
    findings = []
    for host in node_hosts:
        if host.name not in nodes_by_host:
            findings.append(_CHECK.skip("not compared: the host matches no node; see nodes", host.name))
        elif not boot_ids.get(host.name):
            findings.append(_CHECK.skip("not compared: the host is unreachable; see login", host.name))
        else:
            findings.append(_compare_host(host, boot_ids[host.name], nodes_by_host[host.name], node_names_by_boot_id))
    return tuple(findings)


def _compare_host(
    host: Host, boot_ids: RouteBootIds, node: NodeFacts, node_names_by_boot_id: Mapping[str, str]
) -> CheckFinding:
    # A missing boot ID is never a match, even if both are missing (I11).
    if not node.boot_id:
        reason = f"node {node.name} reports no boot ID"
        remedy = f"check its kubelet: `kubectl describe node {node.name}`"
        return _CHECK.fail_unknown(reason, remedy, host.name, code="node-boot-id-unknown")
    for index, boot_id in boot_ids.items():
        if boot_id == node.boot_id:
            continue
        route = f"route {index + 1} ({host.routes[index].address})"
        if not boot_id:
            reason = f"the boot ID could not be read over {route}"
            remedy = "check that root can read /proc/sys/kernel/random/boot_id on the host"
            return _CHECK.fail_unknown(reason, remedy, host.name, code="host-boot-id-unknown")
        if boot_id in node_names_by_boot_id:
            text = f"{route} leads to node {node_names_by_boot_id[boot_id]}, not to node {node.name}"
            return _CHECK.fail(text, _ROUTE_REMEDY, host.name, code="host-is-another-node")
        text = (
            f"{route} leads to a machine with boot ID {boot_id},"
            f" but node {node.name} still reports {node.boot_id} after {KUBELET_REPORT_S:.0f} s"
        )
        remedy = f"{_ROUTE_REMEDY}; if the host has just rebooted, check its kubelet"
        return _CHECK.fail(text, remedy, host.name, code=_MISMATCH_CODE)
    return _CHECK.ok("the host has the boot ID of its node", host.name)
