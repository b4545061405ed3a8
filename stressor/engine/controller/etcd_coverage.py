"""Check, from the inventory alone, that the gates can read every etcd that load may harm."""

from collections.abc import Iterator
from dataclasses import dataclass

from stressor.base.common.metrics_url import DEFAULT_URL, find_metrics_problem, is_tls_url
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.engine.controller.quorum import list_etcd_hosts


@dataclass(frozen=True, slots=True)
class EtcdProcess:
    """An etcd server that runs on a host. An empty field could not be read or is not set."""

    pid: int
    data_dir: str = ""
    metrics_urls: tuple[str, ...] = ()
    in_host_network: bool = True
    has_force_new_cluster: bool = False


def is_watched(host: Host) -> bool:
    """Return whether the host has a metrics URL that the gates can read."""
    return host.etcd_metrics_url is not None and find_metrics_problem(host) is None


def find_coverage_gap(host: Host, inventory: Inventory) -> str | None:
    """Return why no gate would read an etcd that `host` has or may have. None: there is no gap."""
    url = host.etcd_metrics_url
    if url is not None:
        problem = find_metrics_problem(host)
        return problem and f"etcd_metrics_url {url} cannot be read: {problem}"
    if host.no_etcd_reason is not None:
        return None
    if Role.BYSTANDER in host.roles:
        return "the bystander has no etcd_metrics_url, so no gate reads its etcd"
    if _is_member(host, inventory) and not is_assumed_member(host, inventory):
        return "the etcd member has no etcd_metrics_url, so no gate reads it"
    return None


def is_assumed_member(host: Host, inventory: Inventory) -> bool:
    """Return whether `host` counts as an etcd member only because the inventory names none.

    Only its processes can tell: drafts of version 0.1.0 list external etcd under `bystanders`.
    """
    is_declared = host.etcd_metrics_url or host.etcd_data_dir or host.no_etcd_reason
    return not is_declared and Role.ETCD not in host.roles and _is_member(host, inventory)


def _is_member(host: Host, inventory: Inventory) -> bool:
    # The roles come first: listing the members once for each worker takes quadratic time.
    has_role = bool(host.roles & {Role.CONTROL_PLANE, Role.ETCD})
    return has_role and host in list_etcd_hosts(inventory.hosts)


def suggest_variables(host: Host) -> str:
    """Return the remedy for a coverage gap when nothing is known from the host itself."""
    if is_tls_url(host.etcd_metrics_url) and host.etcd_ca_file is None:
        return "set stressor_etcd_ca_file, stressor_etcd_cert_file and stressor_etcd_key_file"
    remedy = f"set etcd_metrics_url, usually {DEFAULT_URL}"
    if Role.ETCD not in host.roles and host.etcd_metrics_url is None:
        return f'{remedy}; if the host runs no etcd, set stressor_etcd_none: "REASON"'
    return remedy


def list_coverage_gaps(inventory: Inventory, *, has_preflight: bool = True) -> Iterator[str]:
    """Yield one refusal, with its remedy, for each host whose etcd no gate would read.

    Without a preflight that looks for etcd processes, an assumed member counts as a member.
    """
    for host in inventory.hosts:
        gap = find_coverage_gap(host, inventory)
        if not has_preflight and is_assumed_member(host, inventory):
            gap = "the control-plane host may run etcd, and has no etcd_metrics_url"
        if gap:
            yield f"{host.name}: {gap}; run `stressor preflight` to discover it, or {suggest_variables(host)}"
