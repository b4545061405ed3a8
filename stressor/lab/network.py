"""The lab's network: a bridge in a separate namespace, with a veth to each host and one to this machine.

Pods on different hosts communicate over static routes, or over a VXLAN tunnel with static peers.

With kube-proxy, a packet for a Service address that no rule has rewritten goes to the switch, which rejects it. The
default route would take it to this machine, and from there perhaps to a real cluster. A reject route on the node
would not do: the kernel routes a local process's packet before kube-proxy's rules see it.
"""

from contextlib import suppress
from pathlib import Path

from stressor.lab import paths
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.process import run_checked, run_unchecked
from stressor.lab.state import LabState

_NETNS_DIR = Path("/run/netns")
_BRIDGE = "br0"
_BRIDGE_MAC = "02:77:00:00:01:00"
_OVERLAY = "vx0"
OVERLAY_MTU = 1450
"""1500 minus 50 bytes of VXLAN overhead."""
NO_TUNNEL_OFFLOADS = (
    (*("ethtool", "-K", "eth0"), *("tx-udp_tnl-segmentation", "off", "tx-udp_tnl-csum-segmentation", "off")),
    ("ethtool", "-K", _OVERLAY, "tx", "off", "tso", "off"),
)
"""Commands that make the CPU segment and checksum tunnelled packets, as Calico does on virtio NICs.

Measured pod throughput is 0.12 of node throughput, against 0.70 with all offloads.
"""


def require_names_free(hosts: tuple[paths.LabHost, ...]) -> None:
    """Raise LabRefused if another lab holds the namespace or interface names."""
    names = [paths.SWITCH_NAMESPACE, *(host.namespace for host in hosts)]
    taken = [name for name in names if (_NETNS_DIR / name).exists()]
    if Path("/sys/class/net", paths.CONTROL_INTERFACE).exists():
        taken.append(paths.CONTROL_INTERFACE)
    if taken:
        raise LabRefused(
            f"another lab holds {', '.join(taken)}: only one can run on a machine; "
            "stop it with `stressor lab down`, using that lab's STRESSOR_STATE"
        )


def _run_batch(namespace: str | None, commands: list[str], program: str = "ip") -> None:
    namespace_args = ["-n", namespace] if namespace else []
    run_checked([program, *namespace_args, "-batch", "-"], stdin="\n".join(commands) + "\n", timeout_s=30)


def _list_peers(host: paths.LabHost, others: tuple[paths.LabHost, ...]) -> tuple[paths.LabHost, ...]:
    return tuple(other for other in others if other.is_node and other != host)


def _get_tunnel_mac(host: paths.LabHost) -> str:
    return f"02:77:00:00:00:{host.number:02x}"


def _get_tunnel_address(host: paths.LabHost) -> str:
    """Use the pod subnet's network address, as flannel does."""
    return host.pod_subnet.partition("/")[0]


def build_pod_route(peer: paths.LabHost, *, overlay: bool) -> str:
    """Return the route to the pods of `peer`, as `ip route` takes it."""
    if overlay:
        return f"{peer.pod_subnet} via {_get_tunnel_address(peer)} dev {_OVERLAY} onlink"
    return f"{peer.pod_subnet} via {peer.address}"


def _build_tunnel_commands(host: paths.LabHost, others: tuple[paths.LabHost, ...]) -> list[str]:
    """Return `ip` commands that route to other hosts' pods over VXLAN."""
    kind = f"type vxlan id 77 local {host.address} dev eth0 dstport 8472 nolearning"
    lines = [
        f"link add {_OVERLAY} address {_get_tunnel_mac(host)} mtu {OVERLAY_MTU} {kind}",
        f"addr add {_get_tunnel_address(host)}/32 dev {_OVERLAY}",
        f"link set {_OVERLAY} up",
    ]
    for other in _list_peers(host, others):
        inner = _get_tunnel_address(other)
        lines += [
            f"neigh add {inner} lladdr {_get_tunnel_mac(other)} dev {_OVERLAY} nud permanent",
            f"route add {build_pod_route(other, overlay=True)}",
        ]
    return lines


def build_fdb_commands(host: paths.LabHost, others: tuple[paths.LabHost, ...]) -> list[str]:
    """Return `bridge` commands that map each peer's tunnel MAC to its host address."""
    return [
        f"fdb append {_get_tunnel_mac(other)} dev {_OVERLAY} dst {other.address}" for other in _list_peers(host, others)
    ]


def build_host_commands(host: paths.LabHost, others: tuple[paths.LabHost, ...], *, overlay: bool = False) -> list[str]:
    """Return `ip` commands that set the host's address and its routes to other hosts' pods."""
    routes = [f"route add {build_pod_route(peer, overlay=False)}" for peer in _list_peers(host, others)]
    if overlay:
        routes = _build_tunnel_commands(host, others) if host.is_node else []
    return [
        "link set lo up",
        f"addr add {host.address}/{paths.PREFIX_LENGTH} dev eth0",
        "link set eth0 up",
        f"route add default via {paths.CONTROL_ADDRESS}",
        *routes,
    ]


def _build_port_commands(host: paths.LabHost) -> list[str]:
    peer = f"peer name eth0 netns {host.namespace}"
    return [f"link add name {host.port_name} type veth {peer}", f"link set {host.port_name} master {_BRIDGE} up"]


def add_host(state: LabState, host: paths.LabHost) -> None:
    """Attach a new namespace without pods to the running lab."""
    state.append("namespaces", host.namespace)
    _run_batch(None, [f"netns add {host.namespace}"])
    _run_batch(paths.SWITCH_NAMESPACE, _build_port_commands(host))
    _run_batch(host.namespace, build_host_commands(host, ()))


def remove_host(host: paths.LabHost) -> None:
    """Delete the port first, because the kernel frees a namespace's interfaces later."""
    run_unchecked(["ip", "-n", paths.SWITCH_NAMESPACE, "link", "del", host.port_name], timeout_s=10)
    remove_namespace(host.namespace)
    # A host that is added again has a new MAC address.
    run_unchecked(["ip", "neigh", "flush", host.address], timeout_s=10)


def has_host(host: paths.LabHost) -> bool:
    return (_NETNS_DIR / host.namespace).exists()


def create_network(state: LabState, hosts: tuple[paths.LabHost, ...]) -> None:
    """Create all namespaces and veth pairs, recording each in the state file first."""
    names = [paths.SWITCH_NAMESPACE, *(host.namespace for host in hosts)]
    state.append("namespaces", *names)
    state.append("interfaces", paths.CONTROL_INTERFACE)
    _run_batch(None, [f"netns add {name}" for name in names])
    switch = [f"link add name {_BRIDGE} type bridge", f"link set {_BRIDGE} up"]
    for host in hosts:
        switch += _build_port_commands(host)
    _run_batch(paths.SWITCH_NAMESPACE, switch)
    uplink = f"peer name uplink netns {paths.SWITCH_NAMESPACE}"
    _run_batch(
        None,
        [
            f"link add name {paths.CONTROL_INTERFACE} type veth {uplink}",
            f"addr add {paths.CONTROL_ADDRESS}/{paths.PREFIX_LENGTH} dev {paths.CONTROL_INTERFACE}",
            f"link set {paths.CONTROL_INTERFACE} up",
        ],
    )
    _run_batch(paths.SWITCH_NAMESPACE, [f"link set uplink master {_BRIDGE} up"])
    for host in hosts:
        overlay = state.profile.overlay
        _run_batch(host.namespace, build_host_commands(host, hosts, overlay=overlay))
        if overlay and host.is_node:
            _run_batch(host.namespace, build_fdb_commands(host, hosts), "bridge")
    if state.profile.has_addons:
        _reject_service_addresses(hosts)


def _reject_service_addresses(hosts: tuple[paths.LabHost, ...]) -> None:
    switch = [
        # By default, a bridge's MAC address changes when a port is added.
        f"link set {_BRIDGE} address {_BRIDGE_MAC}",
        f"addr add {paths.SWITCH_ADDRESS}/{paths.PREFIX_LENGTH} dev {_BRIDGE}",
        f"route add unreachable {paths.SERVICE_SUBNET}",
    ]
    for host in hosts:
        # For the ICMP error to a pod.
        switch.append(f"route add {build_pod_route(host, overlay=False)}")
    _run_batch(paths.SWITCH_NAMESPACE, switch)
    # Only a router sends that error. This setting belongs to the namespace.
    run_checked(["ip", "netns", "exec", paths.SWITCH_NAMESPACE, "tee", "/proc/sys/net/ipv4/ip_forward"], stdin="1")
    for host in hosts:
        _run_batch(host.namespace, [f"route add {paths.SERVICE_SUBNET} via {paths.SWITCH_ADDRESS}"])


def set_link_state(host: paths.LabHost, connected: bool) -> None:
    """Bring the host's bridge port up or down."""
    state = "up" if connected else "down"
    run_checked(["ip", "-n", paths.SWITCH_NAMESPACE, "link", "set", host.port_name, state], timeout_s=10)


def remove_interface(name: str) -> None:
    if Path("/sys/class/net", name).exists():
        run_unchecked(["ip", "link", "del", name], timeout_s=10)


def remove_namespace(name: str) -> None:
    """Delete a network namespace. Raises LabError if it remains."""
    if not (_NETNS_DIR / name).exists():
        return
    run_unchecked(["ip", "netns", "del", name], timeout_s=10)
    with suppress(FileNotFoundError):
        # An interrupted `ip netns add` leaves a plain file with nothing mounted on it.
        (_NETNS_DIR / name).unlink()
    if (_NETNS_DIR / name).exists():
        raise LabError(f"network namespace {name} cannot be deleted")
