"""Overlay diagnosis, using throughputs and node facts that were measured on real nodes."""

from dataclasses import replace

import pytest

from stressor.measure.workloads.network.overlay import (
    FelixSettings,
    NetworkDevice,
    NodeNetwork,
    NodeTraffic,
    OverlayCause,
    QdiscStats,
    Throughput,
    diagnose_overlay,
)

ON = {"tx-udp_tnl-segmentation": True, "tx-udp_tnl-csum-segmentation": True}
OFF = dict.fromkeys(ON, False)
BOTH = {"tcp-segmentation-offload": True, "tx-checksumming": True}
NIC = NetworkDevice("eth0", "", 1500, 4, ON)
TUNNEL = NetworkDevice("vxlan.calico", "vxlan", 1450, 1, BOTH)


def build_throughput(median: float, spread: float = 0.05) -> Throughput:
    """Build a throughput whose runs lie within `spread` of the median."""
    low, high = median * (1 - spread), median * (1 + spread)
    return Throughput(median * 1e9, low * 1e9, high * 1e9)


def build_nodes(nic: dict[str, bool], tunnel: dict[str, bool]) -> tuple[NodeNetwork, NodeNetwork]:
    node = NodeNetwork("n1", replace(NIC, features=nic), replace(TUNNEL, features=tunnel))
    return node, replace(node, host="n2")


ALL_OFFLOADS = build_nodes(ON, BOTH)
NO_NIC_OFFLOAD = build_nodes(OFF, BOTH)
NO_OFFLOADS = build_nodes(OFF, dict.fromkeys(BOTH, False))


@pytest.mark.parametrize(
    ("underlay", "overlay", "nodes", "cause"),
    [
        (27, 19, ALL_OFFLOADS, OverlayCause.ENCAPSULATION),
        (25, 22, ALL_OFFLOADS, OverlayCause.ENCAPSULATION),
        (27, 4.9, NO_NIC_OFFLOAD, OverlayCause.OFFLOAD),
        (25, 5.2, NO_NIC_OFFLOAD, OverlayCause.OFFLOAD),
        (27, 3.3, NO_OFFLOADS, OverlayCause.OFFLOAD),
        (25, 4.1, NO_OFFLOADS, OverlayCause.OFFLOAD),
        (13.4, 0.8, NO_OFFLOADS, OverlayCause.OFFLOAD),
    ],
    ids=["lab-1", "lab-4", "nic-1", "nic-4", "both-1", "both-4", "rke2-calico"],
)
def test_recorded_throughputs_get_their_known_cause(
    underlay: float, overlay: float, nodes: tuple[NodeNetwork, ...], cause: OverlayCause
) -> None:
    diagnosis = diagnose_overlay(build_throughput(underlay), build_throughput(overlay), nodes)
    assert diagnosis.cause is cause, diagnosis.evidence
    assert f"{overlay / underlay:.2f} of the underlay" in diagnosis.evidence[0]


def test_disabled_offload_is_named_for_each_node() -> None:
    evidence = diagnose_overlay(build_throughput(13.4), build_throughput(0.8), NO_OFFLOADS).evidence
    assert "n1: eth0 does not segment vxlan (tx-udp_tnl-segmentation: off)" in evidence
    assert "n2: vxlan.calico has tx-checksumming: off" in evidence


def test_one_segmentation_feature_rules_out_offload_cause() -> None:
    half = build_nodes({**OFF, "tx-udp_tnl-csum-segmentation": True}, BOTH)
    assert diagnose_overlay(build_throughput(27), build_throughput(4.9), half).cause is OverlayCause.UNKNOWN


def test_difference_within_spread_has_no_cause() -> None:
    assert diagnose_overlay(build_throughput(10), build_throughput(9.7), NO_OFFLOADS).cause is OverlayCause.NONE
    assert (
        diagnose_overlay(build_throughput(10, 0.01), build_throughput(9.7, 0.01), ALL_OFFLOADS).cause
        is OverlayCause.ENCAPSULATION
    )


def build_nodes_with_qdisc(kind: str, overlimits: int, rate_bps: float | None) -> tuple[NodeNetwork, ...]:
    traffic = NodeTraffic({}, {}, (QdiscStats("cali1", kind, overlimits, 3, rate_bps),))
    return (replace(ALL_OFFLOADS[0], traffic=traffic), ALL_OFFLOADS[1])


@pytest.mark.parametrize(
    ("kind", "overlimits", "rate_bps", "cause"),
    [
        ("tbf", 900, 1e9, OverlayCause.RATE_LIMIT),
        ("htb", 900, None, OverlayCause.RATE_LIMIT),
        ("tbf", 0, 1e9, OverlayCause.UNKNOWN),
        ("tbf", 900, 9e9, OverlayCause.UNKNOWN),
        ("fq_codel", 900, None, OverlayCause.UNKNOWN),
    ],
)
def test_rate_limit_is_cause_only_near_its_rate(
    kind: str, overlimits: int, rate_bps: float | None, cause: OverlayCause
) -> None:
    diagnosis = diagnose_overlay(
        build_throughput(10), build_throughput(0.95), build_nodes_with_qdisc(kind, overlimits, rate_bps)
    )
    assert diagnosis.cause is cause
    assert any("cali1" in line for line in diagnosis.evidence) is (cause is OverlayCause.RATE_LIMIT)


def test_slow_overlay_with_all_offloads_on_is_unknown() -> None:
    """The opposite problem: 0.05 to 0.3 Gbit/s with offloads, 9 without (calico#11435)."""
    diagnosis = diagnose_overlay(build_throughput(9), build_throughput(0.2), ALL_OFFLOADS)
    assert diagnosis.cause is OverlayCause.UNKNOWN
    assert "calico#11435" in diagnosis.evidence[-1]


def test_oversized_tunnel_mtu_is_reported() -> None:
    wide = [replace(end, overlay=replace(TUNNEL, mtu=1500)) for end in ALL_OFFLOADS]
    diagnosis = diagnose_overlay(build_throughput(10), build_throughput(2), wide)
    assert diagnosis.cause is OverlayCause.ENCAPSULATION
    assert "n1: vxlan.calico has an MTU of 1500; eth0 allows at most 1450" in diagnosis.evidence
    both = [replace(end, overlay=replace(TUNNEL, mtu=1500)) for end in NO_NIC_OFFLOAD]
    assert diagnose_overlay(build_throughput(10), build_throughput(2), both).cause is OverlayCause.UNKNOWN


def test_saturated_core_is_added_to_evidence() -> None:
    busy = replace(NO_OFFLOADS[0], traffic=NodeTraffic({}, {0: 0.1, 3: 0.97}))
    evidence = diagnose_overlay(build_throughput(13.4), build_throughput(0.8), (busy, NO_OFFLOADS[1])).evidence[-1]
    assert evidence == "n1: core 3 spends 97% in soft interrupts; send queues of vxlan.calico: 1"


@pytest.mark.parametrize(
    "nodes",
    [
        (),
        build_nodes({}, {}),
        (ALL_OFFLOADS[0], NodeNetwork("n2", NIC, None)),
        (ALL_OFFLOADS[0], NodeNetwork("n2", NIC, replace(TUNNEL, kind="veth"))),
        (ALL_OFFLOADS[0], NodeNetwork("n2", None, TUNNEL)),
    ],
)
def test_i4_without_facts_the_cause_is_unknown(nodes: tuple[NodeNetwork, ...]) -> None:
    assert diagnose_overlay(build_throughput(27), build_throughput(3), nodes).cause is OverlayCause.UNKNOWN


def test_i4_missing_throughput_gives_unknown_cause() -> None:
    assert diagnose_overlay(None, build_throughput(1), ALL_OFFLOADS).cause is OverlayCause.UNKNOWN
    assert diagnose_overlay(build_throughput(1), None, ALL_OFFLOADS).cause is OverlayCause.UNKNOWN
    assert diagnose_overlay(Throughput(0, 0, 0), build_throughput(1), ALL_OFFLOADS).cause is OverlayCause.UNKNOWN


def test_spread_across_threshold_gives_unknown_cause() -> None:
    diagnosis = diagnose_overlay(build_throughput(10, 0.3), build_throughput(4, 0.3), NO_NIC_OFFLOAD)
    assert (diagnosis.cause, diagnosis.evidence[-1]) == (OverlayCause.UNKNOWN, "the spread is too wide to decide")


def diagnose_with_felix(
    nodes: tuple[NodeNetwork, ...], felix: FelixSettings | None
) -> tuple[OverlayCause, tuple[str, ...]]:
    diagnosis = diagnose_overlay(
        build_throughput(13.4), build_throughput(0.8), [replace(end, felix=felix) for end in nodes]
    )
    return diagnosis.cause, diagnosis.evidence


def test_felix_override_is_named_in_evidence() -> None:
    cause, evidence = diagnose_with_felix(NO_OFFLOADS, FelixSettings(True, 1450))
    assert cause is OverlayCause.OFFLOAD
    assert "n1: Felix's featureDetectOverride has ChecksumOffloadBroken=true" in evidence
    assert "n2: Felix's vxlanMTU is 1450" in evidence
    assert (
        "n1: no FelixConfiguration sets ChecksumOffloadBroken" in diagnose_with_felix(NO_OFFLOADS, FelixSettings())[1]
    )


def test_felix_setting_counts_only_without_ethtool_data() -> None:
    assert diagnose_with_felix(build_nodes({}, {}), FelixSettings(True))[0] is OverlayCause.OFFLOAD
    cause, evidence = diagnose_with_felix(ALL_OFFLOADS, FelixSettings(True))
    assert cause is OverlayCause.UNKNOWN
    assert evidence[1].endswith("but vxlan.calico does not match it")


def test_i4_unread_felix_settings_are_unknown() -> None:
    cause, evidence = diagnose_with_felix(build_nodes({}, {}), None)
    assert (cause, evidence[2]) == (OverlayCause.UNKNOWN, "n2: Felix's settings are unknown")


@pytest.mark.parametrize(("route_mtu", "is_blamed"), [(None, False), (1450, False), (1500, True)])
def test_cilium_is_judged_by_the_mtu_of_its_routes(route_mtu, is_blamed) -> None:
    tunnel = replace(TUNNEL, name="cilium_vxlan", mtu=1500, route_mtu=route_mtu)
    slow = Throughput(2e9, 2e9, 2e9)
    diagnosis = diagnose_overlay(
        Throughput(1e10, 1e10, 1e10), slow, [replace(end, overlay=tunnel) for end in NO_NIC_OFFLOAD]
    )
    assert any("MTU" in line for line in diagnosis.evidence) is is_blamed
    assert (diagnosis.cause is OverlayCause.OFFLOAD) is not is_blamed
