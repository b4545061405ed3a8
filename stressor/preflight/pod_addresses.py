"""Choose the addresses to which pods send API load.

`init` derives `apiserver_url` from the SSH address, which may be a floating IP. Pods reach a server at its node's
InternalIP, and accept only a certificate that names the address which they use.
"""

from collections.abc import Mapping
from dataclasses import replace
from urllib.parse import urlsplit

from stressor.cluster.api_servers import ApiServers
from stressor.errors import ConfigError, KubeError
from stressor.kube.model import NodeFacts
from stressor.model import Inventory, Phase
from stressor.plan.obstacles import Obstacle
from stressor.plan.service import API_DEADLINE_S, PlanSource
from stressor.workloads.api_distributed import planning, spec, targets


def list_phases_needing_addresses(source: PlanSource) -> list[Phase]:
    """A saved plan keeps the addresses that were reviewed, and written `servers` are the operator's choice."""
    if source.is_saved_plan:
        return []
    return [phase for phase in source.planned_phases if planning.has_default_servers(phase)]


def choose_pod_addresses(
    phase: Phase, inventory: Inventory, nodes: Mapping[str, NodeFacts], servers: ApiServers
) -> Phase | Obstacle:
    """Return the phase with an address for each server that its certificate names."""
    planned = planning.add_servers(phase.params, inventory)
    chosen = []
    for url, planned_url in zip(spec.list_servers(planned), spec.list_pod_servers(planned), strict=True):
        host = targets.find_server_host(url, inventory)
        if host is None or host.name not in nodes:
            return phase  # Preflight refuses it, and says why.
        candidates = targets.list_pod_urls(host, url, nodes[host.name].internal_ips)
        try:
            pod_url = url if candidates == [url] else _find_certified_url(host.name, candidates, servers)
        except (ConfigError, KubeError):
            # No answer says nothing about the certificate (I11). Preflight reports a server that is unreachable.
            pod_url = planned_url
        if pod_url is None:
            reason = (
                f"pods cannot verify the API server on {host.name} at {' or '.join(candidates)}:"
                " add the node's InternalIP to its certificate (tls-san or certSANs)"
            )
            return Obstacle(reason, refusal_code="apiserver-untrusted")
        chosen.append(pod_url)
    if tuple(chosen) == spec.list_pod_servers(planned):
        return phase
    return replace(phase, params={**phase.params, spec.POD_SERVERS: ",".join(chosen)})


def _find_certified_url(host: str, urls: list[str], servers: ApiServers) -> str | None:
    access = servers.select_access(host)
    if access.result.status is None:
        raise KubeError(access.result.problem)
    for url in urls:
        if access.probe.has_certificate_for(urlsplit(url).hostname or "", API_DEADLINE_S):
            return url
    return None
