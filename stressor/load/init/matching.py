"""Match the hosts given to `stressor init` with the cluster's nodes and known host keys, and name the cluster. No I/O.

A host matches a node by name or address. A mismatch is an error if the draft would be wrong, and a note if it would
only be incomplete. No host is dropped silently.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import filterfalse

from stressor.access.config.values import CLUSTER_VARIABLES
from stressor.access.inventory.routes import ALL_HOST_VARIABLES
from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import detect_provider, is_windows_node
from stressor.access.kube.taints import find_blocking_taints
from stressor.access.ssh.host_keys import TrustedKeys, parse_known_hosts
from stressor.base.common.addresses import is_ip_address
from stressor.base.common.text import format_name_list
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role, Route, Transport
from stressor.load.init.distros import detect_unsupported_distro
from stressor.load.init.hosts import HostEntry, validate_host_name
from stressor.load.init.providers import (
    COMMANDS_WITHOUT_LOAD,
    UnsupportedPlatform,
    detect_unsupported_platform,
    find_instance_id,
)
from stressor.safety.etcd.model.readings import Distro

_API_ORIGIN = "the API's nodes"
_EMBEDDED_ETCD_DISTROS = (Distro.RKE2, Distro.K3S)
"""Distributions that label every etcd node."""
_NAME_THE_HOSTS = (
    "list all hosts with --hosts FILE and give those of the control plane group=control_plane, "
    "or pass --control-plane-group with --from-ansible"
)
_DECLARE_WORKERS_ONLY = "if a provider runs the control plane, pass --workers-only: etcd is then not watched"


@dataclass(frozen=True, slots=True)
class DraftHost:
    """A host in the draft. `etcd` and `apiserver` are inferred; `notes` become comments above it.

    `address` is the host's address in the cluster, or empty until it is resolved. With `is_address_fixed`, the operator
    gave it. `candidates` are the names and addresses that ssh may know, and `preferred_name` is one that the operator
    gave and that must be used. `destination` is the chosen one, and `route` its resolution.
    """

    name: str
    address: str
    roles: frozenset[Role]
    etcd: bool = False
    apiserver: bool = False
    variables: Mapping[str, object] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    node: NodeFacts | None = None
    is_address_fixed: bool = False
    candidates: tuple[str, ...] = ()
    preferred_name: str = ""
    destination: str = ""
    route: Route | None = None
    has_trusted_key: bool = False
    apiserver_port: int | None = None

    @property
    def unsupported_platform(self) -> UnsupportedPlatform | None:
        return None if self.node is None else detect_unsupported_platform(self.node)

    @property
    def port(self) -> int:
        return int(str(self.variables.get("ansible_port", 22)))


@dataclass(frozen=True, slots=True)
class MatchedHosts:
    """The draft's hosts, notes on mismatches, and the nodes that no entry names (`unlisted`).

    `omissions` are those of the notes that name an entry without a role.
    """

    hosts: tuple[DraftHost, ...]
    notes: tuple[str, ...] = ()
    unlisted: tuple[DraftHost, ...] = ()
    workers_only: bool = False
    omissions: tuple[str, ...] = ()


def convert_nodes_to_entries(nodes: Sequence[NodeFacts]) -> tuple[HostEntry, ...]:
    """Convert nodes to host entries. Workers that cannot run a guard are left out, unless no node can."""
    has_supported_node = any(detect_unsupported_platform(node) is None for node in nodes)
    entries = []
    for node in nodes:
        is_left_out = has_supported_node and not node.is_control_plane_or_etcd and detect_unsupported_platform(node)
        if not is_left_out:
            entries.append(HostEntry(node.name, _get_node_ip(node), origin=_API_ORIGIN))
    return tuple(entries)


def _get_node_ip(node: NodeFacts) -> str | None:
    return next(filter(is_ip_address, (*node.internal_ips, *node.addresses)), None)


def _list_candidates(entry: HostEntry, node: NodeFacts | None, address: str) -> tuple[str, ...]:
    """List the destinations to try: the operator's names, and the node's names, addresses and instance ID."""
    names = [entry.raw_address, entry.name]
    addresses = [address]
    if node is not None:
        node_names = [node.name, node.hostname, *filterfalse(is_ip_address, node.addresses)]
        names += (*node_names, *(name.partition(".")[0] for name in filterfalse(is_ip_address, node_names)))
        addresses += (*node.addresses, find_instance_id(node) or "")
    return tuple(dict.fromkeys(filter(None, (*names, *addresses))))


def is_node_name(entry: HostEntry, nodes: Sequence[NodeFacts]) -> bool:
    """Return whether the entry can be matched with a node without resolving its name."""
    return any(node.name == entry.name or entry.raw_address in (node.name, *node.addresses) for node in nodes)


def match_hosts_to_nodes(
    entries: Sequence[HostEntry],
    nodes: Sequence[NodeFacts] | None,
    distro: Distro | None = None,
    *,
    keep_all: bool = True,
    declares_workers_only: bool = False,
) -> MatchedHosts:
    """Assign roles to hosts. `nodes` is None if the API was not queried or failed.

    A host without a role is an error with `keep_all`, and is otherwise omitted with a note, because Ansible inventories
    also list unrelated machines. Raises ConfigError, also if there is no control-plane host outside workers-only mode.
    """
    matcher = _HostMatcher(tuple(nodes or ()), nodes is not None, distro, _has_declared_etcd(entries))
    hosts = matcher.match_hosts(entries, keep_all=keep_all)
    control_plane = [host.name for host in hosts if Role.CONTROL_PLANE in host.roles]
    workers_only = decide_workers_only(control_plane, nodes, is_declared=declares_workers_only)
    unlisted = tuple(matcher.find_unlisted_nodes())
    return MatchedHosts(hosts, tuple(matcher.notes), unlisted, workers_only, tuple(matcher.omissions))


def draft_node_hosts(nodes: Sequence[NodeFacts]) -> tuple[DraftHost, ...]:
    """Draft a host for each of some of the cluster's nodes. Raises ConfigError."""
    matcher = _HostMatcher(tuple(nodes), has_node_list=True, distro=None, has_declared_etcd=False)
    return matcher.match_hosts(convert_nodes_to_entries(nodes), keep_all=True)


def describe_unsupported_node(node: NodeFacts, platform: UnsupportedPlatform) -> str:
    """Say why a worker is left out of the inventory."""
    address = next(iter(node.internal_ips), "")
    return f"node {node.name} ({address}) is on {platform.name}, which {platform.limitation}: it will carry no load"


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
    omissions: list[str] = field(default_factory=list)

    def match_hosts(self, entries: Sequence[HostEntry], *, keep_all: bool) -> tuple[DraftHost, ...]:
        """Return the draft hosts. Raises ConfigError with the errors of all entries."""
        hosts = tuple(filter(None, (self._match_host(entry, keep_all=keep_all) for entry in entries)))
        if self.errors:
            raise ConfigError(tuple(self.errors))
        return hosts

    def _match_host(self, entry: HostEntry, *, keep_all: bool) -> DraftHost | None:
        """Return the draft host, or None if it is omitted or invalid."""
        node = self._find_node(entry)
        if node is not None and is_windows_node(node) and entry.origin != _API_ORIGIN:
            # Lists such as /etc/hosts name every machine. The node is reported with the unlisted ones.
            del self.claimed[node.name]
            return None
        roles = self._resolve_roles(entry, node)
        if not roles and not keep_all:
            note = f"left out: {entry.name}, which is in no recognised group"
            self.notes.append(note)
            self.omissions.append(note)
            return None
        problem = validate_host_name(entry.name)
        if problem is not None:
            self._add_error(entry, f"its name {problem}")
        if not roles:
            self._add_error(entry, self._describe_missing_role())
        address = entry.address or (_get_node_ip(node) if node else None) or ""
        notes = tuple(self._describe_match(entry, node, roles))
        return DraftHost(
            name=entry.name,
            address=address,
            roles=roles,
            etcd=self._runs_etcd(entry, node, roles),
            apiserver=_runs_apiserver(entry, node, roles),
            variables=entry.variables,
            notes=notes,
            node=node,
            is_address_fixed=entry.address is not None and entry.origin != _API_ORIGIN,
            candidates=_list_candidates(entry, node, address),
            preferred_name=entry.raw_address if entry.address is not None else "",
        )

    def find_unlisted_nodes(self) -> Iterator[DraftHost]:
        """Yield the nodes that no entry names, and add a note for each."""
        for node in self.nodes:
            if node.name in self.claimed:
                continue
            address = next(iter(node.internal_ips), "")
            roles = infer_node_roles(node)
            is_control_plane = Role.CONTROL_PLANE in roles
            platform = detect_unsupported_platform(node)
            if platform is not None and not is_control_plane:
                self.notes.append(describe_unsupported_node(node, platform))
            else:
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
        if entry.address is not None and entry.address not in node.addresses:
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


# Host keys. Only keys in existing known_hosts files are trusted: a key fetched from the host proves nothing.

_HOST_KEY_VARIABLES = ("stressor_host_key", "stressor_known_hosts")


@dataclass(frozen=True, slots=True)
class KnownHostsFile:
    """A known_hosts file: its path as the inventory will name it, and its text."""

    path: str
    text: str


def add_known_host_key(host: DraftHost, files: Sequence[KnownHostsFile]) -> DraftHost:
    """Return the host with its key source set, if a known_hosts file has it.

    A file that lists the address is referenced. If it lists only the name, the fingerprints are copied, because
    this host is reached by its address.
    """
    if is_trusted(host):
        return host
    for file in files:
        trust = parse_known_hosts(file.text, host.address, host.port)
        if _list_valid_fingerprints(trust) or trust.has_authority:
            return add_default_variables(host, {"stressor_known_hosts": file.path})
    for file in files:
        fingerprints = _list_valid_fingerprints(parse_known_hosts(file.text, host.name, host.port))
        if fingerprints:
            note = f"Host key copied from {file.path}, entry {host.name}."
            pinned = add_default_variables(host, {"stressor_host_key": " ".join(fingerprints)})
            return replace(pinned, notes=(*host.notes, note))
    return host


def is_trusted(host: DraftHost) -> bool:
    """Return whether the host has a key source, or needs none."""
    local = host.variables.get("stressor_transport") == Transport.LOCAL
    return local or host.has_trusted_key or any(name in host.variables for name in _HOST_KEY_VARIABLES)


def _list_valid_fingerprints(trust: TrustedKeys) -> tuple[str, ...]:
    fingerprints = tuple(key.compute_fingerprint() for key in trust.keys if key not in trust.revoked)
    return tuple(dict.fromkeys(fingerprints))


def add_default_variables(host: DraftHost, variables: Mapping[str, object]) -> DraftHost:
    """Return the host with those of `variables` that it does not set itself."""
    return replace(host, variables={**variables, **host.variables})


# Option values and the cluster name.

_GENERIC_CLUSTER_NAMES = frozenset(
    {"kubernetes", "default", "local", "cluster", "cluster.local", "k3s", "rke2", "k0s-cluster", "microk8s-cluster"}
)
"""Default names of kubeadm, kubespray, k3s, RKE2, k0s and MicroK8s. A name can belong to only one cluster."""
_MAX_CLUSTER_NAME_LENGTH = 63
_UID_PREFIX_LENGTH = 8
"""Long enough to distinguish one operator's clusters."""


def parse_as_variables(candidates: Iterable[tuple[str, str, object]]) -> Mapping[str, object]:
    """Parse (origin, variable, value) triples as inventory variables, skipping None. Raises ConfigError."""
    errors: list[str] = []
    variables: dict[str, object] = {}
    for origin, variable, value in candidates:
        if value is None:
            continue
        parse = ALL_HOST_VARIABLES.get(variable) or CLUSTER_VARIABLES[variable]
        try:
            variables[variable] = parse(value)
        except ValueError as error:
            errors.append(f"{origin}: {error}")
        else:
            # Parsers strip whitespace, so a context with such a name would not be found again.
            if isinstance(value, str) and variables[variable] != value:
                errors.append(f"{origin}: `{value}` begins or ends with a space")
    if errors:
        raise ConfigError(tuple(errors))
    return variables


def derive_cluster_name(kubeconfig_name: str | None, uid: str | None) -> tuple[str, str]:
    """Derive the cluster name from its kubeconfig name, and return it with a note.

    A generic or shortened name gets a UID prefix appended. Raises ConfigError if no unique name can be derived.
    """
    base = re.sub(r"[^a-z0-9.-]+", "-", (kubeconfig_name or "").lower()).strip("-.")
    if not base or (base in _GENERIC_CLUSTER_NAMES and uid is None):
        problem = f"has the generic name `{kubeconfig_name}`" if kubeconfig_name else "has no usable name"
        raise ConfigError((f"the cluster {problem} in the kubeconfig: name it with --cluster NAME",))
    if len(base) > _MAX_CLUSTER_NAME_LENGTH and uid is not None:
        # Long names, such as the ARNs of EKS, differ only at the end that is cut off.
        start = base[: _MAX_CLUSTER_NAME_LENGTH - _UID_PREFIX_LENGTH - 1].strip("-.")
        note = f"The kubeconfig's name is longer than {_MAX_CLUSTER_NAME_LENGTH} characters: consider a shorter one."
        return f"{start}-{uid[:_UID_PREFIX_LENGTH]}", note
    if base not in _GENERIC_CLUSTER_NAMES:
        return base[:_MAX_CLUSTER_NAME_LENGTH].strip("-."), ""
    assert uid is not None
    note = f"The kubeconfig uses the generic name `{kubeconfig_name}`: consider a more descriptive name."
    return f"{base}-{uid[:_UID_PREFIX_LENGTH]}", note


def make_path_absolute(path: str) -> str:
    """Make `path` absolute. A leading `~` is expanded later, for the user who reads the file."""
    return path if path.startswith("~") else os.path.abspath(path)


def decide_workers_only(
    control_plane_hosts: Sequence[str], nodes: Sequence[NodeFacts] | None, *, is_declared: bool
) -> bool:
    """Return whether the draft is in workers-only mode. Raises ConfigError if it can be in neither mode.

    `control_plane_hosts` names the draft's hosts in the group control_plane. `nodes` is None if the API was not read.

    The mode turns off the etcd gates. A list of only workers is no evidence for it: k0s controllers and agentless k3s
    servers are not nodes, and role labels can be missing. It takes a provider's mark, or the operator's declaration.
    """
    control_plane_nodes = [node.name for node in nodes or () if node.is_control_plane_or_etcd]
    if is_declared:
        if control_plane_hosts or control_plane_nodes:
            names = format_name_list(control_plane_hosts or control_plane_nodes)
            problem = f"workers-only mode is for a control plane that a provider runs, but this one runs on {names}"
            raise ConfigError((f"{problem}: leave out --workers-only and stressor_workers_only",))
        return True
    if control_plane_hosts:
        return False
    if control_plane_nodes:
        names = format_name_list(control_plane_nodes)
        raise ConfigError((f"no control-plane host found: the API lists {names}: add each to the hosts",))
    if nodes is None:
        problem = "no control-plane host found, and a provider is recognised only if its API answers"
        raise ConfigError((f"{problem}: {_NAME_THE_HOSTS}", _DECLARE_WORKERS_ONLY))
    unsupported = detect_unsupported_distro(nodes)
    if unsupported is None and detect_provider(nodes) is not None:
        return True
    problems = [
        "no control-plane host found: the API lists only workers, and nothing shows that a provider runs etcd",
        f"if you run the control plane, {_NAME_THE_HOSTS}",
        _DECLARE_WORKERS_ONLY,
    ]
    if unsupported is not None:
        problems.insert(1, unsupported.describe_limitation())
        problems.append(f"these commands apply no load, and still work: {', '.join(COMMANDS_WITHOUT_LOAD)}")
    raise ConfigError(tuple(problems))
