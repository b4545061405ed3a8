"""Match the hosts given to `stressor init` with the cluster's nodes, host keys and distribution. No I/O.

A host matches a node by name or address. A mismatch is an error if the draft would be wrong, and a note if it would
only be incomplete. No host is dropped silently.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.config.hostlist import Described, name_flaw
from stressor.core.member import Distro
from stressor.core.taints import find_blocking_taints
from stressor.errors import ConfigError
from stressor.kube.base import NodeFacts
from stressor.model import Role

_EMBEDDED = (Distro.RKE2, Distro.K3S)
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
class Joined:
    """The draft's hosts, notes on mismatches, and the nodes that no entry names (`unlisted`)."""

    hosts: tuple[DraftHost, ...]
    notes: tuple[str, ...] = ()
    unlisted: tuple[DraftHost, ...] = ()


def described_nodes(nodes: Sequence[NodeFacts]) -> tuple[Described, ...]:
    """Convert nodes to host entries. Raises ConfigError if a node has no InternalIP."""
    bare = [node.name for node in nodes if not node.internal_ips]
    if bare:
        told = f"the API reports no InternalIP for {', '.join(bare)}: list the hosts with --hosts FILE"
        raise ConfigError((told,))
    return tuple(Described(n.name, n.internal_ips[0], origin="the API's nodes") for n in nodes)


def join(
    described: Sequence[Described],
    nodes: Sequence[NodeFacts] | None,
    distro: Distro | None = None,
    *,
    keep_all: bool = True,
) -> Joined:
    """Assign roles to hosts. `nodes` is None if the API was not queried or failed.

    A host without a role is an error with `keep_all`, and is otherwise omitted with a note, because Ansible inventories
    also list unrelated machines. Raises ConfigError, also if there is no control-plane host.
    """
    joining = _Joining(tuple(nodes or ()), nodes is not None, distro, _external_etcd(described))
    hosts = tuple(filter(None, (joining.host(one, keep_all=keep_all) for one in described)))
    if not any(Role.CONTROL_PLANE in host.roles for host in hosts) and not joining.mistakes:
        joining.mistakes.append(
            "no control-plane host found: add group=control_plane in the host list, or pass --control-plane-group"
        )
    if joining.mistakes:
        raise ConfigError(tuple(joining.mistakes))
    unlisted = tuple(joining.unlisted())
    return Joined(hosts, tuple(joining.notes), unlisted)


def roles_of(node: NodeFacts) -> frozenset[Role]:
    """Infer roles. An etcd node counts as control plane; an untainted control-plane node is also a worker."""
    if not node.is_control_plane_or_etcd:
        return frozenset({Role.WORKER})
    if find_blocking_taints(node.taints, ()):
        return frozenset({Role.CONTROL_PLANE})
    return frozenset({Role.CONTROL_PLANE, Role.WORKER})


def _external_etcd(described: Iterable[Described]) -> bool:
    return any(host.etcd and Role.BYSTANDER not in host.roles for host in described)


@dataclass(slots=True)
class _Joining:
    """Matches entries to nodes, collecting errors and notes."""

    nodes: tuple[NodeFacts, ...]
    asked: bool
    distro: Distro | None
    etcd_told: bool
    mistakes: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    claimed: dict[str, str] = field(default_factory=dict)

    def host(self, one: Described, *, keep_all: bool) -> DraftHost | None:
        """Return the draft host, or None if it is omitted or invalid."""
        node = self._node(one)
        roles = self._roles(one, node)
        if not roles and not keep_all:
            self.notes.append(f"left out: {one.name}, which is in no recognised group")
            return None
        flaw = name_flaw(one.name)
        if flaw is not None:
            self._wrong(one, f"its name {flaw}")
        if not roles:
            self._wrong(one, self._roleless())
        address = one.address or next(iter(node.internal_ips if node else ()), None)
        if address is None:
            told = one.told_address or one.name
            remedy = f"use its address (getent ahosts {told})"
            self._wrong(one, f"`{told}` is not an IP address, and abort must work without DNS: {remedy}")
            return None
        notes = tuple(self._said_of(one, node, roles))
        return DraftHost(
            name=one.name,
            address=address,
            roles=roles,
            etcd=self._etcd(one, node, roles),
            apiserver=_apiserver(one, node, roles),
            variables=one.variables,
            notes=notes,
        )

    def unlisted(self) -> Iterator[DraftHost]:
        """Yield the nodes that no entry names, and add a note for each."""
        for node in self.nodes:
            if node.name in self.claimed:
                continue
            address = next(iter(node.internal_ips), "")
            roles = roles_of(node)
            watched = Role.CONTROL_PLANE in roles
            why = "its etcd will not be monitored" if watched else "it will carry no load"
            self.notes.append(f"node {node.name} ({address}) is not in the host list: {why}")
            yield DraftHost(node.name, address, roles)

    def _wrong(self, one: Described, message: str) -> None:
        self.mistakes.append(f"{one.origin}: host `{one.name}`: {message}")

    def _roleless(self) -> str:
        if not self.asked:
            return "it has no group: add group=control_plane or group=workers"
        known = ", ".join(f"{node.name} {'/'.join(node.internal_ips)}" for node in self.nodes)
        return (
            f"no node of the cluster has its name or address (nodes: {known or 'none'}): correct "
            "it, or add group=bystanders (another cluster's host) or group=etcd (external etcd)"
        )

    def _node(self, one: Described) -> NodeFacts | None:
        names = {one.name, one.told_address} - {""}
        by_name = [node for node in self.nodes if node.name in names]
        ends = {one.address, one.told_address} - {"", None}
        by_address = [node for node in self.nodes if not ends.isdisjoint(node.addresses)]
        found = by_name or by_address
        if by_name and by_address and by_name[0].name != by_address[0].name:
            told = f"{one.address} belongs to node {by_address[0].name}, but the name matches another node"
            self._wrong(one, f"{told}: correct one of the two")
        if not found:
            return None
        node = found[0]
        first = self.claimed.setdefault(node.name, one.name)
        if first != one.name:
            self._wrong(one, f"matches node {node.name}, as does `{first}`: remove one")
        return node

    def _roles(self, one: Described, node: NodeFacts | None) -> frozenset[Role]:
        if Role.BYSTANDER in one.roles:
            if node is not None:
                told = f"is node {node.name} of this cluster, so it cannot be a bystander"
                self._wrong(one, f"{told}; remove it from the group bystanders")
            return one.roles
        roles = one.roles
        if node is not None:
            # A control-plane node is always monitored, whatever the host list says.
            found = roles_of(node)
            roles = (roles or found) | (found & {Role.CONTROL_PLANE})
        if one.etcd and Role.CONTROL_PLANE not in roles:
            roles |= {Role.CONTROL_PLANE} if node or roles else {Role.ETCD}
        return roles

    def _etcd(self, one: Described, node: NodeFacts | None, roles: frozenset[Role]) -> bool:
        if Role.BYSTANDER in roles:
            return False
        if self.etcd_told:
            return one.etcd
        if node is not None and self.distro in _EMBEDDED:
            return "etcd" in node.roles
        return Role.CONTROL_PLANE in roles

    def _said_of(self, one: Described, node: NodeFacts | None, roles: frozenset[Role]) -> Iterator[str]:
        if node is None:
            yield from self._said_of_stranger(one, roles)
            return
        if one.name != node.name:
            yield f"Node {node.name}."
        if one.address is None:
            told = one.told_address or one.name
            yield f"Its address is the API's InternalIP; {one.origin} has `{told}`."
        elif one.address not in node.addresses:
            yield f"Its InternalIP in the API is {', '.join(node.internal_ips) or 'not set'}."
        if one.roles and roles != one.roles and not one.etcd:
            note = f"{one.name} is a control-plane node according to the API, but not in {one.origin}"
            self.notes.append(note)
            yield f"A control-plane node according to the API, but not in {one.origin}."

    def _said_of_stranger(self, one: Described, roles: frozenset[Role]) -> Iterator[str]:
        if self.asked and roles.isdisjoint({Role.BYSTANDER, Role.ETCD}):
            told = "no node of the cluster has its name or address: preflight will fail for it"
            self.notes.append(f"{one.name}: {told}")
            yield f"{told.capitalize()}."


def _apiserver(one: Described, node: NodeFacts | None, roles: frozenset[Role]) -> bool:
    if node is not None:
        return node.control_plane
    return Role.CONTROL_PLANE in roles & one.roles
