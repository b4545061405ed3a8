"""What an overlay network costs, and why: from throughputs and the facts of both nodes.

Facts come from `probes/network`. Nothing here, or there, switches an offload: on some kernels and
NICs it is the one that is on which costs (docs/overlay.md).
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from stressor import wire
from stressor.formatting import format_number

LOW_RATIO = 0.45
"""Half-way between what was measured with all offloads (0.70 and 0.88 of the underlay) and without
those of the NIC (0.18 and 0.21): docs/overlay.md."""
AT_LIMIT = 0.8
"""A limit explains a throughput that comes at least so near to it."""
FULL_CORE = 0.8
"""A core that does so much soft interrupt work has no room for more packets."""
SHAPERS = frozenset({"tbf", "htb", "hfsc", "cake", "netem"})
"""Queueing disciplines that hold packets back to keep a rate. Others count no overlimits."""
_GBIT = 1e9


@dataclass(frozen=True, slots=True)
class Tunnel:
    """A kind of encapsulation: what it adds to a packet over IPv4, and the features of the NIC that
    take its segmentation off the processor. One of them is enough."""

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
"""What the tunnel's own device hands on instead of doing it for each packet."""


class Cause(StrEnum):
    """Why an overlay is slower than what it runs on. NONE: it is not."""

    NONE = "none"
    ENCAPSULATION = "encapsulation"
    OFFLOAD = "offload"
    RATE_LIMIT = "rate_limit"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Throughput:
    """Between two nodes, in bit/s: the median of some runs, the lowest and the highest."""

    median_bps: float
    least_bps: float
    most_bps: float


@wire.names("name kind mtu tx_queues features line_rate_bps")
@dataclass(frozen=True, slots=True)
class Device:
    """A network device. `kind` as `ip -d link` has it, empty for a NIC. `features` by ethtool's
    names, true where active; a missing one is unknown, and so is a None."""

    name: str
    kind: str = ""
    mtu: int | None = None
    tx_queues: int | None = None
    features: Mapping[str, bool] = field(default_factory=dict)
    line_rate_bps: float | None = None


@wire.names("device kind overlimits drops rate_bps")
@dataclass(frozen=True, slots=True)
class Held:
    """A queueing discipline and what it did between two looks. `rate_bps`: None where it does not
    say."""

    device: str
    kind: str
    overlimits: int
    drops: int
    rate_bps: float | None = None


@wire.names("packets_per_s softirq_ratio held")
@dataclass(frozen=True, slots=True)
class Traffic:
    """What a node did between two looks. Packets a second by device, both ways; with segmentation
    offload a device counts bursts. `softirq_ratio`: each core's time in soft interrupts."""

    packets_per_s: Mapping[str, float]
    softirq_ratio: Mapping[int, float]
    held: tuple[Held, ...] = ()


@wire.names("offload_broken vxlan_mtu")
@dataclass(frozen=True, slots=True)
class Felix:
    """What Calico is told for a node, by its FelixConfigurations. None: it decides by itself."""

    offload_broken: bool | None = None
    vxlan_mtu: int | None = None


@wire.names("host underlay overlay traffic felix")
@dataclass(frozen=True, slots=True)
class End:
    """One of the two nodes: the devices by which it reaches the other one, and its pods. `felix`
    None: there is no Calico, or its settings could not be read."""

    host: str
    underlay: Device | None
    overlay: Device | None
    traffic: Traffic | None = None
    felix: Felix | None = None


@dataclass(frozen=True, slots=True)
class Attribution:
    """The cause, and each line that speaks for it."""

    cause: Cause
    evidence: tuple[str, ...]


def attribute(underlay: Throughput | None, overlay: Throughput | None, ends: Sequence[End]) -> Attribution:
    """Why pods reach less than their nodes do. Traffic is that of the overlay's runs."""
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
            did = f"held packets {one.overlimits} times and dropped {one.drops}"
            yield f"{end.host}: {one.kind} on {one.device}{rate} {did}"


def _by_offloads(least: float, most: float, ends: Sequence[End]) -> tuple[Cause, tuple[str, ...]]:
    """A part of the penalty is the price of a second header; the rest needs a reason."""
    kinds = {end.overlay.kind if end.overlay else "" for end in ends}
    if not kinds or not kinds <= TUNNELS.keys():
        return Cause.UNKNOWN, ("no tunnel is known to lie between these nodes",)
    squeezed = tuple(line for end in ends for line in _squeezed(end))
    lacking = tuple(line for end in ends for line in _lacking(end))
    unread = tuple(line for end in ends for line in _unread(end))
    if least >= LOW_RATIO:
        header = f"each packet gets a second header: {', '.join(sorted(kinds))}"
        return Cause.ENCAPSULATION, (header, *squeezed, *lacking)
    if squeezed:
        return Cause.UNKNOWN if lacking else Cause.ENCAPSULATION, (*squeezed, *lacking)
    if lacking:
        wide = () if most < LOW_RATIO else ("the spread is too wide to tell",)
        return Cause.UNKNOWN if wide else Cause.OFFLOAD, (*lacking, *wide)
    on = "all offloads are on; on some kernels that is what costs (projectcalico/calico#11435)"
    return Cause.UNKNOWN, unread or (on,)


def _lacking(end: End) -> Iterator[str]:
    """What is done for each packet by a processor."""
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
        yield f"{end.host}: {tunnel.name} has its checksums made by a processor, by Felix's word"


def _switched_off(end: End) -> bool:
    """Felix does that to its own VXLAN device alone."""
    own = end.overlay is not None and end.overlay.name == _CALICO_VXLAN
    return own and end.felix is not None and end.felix.offload_broken is True


def _told_to_felix(end: End) -> Iterator[str]:
    """Who has set the tunnel up like this. What the device itself says counts first."""
    tunnel, felix = end.overlay, end.felix
    if tunnel is None or tunnel.name != _CALICO_VXLAN:
        return
    if felix is None:
        yield f"{end.host}: Felix's settings are unknown"
        return
    active = tunnel.features.get(_CHECKSUMS)
    if felix.offload_broken is not None:
        said = f"ChecksumOffloadBroken={str(felix.offload_broken).lower()}"
        but = f", yet {tunnel.name} has it otherwise" if active is felix.offload_broken else ""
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
    """Packets that do not fit with their second header are cut in two."""
    nic, tunnel = end.underlay, end.overlay
    if nic is None or tunnel is None or nic.mtu is None or tunnel.mtu is None:
        return
    most = nic.mtu - TUNNELS[tunnel.kind].header_bytes
    if tunnel.mtu > most:
        said = f"{tunnel.name} has an MTU of {tunnel.mtu}; {nic.name} has room for {most}"
        yield f"{end.host}: {said}"


def _busy(end: End) -> Iterator[str]:
    if end.traffic is None or not end.traffic.softirq_ratio:
        return
    core, ratio = max(end.traffic.softirq_ratio.items(), key=lambda one: one[1])
    if ratio >= FULL_CORE:
        queues = end.overlay.tx_queues if end.overlay else None
        said = f"; send queues of {end.overlay.name}: {queues}" if end.overlay and queues else ""
        yield f"{end.host}: core {core} spends {ratio:.0%} in soft interrupts{said}"
