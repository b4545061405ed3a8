"""Check that an inventory has either a control plane or `stressor_workers_only: true`, and never both."""

from collections.abc import Iterator, Sequence

from stressor.access.config.yaml_loader import FileError
from stressor.access.inventory.parse import InventoryGroups
from stressor.base.model.hosts import Host, Role
from stressor.base.model.signals import API_ENDPOINT_SOURCE

WORKERS_ONLY = "stressor_workers_only"


def validate_cluster_roles(
    groups: InventoryGroups, hosts: Sequence[Host], *, is_workers_only: bool
) -> Iterator[FileError]:
    """Yield an error for each role that is missing or that contradicts workers-only mode."""
    if is_workers_only:
        yield from _validate_workers_only(groups, hosts)
    elif not any(Role.CONTROL_PLANE in host.roles for host in hosts):
        yield FileError(
            groups.top_line,
            "no host is in group `control_plane`: add the control-plane hosts, or, if a provider runs them"
            f" (EKS, GKE, AKS), set `{WORKERS_ONLY}: true` in the vars of `all`",
        )


def _validate_workers_only(groups: InventoryGroups, hosts: Sequence[Host]) -> Iterator[FileError]:
    if not any(Role.WORKER in host.roles for host in hosts):
        message = f"`{WORKERS_ONLY}` is set, but no host is in group `workers`: add the nodes that will run load"
        yield FileError(groups.global_vars[WORKERS_ONLY].line, message)
    for host in hosts:
        if conflict := _describe_conflict(host):
            message = f"`{WORKERS_ONLY}` is set, but host `{host.name}` {conflict}: keep one"
            yield FileError(groups.host_lines[host.name], message)


def _describe_conflict(host: Host) -> str | None:
    """A worker may have `etcd_metrics_url`: that is how an unrelated etcd on it gets gates."""
    if host.name == API_ENDPOINT_SOURCE:
        return "has the name that is reserved for the API endpoint"
    if Role.CONTROL_PLANE in host.roles:
        return "is in group `control_plane`"
    if Role.ETCD in host.roles:
        return "is in group `etcd`"
    if Role.WORKER in host.roles and host.apiserver_url is not None:
        return "has `apiserver_url`"
    return None
