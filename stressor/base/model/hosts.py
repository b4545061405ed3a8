"""The inventory: hosts, their routes, and the operator's health checks."""

from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base import wire


class Role(StrEnum):
    """A host's role in a run. A host may have several.

    `ETCD` marks the etcd members when some of them run outside the control plane.
    """

    CONTROL_PLANE = "control_plane"
    WORKER = "worker"
    BYSTANDER = "bystander"
    ETCD = "etcd"


class Transport(StrEnum):
    """The backend used to reach a host."""

    PARAMIKO = "paramiko"
    OPENSSH = "openssh"
    LOCAL = "local"


@wire.names(
    optional=[
        "name",
        "host_key_alias",
        "extra_key_paths",
        "extra_known_hosts_paths",
        "certificate_paths",
        "agent_socket",
        "proxy_command",
        "is_agent_optional",
    ]
)
@dataclass(frozen=True, slots=True)
class Route:
    """SSH login details for a host. `address` is an IP address, because abort never uses DNS.

    `host_key` is the pinned public key ("ssh-ed25519 AAAA…"). Without it, `known_hosts_path` must list the host.
    `jumps` are ordered outermost first.

    The remaining fields are pinned from ssh_config. `name` is the host name that was resolved to `address`, and
    `host_key_alias` the name under which known_hosts files and host certificates list the host. `agent_socket` is set
    only if the login needs an SSH agent. `proxy_command` is an argv, with its tokens expanded, that replaces the TCP
    connection. `address` may be a name only where a jump host or the proxy command resolves it.
    `is_agent_optional` means that `key_path` is tried alone first, and the agent only if that login fails.
    """

    address: str
    port: int = 22
    user: str = "root"
    key_path: str | None = None
    host_key: str | None = None
    known_hosts_path: str | None = None
    jumps: tuple[Route, ...] = ()
    name: str | None = None
    host_key_alias: str | None = None
    extra_key_paths: tuple[str, ...] = ()
    extra_known_hosts_paths: tuple[str, ...] = ()
    certificate_paths: tuple[str, ...] = ()
    agent_socket: str | None = None
    proxy_command: tuple[str, ...] = ()
    is_agent_optional: bool = False


@wire.names(
    optional=[
        "no_etcd_reason",
        "ceph_secondary_pools",
        "etcd_ca_file",
        "etcd_cert_file",
        "etcd_key_file",
        "election_timeout_s",
        "lacks_tls_client",
        "discovered_fields",
        "internal_ip",
    ]
)
@dataclass(frozen=True, slots=True)
class Host:
    """An inventory host. With `become`, commands run under `sudo -n`.

    `fence` is the local command that powers the host off (empty: none), and `fence_check` only queries the power state.
    `hypervisor` and `ceph_pools` (all pools that hold its disks) are declared by the operator. `ceph_secondary_pools`
    hold only parent images, metadata, or disks without load or etcd. `openstack_server` is the server ID in
    `openstack_cloud`, an entry of clouds.yaml. `protected` forbids changes; it is stored per host because emergency
    commands know only the hosts. `no_etcd_reason` declares that the host runs no etcd, which preflight verifies.

    `etcd_ca_file`, `etcd_cert_file` and `etcd_key_file` are the paths on the host for an https `etcd_metrics_url`.
    `election_timeout_s` is that of the host's etcd. `lacks_tls_client` means that its guard cannot read an https URL.
    `discovered_fields` names the fields whose values were read from the host and not from the inventory.
    `internal_ip` is the node's InternalIP, if `apiserver_url` has another address.
    """

    name: str
    routes: tuple[Route, ...]
    roles: frozenset[Role] = frozenset()
    become: bool = False
    transport: Transport = Transport.PARAMIKO
    etcd_metrics_url: str | None = None
    etcd_data_dir: str | None = None
    scratch_dir: str | None = None
    apiserver_url: str | None = None
    fence: tuple[str, ...] = ()
    hypervisor: str | None = None
    fence_check: tuple[str, ...] = ()
    ceph_pools: tuple[str, ...] = ()
    openstack_server: str | None = None
    openstack_cloud: str | None = None
    protected: bool = False
    no_etcd_reason: str | None = None
    ceph_secondary_pools: tuple[str, ...] = ()
    etcd_ca_file: str | None = None
    etcd_cert_file: str | None = None
    etcd_key_file: str | None = None
    election_timeout_s: float | None = None
    lacks_tls_client: bool = False
    discovered_fields: tuple[str, ...] = ()
    internal_ip: str | None = None

    @property
    def is_dedicated_etcd(self) -> bool:
        """Whether the host runs only external etcd: it is not a node, and never carries load."""
        return self.roles == {Role.ETCD}


@wire.names()
@dataclass(frozen=True, slots=True)
class Taint:
    """A taint of a Kubernetes node."""

    key: str
    effect: str
    value: str = ""


class ExclusionReason(StrEnum):
    """Why placement by role passes over a node. NODE_CONDITION: it has a taint such as disk-pressure. DEPARTED: the API
    does not list it. TAINTED: it has other taints, so only phases that tolerate them choose it.
    UNKNOWN: a journal has a reason that this version does not know."""

    OPERATOR = "operator"
    DEPARTED = "departed"
    WINDOWS = "windows"
    NOT_READY = "not_ready"
    CORDONED = "cordoned"
    NODE_CONDITION = "node_condition"
    TAINTED = "tainted"
    UNKNOWN = "unknown"


@wire.names(optional=["taints"])
@dataclass(frozen=True, slots=True)
class ExcludedNode:
    """A node that placement by role passes over. `name` is its inventory name, if it has one."""

    name: str
    reason: ExclusionReason
    taints: tuple[Taint, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class MetadataEntry:
    """A label or annotation for stressor's objects of `kind` (empty: all). `section` is labels or annotations."""

    kind: str
    section: str
    key: str
    value: str


@wire.names(optional=["query", "uses_proxy"])
@dataclass(frozen=True, slots=True)
class HealthCheck:
    """A URL of one of the operator's own services. Its bearer token is in `token_file` or in the variable `token_env`.

    `url` may be shown and stored. Its `query` is kept apart, because that may hold a secret.
    """

    name: str
    url: str
    timeout_s: float
    ca_file: str | None = None
    token_file: str | None = None
    token_env: str | None = None
    query: str = field(default="", repr=False)
    uses_proxy: bool = False


@wire.names(
    optional=["workers_only", "pull_secret", "excluded_nodes", "object_metadata", "health_checks", "load_image_file"]
)
@dataclass(frozen=True, slots=True)
class Inventory:
    """The hosts of one cluster and its bystanders, read from an Ansible inventory.

    `bystanders_none_reason` declares that there are no bystanders; None without any bystander host means that they are
    not configured. Only a `disposable` cluster (the lab) may override proven shared storage. `recover_unattended` lets
    a run recover etcd automatically. `kubeconfig_path` and `context` select the API (None: kubectl's default).
    `cluster_uid`, the UID of the kube-system namespace, pins the cluster even if names or addresses are reused.
    `ceph_conf_path` and `ceph_user` give access to Ceph (None: do not query it), and `ceph_cluster_id` is its ID in
    StorageClasses. `workers_only` declares a managed cluster, whose control plane and etcd cannot be reached.
    `pull_secret` names a Secret (NAMESPACE/NAME) or a docker config file, and never holds its contents.
    `excluded_nodes` come from --exclude-node and from the API, not from the file. Their hosts stay in `hosts`.
    `object_metadata` is added to the Kubernetes objects that stressor creates.
    """

    cluster: str
    hosts: tuple[Host, ...]
    kubeconfig_path: str | None = None
    context: str | None = None
    cluster_uid: str | None = None
    load_image: str | None = None
    disposable: bool = False
    recover_unattended: bool = False
    bystanders_none_reason: str | None = None
    ceph_conf_path: str | None = None
    ceph_user: str | None = None
    ceph_cluster_id: str | None = None
    source_path: str = ""
    workers_only: bool = False
    pull_secret: str | None = None
    excluded_nodes: tuple[ExcludedNode, ...] = ()
    object_metadata: tuple[MetadataEntry, ...] = ()
    health_checks: tuple[HealthCheck, ...] = ()
    load_image_file: str | None = None
    """An archive from which the load image is imported, so that no builder is needed."""

    def list_hosts_with_role(self, role: Role) -> tuple[Host, ...]:
        """Return the hosts with `role`, in inventory order."""
        return tuple(host for host in self.hosts if role in host.roles)

    def get_host(self, name: str) -> Host:
        """Return the host called `name`. Raises KeyError."""
        for host in self.hosts:
            if host.name == name:
                return host
        raise KeyError(name)
