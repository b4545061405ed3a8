"""Import the hosts of another tool's Ansible inventory.

Groups are recognised by the names that common playbooks use. Variables that are not imported are reported by name only,
because a value may be a password.
"""

import ipaddress
import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.config.values import (
    CLUSTER_VARIABLES,
    HEALTH_CHECKS_VARIABLE,
    RESTRICTED_VARIABLES,
    UNSUPPORTED_VARIABLES,
    ValueParser,
    parse_port,
    require_literal,
)
from stressor.access.config.yaml_loader import did_you_mean, raise_if_errors
from stressor.access.inventory.host_routes import SSH_CONFIG_VARIABLE
from stressor.access.inventory.parse import InventoryGroups, InventoryVariable
from stressor.access.inventory.route_settings import SSH_CONFIG_WORDS
from stressor.access.inventory.routes import ALL_HOST_VARIABLES, CephPools, ProxyArguments
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.load.init.hosts import HostEntry
from stressor.load.init.jump_hosts import JumpConverter, find_copy_problem

_CONTROL_PLANE_GROUPS = (
    "control_plane", "kube_control_plane", "kube_master", "k8s_control_plane", "controlplane",
    "masters", "master", "rke2_servers", "rke2_server", "k3s_control_plane", "k3s_servers",
    "k3s_server", "k3s_masters", "k3s_master", "servers", "server",
)  # fmt: skip
_WORKER_GROUPS = (
    "workers", "worker", "kube_node", "kube_workers", "k8s_workers", "rke2_agents", "rke2_agent",
    "k3s_workers", "k3s_worker", "k3s_agents", "k3s_agent", "k3s_nodes", "k3s_node", "agents",
    "agent", "nodes", "node",
)  # fmt: skip
KNOWN_GROUPS: Mapping[Role, tuple[str, ...]] = frozendict(
    {Role.CONTROL_PLANE: _CONTROL_PLANE_GROUPS, Role.WORKER: _WORKER_GROUPS, Role.BYSTANDER: ("bystanders",)}
)
"""Group names of kubespray, k3s-ansible, the RKE2 roles of lablabs and Rancher, openshift-ansible;
`-` counts as `_`."""
_ETCD_GROUPS = ("etcd", "etcd_nodes")
_KUBESPRAY_CONTROL_PLANE = ("kube_control_plane", "kube_master")
_ALL_NODES_GROUP = "nodes"
"""In openshift-ansible this group also holds the masters, which run no ordinary pods."""
_PATH_VARIABLES = ("ansible_ssh_private_key_file", "stressor_known_hosts", "stressor_kubeconfig", "stressor_ceph_conf")
_OLD_NAMES = {
    "ansible_ssh_host": "ansible_host",
    "ansible_ssh_user": "ansible_user",
    "ansible_ssh_port": "ansible_port",
}
"""Ansible's SSH connection prefers each of these to the name that the draft uses, wherever either is set."""
_MAX_LISTED_OWNERS = 3
_HOP_PATH_KEYS = ("key", "known_hosts")


@dataclass(frozen=True, slots=True)
class ImportedInventory:
    """Hosts and cluster variables from an Ansible inventory, with notes on what was mapped or omitted."""

    hosts: tuple[HostEntry, ...]
    cluster: Mapping[str, object] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    is_kubespray: bool = False


@dataclass(frozen=True, slots=True)
class GroupOverrides:
    """Group names from the command line. If empty, the well-known names apply."""

    control_plane: tuple[str, ...] = ()
    workers: tuple[str, ...] = ()


def import_ansible_inventory(path: Path, groups: InventoryGroups, overrides: GroupOverrides) -> ImportedInventory:
    """Import the inventory at `path`. Raises ConfigError if it is malformed or lacks a requested group."""
    raise_if_errors(str(path), groups.errors)
    errors = tuple(_find_unknown_groups(path, groups, overrides))
    if errors:
        raise ConfigError(errors)
    importer = _InventoryImporter(path, groups, overrides)
    roles = {role: tuple(importer.find_role_groups(role)) for role in KNOWN_GROUPS}
    entries = {name: importer.import_host(name, roles) for name in groups.host_lines}
    jumps = JumpConverter(groups, entries, importer.make_absolute)
    hosts = jumps.convert()
    cluster = dict(importer.parse_values("the cluster", groups.global_vars, CLUSTER_VARIABLES))
    notes = (
        *_describe_group_mapping(path, roles, importer.find_etcd_groups()),
        *jumps.notes,
        *importer.describe_omissions(jumps.omissions),
    )
    names = {name.replace("-", "_") for name in groups.groups}
    is_kubespray = {"etcd", "kube_node"} <= names and not names.isdisjoint(_KUBESPRAY_CONTROL_PLANE)
    return ImportedInventory(hosts, cluster, notes, is_kubespray)


def _find_unknown_groups(path: Path, groups: InventoryGroups, overrides: GroupOverrides) -> Iterator[str]:
    for option, names in (("--control-plane-group", overrides.control_plane), ("--worker-group", overrides.workers)):
        for name in names:
            if name not in groups.groups:
                hint = did_you_mean(name, groups.groups)
                yield f"{option}: {path} has no group `{name}`{hint}"


def _describe_group_mapping(path: Path, roles: Mapping[Role, tuple[str, ...]], etcd: tuple[str, ...]) -> Iterator[str]:
    for role, names in roles.items():
        if names:
            yield f"{role.replace('_', ' ')}: group {', '.join(names)} of {path}"
    if etcd:
        yield f"etcd: group {', '.join(etcd)} of {path}"


@dataclass(slots=True)
class _InventoryImporter:
    """Imports hosts. `omitted` maps (variable, reason) to the hosts affected."""

    path: Path
    groups: InventoryGroups
    overrides: GroupOverrides
    omitted: dict[tuple[str, str], list[str]] = field(default_factory=dict)

    def describe_omissions(self, reason_overrides: Mapping[tuple[str, str], str]) -> Iterator[str]:
        """Yield a note per omission. `reason_overrides` replaces reasons by variable and host."""
        omitted: dict[tuple[str, str], list[str]] = {}
        for (name, default_reason), owners in self.omitted.items():
            for owner in owners:
                if reason := reason_overrides.get((name, owner), default_reason):
                    omitted.setdefault((name, reason), []).append(owner)
        for (name, default_reason), owners in omitted.items():
            listed = ", ".join(owners[:_MAX_LISTED_OWNERS])
            more = f" and {len(owners) - _MAX_LISTED_OWNERS} more" if len(owners) > _MAX_LISTED_OWNERS else ""
            yield f"left out: `{name}` of {listed}{more}: {default_reason}"

    def find_role_groups(self, role: Role) -> Iterator[str]:
        """Yield the groups that map to `role`, in file order."""
        overrides = self.overrides
        explicit = {Role.CONTROL_PLANE: overrides.control_plane, Role.WORKER: overrides.workers}.get(role)
        if explicit:
            yield from explicit
            return
        well_known = KNOWN_GROUPS[role]
        yield from (name for name in self.groups.groups if name.replace("-", "_") in well_known)

    def find_etcd_groups(self) -> tuple[str, ...]:
        return tuple(name for name in self.groups.groups if name.replace("-", "_") in _ETCD_GROUPS)

    def import_host(self, name: str, groups: Mapping[Role, tuple[str, ...]]) -> HostEntry:
        variables = _rename_old_variables(self.groups.merge_variables(name))
        roles = self._resolve_roles(name, groups)
        raw_address = variables.get("ansible_host", InventoryVariable(name, 0)).value
        self._record_unsupported(name, variables)
        imported = dict(self.parse_values(name, variables, ALL_HOST_VARIABLES))
        etcd_groups = self.find_etcd_groups()
        has_etcd = self.groups.is_member(name, etcd_groups)
        if has_etcd:
            self._import_metrics_port(name, variables, imported)
        elif roles - {Role.BYSTANDER} and any(group.hosts for group in self.groups.list_subgroups(etcd_groups)):
            # kubespray sets etcd_data_dir for all hosts.
            data_dir = imported.pop("etcd_data_dir", None)
            if data_dir is not None:
                self._record_omission("etcd_data_dir", "not in the group etcd", name)
        address = _try_parse_ip(str(imported.pop("ansible_host", raw_address)))
        return HostEntry(
            name=name,
            address=address,
            roles=roles,
            etcd=has_etcd,
            variables=imported,
            origin=self._format_origin(name),
            raw_address="" if address is not None else str(raw_address),
        )

    def parse_values(
        self, owner: str, variables: Mapping[str, InventoryVariable], parsers: Mapping[str, ValueParser]
    ) -> Iterator[tuple[str, object]]:
        """Yield the valid variables, with paths made absolute."""
        for name, parse in parsers.items():
            if name not in variables:
                continue
            value = variables[name].value
            try:
                parsed = parse(value)
            except ValueError as error:
                if name != "ansible_host":
                    self._record_omission(name, str(error), owner)
                continue
            if isinstance(parsed, ProxyArguments) and (problem := find_copy_problem(parsed)):
                self._record_omission(name, problem, owner)
                continue
            # Lists and mappings keep their original form; scalars use the parsed value.
            result = value if isinstance(parsed, tuple | CephPools | ProxyArguments) else parsed
            result = str(result) if isinstance(result, str) else result
            yield name, self._absolutize_paths(name, result)

    def _import_metrics_port(
        self, host: str, variables: Mapping[str, InventoryVariable], imported: dict[str, object]
    ) -> None:
        """Derive the metrics URL from kubespray's `etcd_metrics_port`."""
        for _, number in self.parse_values(host, variables, {"etcd_metrics_port": parse_port}):
            imported.setdefault("etcd_metrics_url", f"http://127.0.0.1:{number}/metrics")

    def _resolve_roles(self, name: str, groups: Mapping[Role, tuple[str, ...]]) -> frozenset[Role]:
        roles = frozenset(role for role, names in groups.items() if self.groups.is_member(name, names))
        if Role.CONTROL_PLANE in roles and not self.overrides.workers:
            worker_groups = (group for group in groups[Role.WORKER] if group != _ALL_NODES_GROUP)
            return roles if self.groups.is_member(name, worker_groups) else roles - {Role.WORKER}
        return roles

    def _format_origin(self, name: str) -> str:
        line = self.groups.host_lines[name]
        return f"{self.path}:{line}" if line else str(self.path)

    def _record_omission(self, name: str, reason: str, owner: str) -> None:
        self.omitted.setdefault((name, reason), []).append(owner)

    def _record_unsupported(self, host: str, variables: Mapping[str, InventoryVariable]) -> None:
        """Record names only: a value may be a secret."""
        for name, variable in variables.items():
            if name in UNSUPPORTED_VARIABLES:
                self._record_omission(name, UNSUPPORTED_VARIABLES[name], host)
            elif name in RESTRICTED_VARIABLES and not _has_supported_value(name, variable):
                self._record_omission(name, f"stressor only supports {', '.join(RESTRICTED_VARIABLES[name])}", host)
            elif name.startswith("stressor_") and name not in (*ALL_HOST_VARIABLES, *CLUSTER_VARIABLES):
                self._record_omission(name, "unknown variable", host)

    def _absolutize_paths(self, name: str, value: object) -> object:
        """Make paths that are relative to the inventory absolute."""
        if name in _PATH_VARIABLES or (name == SSH_CONFIG_VARIABLE and value not in SSH_CONFIG_WORDS):
            return self.make_absolute(str(value))
        if isinstance(value, list):
            return [self._absolutize_entry(hop, _HOP_PATH_KEYS) for hop in value]
        if name == HEALTH_CHECKS_VARIABLE and isinstance(value, dict):
            return {check: self._absolutize_entry(entry, ("ca_file", "token_file")) for check, entry in value.items()}
        return value

    def _absolutize_entry(self, entry: object, path_keys: Iterable[str]) -> object:
        if not isinstance(entry, dict):
            return entry
        resolved = dict(entry)
        for key in path_keys:
            if key in resolved:
                resolved[key] = self.make_absolute(str(resolved[key]))
        if isinstance(resolved.get("jumps"), list):
            resolved["jumps"] = [self._absolutize_entry(inner, path_keys) for inner in resolved["jumps"]]
        return resolved

    def make_absolute(self, path: str) -> str:
        if path.startswith(("~", "/")):
            return path
        folder = self.path if self.path.is_dir() else self.path.parent
        return os.path.abspath(folder / path)


def _rename_old_variables(variables: Mapping[str, InventoryVariable]) -> dict[str, InventoryVariable]:
    renamed = dict(variables)
    for old_name, name in _OLD_NAMES.items():
        if old_name in renamed:
            renamed[name] = renamed.pop(old_name)
    return renamed


def _try_parse_ip(name: str) -> str | None:
    try:
        return str(ipaddress.ip_address(name))
    except ValueError:
        return None


def _has_supported_value(name: str, variable: InventoryVariable) -> bool:
    try:
        return require_literal(variable.value) in RESTRICTED_VARIABLES[name]
    except ValueError:
        return False
