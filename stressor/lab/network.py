"""The lab's network: a bridge in a separate namespace, with a veth to each host and one to this machine.

Pods on different hosts communicate over static routes, or over a VXLAN tunnel with static peers.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from stressor.lab import places as p
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.ledger import Ledger
from stressor.lab.shell import attempt, run

_NAMESPACES = Path("/run/netns")
_BRIDGE = "br0"
_OVERLAY = "vx0"
OVERLAY_MTU = 1450
"""1500 minus 50 bytes of VXLAN overhead."""
NO_TUNNEL_OFFLOADS = (
    (
        *("ethtool", "-K", "eth0"),
        *("tx-udp_tnl-segmentation", "off", "tx-udp_tnl-csum-segmentation", "off"),
    ),
    ("ethtool", "-K", _OVERLAY, "tx", "off", "tso", "off"),
)
"""Commands that make the CPU segment and checksum tunnelled packets, as Calico does on virtio NICs.

Measured pod throughput is 0.12 of node throughput, against 0.70 with all offloads (docs/overlay.md).
"""


def require_free(hosts: tuple[p.Host, ...]) -> None:
    """Raise LabRefused if another lab holds the namespace or interface names."""
    names = [p.SWITCH_NAMESPACE, *(host.namespace for host in hosts)]
    taken = [name for name in names if (_NAMESPACES / name).exists()]
    if Path("/sys/class/net", p.CONTROL_INTERFACE).exists():
        taken.append(p.CONTROL_INTERFACE)
    if taken:
        raise LabRefused(
            f"another lab holds {', '.join(taken)}: only one can run on a machine; "
            "stop it with `stressor lab down`, using that lab's STRESSOR_STATE"
        )


def _batch(namespace: str | None, commands: list[str], program: str = "ip") -> None:
    where = ["-n", namespace] if namespace else []
    run([program, *where, "-batch", "-"], stdin="\n".join(commands) + "\n", timeout_s=30)


def _peers(host: p.Host, others: tuple[p.Host, ...]) -> tuple[p.Host, ...]:
    return tuple(other for other in others if other.kubernetes and other != host)


def _inner_mac(host: p.Host) -> str:
    return f"02:77:00:00:00:{host.number:02x}"


def _inner_address(host: p.Host) -> str:
    """Use the pod subnet's network address, as flannel does."""
    return host.pod_subnet.partition("/")[0]


def _tunnel(host: p.Host, others: tuple[p.Host, ...]) -> list[str]:
    """Return `ip` commands that route to other hosts' pods over VXLAN."""
    kind = f"type vxlan id 77 local {host.address} dev eth0 dstport 8472 nolearning"
    lines = [
        f"link add {_OVERLAY} address {_inner_mac(host)} mtu {OVERLAY_MTU} {kind}",
        f"addr add {_inner_address(host)}/32 dev {_OVERLAY}",
        f"link set {_OVERLAY} up",
    ]
    for other in _peers(host, others):
        inner = _inner_address(other)
        lines += [
            f"neigh add {inner} lladdr {_inner_mac(other)} dev {_OVERLAY} nud permanent",
            f"route add {other.pod_subnet} via {inner} dev {_OVERLAY} onlink",
        ]
    return lines


def tunnel_ends(host: p.Host, others: tuple[p.Host, ...]) -> list[str]:
    """Return `bridge` commands that map each peer's tunnel MAC to its host address."""
    return [f"fdb append {_inner_mac(other)} dev {_OVERLAY} dst {other.address}" for other in _peers(host, others)]


def host_commands(host: p.Host, others: tuple[p.Host, ...], *, overlay: bool = False) -> list[str]:
    """Return `ip` commands that set the host's address and its routes to other hosts' pods."""
    routes = [f"route add {one.pod_subnet} via {one.address}" for one in _peers(host, others)]
    if overlay:
        routes = _tunnel(host, others) if host.kubernetes else []
    return [
        "link set lo up",
        f"addr add {host.address}/{p.PREFIX_LENGTH} dev eth0",
        "link set eth0 up",
        f"route add default via {p.CONTROL_ADDRESS}",
        *routes,
    ]


def wire(ledger: Ledger, hosts: tuple[p.Host, ...]) -> None:
    """Create all namespaces and veth pairs, recording each in the state file first."""
    names = [p.SWITCH_NAMESPACE, *(host.namespace for host in hosts)]
    ledger.append("namespaces", *names)
    ledger.append("interfaces", p.CONTROL_INTERFACE)
    _batch(None, [f"netns add {name}" for name in names])
    switch = [f"link add name {_BRIDGE} type bridge", f"link set {_BRIDGE} up"]
    for host in hosts:
        peer = f"peer name eth0 netns {host.namespace}"
        switch += [
            f"link add name {host.port_name} type veth {peer}",
            f"link set {host.port_name} master {_BRIDGE} up",
        ]
    _batch(p.SWITCH_NAMESPACE, switch)
    uplink = f"peer name uplink netns {p.SWITCH_NAMESPACE}"
    _batch(
        None,
        [
            f"link add name {p.CONTROL_INTERFACE} type veth {uplink}",
            f"addr add {p.CONTROL_ADDRESS}/{p.PREFIX_LENGTH} dev {p.CONTROL_INTERFACE}",
            f"link set {p.CONTROL_INTERFACE} up",
        ],
    )
    _batch(p.SWITCH_NAMESPACE, [f"link set uplink master {_BRIDGE} up"])
    for host in hosts:
        overlay = ledger.profile.overlay
        _batch(host.namespace, host_commands(host, hosts, overlay=overlay))
        if overlay and host.kubernetes:
            _batch(host.namespace, tunnel_ends(host, hosts), "bridge")


def set_cable(host: p.Host, connected: bool) -> None:
    """Bring the host's bridge port up or down."""
    state = "up" if connected else "down"
    run(["ip", "-n", p.SWITCH_NAMESPACE, "link", "set", host.port_name, state], timeout_s=10)


def remove_interface(name: str) -> None:
    if Path("/sys/class/net", name).exists():
        attempt(["ip", "link", "del", name], timeout_s=10)


def remove_namespace(name: str) -> None:
    """Delete a network namespace. Raises LabError if it remains."""
    if not (_NAMESPACES / name).exists():
        return
    attempt(["ip", "netns", "del", name], timeout_s=10)
    with suppress(FileNotFoundError):
        # An interrupted `ip netns add` leaves a plain file with nothing mounted on it.
        (_NAMESPACES / name).unlink()
    if (_NAMESPACES / name).exists():
        raise LabError(f"network namespace {name} cannot be deleted")
