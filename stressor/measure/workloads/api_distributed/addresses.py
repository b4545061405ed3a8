"""Choose the addresses to which pods send API load.

`init` derives `apiserver_url` from the SSH address, which may be a floating IP. Pods reach a server at its node's
InternalIP. They verify its certificate for that address or, as on OpenShift, for the name of the API's Service.
"""

from collections.abc import Mapping
from dataclasses import replace
from urllib.parse import urlsplit

from stressor.access.kube.model import NodeFacts
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Phase
from stressor.measure.workloads.api_distributed import planning, spec, targets
from stressor.measure.workloads.base.soak_part import HasCertificate


def choose_pod_addresses(
    phase: Phase, inventory: Inventory, nodes: Mapping[str, NodeFacts], has_certificate: HasCertificate
) -> Phase | str:
    """Return the phase with an address at which pods can verify each server, or why there is none."""
    planned = planning.add_servers(phase.params, inventory)
    chosen, by_name = [], []
    for url, planned_url in zip(spec.list_servers(planned), spec.list_pod_servers(planned), strict=True):
        host = targets.find_server_host(url, inventory)
        if host is None or host.name not in nodes:
            return phase  # It is a load balancer. Otherwise preflight refuses it, and says why.
        internal_ips = nodes[host.name].internal_ips if planning.has_default_servers(phase) else ()
        candidates = targets.list_pod_urls(host, url, internal_ips)
        try:
            pod_url = _find_certified_url(host.name, candidates, has_certificate)
            if pod_url is None and has_certificate(host.name, spec.SERVICE_NAME):
                # vegeta's -connect-to cannot parse an IPv6 address.
                pod_url = next((candidate for candidate in candidates if "[" not in candidate), None)
                by_name.append(pod_url or "")
        except ConfigError, KubeError:
            # No answer says nothing about the certificate (I11). Preflight reports a server that is unreachable.
            pod_url = planned_url
        if pod_url is None:
            return (
                f"pods cannot verify the API server on {host.name} at {' or '.join(candidates)}: add that address to"
                " its certificate (tls-san or certSANs), or set `servers` to a load balancer that it names (OpenShift:"
                f" api-int), with `{spec.LOAD_BALANCER_REASON}`"
            )
        chosen.append(pod_url)
    params = dict(phase.params)
    if tuple(chosen) != spec.list_pod_servers(planned):
        params[spec.POD_SERVERS] = ",".join(chosen)
    if by_name:
        params[spec.SERVICE_NAME_SERVERS] = ",".join(by_name)
    return replace(phase, params=params)


def _find_certified_url(host: str, urls: list[str], has_certificate: HasCertificate) -> str | None:
    for url in urls:
        if has_certificate(host, urlsplit(url).hostname or ""):
            return url
    return None
