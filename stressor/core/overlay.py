"""Explain the throughput cost of an overlay network, and decide whether traffic crossed the physical network.

stressor never changes offload settings: on some kernels and NICs, it is an enabled offload that is slow.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from stressor import wire
from stressor.formatting import format_number

LOW_RATIO = 0.45
"""Halfway between the measured share of the underlay with all offloads (0.70 and 0.88) and without the NIC's (0.18 and
0.21)."""
AT_LIMIT = 0.8
"""A rate limit explains a throughput that reaches this share of it."""
FULL_CORE = 0.8
"""A core that spends this share in softirq cannot handle more packets."""
SHAPERS = frozenset({"tbf", "htb", "hfsc", "cake", "netem"})
"""Qdiscs that delay packets to enforce a rate. Others count no overlimits."""
_GBIT = 1e9


@dataclass(frozen=True, slots=True)
class Tunnel:
    """An encapsulation: its overhead over IPv4, and the NIC features, any of which offloads its segmentation."""

    header_bytes: int
    features: tuple[str, ...]


_UDP = ("tx-udp_tnl-segmentation", "tx-udp_tnl-csum-segmentation")
TUNNELS: Mapping[str, Tunnel] = MappingProxyType(
    {
        "vxlan": Tunnel(50, _UDP),
        "geneve": Tunnel(50, _UDP),
        "ipip": Tunnel(20, ("tx-ipxip4-segmentation",)),
        "gre": Tunnel(24, ("tx-gre-segmentation", "tx-gre-csum-segmentation")),
        "wireguard": Tunnel(60, ()),
    }
)
_CALICO_VXLAN = "vxlan.calico"
_CHECKSUMS = "tx-checksumming"
OVERLAY_FEATURES = ("tcp-segmentation-offload", _CHECKSUMS)
"""The offloads of the tunnel device itself."""


class Cause(StrEnum):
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
    least_bps: float
    most_bps: float


@wire.names("name kind mtu tx_queues features line_rate_bps")
@dataclass(frozen=True, slots=True)
class Device:
    """A network device. `kind` is as in `ip -d link`, and empty for a NIC. `features` uses ethtool's names. Missing
    features and None values are unknown."""

    name: str
    kind: str = ""
    mtu: int | None = None
    tx_queues: int | None = None
    features: Mapping[str, bool] = field(default_factory=dict)
    line_rate_bps: float | None = None


@wire.names("device kind overlimits drops rate_bps")
@dataclass(frozen=True, slots=True)
class Held:
    """A qdisc's counters. `rate_bps` is None if it reports no rate."""

    device: str
    kind: str
    overlimits: int
    drops: int
    rate_bps: float | None = None


@wire.names("packets_per_s softirq_ratio held")
@dataclass(frozen=True, slots=True)
class Traffic:
    """A node's activity between two snapshots. Packets are counted in both directions, and as bursts with segmentation
    offload. `softirq_ratio` is per core."""

    packets_per_s: Mapping[str, float]
    softirq_ratio: Mapping[int, float]
    held: tuple[Held, ...] = ()


@wire.names("offload_broken vxlan_mtu")
@dataclass(frozen=True, slots=True)
class Felix:
    """Calico's FelixConfiguration settings for a node. None means auto-detected."""

    offload_broken: bool | None = None
    vxlan_mtu: int | None = None


@wire.names("host underlay overlay traffic felix")
@dataclass(frozen=True, slots=True)
class End:
    """One node's devices toward the other node and its pods. `felix` is None if Calico is absent or unreadable."""

    host: str
    underlay: Device | None
    overlay: Device | None
    traffic: Traffic | None = None
    felix: Felix | None = None


@dataclass(frozen=True, slots=True)
class Attribution:
    cause: Cause
    evidence: tuple[str, ...]


def attribute(underlay: Throughput | None, overlay: Throughput | None, ends: Sequence[End]) -> Attribution:
    """Explain why pods reach less throughput than their nodes. Traffic is from the overlay runs."""
    if underlay is None or overlay is None or underlay.least_bps <= 0.0:
        return Attribution(Cause.UNKNOWN, ("underlay and overlay were not both measured",))
    least = overlay.least_bps / underlay.most_bps
    most = overlay.most_bps / underlay.least_bps
    share = overlay.median_bps / underlay.median_bps
    said = (
        f"overlay {format_number(overlay.median_bps / _GBIT, 3)} Gbit/s"
        f" of {format_number(underlay.median_bps / _GBIT, 3)}:"
        f" {share:.2f} of the underlay ({least:.2f} to {most:.2f})"
    )
    if most >= 1.0:
        return Attribution(Cause.NONE, (said, "the difference is within the spread"))
    limits = tuple(line for end in ends for line in _limits(end, overlay))
    if limits:
        return Attribution(Cause.RATE_LIMIT, (said, *limits))
    cause, why = _by_offloads(least, most, ends)
    felix = (line for end in ends for line in _told_to_felix(end))
    return Attribution(cause, (said, *felix, *why, *(line for end in ends for line in _busy(end))))


def _limits(end: End, overlay: Throughput) -> Iterator[str]:
    for one in end.traffic.held if end.traffic else ():
        near = one.rate_bps is None or overlay.most_bps >= AT_LIMIT * one.rate_bps
        if one.kind in SHAPERS and one.overlimits > 0 and near:
            rate = "" if one.rate_bps is None else f" at {format_number(one.rate_bps / _GBIT, 3)} Gbit/s"
            did = f"delayed packets {one.overlimits} times and dropped {one.drops}"
            yield f"{end.host}: {one.kind} on {one.device}{rate} {did}"


def _by_offloads(least: float, most: float, ends: Sequence[End]) -> tuple[Cause, tuple[str, ...]]:
    """The tunnel header explains part of the penalty. A larger one needs another cause."""
    kinds = {end.overlay.kind if end.overlay else "" for end in ends}
    if not kinds or not kinds <= TUNNELS.keys():
        return Cause.UNKNOWN, ("no tunnel was detected between these nodes",)
    squeezed = tuple(line for end in ends for line in _squeezed(end))
    lacking = tuple(line for end in ends for line in _lacking(end))
    unread = tuple(line for end in ends for line in _unread(end))
    if least >= LOW_RATIO:
        header = f"each packet gets a second header: {', '.join(sorted(kinds))}"
        return Cause.ENCAPSULATION, (header, *squeezed, *lacking)
    if squeezed:
        return Cause.UNKNOWN if lacking else Cause.ENCAPSULATION, (*squeezed, *lacking)
    if lacking:
        wide = () if most < LOW_RATIO else ("the spread is too wide to decide",)
        return Cause.UNKNOWN if wide else Cause.OFFLOAD, (*lacking, *wide)
    on = "all offloads are on; on some kernels that causes the slowdown (projectcalico/calico#11435)"
    return Cause.UNKNOWN, unread or (on,)


def _lacking(end: End) -> Iterator[str]:
    """Yield the offloads that are off."""
    nic, tunnel = end.underlay, end.overlay
    if tunnel is None:
        return
    wanted = TUNNELS[tunnel.kind].features
    if nic is not None and wanted and all(nic.features.get(name) is False for name in wanted):
        yield f"{end.host}: {nic.name} does not segment {tunnel.kind} ({wanted[0]}: off)"
    for name in OVERLAY_FEATURES:
        if tunnel.features.get(name) is False:
            yield f"{end.host}: {tunnel.name} has {name}: off"
    if _CHECKSUMS not in tunnel.features and _switched_off(end):
        yield f"{end.host}: {tunnel.name} computes checksums in software, according to Felix"


def _switched_off(end: End) -> bool:
    """Felix disables checksum offload only on its VXLAN device."""
    own = end.overlay is not None and end.overlay.name == _CALICO_VXLAN
    return own and end.felix is not None and end.felix.offload_broken is True


def _told_to_felix(end: End) -> Iterator[str]:
    """Describe Felix's settings for the tunnel. The device's actual state takes precedence."""
    tunnel, felix = end.overlay, end.felix
    if tunnel is None or tunnel.name != _CALICO_VXLAN:
        return
    if felix is None:
        yield f"{end.host}: Felix's settings are unknown"
        return
    active = tunnel.features.get(_CHECKSUMS)
    if felix.offload_broken is not None:
        said = f"ChecksumOffloadBroken={str(felix.offload_broken).lower()}"
        but = f", but {tunnel.name} does not match it" if active is felix.offload_broken else ""
        yield f"{end.host}: Felix's featureDetectOverride has {said}{but}"
    elif active is False:
        yield f"{end.host}: no FelixConfiguration sets ChecksumOffloadBroken"
    if felix.vxlan_mtu:
        yield f"{end.host}: Felix's vxlanMTU is {felix.vxlan_mtu}"


def _unread(end: End) -> Iterator[str]:
    for device in (end.underlay, end.overlay):
        if device is None or not device.features:
            yield f"{end.host}: the offloads of {device.name if device else 'its NIC'} are unknown"


def _squeezed(end: End) -> Iterator[str]:
    """Report an MTU that causes fragmentation once the tunnel header is added."""
    nic, tunnel = end.underlay, end.overlay
    if nic is None or tunnel is None or nic.mtu is None or tunnel.mtu is None:
        return
    most = nic.mtu - TUNNELS[tunnel.kind].header_bytes
    if tunnel.mtu > most:
        said = f"{tunnel.name} has an MTU of {tunnel.mtu}; {nic.name} allows at most {most}"
        yield f"{end.host}: {said}"


def _busy(end: End) -> Iterator[str]:
    if end.traffic is None or not end.traffic.softirq_ratio:
        return
    core, ratio = max(end.traffic.softirq_ratio.items(), key=lambda one: one[1])
    if ratio >= FULL_CORE:
        queues = end.overlay.tx_queues if end.overlay else None
        said = f"; send queues of {end.overlay.name}: {queues}" if end.overlay and queues else ""
        yield f"{end.host}: core {core} spends {ratio:.0%} in soft interrupts{said}"
