"""Overlay diagnosis, using throughputs and node facts that were measured on real nodes."""

from dataclasses import replace

import pytest

from stressor.core.overlay import Cause, Device, End, Felix, Held, Throughput, Traffic, attribute

ON = {"tx-udp_tnl-segmentation": True, "tx-udp_tnl-csum-segmentation": True}
OFF = dict.fromkeys(ON, False)
BOTH = {"tcp-segmentation-offload": True, "tx-checksumming": True}
NIC = Device("eth0", "", 1500, 4, ON)
TUNNEL = Device("vxlan.calico", "vxlan", 1450, 1, BOTH)


def gbit(median: float, spread: float = 0.05) -> Throughput:
    """Build a throughput whose runs lie within `spread` of the median."""
    low, high = median * (1 - spread), median * (1 + spread)
    return Throughput(median * 1e9, low * 1e9, high * 1e9)


def ends(nic: dict[str, bool], tunnel: dict[str, bool]) -> tuple[End, End]:
    own = End("n1", replace(NIC, features=nic), replace(TUNNEL, features=tunnel))
    return own, replace(own, host="n2")


SOUND = ends(ON, BOTH)
NO_TUNNEL = ends(OFF, BOTH)
NOTHING = ends(OFF, dict.fromkeys(BOTH, False))


@pytest.mark.parametrize(
    ("underlay", "overlay", "nodes", "cause"),
    [
        (27, 19, SOUND, Cause.ENCAPSULATION),
        (25, 22, SOUND, Cause.ENCAPSULATION),
        (27, 4.9, NO_TUNNEL, Cause.OFFLOAD),
        (25, 5.2, NO_TUNNEL, Cause.OFFLOAD),
        (27, 3.3, NOTHING, Cause.OFFLOAD),
        (25, 4.1, NOTHING, Cause.OFFLOAD),
        (13.4, 0.8, NOTHING, Cause.OFFLOAD),
    ],
    ids=["lab-1", "lab-4", "nic-1", "nic-4", "both-1", "both-4", "rke2-calico"],
)
def test_what_was_measured_has_its_known_cause(
    underlay: float, overlay: float, nodes: tuple[End, ...], cause: Cause
) -> None:
    found = attribute(gbit(underlay), gbit(overlay), nodes)
    assert found.cause is cause, found.evidence
    assert f"{overlay / underlay:.2f} of the underlay" in found.evidence[0]


def test_an_offload_that_is_off_is_named_at_each_end() -> None:
    said = attribute(gbit(13.4), gbit(0.8), NOTHING).evidence
    assert "n1: eth0 does not segment vxlan (tx-udp_tnl-segmentation: off)" in said
    assert "n2: vxlan.calico has tx-checksumming: off" in said


def test_one_of_the_two_ways_to_segment_is_enough() -> None:
    half = ends({**OFF, "tx-udp_tnl-csum-segmentation": True}, BOTH)
    assert attribute(gbit(27), gbit(4.9), half).cause is Cause.UNKNOWN


def test_a_difference_within_the_spread_is_none() -> None:
    assert attribute(gbit(10), gbit(9.7), NOTHING).cause is Cause.NONE
    assert attribute(gbit(10, 0.01), gbit(9.7, 0.01), SOUND).cause is Cause.ENCAPSULATION


def held(kind: str, overlimits: int, rate_bps: float | None) -> tuple[End, ...]:
    traffic = Traffic({}, {}, (Held("cali1", kind, overlimits, 3, rate_bps),))
    return (replace(SOUND[0], traffic=traffic), SOUND[1])


@pytest.mark.parametrize(
    ("kind", "overlimits", "rate_bps", "cause"),
    [
        ("tbf", 900, 1e9, Cause.RATE_LIMIT),
        ("htb", 900, None, Cause.RATE_LIMIT),
        ("tbf", 0, 1e9, Cause.UNKNOWN),
        ("tbf", 900, 9e9, Cause.UNKNOWN),
        ("fq_codel", 900, None, Cause.UNKNOWN),
    ],
)
def test_a_limit_explains_what_comes_near_to_it(
    kind: str, overlimits: int, rate_bps: float | None, cause: Cause
) -> None:
    found = attribute(gbit(10), gbit(0.95), held(kind, overlimits, rate_bps))
    assert found.cause is cause
    assert any("cali1" in line for line in found.evidence) is (cause is Cause.RATE_LIMIT)


def test_offloads_that_are_all_on_explain_nothing() -> None:
    """The opposite problem: 0.05 to 0.3 Gbit/s with offloads, 9 without (calico#11435)."""
    found = attribute(gbit(9), gbit(0.2), SOUND)
    assert found.cause is Cause.UNKNOWN
    assert "calico#11435" in found.evidence[-1]


def test_packets_that_are_cut_in_two_are_noticed() -> None:
    wide = [replace(end, overlay=replace(TUNNEL, mtu=1500)) for end in SOUND]
    found = attribute(gbit(10), gbit(2), wide)
    assert found.cause is Cause.ENCAPSULATION
    assert "n1: vxlan.calico has an MTU of 1500; eth0 allows at most 1450" in found.evidence
    both = [replace(end, overlay=replace(TUNNEL, mtu=1500)) for end in NO_TUNNEL]
    assert attribute(gbit(10), gbit(2), both).cause is Cause.UNKNOWN


def test_a_full_core_stands_beside_the_cause() -> None:
    busy = replace(NOTHING[0], traffic=Traffic({}, {0: 0.1, 3: 0.97}))
    said = attribute(gbit(13.4), gbit(0.8), (busy, NOTHING[1])).evidence[-1]
    assert said == "n1: core 3 spends 97% in soft interrupts; send queues of vxlan.calico: 1"


@pytest.mark.parametrize(
    "nodes",
    [
        (),
        ends({}, {}),
        (SOUND[0], End("n2", NIC, None)),
        (SOUND[0], End("n2", NIC, replace(TUNNEL, kind="veth"))),
        (SOUND[0], End("n2", None, TUNNEL)),
    ],
)
def test_i4_without_facts_the_cause_is_unknown(nodes: tuple[End, ...]) -> None:
    assert attribute(gbit(27), gbit(3), nodes).cause is Cause.UNKNOWN


def test_i4_what_was_not_measured_has_no_cause() -> None:
    assert attribute(None, gbit(1), SOUND).cause is Cause.UNKNOWN
    assert attribute(gbit(1), None, SOUND).cause is Cause.UNKNOWN
    assert attribute(Throughput(0, 0, 0), gbit(1), SOUND).cause is Cause.UNKNOWN


def test_a_spread_on_both_sides_of_the_line_tells_nothing() -> None:
    found = attribute(gbit(10, 0.3), gbit(4, 0.3), NO_TUNNEL)
    assert (found.cause, found.evidence[-1]) == (
        Cause.UNKNOWN,
        "the spread is too wide to decide",
    )


def with_felix(nodes: tuple[End, ...], felix: Felix | None) -> tuple[Cause, tuple[str, ...]]:
    found = attribute(gbit(13.4), gbit(0.8), [replace(end, felix=felix) for end in nodes])
    return found.cause, found.evidence


def test_felix_is_named_as_who_switched_the_offload_off() -> None:
    cause, said = with_felix(NOTHING, Felix(True, 1450))
    assert cause is Cause.OFFLOAD
    assert "n1: Felix's featureDetectOverride has ChecksumOffloadBroken=true" in said
    assert "n2: Felix's vxlanMTU is 1450" in said
    assert "n1: no FelixConfiguration sets ChecksumOffloadBroken" in with_felix(NOTHING, Felix())[1]


def test_felix_stands_in_for_ethtool_and_does_not_outvote_it() -> None:
    assert with_felix(ends({}, {}), Felix(True))[0] is Cause.OFFLOAD
    cause, said = with_felix(SOUND, Felix(True))
    assert cause is Cause.UNKNOWN
    assert said[1].endswith("but vxlan.calico does not match it")


def test_i4_a_felix_that_was_not_read_is_unknown() -> None:
    cause, said = with_felix(ends({}, {}), None)
    assert (cause, said[2]) == (Cause.UNKNOWN, "n2: Felix's settings are unknown")
