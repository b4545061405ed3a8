"""Whether the gates can read every etcd that load may harm, judged from the inventory alone."""

from collections.abc import Iterator
from dataclasses import dataclass

from stressor.core.quorum import etcd_hosts
from stressor.metrics_url import DEFAULT_URL, find_url_problem
from stressor.model import Host, Inventory, Role


@dataclass(frozen=True, slots=True)
class EtcdProcess:
    """An etcd server that runs on a host. An empty field could not be read or is not set."""

    pid: int
    data_dir: str = ""
    metrics_urls: tuple[str, ...] = ()
    in_host_network: bool = True


def is_watched(host: Host) -> bool:
    """Whether the host has a metrics URL that the gates can read."""
    return host.etcd_metrics_url is not None and find_url_problem(host.etcd_metrics_url) is None


def find_coverage_gap(host: Host, inventory: Inventory) -> str | None:
    """Return why no gate would read an etcd that `host` has or may have. None: there is no gap."""
    url = host.etcd_metrics_url
    if url is not None:
        problem = find_url_problem(url)
        return problem and f"etcd_metrics_url {url} cannot be read: {problem}"
    if host.no_etcd_reason is not None:
        return None
    if Role.BYSTANDER in host.roles:
        return "the bystander has no etcd_metrics_url, so no gate reads its etcd"
    if host in etcd_hosts(inventory.hosts):
        return "the etcd member has no etcd_metrics_url, so no gate reads it"
    return None


def suggest_variables(host: Host) -> str:
    """Return the remedy for a coverage gap when nothing is known from the host itself."""
    remedy = f"set etcd_metrics_url, usually {DEFAULT_URL}"
    if Role.ETCD not in host.roles and host.etcd_metrics_url is None:
        return f'{remedy}; if the host runs no etcd, set stressor_etcd_none: "REASON"'
    return remedy


def list_coverage_gaps(inventory: Inventory) -> Iterator[str]:
    """Yield one refusal, with its remedy, for each host whose etcd no gate would read."""
    for host in inventory.hosts:
        if gap := find_coverage_gap(host, inventory):
            yield f"{host.name}: {gap}; {suggest_variables(host)}"
