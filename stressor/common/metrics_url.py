"""Which values of `etcd_metrics_url` the scraper and the guard can read.

The inventory reader accepts any http or https URL, so that `abort` and `diagnose` work with it.
Commands that start load validate it here. Standard library only: this is on the abort path.
"""

import re
from urllib.parse import urlsplit

DEFAULT_URL = "http://127.0.0.1:2381/metrics"
"""Where kubeadm, RKE2 and k3s serve etcd's metrics."""

_LOOPBACK = ("127.0.0.1", "localhost")
_GUARD_CHARACTERS = re.compile(r"[A-Za-z0-9.:/_-]+")
"""What guard/limits.sh accepts in a URL."""


def parse_port(url: str | None) -> int | None:
    """Return the port of `url`, or None if it has no valid one."""
    try:
        return urlsplit(url or "").port or None
    except ValueError:
        return None


def find_url_problem(url: str) -> str | None:
    """Return why the metrics at `url` cannot be read, or None if they can."""
    parts = urlsplit(url)
    if not url.startswith("http://"):
        return "only http:// is supported"
    if parts.hostname not in _LOOPBACK:
        return "only the address 127.0.0.1 is supported"
    if parse_port(url) is None:
        return "it needs a port from 1 to 65535"
    if not parts.path:
        return "it needs a path, such as /metrics"
    if not _GUARD_CHARACTERS.fullmatch(url):
        return "its path may contain only letters, digits and . / _ -"
    return None
