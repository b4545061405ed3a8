"""Abort does not use the API, but starting load, reading results and cleanup do. A management proxy (Rancher:
/k8s/clusters/ID) makes them depend on another cluster."""

import ipaddress
from collections.abc import Iterator
from urllib.parse import SplitResult, urlsplit

from stressor.checks.base import Finding, Level, unknown

NAME = "access-path"
_RANCHER = "/k8s/clusters/"
_DIRECT = "set stressor_context to a context that points directly at a control-plane node"


def judge(server_url: str) -> tuple[Finding, ...]:
    """WARN if the server URL has a path, which implies a proxy, or a name, which needs DNS."""
    try:
        server = urlsplit(server_url)
        host, port = server.hostname, server.port
    except ValueError:
        host, port = None, None
    if not host:
        why = "the server's address in the kubeconfig"
        remedy = "kubectl config view --minify --output jsonpath={.clusters[0].cluster.server}"
        return (unknown(NAME, "", Level.FAIL, why, remedy, code="api-server-url-invalid"),)
    found = (*_between(server), *_named(host))
    where = f"{host}:{port}" if port else host
    return found or (Finding(NAME, "", Level.PASS, f"direct connection to the API server at {where}"),)


def _between(server: SplitResult) -> Iterator[Finding]:
    path = server.path.rstrip("/")
    if _RANCHER in f"{path}/":
        text = (
            f"{server.hostname} is a management proxy ({path}): start, results and clean-up depend "
            f"on the cluster that it runs in; abort does not"
        )
        yield Finding(NAME, "", Level.WARN, text, _DIRECT, code="api-behind-management-proxy")
    elif path:
        text = (
            f"the server has a path ({path}), so a proxy answers at {server.hostname}: clean-up "
            f"depends on it; abort does not"
        )
        yield Finding(NAME, "", Level.WARN, text, _DIRECT, code="api-behind-proxy")


def _named(host: str) -> Iterator[Finding]:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        text = f"{host} is a DNS name: start, results and clean-up need DNS; abort does not"
        remedy = f"add {host} to /etc/hosts, or use an IP address that is in the certificate"
        yield Finding(NAME, "", Level.WARN, text, remedy, code="api-needs-dns")
