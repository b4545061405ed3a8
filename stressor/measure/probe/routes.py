"""Choose the servers that the probe measures, and the way to each."""

from stressor.access.kube.client import find_proxy_url
from stressor.base.model.hosts import Inventory
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.measure.probe.messages import ProbeRoute
from stressor.measure.probe.planning import list_probe_hosts
from stressor.measure.probe.spec import MAX_SERVERS
from stressor.safety.cluster.api_servers import ApiServers


def select_probe_routes(inventory: Inventory, servers: ApiServers) -> tuple[ProbeRoute, ...]:
    """Return a route to each server that accepts the kubeconfig's identity. A host's own credentials are never used.

    The kubeconfig's endpoint stands for all other servers. It is probed once and under its own name, because the
    server behind it is unknown. Raises KubeError.
    """
    accesses = servers.select_all(list_probe_hosts(inventory))
    routes = [
        ProbeRoute(
            name,
            access.target.url,
            tunnel_host=inventory.get_host(name) if access.tunnel_address else None,
            tunnel_address=access.tunnel_address,
        )
        for name, access in accesses.items()
        if access.target is not None
    ]
    if not routes or len(routes) < len(accesses):
        proxy_url = find_proxy_url(servers.load_identity()[0])
        routes.append(ProbeRoute(API_ENDPOINT_SOURCE, servers.get_endpoint_target().url, proxy_url))
    return tuple(routes[:MAX_SERVERS])
