"""The lab's file paths, and its fixed host names and addresses."""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from string import ascii_lowercase

BINARIES_VARIABLE = "STRESSOR_LAB_BINARIES"
PAUSE_TAG = "3.10.1"
"""The same for every version of Kubernetes: containerd's `sandbox_image` selects the image, not kubeadm's default."""
IMAGE_REPOSITORY = "stressor.local"

SUBNET = "10.203.77"
PREFIX_LENGTH = 24
CONTROL_ADDRESS = f"{SUBNET}.1"
CONTROL_INTERFACE = "stressor0"
SWITCH_NAMESPACE = "stressor-lab"
SWITCH_ADDRESS = f"{SUBNET}.2"
POD_SUBNET = "10.244.0.0/16"
SERVICE_SUBNET = "10.96.0.0/12"
DNS_ADDRESS = "10.96.0.10"
"""Both are kubeadm's defaults."""
METRICS_URL = "http://127.0.0.1:2381/metrics"
ETCD_DATA = "/var/lib/etcd"
SCRATCH_DIR = "/var/lib/stressor-scratch"
OPERATOR_USER = "oncall"
"""A non-root user with sudo on every host, which is how most operators log in."""
FREEZABLE_DIR = "/var/lib/stressor-frozen"
API_PORT = 6443


@dataclass(frozen=True, slots=True)
class LabHost:
    """A lab host: a booted system in a separate network namespace."""

    name: str
    number: int
    """Last octet of the address; also orders the hosts."""
    is_node: bool
    worker_only: bool = False
    """A Kubernetes node that runs neither etcd nor an API server."""

    @property
    def is_control_plane(self) -> bool:
        return self.is_node and not self.worker_only

    @property
    def address(self) -> str:
        return f"{SUBNET}.{self.number}"

    @property
    def namespace(self) -> str:
        return f"stressor-{self.name}"

    @property
    def port_name(self) -> str:
        """The bridge side of the host's veth pair (interface names are limited to 15 bytes)."""
        return f"p-{self.name}"

    @property
    def cgroup_name(self) -> str:
        return f"lab-{self.name}"

    @property
    def pod_subnet(self) -> str:
        return f"10.244.{self.number}.0/24"

    @property
    def api_url(self) -> str:
        return f"https://{self.address}:{API_PORT}"


BASTION = LabHost("bastion", 40, is_node=False)
"""The jump host of the `bastion` profile. It is only a network namespace."""


def list_default_hosts(nodes: int) -> tuple[LabHost, ...]:
    """Return the nodes `node1`… and the bystander, in start order."""
    members = tuple(LabHost(f"node{i}", 10 + i, is_node=True) for i in range(1, nodes + 1))
    return (*members, LabHost("bystander", 21, is_node=False))


def list_stock_hosts(control_plane_count: int) -> tuple[LabHost, ...]:
    """The control-plane nodes `cp-a`… and two workers, in the order in which they start."""
    letters = enumerate(ascii_lowercase[:control_plane_count])
    return (
        *(LabHost(f"cp-{letter}", 11 + index, is_node=True) for index, letter in letters),
        LabHost("worker-a", 31, is_node=True, worker_only=True),
        LabHost("worker-b", 32, is_node=True, worker_only=True),
    )


def select_control_plane(hosts: tuple[LabHost, ...]) -> tuple[LabHost, ...]:
    """The hosts that run an API server and a member of the cluster's etcd."""
    return tuple(host for host in hosts if host.is_control_plane)


@dataclass(frozen=True, slots=True)
class LabPaths:
    """The directories and files of one lab."""

    cache: Path
    state: Path
    is_cache_explicit: bool
    """True when STRESSOR_CACHE is set: Go's caches then live below it as well."""
    binaries: Path | None = None
    """The directory of prebuilt Kubernetes programs that the user named."""

    @property
    def state_file(self) -> Path:
        return self.state / "lab.json"

    @property
    def faults_file(self) -> Path:
        return self.state / "breaks.json"

    @property
    def inventory(self) -> Path:
        return self.state / "inventory.yaml"

    @property
    def kubeconfig(self) -> Path:
        return self.state / "kubeconfig"

    @property
    def keys(self) -> Path:
        return self.state / "keys"

    @property
    def client_key(self) -> Path:
        return self.keys / "id_ed25519"

    @property
    def known_hosts(self) -> Path:
        return self.state / "known_hosts"

    @property
    def access(self) -> Path:
        """The files of the current access profile."""
        return self.state / "access"

    @property
    def operator_home(self) -> Path:
        return self.access / "home"

    @property
    def agent_socket(self) -> Path:
        return self.access / "agent.sock"

    @property
    def logs(self) -> Path:
        return self.state / "logs"

    @property
    def nodes(self) -> Path:
        return self.state / "nodes"

    @property
    def slow_disk_mount(self) -> Path:
        return self.state / "spindle" / "mount"

    @property
    def slow_disk_backing(self) -> Path:
        return self.state / "spindle" / "backing"

    @property
    def slow_disk_delay_file(self) -> Path:
        return self.state / "spindle" / "delay_ms"

    def get_node_dir(self, host: LabHost) -> Path:
        return self.nodes / host.name

    def get_root(self, host: LabHost) -> Path:
        """Return the host's mounted root filesystem, as seen from this machine."""
        return self.get_node_dir(host) / "root"

    def get_freezable_mount(self, host: LabHost) -> Path:
        """Return the mount point of the host's small filesystem for `fsfreeze`."""
        return self.get_node_dir(host) / "frozen"


def _get_xdg_dir(environ: Mapping[str, str], xdg: str, fallback: str) -> Path:
    root = environ.get(xdg) or str(Path(environ.get("HOME", "/root")) / fallback)
    return Path(root) / "stressor"


def resolve_lab_paths(environ: Mapping[str, str] | None = None) -> LabPaths:
    """Derive the paths from STRESSOR_CACHE and STRESSOR_STATE, or else from the XDG directories."""
    env = os.environ if environ is None else environ
    cache = env.get("STRESSOR_CACHE")
    state = env.get("STRESSOR_STATE")
    binaries = env.get(BINARIES_VARIABLE)
    return LabPaths(
        cache=Path(cache).absolute() if cache else _get_xdg_dir(env, "XDG_CACHE_HOME", ".cache"),
        state=(Path(state).absolute() if state else _get_xdg_dir(env, "XDG_STATE_HOME", ".local/state")) / "lab",
        is_cache_explicit=bool(cache),
        binaries=Path(binaries).absolute() if binaries else None,
    )
