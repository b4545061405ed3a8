"""Check that the loss of one host takes neither every API server nor the endpoint that the kubelets use."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import has_node_role, match_nodes
from stressor.base.common.addresses import is_ip_address
from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.load.preflight.checks.storage import FAILURE_DOMAIN_CHECK, SET_HYPERVISOR_REMEDY

_CHECK = Check(FAILURE_DOMAIN_CHECK)
CODES = ("single-api-server", "endpoint-on-one-host", "hypervisor-unknown")
_NODE_LOCAL_ADDRESSES = frozenset({"127.0.0.1", "::1"})
_SCRIPT = r"""
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
grep -lsx kubelet /proc/[0-9]*/comm </dev/null | while read -r comm; do
    # A kubelet in a nested pid namespace belongs to a node in a container.
    grep -Eqs '^NSpid:[[:space:]]+[0-9]+$' "${comm%/comm}/status" </dev/null || continue
    path=$($limit tr '\000' '\n' 2>/dev/null <"${comm%/comm}/cmdline" | sed -n '/^--kubeconfig$/N;s/^--kubeconfig.//p')
    # The rest of the file may hold a key.
    [ -f "$path" ] && $limit sed -n 's/^ *server: */server=/p' "$path" 2>/dev/null </dev/null
done
"""


@dataclass(slots=True)
class EndpointCollector:
    """The host's part of the check. It has no findings. `addresses` gets the API endpoint of each host's kubelet.

    k3s has no kubelet process, and needs none here: its agents use a node-local proxy.
    """

    addresses: dict[str, str] = field(default_factory=dict)
    NAME: str = FAILURE_DOMAIN_CHECK

    def build_command(self, host: Host) -> tuple[str, ...]:
        return (
            build_script_argv(FAILURE_DOMAIN_CHECK, _SCRIPT)
            if has_node_role(host)
            else build_script_argv(FAILURE_DOMAIN_CHECK, ":")
        )

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        if address := _parse_address((reading.facts.get_last("server") or "").strip("\"'")):
            self.addresses[reading.host] = address
        return ()


def _parse_address(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def check_api_failure_domains(
    inventory: Inventory, nodes: Sequence[NodeFacts], endpoints: Mapping[str, str], etcd_voters: Collection[str]
) -> tuple[CheckFinding, ...]:
    """`endpoints` has the address that each host's kubelet uses. A provider answers for a managed control plane."""
    if inventory.workers_only:
        return ()
    node_by_host = match_nodes(inventory.hosts, nodes)
    servers = []
    for host in inventory.list_hosts_with_role(Role.CONTROL_PLANE):
        node = node_by_host.get(host.name)
        # The group also holds the etcd-only nodes of k3s and RKE2.
        if host.apiserver_url or node is None or node.control_plane:
            servers.append(host)
    findings = [_check_servers(servers, etcd_voters)]
    if len(servers) > 1:
        findings.append(_check_endpoint(_map_own_addresses(servers, node_by_host), endpoints))
    return tuple(finding for finding in findings if finding is not None)


def _check_servers(servers: Sequence[Host], etcd_voters: Collection[str]) -> CheckFinding | None:
    if len(servers) == 1:
        text = f"the only API server runs on {servers[0].name}: losing that host loses the API"
        remedy = "add control-plane nodes on other hypervisors, behind a load balancer or a virtual IP"
        return _CHECK.warn(text, remedy, code="single-api-server")
    hypervisors = {host.hypervisor for host in servers if host.hypervisor}
    undeclared = [host.name for host in servers if not host.hypervisor]
    if len(hypervisors) == 1 and not undeclared:
        text = f"all {len(servers)} API servers are on {servers[0].hypervisor}: losing it loses the API"
        remedy = "move a control-plane node to another hypervisor, then update stressor_hypervisor"
        return _CHECK.warn(text, remedy, code="single-api-server")
    # The finding on etcd's quorum names the voters.
    unnamed = [name for name in undeclared if name not in etcd_voters]
    if len(hypervisors) <= 1 and unnamed:
        reason = f"the hypervisor of {', '.join(unnamed)} is not declared"
        return _CHECK.warn_unknown(reason, SET_HYPERVISOR_REMEDY, code="hypervisor-unknown")
    return None


def _map_own_addresses(servers: Sequence[Host], node_by_host: Mapping[str, NodeFacts]) -> dict[str, Host]:
    """A name may have several addresses, and an address that several hosts share is a virtual IP or a proxy."""
    owners: dict[str, list[Host]] = {}
    for host in servers:
        addresses = {route.address for route in host.routes}
        if host.name in node_by_host:
            addresses.update(node_by_host[host.name].internal_ips)
        for address in filter(is_ip_address, addresses - _NODE_LOCAL_ADDRESSES):
            owners.setdefault(address, []).append(host)
    return {address: hosts[0] for address, hosts in owners.items() if len(hosts) == 1}


def _check_endpoint(server_by_address: Mapping[str, Host], endpoints: Mapping[str, str]) -> CheckFinding | None:
    remote_addresses = []
    for name, address in endpoints.items():
        # kubeadm points a control-plane node's kubelet at its own API server, whatever the cluster's endpoint is.
        if address not in server_by_address or server_by_address[address].name != name:
            remote_addresses.append(address)
    for address, server in server_by_address.items():
        count = remote_addresses.count(address)
        if server.hypervisor and count > len(remote_addresses) / 2:
            text = (
                f"{count} of {len(remote_addresses)} kubelets reach the API at {address}, the own address of"
                f" {server.name}: losing that host makes their nodes NotReady"
            )
            remedy = "put a load balancer or a virtual IP before the API servers, and point the kubelets at it"
            return _CHECK.warn(text, remedy, code="endpoint-on-one-host")
    return None
