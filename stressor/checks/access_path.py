"""Abort does not use the API, but starting load, reading results and cleanup do. A management proxy (Rancher:
/k8s/clusters/ID) makes them depend on another cluster."""

import ipaddress
from collections.abc import Iterator
from urllib.parse import SplitResult, urlsplit

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding

ACCESS_PATH_CHECK = "access-path"
_RANCHER_PATH = "/k8s/clusters/"
_DIRECT_CONTEXT_REMEDY = "set stressor_context to a context that points directly at a control-plane node"


def check_api_access_path(server_url: str) -> tuple[CheckFinding, ...]:
    """WARN if the server URL has a path, which implies a proxy, or a name, which needs DNS."""
    try:
        server = urlsplit(server_url)
        host, port = server.hostname, server.port
    except ValueError:
        host, port = None, None
    if not host:
        reason = "the server's address in the kubeconfig"
        remedy = "kubectl config view --minify --output jsonpath={.clusters[0].cluster.server}"
        return (
            make_unknown_finding(ACCESS_PATH_CHECK, "", CheckLevel.FAIL, reason, remedy, code="api-server-url-invalid"),
        )
    findings = (*_check_for_proxy(server), *_check_for_dns_name(host))
    address = f"{host}:{port}" if port else host
    return findings or (
        CheckFinding(ACCESS_PATH_CHECK, "", CheckLevel.PASS, f"direct connection to the API server at {address}"),
    )


def _check_for_proxy(server: SplitResult) -> Iterator[CheckFinding]:
    path = server.path.rstrip("/")
    if _RANCHER_PATH in f"{path}/":
        text = (
            f"{server.hostname} is a management proxy ({path}): start, results and clean-up depend "
            f"on the cluster that it runs in; abort does not"
        )
        yield CheckFinding(
            ACCESS_PATH_CHECK, "", CheckLevel.WARN, text, _DIRECT_CONTEXT_REMEDY, code="api-behind-management-proxy"
        )
    elif path:
        text = (
            f"the server has a path ({path}), so a proxy answers at {server.hostname}: clean-up "
            f"depends on it; abort does not"
        )
        yield CheckFinding(
            ACCESS_PATH_CHECK, "", CheckLevel.WARN, text, _DIRECT_CONTEXT_REMEDY, code="api-behind-proxy"
        )


def _check_for_dns_name(host: str) -> Iterator[CheckFinding]:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        text = f"{host} is a DNS name: start, results and clean-up need DNS; abort does not"
        remedy = f"add {host} to /etc/hosts, or use an IP address that is in the certificate"
        yield CheckFinding(ACCESS_PATH_CHECK, "", CheckLevel.WARN, text, remedy, code="api-needs-dns")
