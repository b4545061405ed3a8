"""Choose the addresses to which pods send API load.

`init` derives `apiserver_url` from the SSH address, which may be a floating IP. Pods reach a server at its node's
InternalIP, and accept only a certificate that names the address which they use.
"""

from collections.abc import Mapping
from dataclasses import replace
from urllib.parse import urlsplit

from stressor.errors import ConfigError, KubeError
from stressor.kube.model import NodeFacts
from stressor.model import Inventory, Phase
from stressor.workloads.api_distributed import planning, spec, targets
from stressor.workloads.base.workload import HasCertificate


def choose_pod_addresses(
    phase: Phase, inventory: Inventory, nodes: Mapping[str, NodeFacts], has_certificate: HasCertificate
) -> Phase | str:
    """Return the phase with an address for each server that its certificate names, or why there is none."""
    planned = planning.add_servers(phase.params, inventory)
    chosen = []
    for url, planned_url in zip(spec.list_servers(planned), spec.list_pod_servers(planned), strict=True):
        host = targets.find_server_host(url, inventory)
        if host is None or host.name not in nodes:
            return phase  # Preflight refuses it, and says why.
        candidates = targets.list_pod_urls(host, url, nodes[host.name].internal_ips)
        try:
            pod_url = url if candidates == [url] else _find_certified_url(host.name, candidates, has_certificate)
        except (ConfigError, KubeError):
            # No answer says nothing about the certificate (I11). Preflight reports a server that is unreachable.
            pod_url = planned_url
        if pod_url is None:
            return (
                f"pods cannot verify the API server on {host.name} at {' or '.join(candidates)}:"
                " add the node's InternalIP to its certificate (tls-san or certSANs)"
            )
        chosen.append(pod_url)
    if tuple(chosen) == spec.list_pod_servers(planned):
        return phase
    return replace(phase, params={**phase.params, spec.POD_SERVERS: ",".join(chosen)})


def _find_certified_url(host: str, urls: list[str], has_certificate: HasCertificate) -> str | None:
    for url in urls:
        if has_certificate(host, urlsplit(url).hostname or ""):
            return url
    return None
