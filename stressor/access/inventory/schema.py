"""Validate an Ansible inventory and convert it to the hosts of a cluster and its bystanders.

The same file works with `ansible-playbook`. Anything that stressor needs but cannot read is an error with a line
number, so that no host is dropped silently.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path

from stressor.access.config.load_image import split_secret_reference
from stressor.access.config.object_metadata import list_metadata_entries
from stressor.access.config.values import (
    CLUSTER_VARIABLES,
    HEALTH_CHECKS_VARIABLE,
    RESTRICTED_VARIABLES,
    UNSUPPORTED_VARIABLES,
    ValueParser,
    list_error_messages,
    parse_host_address,
    require_literal,
)
from stressor.access.config.yaml_loader import FileError, did_you_mean, raise_if_errors
from stressor.access.inventory import host_routes, routes
from stressor.access.inventory.files import VARS_FOLDERS
from stressor.access.inventory.health_checks import parse_health_checks
from stressor.access.inventory.parse import InventoryGroups, InventoryVariable, describe_unsafe_name
from stressor.access.inventory.route_settings import RouteSettings, build_literal_routes
from stressor.access.inventory.routes import ALL_HOST_VARIABLES, CephPools
from stressor.access.inventory.variables import KNOWN_VARIABLES, describe_misspelling
from stressor.access.inventory.workers_only import WORKERS_ONLY, validate_cluster_roles
from stressor.base.common import userfile
from stressor.base.model.hosts import HealthCheck, Host, Inventory, Role, Transport

ROLES: Mapping[str, Role] = {
    "control_plane": Role.CONTROL_PLANE,
    "workers": Role.WORKER,
    "bystanders": Role.BYSTANDER,
    "etcd": Role.ETCD,
}
"""The groups that stressor recognises. Membership includes child groups."""

_SPELL_CHECKED_GROUPS = tuple(name for name in ROLES if name != "etcd")
"""Groups such as `etcd1` or `etcds` are common, and are not misspellings of `etcd`."""


def build_inventory(path: Path, groups: InventoryGroups) -> Inventory:
    """Build the inventory from `groups`. Raises ConfigError with their errors and its own."""
    return build_inventory_with_ssh_settings(path, groups)[0]


def build_inventory_with_ssh_settings(
    path: Path, groups: InventoryGroups, extra_errors: Iterable[FileError] = ()
) -> tuple[Inventory, host_routes.InventorySshSettings]:
    """Like `build_inventory`, but also raise `extra_errors`, and return the settings that its routes need."""
    builder = _InventoryBuilder(path, groups)
    errors = [*groups.errors, *extra_errors]
    cluster = builder.parse_cluster_variables(errors)
    variables = {name: builder.parse_host_variables(name, errors) for name in groups.host_lines}
    settings = {
        name: host_routes.build_route_settings(name, variables[name], builder.resolve_path) for name in variables
    }
    hosts = tuple(builder.build_host(name, variables[name], settings[name]) for name in settings)
    errors += _validate_hosts(groups, hosts, cluster)
    health_checks = builder.build_health_checks(cluster.get(HEALTH_CHECKS_VARIABLE), errors)
    raise_if_errors(str(path), errors)
    config_path = host_routes.resolve_config_path(cluster.get(host_routes.SSH_CONFIG_VARIABLE), builder.resolve_path)
    inventory = Inventory(
        cluster=str(cluster["stressor_cluster"]),
        hosts=tuple(replace(host, protected=cluster.get("protected") is True) for host in hosts),
        kubeconfig_path=builder.resolve_path(cluster.get("stressor_kubeconfig")),
        context=_to_optional_str(cluster.get("stressor_context")),
        cluster_uid=_to_optional_str(cluster.get("stressor_cluster_uid")),
        load_image=_to_optional_str(cluster.get("stressor_load_image")),
        disposable=cluster.get("disposable") is True,
        recover_unattended=cluster.get("stressor_recover_unattended") is True,
        bystanders_none_reason=_to_optional_str(cluster.get("stressor_bystanders_none")),
        ceph_conf_path=builder.resolve_path(cluster.get("stressor_ceph_conf")),
        ceph_user=_to_optional_str(cluster.get("stressor_ceph_user")),
        ceph_cluster_id=_to_optional_str(cluster.get("stressor_ceph_cluster_id")),
        source_path=str(path),
        workers_only=cluster.get(WORKERS_ONLY) is True,
        pull_secret=builder.resolve_pull_secret(cluster.get("stressor_pull_secret")),
        object_metadata=list_metadata_entries(cluster),
        health_checks=health_checks,
        load_image_file=builder.resolve_path(cluster.get("stressor_load_image_file")),
    )
    return inventory, host_routes.InventorySshSettings(settings, config_path, builder.list_bastions())


@dataclass(frozen=True, slots=True)
class _InventoryBuilder:
    """Converts variables to model values. Methods return what is valid and append the rest to `errors`."""

    path: Path
    groups: InventoryGroups

    def parse_cluster_variables(self, errors: list[FileError]) -> dict[str, object]:
        global_vars = self.groups.global_vars
        parsed = dict(_parse_variables(global_vars, CLUSTER_VARIABLES, errors))
        if "stressor_cluster" not in global_vars:
            line = self.groups.group_lines.get("all", self.groups.top_line)
            errors.append(FileError(line, "missing `stressor_cluster` in the vars of `all`"))
        errors += _find_misplaced_cluster_variables(self.groups)
        return parsed

    def parse_host_variables(self, name: str, errors: list[FileError]) -> dict[str, object]:
        variables = self.groups.merge_variables(name)
        host_errors = list(_find_unsupported_variables(variables))
        parsed = dict(_parse_variables(variables, ALL_HOST_VARIABLES, host_errors))
        conflict = routes.find_conflicting_variable(parsed)
        if conflict is not None:
            host_errors.append(FileError(variables[conflict[0]].line, conflict[1]))
        errors += (_prefix_host_name(name, error) for error in host_errors)
        if "ansible_host" not in variables:
            parsed["ansible_host"] = self._parse_name_as_address(name, errors)
        return {"ansible_host": "", **parsed}

    def build_health_checks(self, entries: object, errors: list[FileError]) -> tuple[HealthCheck, ...]:
        if not isinstance(entries, dict):
            return ()
        try:
            return parse_health_checks(entries, self.groups.host_lines, self.resolve_path)
        except ValueError as error:
            line = self.groups.global_vars[HEALTH_CHECKS_VARIABLE].line
            errors += (FileError(line, f"`{HEALTH_CHECKS_VARIABLE}`: {text}") for text in list_error_messages(error))
            return ()

    def list_bastions(self) -> tuple[str, ...]:
        candidates = self.groups.list_members(host_routes.BASTION) | {host_routes.BASTION}
        return tuple(name for name in self.groups.host_lines if name in candidates and not self._resolve_roles(name))

    def build_host(self, name: str, parsed: Mapping[str, object], settings: tuple[RouteSettings, ...]) -> Host:
        transport = parsed.get("stressor_transport", Transport.PARAMIKO)
        fence, check = parsed.get("stressor_fence", ()), parsed.get("stressor_fence_check", ())
        declared, timeout_s = parsed.get("stressor_ceph_pools"), parsed.get("stressor_election_timeout")
        pools = declared if isinstance(declared, CephPools) else CephPools()
        return Host(
            name=name,
            routes=build_literal_routes(settings),
            roles=self._resolve_roles(name),
            become=parsed.get("ansible_become") is True,
            transport=transport if isinstance(transport, Transport) else Transport.PARAMIKO,
            etcd_metrics_url=_to_optional_str(parsed.get("etcd_metrics_url")),
            etcd_data_dir=_to_optional_str(parsed.get("etcd_data_dir")),
            scratch_dir=_to_optional_str(parsed.get("scratch_dir")),
            apiserver_url=_to_optional_str(parsed.get("apiserver_url")),
            fence=fence if isinstance(fence, tuple) else (),
            internal_ip=_to_optional_str(parsed.get("stressor_internal_ip")),
            hypervisor=_to_optional_str(parsed.get("stressor_hypervisor")),
            fence_check=check if isinstance(check, tuple) else (),
            ceph_pools=pools.data,
            ceph_secondary_pools=pools.secondary,
            openstack_server=_to_optional_str(parsed.get("stressor_openstack_server")),
            openstack_cloud=_to_optional_str(parsed.get("stressor_openstack_cloud")),
            no_etcd_reason=_to_optional_str(parsed.get("stressor_etcd_none")),
            etcd_ca_file=_to_optional_str(parsed.get("stressor_etcd_ca_file")),
            etcd_cert_file=_to_optional_str(parsed.get("stressor_etcd_cert_file")),
            etcd_key_file=_to_optional_str(parsed.get("stressor_etcd_key_file")),
            election_timeout_s=timeout_s if isinstance(timeout_s, float) else None,
        )

    def _resolve_roles(self, name: str) -> frozenset[Role]:
        """The group `etcd` gives no role to a bystander, whose etcd is another cluster's, and none
        at all when every member is a control-plane host (stacked etcd)."""
        roles = frozenset(role for group, role in ROLES.items() if self.groups.is_member(name, (group,)))
        if Role.ETCD not in roles:
            return roles
        members = self.groups.list_members
        external = members("etcd") - members("control_plane") - members("bystanders")
        return roles if external and Role.BYSTANDER not in roles else roles - {Role.ETCD}

    def resolve_pull_secret(self, value: object) -> str | None:
        """Keep a Secret's name, and make a file's path absolute."""
        return str(value) if value and split_secret_reference(str(value)) else self.resolve_path(value)

    def resolve_path(self, value: object) -> str | None:
        """Make a local path absolute, because abort may run in another directory."""
        if value is None:
            return None
        folder = self.path if self.path.is_dir() else self.path.parent
        return os.path.abspath(folder / os.path.expanduser(str(value)))

    def _parse_name_as_address(self, name: str, errors: list[FileError]) -> str:
        try:
            return parse_host_address(name)
        except ValueError:
            line = self.groups.host_lines[name]
            errors.append(FileError(line, f"host `{name}` needs `ansible_host`, an IP address or a host name"))
            return ""


def _prefix_host_name(name: str, error: FileError) -> FileError:
    """Add the host's name to an error that has no line number."""
    return error if error.line else FileError(0, f"host `{name}`: {error.message}")


def _parse_variables(
    variables: Mapping[str, InventoryVariable], parsers: Mapping[str, ValueParser], errors: list[FileError]
) -> Iterator[tuple[str, object]]:
    for name, parse in parsers.items():
        if name not in variables:
            continue
        try:
            yield name, parse(variables[name].value)
        except ValueError as error:
            line = variables[name].line
            errors += (FileError(line, f"`{name}`: {message}") for message in list_error_messages(error))


def _find_unsupported_variables(variables: Mapping[str, InventoryVariable]) -> Iterator[FileError]:
    """Yield errors for unsupported connection variables and for misspelled names."""
    for name, variable in variables.items():
        if name in KNOWN_VARIABLES:
            continue
        if name in UNSUPPORTED_VARIABLES:
            yield FileError(variable.line, f"`{name}` {UNSUPPORTED_VARIABLES[name]}")
        elif name in RESTRICTED_VARIABLES:
            yield from _validate_restricted(name, variable)
        elif (message := describe_misspelling(name, variable.value)) is not None:
            yield FileError(variable.line, message)


def _validate_restricted(name: str, variable: InventoryVariable) -> Iterator[FileError]:
    try:
        value = require_literal(variable.value)
    except ValueError as error:
        yield FileError(variable.line, f"`{name}`: {error}")
        return
    if value not in RESTRICTED_VARIABLES[name]:
        message = f"`{name}` is `{value}`: stressor only supports {', '.join(RESTRICTED_VARIABLES[name])}"
        yield FileError(variable.line, message)


def _find_misplaced_cluster_variables(groups: InventoryGroups) -> Iterator[FileError]:
    scopes = [g.variables for name, g in groups.groups.items() if name != "all"]
    for variables in (*scopes, *groups.host_vars.values()):
        for name in CLUSTER_VARIABLES:
            if name in variables:
                message = f"`{name}` applies to the whole cluster: set it in the vars of `all`"
                yield FileError(variables[name].line, message)


def _validate_hosts(
    groups: InventoryGroups, hosts: tuple[Host, ...], cluster: Mapping[str, object]
) -> Iterator[FileError]:
    """Run the checks that span all hosts."""
    yield from validate_cluster_roles(groups, hosts, is_workers_only=cluster.get(WORKERS_ONLY) is True)
    for name in groups.groups:
        if name not in ROLES and get_close_matches(name, _SPELL_CHECKED_GROUPS, n=1, cutoff=0.8):
            hint = did_you_mean(name, ROLES)
            yield FileError(groups.group_lines[name], f"group `{name}` is not a recognised group{hint}")
    for host in hosts:
        if (problem := describe_unsafe_name(host.name)) is not None:
            yield FileError(groups.host_lines[host.name], f"host name `{host.name}` {problem}")
        if Role.BYSTANDER in host.roles and len(host.roles) > 1:
            message = f"host `{host.name}` is a bystander and part of the cluster: choose one"
            yield FileError(groups.host_lines[host.name], message)
        if (host.etcd_cert_file is None) != (host.etcd_key_file is None):
            message = f"host `{host.name}`: set both `stressor_etcd_cert_file` and `stressor_etcd_key_file`, or neither"
            yield FileError(groups.host_lines[host.name], message)
        if host.no_etcd_reason and (host.etcd_metrics_url or Role.ETCD in host.roles):
            conflict = "has `etcd_metrics_url`" if host.etcd_metrics_url else "is in group `etcd`"
            message = f"host `{host.name}` has `stressor_etcd_none` and {conflict}: keep one"
            yield FileError(groups.host_lines[host.name], message)
    if any(Role.BYSTANDER in h.roles for h in hosts) and "stressor_bystanders_none" in cluster:
        line = groups.global_vars["stressor_bystanders_none"].line
        yield FileError(line, "`stressor_bystanders_none` is set, but bystanders are listed: keep one")
    yield from _find_duplicate_addresses(groups, hosts)


def _find_duplicate_addresses(groups: InventoryGroups, hosts: tuple[Host, ...]) -> Iterator[FileError]:
    seen: dict[tuple[str, int], str] = {}
    for host in hosts:
        route = host.routes[0]
        first = seen.setdefault((route.address, route.port), host.name)
        if route.address and first != host.name:
            message = f"hosts `{first}` and `{host.name}` have the same address, {route.address}"
            yield FileError(groups.host_lines[host.name], message)


def find_unread_variables(path: Path) -> Iterator[FileError]:
    """Yield an error for each file in group_vars/ or host_vars/ that sets a variable that stressor needs.

    Ansible reads those directories; the plain YAML loader does not.
    """
    for folder in VARS_FOLDERS:
        for file in sorted((path.parent / folder).rglob("*")):
            needed = _find_needed_variable(file) if file.is_file() else None
            if needed is not None:
                location = f"`{needed}` is set in {folder}/{file.relative_to(path.parent / folder)}"
                yield FileError(1, f"{location}, which is not read: move it into this file")


def _find_needed_variable(file: Path) -> str | None:
    try:
        lines = userfile.decode_text(userfile.read_bytes(file), "replace").splitlines()
    except OSError:
        return None
    names = {line.split(":", 1)[0].strip() for line in lines}
    return next((name for name in (*KNOWN_VARIABLES, *UNSUPPORTED_VARIABLES) if name in names), None)


def _to_optional_str(value: object) -> str | None:
    return None if value is None else str(value)
