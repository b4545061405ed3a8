"""Which values of `etcd_metrics_url` the scraper and the guard can read.

The inventory reader accepts any http or https URL, so that `abort` and `diagnose` work with it.
Commands that start load validate it here. Standard library only: this is on the abort path.
"""

import re
from urllib.parse import urlsplit

from stressor.base.common.addresses import is_ip_address
from stressor.base.model.hosts import Host

DEFAULT_URL = "http://127.0.0.1:2381/metrics"
"""Where kubeadm, RKE2 and k3s serve etcd's metrics."""

_GUARD_URL = re.compile(r"https?://(\[[0-9A-Fa-f:.]+\])?[A-Za-z0-9.:/_-]+")
"""What guard/limits.sh accepts in a URL."""


def parse_port(url: str | None) -> int | None:
    """Return the port of `url`, or None if it has no valid one."""
    try:
        return urlsplit(url or "").port or None
    except ValueError:
        return None


def is_tls_url(url: str | None) -> bool:
    return url is not None and url.startswith("https://")


def find_url_problem(url: str) -> str | None:
    """Return why the metrics at `url` cannot be read, or None if they can."""
    parts = urlsplit(url)
    if not url.startswith(("http://", "https://")):
        return "it must start with http:// or https://"
    if parts.hostname != "localhost" and not is_ip_address(parts.hostname or ""):
        return "its host must be an IP address"
    if parse_port(url) is None:
        return "it needs a port from 1 to 65535"
    if not parts.path:
        return "it needs a path, such as /metrics"
    if not _GUARD_URL.fullmatch(url):
        return "its path may contain only letters, digits and . / _ -"
    return None


def find_metrics_problem(host: Host) -> str | None:
    """Return why the host's metrics URL cannot be read with its certificates. None if it can, or if it has no URL."""
    if host.etcd_metrics_url is None:
        return None
    problem = find_url_problem(host.etcd_metrics_url)
    if problem is None and is_tls_url(host.etcd_metrics_url) and host.etcd_ca_file is None:
        return "its CA certificate is unknown"
    return problem
