"""Validate an Ansible inventory and convert it to the hosts of a cluster and its bystanders.

The same file works with `ansible-playbook`. Anything that stressor needs but cannot read is an error with a line
number, so that no host is dropped silently.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path

from stressor import userfile
from stressor.config import routes
from stressor.config.ansible import Groups, Variable, describe_unsafe_name, read_groups
from stressor.config.routes import HOST_VARIABLES, CephPools
from stressor.config.values import CLUSTER_VARIABLES, ONLY, REFUSED, Reader, address, plain, told
from stressor.config.variable_names import describe_misspelling
from stressor.config.yamlfile import Mistake, did_you_mean, read_yaml, refuse
from stressor.model import Host, Inventory, Role, Route, Transport

ROLES: Mapping[str, Role] = {
    "control_plane": Role.CONTROL_PLANE,
    "workers": Role.WORKER,
    "bystanders": Role.BYSTANDER,
    "etcd": Role.ETCD,
}
"""The groups that stressor recognises. Membership includes child groups."""

_SPELL_CHECKED_GROUPS = tuple(name for name in ROLES if name != "etcd")
"""Groups such as `etcd1` or `etcds` are common, and are not misspellings of `etcd`."""
_READ = (*HOST_VARIABLES, *CLUSTER_VARIABLES)
_BESIDE = ("group_vars", "host_vars")


def load_inventory(path: Path) -> Inventory:
    """Load a plain YAML inventory. Raises ConfigError with every error.

    `ansible_user` defaults to root. Local paths may start with `~` or be relative to the inventory.
    """
    document = read_yaml(path)
    groups = read_groups(document)
    return inventory_of(path, groups, find_unread_variables(path))


def inventory_of(path: Path, groups: Groups, more: Iterable[Mistake] = ()) -> Inventory:
    """Build the inventory from `groups`. Raises ConfigError with their errors, `extra_errors` and its own."""
    reading = _Reading(path, groups)
    mistakes = [*groups.mistakes, *more]
    cluster = reading.cluster(mistakes)
    hosts = tuple(reading.host(name, mistakes) for name in groups.host_lines)
    mistakes += _whole(groups, hosts, cluster)
    refuse(str(path), mistakes)
    return Inventory(
        cluster=str(cluster["stressor_cluster"]),
        hosts=tuple(replace(host, protected=cluster.get("protected") is True) for host in hosts),
        kubeconfig_path=reading.path_of(cluster.get("stressor_kubeconfig")),
        context=_text(cluster.get("stressor_context")),
        cluster_uid=_text(cluster.get("stressor_cluster_uid")),
        load_image=_text(cluster.get("stressor_load_image")),
        disposable=cluster.get("disposable") is True,
        recover_unattended=cluster.get("stressor_recover_unattended") is True,
        bystanders_none_reason=_text(cluster.get("stressor_bystanders_none")),
        ceph_conf_path=reading.path_of(cluster.get("stressor_ceph_conf")),
        ceph_user=_text(cluster.get("stressor_ceph_user")),
        ceph_cluster_id=_text(cluster.get("stressor_ceph_cluster_id")),
        source_path=str(path),
    )


@dataclass(frozen=True, slots=True)
class _Reading:
    """Converts variables to model values. Methods return what is valid and append the rest to `errors`."""

    path: Path
    groups: Groups

    def cluster(self, mistakes: list[Mistake]) -> dict[str, object]:
        everywhere = self.groups.groups["all"].vars if "all" in self.groups.groups else {}
        found = dict(_values(everywhere, CLUSTER_VARIABLES, mistakes))
        if "stressor_cluster" not in everywhere:
            line = self.groups.group_lines.get("all", self.groups.top_line)
            mistakes.append(Mistake(line, "missing `stressor_cluster` in the vars of `all`"))
        mistakes += _misplaced(self.groups)
        return found

    def host(self, name: str, mistakes: list[Mistake]) -> Host:
        variables = self.groups.variables(name)
        wrong = list(_not_read(variables))
        found = dict(_values(variables, HOST_VARIABLES, wrong))
        against = routes.contradiction(found)
        if against is not None:
            wrong.append(Mistake(variables[against[0]].line, against[1]))
        mistakes += (_of_host(name, one) for one in wrong)
        if "ansible_host" not in variables:
            found["ansible_host"] = self._own_address(name, mistakes)
        transport = found.get("stressor_transport", Transport.PARAMIKO)
        fence, check = found.get("stressor_fence", ()), found.get("stressor_fence_check", ())
        declared = found.get("stressor_ceph_pools")
        pools = declared if isinstance(declared, CephPools) else CephPools()
        return Host(
            name=name,
            routes=self._routes(found),
            roles=self._resolve_roles(name),
            become=found.get("ansible_become") is True,
            transport=transport if isinstance(transport, Transport) else Transport.PARAMIKO,
            etcd_metrics_url=_text(found.get("etcd_metrics_url")),
            etcd_data_dir=_text(found.get("etcd_data_dir")),
            scratch_dir=_text(found.get("scratch_dir")),
            apiserver_url=_text(found.get("apiserver_url")),
            fence=fence if isinstance(fence, tuple) else (),
            hypervisor=_text(found.get("stressor_hypervisor")),
            fence_check=check if isinstance(check, tuple) else (),
            ceph_pools=pools.data,
            ceph_secondary_pools=pools.secondary,
            openstack_server=_text(found.get("stressor_openstack_server")),
            openstack_cloud=_text(found.get("stressor_openstack_cloud")),
            no_etcd_reason=_text(found.get("stressor_etcd_none")),
        )

    def _resolve_roles(self, name: str) -> frozenset[Role]:
        """The group `etcd` gives no role to a bystander, whose etcd is another cluster's, and none
        at all when every member is a control-plane host (stacked etcd)."""
        members = self.groups.members
        roles = frozenset(role for group, role in ROLES.items() if name in members(group))
        if Role.ETCD not in roles:
            return roles
        external = members("etcd") - members("control_plane") - members("bystanders")
        return roles if external and Role.BYSTANDER not in roles else roles - {Role.ETCD}

    def path_of(self, value: object) -> str | None:
        """Make a local path absolute, because abort may run in another directory."""
        if value is None:
            return None
        folder = self.path if self.path.is_dir() else self.path.parent
        return os.path.abspath(folder / os.path.expanduser(str(value)))

    def _routes(self, found: Mapping[str, object]) -> tuple[Route, ...]:
        """Return the route from Ansible's variables, then the fallback routes in order."""
        own = self._route(found)
        own = replace(own, jumps=self._jumps(routes.jumps_of(found), own))
        further = found.get("stressor_routes", ())
        assert isinstance(further, tuple)
        return (own, *(self._way(way, own) for way in further))

    def _way(self, way: routes.Way, own: Route) -> Route:
        jumps = own.jumps if way.jumps is None else self._jumps(way.jumps, own)
        return routes.route(way.end, replace(own, port=22), self.path_of, jumps)

    def _jumps(self, hops: object, own: Route) -> tuple[Route, ...]:
        assert isinstance(hops, tuple)
        # The port and the host key are specific to a machine, so they are not inherited.
        default = replace(own, port=22)
        return tuple(routes.route(hop, default, self.path_of, ()) for hop in hops)

    def _route(self, found: Mapping[str, object]) -> Route:
        port = found.get("ansible_port", 22)
        return Route(
            address=str(found.get("ansible_host", "")),
            port=port if isinstance(port, int) else 22,
            user=str(found.get("ansible_user", "root")),
            key_path=self.path_of(found.get("ansible_ssh_private_key_file")),
            host_key=_text(found.get("stressor_host_key")),
            known_hosts_path=self.path_of(found.get("stressor_known_hosts")),
        )

    def _own_address(self, name: str, mistakes: list[Mistake]) -> str:
        try:
            return address(name)
        except ValueError:
            line = self.groups.host_lines[name]
            mistakes.append(Mistake(line, f"host `{name}` needs `ansible_host`, an IP address"))
            return ""


def _of_host(name: str, mistake: Mistake) -> Mistake:
    """Add the host's name to an error that has no line number."""
    return mistake if mistake.line else Mistake(0, f"host `{name}`: {mistake.message}")


def _values(
    variables: Mapping[str, Variable],
    readers: Mapping[str, Reader],
    mistakes: list[Mistake],
) -> Iterator[tuple[str, object]]:
    for name, read in readers.items():
        if name not in variables:
            continue
        try:
            yield name, read(variables[name].value)
        except ValueError as error:
            line = variables[name].line
            mistakes += (Mistake(line, f"`{name}`: {message}") for message in told(error))


def _not_read(variables: Mapping[str, Variable]) -> Iterator[Mistake]:
    """Yield errors for unsupported connection variables and for misspelled names."""
    for name, variable in variables.items():
        if name in _READ:
            continue
        if name in REFUSED:
            yield Mistake(variable.line, f"`{name}` {REFUSED[name]}")
        elif name in ONLY:
            yield from _only(name, variable)
        elif (message := describe_misspelling(name, variable.value)) is not None:
            yield Mistake(variable.line, message)


def _only(name: str, variable: Variable) -> Iterator[Mistake]:
    try:
        value = plain(variable.value)
    except ValueError as error:
        yield Mistake(variable.line, f"`{name}`: {error}")
        return
    if value not in ONLY[name]:
        message = f"`{name}` is `{value}`: stressor only supports {', '.join(ONLY[name])}"
        yield Mistake(variable.line, message)


def _misplaced(groups: Groups) -> Iterator[Mistake]:
    scopes = [g.vars for name, g in groups.groups.items() if name != "all"]
    for variables in (*scopes, *groups.host_vars.values()):
        for name in CLUSTER_VARIABLES:
            if name in variables:
                message = f"`{name}` applies to the whole cluster: set it in the vars of `all`"
                yield Mistake(variables[name].line, message)


def _whole(groups: Groups, hosts: tuple[Host, ...], cluster: Mapping[str, object]) -> Iterator[Mistake]:
    """Run the checks that span all hosts."""
    if not any(Role.CONTROL_PLANE in host.roles for host in hosts):
        yield Mistake(groups.top_line, "no host is in group `control_plane`: add one, or nothing can be monitored")
    for name in groups.groups:
        if name not in ROLES and get_close_matches(name, _SPELL_CHECKED_GROUPS, n=1, cutoff=0.8):
            hint = did_you_mean(name, ROLES)
            yield Mistake(groups.group_lines[name], f"group `{name}` is not a recognised group{hint}")
    for host in hosts:
        if (problem := describe_unsafe_name(host.name)) is not None:
            yield Mistake(groups.host_lines[host.name], f"host name `{host.name}` {problem}")
        if Role.BYSTANDER in host.roles and len(host.roles) > 1:
            message = f"host `{host.name}` is a bystander and part of the cluster: choose one"
            yield Mistake(groups.host_lines[host.name], message)
        if host.no_etcd_reason and (host.etcd_metrics_url or Role.ETCD in host.roles):
            conflict = "has `etcd_metrics_url`" if host.etcd_metrics_url else "is in group `etcd`"
            message = f"host `{host.name}` has `stressor_etcd_none` and {conflict}: keep one"
            yield Mistake(groups.host_lines[host.name], message)
    if any(Role.BYSTANDER in h.roles for h in hosts) and "stressor_bystanders_none" in cluster:
        line = groups.groups["all"].vars["stressor_bystanders_none"].line
        yield Mistake(line, "`stressor_bystanders_none` is set, but bystanders are listed: keep one")
    yield from _same_address(groups, hosts)


def _same_address(groups: Groups, hosts: tuple[Host, ...]) -> Iterator[Mistake]:
    seen: dict[tuple[str, int], str] = {}
    for host in hosts:
        route = host.routes[0]
        first = seen.setdefault((route.address, route.port), host.name)
        if route.address and first != host.name:
            message = f"hosts `{first}` and `{host.name}` have the same address, {route.address}"
            yield Mistake(groups.host_lines[host.name], message)


def find_unread_variables(path: Path) -> Iterator[Mistake]:
    """Yield an error for each file in group_vars/ or host_vars/ that sets a variable that stressor needs.

    Ansible reads those directories; the plain YAML loader does not.
    """
    for folder in _BESIDE:
        for file in sorted((path.parent / folder).rglob("*")):
            needed = _needed_in(file) if file.is_file() else None
            if needed is not None:
                where = f"`{needed}` is set in {folder}/{file.relative_to(path.parent / folder)}"
                yield Mistake(1, f"{where}, which is not read: move it into this file")


def _needed_in(file: Path) -> str | None:
    try:
        lines = userfile.decode_text(userfile.read_bytes(file), "replace").splitlines()
    except OSError:
        return None
    names = {line.split(":", 1)[0].strip() for line in lines}
    return next((name for name in (*_READ, *REFUSED) if name in names), None)


def _text(value: object) -> str | None:
    return None if value is None else str(value)
