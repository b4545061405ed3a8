"""Explain the throughput cost of an overlay network, and decide whether traffic crossed the physical network.

stressor never changes offload settings: on some kernels and NICs, it is an enabled offload that is slow.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.units import format_number

MIN_OVERLAY_RATIO = 0.45
"""Halfway between the measured share of the underlay with all offloads (0.70 and 0.88) and without the NIC's (0.18 and
0.21)."""
NEAR_LIMIT_RATIO = 0.8
"""A rate limit explains a throughput that reaches this share of it."""
SATURATED_SOFTIRQ_RATIO = 0.8
"""A core that spends this share in softirq cannot handle more packets."""
SHAPING_QDISCS = frozenset({"tbf", "htb", "hfsc", "cake", "netem"})
"""Qdiscs that delay packets to enforce a rate. Others count no overlimits."""


@dataclass(frozen=True, slots=True)
class TunnelKind:
    """An encapsulation: its overhead over IPv4, and the NIC features, any of which offloads its segmentation."""

    header_bytes: int
    features: tuple[str, ...]


_UDP_TUNNEL_FEATURES = ("tx-udp_tnl-segmentation", "tx-udp_tnl-csum-segmentation")
TUNNELS: Mapping[str, TunnelKind] = frozendict(
    {
        "vxlan": TunnelKind(50, _UDP_TUNNEL_FEATURES),
        "geneve": TunnelKind(50, _UDP_TUNNEL_FEATURES),
        "ipip": TunnelKind(20, ("tx-ipxip4-segmentation",)),
        "gre": TunnelKind(24, ("tx-gre-segmentation", "tx-gre-csum-segmentation")),
        "wireguard": TunnelKind(60, ()),
    }
)
_CALICO_VXLAN = "vxlan.calico"
_CHECKSUMS = "tx-checksumming"
OVERLAY_FEATURES = ("tcp-segmentation-offload", _CHECKSUMS)
"""The offloads of the tunnel device itself."""


class OverlayCause(StrEnum):
    """Why an overlay is slower than its underlay. NONE: it is not."""

    NONE = "none"
    ENCAPSULATION = "encapsulation"
    OFFLOAD = "offload"
    RATE_LIMIT = "rate_limit"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Throughput:
    """The median, minimum and maximum throughput of several runs, in bit/s."""

    median_bps: float
    min_bps: float
    max_bps: float


@wire.names(optional=["route_mtu"])
@dataclass(frozen=True, slots=True)
class NetworkDevice:
    """A network device. `kind` is as in `ip -d link`, and empty for a NIC. `features` uses ethtool's names. Missing
    features and None values are unknown. `route_mtu` is that of the route to the other node's pods, if it has one."""

    name: str
    kind: str = ""
    mtu: int | None = None
    tx_queues: int | None = None
    features: Mapping[str, bool] = field(default_factory=dict)
    line_rate_bps: float | None = None
    route_mtu: int | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class QdiscStats:
    """A qdisc's counters. `rate_bps` is None if it reports no rate."""

    device: str
    kind: str
    overlimits: int
    drops: int
    rate_bps: float | None = None


@wire.names(renamed={"qdiscs": "held"})
@dataclass(frozen=True, slots=True)
class NodeTraffic:
    """A node's activity between two snapshots. Packets are counted in both directions, and as bursts with segmentation
    offload. `softirq_ratio` is per core."""

    packets_per_s: Mapping[str, float]
    softirq_ratio: Mapping[int, float]
    qdiscs: tuple[QdiscStats, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class FelixSettings:
    """Calico's FelixConfiguration settings for a node. None means auto-detected."""

    offload_broken: bool | None = None
    vxlan_mtu: int | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class NodeNetwork:
    """One node's devices toward the other node and its pods. `felix` is None if Calico is absent or unreadable."""

    host: str
    underlay: NetworkDevice | None
    overlay: NetworkDevice | None
    traffic: NodeTraffic | None = None
    felix: FelixSettings | None = None


@dataclass(frozen=True, slots=True)
class OverlayDiagnosis:
    cause: OverlayCause
    evidence: tuple[str, ...]


def format_gbit(rate_bps: float) -> str:
    return format_number(rate_bps / 1e9, 3)


def diagnose_overlay(
    underlay: Throughput | None, overlay: Throughput | None, nodes: Sequence[NodeNetwork]
) -> OverlayDiagnosis:
    """Explain why pods reach less throughput than their nodes. Traffic is from the overlay runs."""
    if underlay is None or overlay is None or underlay.min_bps <= 0.0:
        return OverlayDiagnosis(OverlayCause.UNKNOWN, ("underlay and overlay were not both measured",))
    min_ratio = overlay.min_bps / underlay.max_bps
    max_ratio = overlay.max_bps / underlay.min_bps
    share = overlay.median_bps / underlay.median_bps
    summary = (
        f"overlay {format_gbit(overlay.median_bps)} Gbit/s"
        f" of {format_gbit(underlay.median_bps)}:"
        f" {share:.2f} of the underlay ({min_ratio:.2f} to {max_ratio:.2f})"
    )
    if max_ratio >= 1.0:
        return OverlayDiagnosis(OverlayCause.NONE, (summary, "the difference is within the spread"))
    limits = tuple(line for node in nodes for line in _describe_rate_limits(node, overlay))
    if limits:
        return OverlayDiagnosis(OverlayCause.RATE_LIMIT, (summary, *limits))
    cause, evidence = _diagnose_tunnel(min_ratio, max_ratio, nodes)
    felix = (line for node in nodes for line in _describe_felix_settings(node))
    return OverlayDiagnosis(
        cause, (summary, *felix, *evidence, *(line for node in nodes for line in _describe_saturated_core(node)))
    )


def _describe_rate_limits(node: NodeNetwork, overlay: Throughput) -> Iterator[str]:
    for qdisc in node.traffic.qdiscs if node.traffic else ():
        near = qdisc.rate_bps is None or overlay.max_bps >= NEAR_LIMIT_RATIO * qdisc.rate_bps
        if qdisc.kind in SHAPING_QDISCS and qdisc.overlimits > 0 and near:
            rate = "" if qdisc.rate_bps is None else f" at {format_gbit(qdisc.rate_bps)} Gbit/s"
            activity = f"delayed packets {qdisc.overlimits} times and dropped {qdisc.drops}"
            yield f"{node.host}: {qdisc.kind} on {qdisc.device}{rate} {activity}"


def _diagnose_tunnel(
    min_ratio: float, max_ratio: float, nodes: Sequence[NodeNetwork]
) -> tuple[OverlayCause, tuple[str, ...]]:
    """The tunnel header explains part of the penalty. A larger one needs another cause."""
    kinds = {node.overlay.kind if node.overlay else "" for node in nodes}
    if not kinds or not kinds <= TUNNELS.keys():
        return OverlayCause.UNKNOWN, ("no tunnel was detected between these nodes",)
    mtu_problems = tuple(line for node in nodes for line in _describe_mtu_problem(node))
    disabled = tuple(line for node in nodes for line in _describe_disabled_offloads(node))
    unknown = tuple(line for node in nodes for line in _describe_unknown_offloads(node))
    if min_ratio >= MIN_OVERLAY_RATIO:
        header = f"each packet gets a second header: {', '.join(sorted(kinds))}"
        return OverlayCause.ENCAPSULATION, (header, *mtu_problems, *disabled)
    if mtu_problems:
        return OverlayCause.UNKNOWN if disabled else OverlayCause.ENCAPSULATION, (*mtu_problems, *disabled)
    if disabled:
        wide = () if max_ratio < MIN_OVERLAY_RATIO else ("the spread is too wide to decide",)
        return OverlayCause.UNKNOWN if wide else OverlayCause.OFFLOAD, (*disabled, *wide)
    all_enabled = "all offloads are on; on some kernels that causes the slowdown (projectcalico/calico#11435)"
    return OverlayCause.UNKNOWN, unknown or (all_enabled,)


def _describe_disabled_offloads(node: NodeNetwork) -> Iterator[str]:
    """Yield the offloads that are off."""
    nic, tunnel = node.underlay, node.overlay
    if tunnel is None:
        return
    wanted = TUNNELS[tunnel.kind].features
    if nic is not None and wanted and all(nic.features.get(name) is False for name in wanted):
        yield f"{node.host}: {nic.name} does not segment {tunnel.kind} ({wanted[0]}: off)"
    for name in OVERLAY_FEATURES:
        if tunnel.features.get(name) is False:
            yield f"{node.host}: {tunnel.name} has {name}: off"
    if _CHECKSUMS not in tunnel.features and _is_offload_disabled_by_felix(node):
        yield f"{node.host}: {tunnel.name} computes checksums in software, according to Felix"


def _is_offload_disabled_by_felix(node: NodeNetwork) -> bool:
    """Felix disables checksum offload only on its VXLAN device."""
    is_calico_device = node.overlay is not None and node.overlay.name == _CALICO_VXLAN
    return is_calico_device and node.felix is not None and node.felix.offload_broken is True


def _describe_felix_settings(node: NodeNetwork) -> Iterator[str]:
    """Describe Felix's settings for the tunnel. The device's actual state takes precedence."""
    tunnel, felix = node.overlay, node.felix
    if tunnel is None or tunnel.name != _CALICO_VXLAN:
        return
    if felix is None:
        yield f"{node.host}: Felix's settings are unknown"
        return
    active = tunnel.features.get(_CHECKSUMS)
    if felix.offload_broken is not None:
        override = f"ChecksumOffloadBroken={str(felix.offload_broken).lower()}"
        mismatch = f", but {tunnel.name} does not match it" if active is felix.offload_broken else ""
        yield f"{node.host}: Felix's featureDetectOverride has {override}{mismatch}"
    elif active is False:
        yield f"{node.host}: no FelixConfiguration sets ChecksumOffloadBroken"
    if felix.vxlan_mtu:
        yield f"{node.host}: Felix's vxlanMTU is {felix.vxlan_mtu}"


def _describe_unknown_offloads(node: NodeNetwork) -> Iterator[str]:
    for device in (node.underlay, node.overlay):
        if device is None or not device.features:
            yield f"{node.host}: the offloads of {device.name if device else 'its NIC'} are unknown"


def _describe_mtu_problem(node: NodeNetwork) -> Iterator[str]:
    """Report an MTU that causes fragmentation once the tunnel header is added."""
    nic, tunnel = node.underlay, node.overlay
    if nic is None or tunnel is None or nic.mtu is None:
        return
    subject, mtu = tunnel.name, tunnel.mtu
    if tunnel.route_mtu is not None:
        subject, mtu = f"the route over {tunnel.name}", tunnel.route_mtu
    elif tunnel.name.startswith("cilium_"):
        # Cilium gives its tunnel the NIC's MTU on purpose, and puts the smaller one on its routes.
        return
    max_mtu = nic.mtu - TUNNELS[tunnel.kind].header_bytes
    if mtu is not None and mtu > max_mtu:
        yield f"{node.host}: {subject} has an MTU of {mtu}; {nic.name} allows at most {max_mtu}"


def _describe_saturated_core(node: NodeNetwork) -> Iterator[str]:
    if node.traffic is None or not node.traffic.softirq_ratio:
        return
    core, ratio = max(node.traffic.softirq_ratio.items(), key=lambda entry: entry[1])
    if ratio >= SATURATED_SOFTIRQ_RATIO:
        queues = node.overlay.tx_queues if node.overlay else None
        detail = f"; send queues of {node.overlay.name}: {queues}" if node.overlay and queues else ""
        yield f"{node.host}: core {core} spends {ratio:.0%} in soft interrupts{detail}"


# Two nodes on one hypervisor talk over its bridge, which can exceed the line rate. The fabric counts as measured only
# if traffic is known to have left the machine.


@wire.names(renamed={"nova_hypervisors": "seats"})
@dataclass(frozen=True, slots=True)
class MachineIdentity:
    """Evidence of where a node runs. `boot_id` identifies its kernel. `hypervisor` is from the inventory, and `host_id`
    from the cloud's label at node creation. `nova_hypervisors` has Nova's names by the scope in which they are
    comparable, such as `project 6f70`."""

    host: str
    boot_id: str | None = None
    virtual: bool | None = None
    hypervisor: str | None = None
    host_id: str | None = None
    maker: str = ""
    nova_hypervisors: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FabricResult:
    """`measured` is false both if disproven and if unproven; `evidence` says which."""

    measured: bool
    evidence: tuple[str, ...]


def evaluate_fabric(
    first: MachineIdentity, second: MachineIdentity, underlay: Throughput | None, line_rate_bps: float | None
) -> FabricResult:
    """Decide whether traffic between the nodes crossed the fabric. `line_rate_bps` is of the slower physical NIC."""
    same = tuple(_find_same_machine_evidence(first, second, underlay, line_rate_bps))
    if same:
        return FabricResult(False, same)
    separate = tuple(_find_separate_machine_evidence(first, second))
    if separate:
        return FabricResult(True, separate)
    names = " and ".join(f"{m.host}{f' ({m.maker})' if m.maker else ''}" for m in (first, second))
    return FabricResult(False, (f"unknown: whether {names} are on one hypervisor",))


def _find_same_machine_evidence(
    first: MachineIdentity, second: MachineIdentity, underlay: Throughput | None, line_rate_bps: float | None
) -> Iterator[str]:
    """Yield evidence of one machine. Any of it overrides recorded names, because nodes can be live-migrated."""
    if first.boot_id is not None and first.boot_id == second.boot_id:
        yield "both nodes share one kernel"
    if underlay is not None and line_rate_bps and underlay.median_bps > line_rate_bps:
        yield f"{format_gbit(underlay.median_bps)} Gbit/s exceeds the line rate of {format_gbit(line_rate_bps)} Gbit/s"
    if first.hypervisor is not None and first.hypervisor == second.hypervisor:
        yield f"both are on {first.hypervisor}, according to the inventory"
    if first.host_id is not None and first.host_id == second.host_id:
        yield "both were created on one hypervisor, according to the cloud's label"
    for scope, first_name, second_name in _match_nova_hypervisors(first, second):
        if first_name == second_name:
            yield f"both are on hypervisor {first_name}, according to Nova ({scope})"


def _find_separate_machine_evidence(first: MachineIdentity, second: MachineIdentity) -> Iterator[str]:
    if first.hypervisor is not None and second.hypervisor is not None:
        yield f"on {first.hypervisor} and {second.hypervisor}, according to the inventory"
    if first.host_id is not None and second.host_id is not None:
        yield "created on different hypervisors, according to the cloud's label"
    for scope, first_name, second_name in _match_nova_hypervisors(first, second):
        yield f"on hypervisors {first_name} and {second_name}, according to Nova ({scope})"
    kernels = first.boot_id is not None and second.boot_id is not None
    if kernels and first.virtual is False and second.virtual is False:
        yield "two bare-metal machines"


def _match_nova_hypervisors(first: MachineIdentity, second: MachineIdentity) -> Iterator[tuple[str, str, str]]:
    """Yield at most one (scope, name, name) that Nova reports for both. The shortest name is the most readable."""
    common = [
        (scope, first_name, second.nova_hypervisors[scope])
        for scope, first_name in first.nova_hypervisors.items()
        if scope in second.nova_hypervisors
    ]
    yield from sorted(common, key=lambda entry: len(entry[1]))[:1]
