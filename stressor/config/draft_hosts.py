"""Match the hosts given to `stressor init` with the cluster's nodes, host keys and distribution. No I/O.

A host matches a node by name or address. A mismatch is an error if the draft would be wrong, and a note if it would
only be incomplete. No host is dropped silently.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.config.hostlist import HostEntry, validate_host_name
from stressor.errors import ConfigError
from stressor.etcd.model import Distro
from stressor.kube.model import NodeFacts
from stressor.kube.taints import find_blocking_taints
from stressor.model import Role

_EMBEDDED_ETCD_DISTROS = (Distro.RKE2, Distro.K3S)
"""Distributions that label every etcd node."""


@dataclass(frozen=True, slots=True)
class DraftHost:
    """A host in the draft. `etcd` and `apiserver` are inferred; `notes` become comments above it."""

    name: str
    address: str
    roles: frozenset[Role]
    etcd: bool = False
    apiserver: bool = False
    variables: Mapping[str, object] = field(default_factory=dict)
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class MatchedHosts:
    """The draft's hosts, notes on mismatches, and the nodes that no entry names (`unlisted`)."""

    hosts: tuple[DraftHost, ...]
    notes: tuple[str, ...] = ()
    unlisted: tuple[DraftHost, ...] = ()


def convert_nodes_to_entries(nodes: Sequence[NodeFacts]) -> tuple[HostEntry, ...]:
    """Convert nodes to host entries. Raises ConfigError if a node has no InternalIP."""
    without_ip = [node.name for node in nodes if not node.internal_ips]
    if without_ip:
        message = f"the API reports no InternalIP for {', '.join(without_ip)}: list the hosts with --hosts FILE"
        raise ConfigError((message,))
    return tuple(HostEntry(n.name, n.internal_ips[0], origin="the API's nodes") for n in nodes)


def match_hosts_to_nodes(
    entries: Sequence[HostEntry],
    nodes: Sequence[NodeFacts] | None,
    distro: Distro | None = None,
    *,
    keep_all: bool = True,
) -> MatchedHosts:
    """Assign roles to hosts. `nodes` is None if the API was not queried or failed.

    A host without a role is an error with `keep_all`, and is otherwise omitted with a note, because Ansible inventories
    also list unrelated machines. Raises ConfigError, also if there is no control-plane host.
    """
    matcher = _HostMatcher(tuple(nodes or ()), nodes is not None, distro, _has_declared_etcd(entries))
    hosts = tuple(filter(None, (matcher.match_host(entry, keep_all=keep_all) for entry in entries)))
    if not any(Role.CONTROL_PLANE in host.roles for host in hosts) and not matcher.errors:
        matcher.errors.append(
            "no control-plane host found: add group=control_plane in the host list, or pass --control-plane-group"
        )
    if matcher.errors:
        raise ConfigError(tuple(matcher.errors))
    unlisted = tuple(matcher.find_unlisted_nodes())
    return MatchedHosts(hosts, tuple(matcher.notes), unlisted)


def infer_node_roles(node: NodeFacts) -> frozenset[Role]:
    """Infer roles. An etcd node counts as control plane; an untainted control-plane node is also a worker."""
    if not node.is_control_plane_or_etcd:
        return frozenset({Role.WORKER})
    if find_blocking_taints(node.taints, ()):
        return frozenset({Role.CONTROL_PLANE})
    return frozenset({Role.CONTROL_PLANE, Role.WORKER})


def _has_declared_etcd(entries: Iterable[HostEntry]) -> bool:
    return any(host.etcd and Role.BYSTANDER not in host.roles for host in entries)


@dataclass(slots=True)
class _HostMatcher:
    """Matches entries to nodes, collecting errors and notes."""

    nodes: tuple[NodeFacts, ...]
    has_node_list: bool
    distro: Distro | None
    has_declared_etcd: bool
    errors: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    claimed: dict[str, str] = field(default_factory=dict)

    def match_host(self, entry: HostEntry, *, keep_all: bool) -> DraftHost | None:
        """Return the draft host, or None if it is omitted or invalid."""
        node = self._find_node(entry)
        roles = self._resolve_roles(entry, node)
        if not roles and not keep_all:
            self.notes.append(f"left out: {entry.name}, which is in no recognised group")
            return None
        problem = validate_host_name(entry.name)
        if problem is not None:
            self._add_error(entry, f"its name {problem}")
        if not roles:
            self._add_error(entry, self._describe_missing_role())
        address = entry.address or next(iter(node.internal_ips if node else ()), None)
        if address is None:
            raw_address = entry.raw_address or entry.name
            remedy = f"use its address (getent ahosts {raw_address})"
            self._add_error(entry, f"`{raw_address}` is not an IP address, and abort must work without DNS: {remedy}")
            return None
        notes = tuple(self._describe_match(entry, node, roles))
        return DraftHost(
            name=entry.name,
            address=address,
            roles=roles,
            etcd=self._runs_etcd(entry, node, roles),
            apiserver=_runs_apiserver(entry, node, roles),
            variables=entry.variables,
            notes=notes,
        )

    def find_unlisted_nodes(self) -> Iterator[DraftHost]:
        """Yield the nodes that no entry names, and add a note for each."""
        for node in self.nodes:
            if node.name in self.claimed:
                continue
            address = next(iter(node.internal_ips), "")
            roles = infer_node_roles(node)
            is_control_plane = Role.CONTROL_PLANE in roles
            consequence = "its etcd will not be monitored" if is_control_plane else "it will carry no load"
            self.notes.append(f"node {node.name} ({address}) is not in the host list: {consequence}")
            yield DraftHost(node.name, address, roles)

    def _add_error(self, entry: HostEntry, message: str) -> None:
        self.errors.append(f"{entry.origin}: host `{entry.name}`: {message}")

    def _describe_missing_role(self) -> str:
        if not self.has_node_list:
            return "it has no group: add group=control_plane or group=workers"
        known = ", ".join(f"{node.name} {'/'.join(node.internal_ips)}" for node in self.nodes)
        return (
            f"no node of the cluster has its name or address (nodes: {known or 'none'}): correct "
            "it, or add group=bystanders (another cluster's host) or group=etcd (external etcd)"
        )

    def _find_node(self, entry: HostEntry) -> NodeFacts | None:
        names = {entry.name, entry.raw_address} - {""}
        by_name = [node for node in self.nodes if node.name in names]
        addresses = {entry.address, entry.raw_address} - {"", None}
        by_address = [node for node in self.nodes if not addresses.isdisjoint(node.addresses)]
        matches = by_name or by_address
        if by_name and by_address and by_name[0].name != by_address[0].name:
            message = f"{entry.address} belongs to node {by_address[0].name}, but the name matches another node"
            self._add_error(entry, f"{message}: correct one of the two")
        if not matches:
            return None
        node = matches[0]
        first = self.claimed.setdefault(node.name, entry.name)
        if first != entry.name:
            self._add_error(entry, f"matches node {node.name}, as does `{first}`: remove one")
        return node

    def _resolve_roles(self, entry: HostEntry, node: NodeFacts | None) -> frozenset[Role]:
        if Role.BYSTANDER in entry.roles:
            if node is not None:
                message = f"is node {node.name} of this cluster, so it cannot be a bystander"
                self._add_error(entry, f"{message}; remove it from the group bystanders")
            return entry.roles
        roles = entry.roles
        if node is not None:
            # A control-plane node is always monitored, whatever the host list says.
            node_roles = infer_node_roles(node)
            roles = (roles or node_roles) | (node_roles & {Role.CONTROL_PLANE})
        if entry.etcd and Role.CONTROL_PLANE not in roles:
            roles |= {Role.CONTROL_PLANE} if node or roles else {Role.ETCD}
        return roles

    def _runs_etcd(self, entry: HostEntry, node: NodeFacts | None, roles: frozenset[Role]) -> bool:
        if Role.BYSTANDER in roles:
            return False
        if self.has_declared_etcd:
            return entry.etcd
        if node is not None and self.distro in _EMBEDDED_ETCD_DISTROS:
            return "etcd" in node.roles
        return Role.CONTROL_PLANE in roles

    def _describe_match(self, entry: HostEntry, node: NodeFacts | None, roles: frozenset[Role]) -> Iterator[str]:
        if node is None:
            yield from self._describe_unmatched(entry, roles)
            return
        if entry.name != node.name:
            yield f"Node {node.name}."
        if entry.address is None:
            raw_address = entry.raw_address or entry.name
            yield f"Its address is the API's InternalIP; {entry.origin} has `{raw_address}`."
        elif entry.address not in node.addresses:
            yield f"Its InternalIP in the API is {', '.join(node.internal_ips) or 'not set'}."
        if entry.roles and roles != entry.roles and not entry.etcd:
            note = f"{entry.name} is a control-plane node according to the API, but not in {entry.origin}"
            self.notes.append(note)
            yield f"A control-plane node according to the API, but not in {entry.origin}."

    def _describe_unmatched(self, entry: HostEntry, roles: frozenset[Role]) -> Iterator[str]:
        if self.has_node_list and roles.isdisjoint({Role.BYSTANDER, Role.ETCD}):
            message = "no node of the cluster has its name or address: preflight will fail for it"
            self.notes.append(f"{entry.name}: {message}")
            yield f"{message.capitalize()}."


def _runs_apiserver(entry: HostEntry, node: NodeFacts | None, roles: frozenset[Role]) -> bool:
    if node is not None:
        return node.control_plane
    return Role.CONTROL_PLANE in roles & entry.roles
