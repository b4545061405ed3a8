"""Evaluating pod against node throughput, including each cause of UNKNOWN."""

import json
from collections.abc import Sequence
from dataclasses import replace

import pytest

from stressor.core.evidence import Fact, StepEvidence
from stressor.core.fabric import Machine
from stressor.core.findings import Figure, PhaseResult
from stressor.core.overlay import Device, End, Held, Traffic
from stressor.findings import judge
from stressor.findings.network_facts import told
from stressor.journal import encode
from stressor.model import LoadResult, Verdict
from tests.findings.phases import phase, step

NODES = ("n1", "n2")
ABBA = ("host", "pod", "pod", "host")
NO_TUNNEL = {"tx-udp_tnl-segmentation": False, "tx-udp_tnl-csum-segmentation": False}
BROKEN = {"tcp-segmentation-offload": False, "tx-checksumming": False}
VIRTIO = Device("eth0", "", 1500, 1, NO_TUNNEL)
CALICO = Device("vxlan.calico", "vxlan", 1450, 1, BROKEN)
BUSY = Traffic({"vxlan.calico": 64_500.0}, {0: 0.02, 1: 0.99})


def facts(end: End, *machines: Machine) -> tuple[Fact, ...]:
    """Build one fact about both nodes, as read back from a journal."""
    nodes = [{"end": replace(end, host=one.host), "machine": one} for one in machines]
    data = json.loads(json.dumps(encode({"nodes": nodes})))
    return (Fact(31.0, "network", data),)


REPORT = facts(
    End("", VIRTIO, CALICO, BUSY),
    Machine("n1", "boot-1", virtual=True, maker="OpenStack Nova"),
    Machine("n2", "boot-2", virtual=True, maker="OpenStack Nova"),
)
ROUTED = Device("eth0", "veth", 1500, 2, {"tcp-segmentation-offload": True})
LAB = facts(End("", ROUTED, ROUTED), Machine("n1", "boot-1"), Machine("n2", "boot-1"))


def test_what_a_node_said_comes_back_whole_from_a_journal() -> None:
    held = (Held("cali1", "tbf", 900, 3, 1e9), Held("eth0", "fq_codel", 0, 0))
    end = End("n1", VIRTIO, None, Traffic({"eth0": 1.5}, {0: 0.5}, held))
    machine = Machine("n1", "boot-1", virtual=False, hypervisor="a")
    assert list(told(replace(step(0, NODES), facts=facts(end, machine)))) == [(end, machine)]


def turns(
    gbits: Sequence[float],
    found: tuple[Fact, ...],
    *,
    first: int = 0,
    streams: int = 1,
    threads: int | None = None,
    paths: Sequence[str] = ABBA,
    protocol: str = "tcp",
) -> list[StepEvidence]:
    """Build steps in the order of `paths`, with the given received rates."""
    made = []
    for index, (path, gbit) in enumerate(zip(paths, gbits, strict=True), first):
        params = {"path": path, "streams": streams, "protocol": protocol}
        metrics = {"received_bps": gbit * 1e9, "threads_count": float(threads or streams)}
        made.append(replace(step(index, NODES, params, metrics), facts=found))
    return made


def figure(result: PhaseResult, name: str) -> Figure:
    (found,) = (one for one in result.figures if one.name == name)
    return found


def texts(result: PhaseResult) -> str:
    return "\n".join(one.text for one in result.findings)


def test_field_report_003_an_overlay_that_costs_18_times_is_found_with_its_cause() -> None:
    one = turns((13.4, 0.8, 0.79, 13.4), REPORT)
    eight = turns((13.4, 0.81, 0.81, 13.4), REPORT, first=4, streams=8)
    result = judge(phase("network", [*one, *eight]))
    assert result.verdict is Verdict.FAIL
    assert result.measured == "pods reach 6% of node throughput (13.4 Gbit/s)"
    assert (result.binds, result.confidence) == ("offload", "2 pairs, fabric not measured")
    worst = result.findings[0]
    assert worst.severity is Verdict.FAIL
    assert "n1: eth0 does not segment vxlan (tx-udp_tnl-segmentation: off)" in worst.text
    assert "n2: core 1 spends 99% in soft interrupts" in worst.text
    assert "unknown: whether n1 (OpenStack Nova) and n2 (OpenStack Nova)" in texts(result)
    assert "8 streams between pods carry no more than 1" in texts(result)
    assert figure(result, "pod_of_host_tcp_1_ratio").value == pytest.approx(0.06, abs=0.001)
    assert figure(result, "pod_tcp_1_softirq_ratio").value == 0.99


def test_a_pod_whose_address_came_late_hides_no_tunnel() -> None:
    late = facts(End("", VIRTIO, None, BUSY), Machine("n1", "boot-1"), Machine("n2", "boot-2"))
    early, last = turns((13.4, 0.8, 0.79, 13.4), REPORT), turns((13.4, 0.8, 0.79, 13.4), late)
    assert judge(phase("network", [*early[:2], *last[2:]])).binds == "offload"
    assert judge(phase("network", [early[0], *last[1:]])).binds == "offload", "late in every turn"
    assert judge(phase("network", last)).binds == "cause unknown"


def test_the_lab_is_routed_and_on_one_machine() -> None:
    result = judge(phase("network", turns((25.0, 20.0, 21.0, 26.0), LAB)))
    assert result.verdict is Verdict.PASS
    assert (result.binds, result.limit) == ("cause unknown", "at least 45% of node throughput")
    assert "no tunnel was detected between these nodes" in texts(result)
    assert "fabric not measured: both nodes share one kernel" in texts(result)


def test_what_one_thread_sent_is_the_tools_limit_and_says_nothing_of_packets() -> None:
    one = turns((13.0, 0.8, 0.8, 13.0), REPORT)
    eight = turns((13.0, 0.8, 0.8, 13.0), REPORT, first=4, streams=8, threads=1)
    said = texts(judge(phase("network", [*one, *eight])))
    assert "tcp_8: one thread sent all streams, so iperf3 may be the limit" in said
    assert "carry no more" not in said


def test_the_scorecard_says_that_the_tool_may_have_been_the_limit() -> None:
    """A tool-limited node rate makes the pods' share look better than it is."""
    eight = turns((12.2, 8.0, 8.0, 12.2), REPORT, streams=8, threads=1)
    confidence = judge(phase("network", eight)).confidence
    assert confidence == "2 pairs, iperf3 may be the limit, fabric not measured"


def test_a_limit_that_somebody_has_set_is_no_failure() -> None:
    held = Traffic({}, {}, (Held("cali1", "tbf", 900, 3, 1e9),))
    ends = facts(End("", VIRTIO, CALICO, held), Machine("n1"), Machine("n2"))
    result = judge(phase("network", turns((10.0, 0.95, 0.94, 10.0), ends)))
    assert (result.verdict, result.binds) == (Verdict.PASS, "rate limit")


def test_a_void_turn_takes_its_pair_with_it() -> None:
    steps = turns((13.0, 0.8, 0.8, 13.0), REPORT)
    refused = LoadResult("n2", Verdict.UNKNOWN, {}, ("iperf3: unable to connect to server",))
    steps[1] = replace(steps[1], results=(steps[1].results[0], refused))
    result = judge(phase("network", steps))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == (
        "step 1: n2: iperf3: unable to connect to server",
        "tcp_1: only 1 valid pairs of pod and host steps (minimum 2)",
    )
    assert figure(result, "pod_tcp_1_received_bps").n == 1
    assert figure(result, "pod_tcp_1_received_bps").expected == 2


def test_pairs_on_both_sides_of_the_line_tell_nothing() -> None:
    result = judge(phase("network", turns((10.0, 3.0, 6.0, 10.0), REPORT)))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("tcp_1: pods reach 0.30 to 0.60 of node throughput: too wide a range to decide",)


def test_six_pairs_have_an_interval() -> None:
    steps = turns((10.0, 9.0, 8.8, 10.1) * 3, LAB, paths=ABBA * 3)
    share = figure(judge(phase("network", steps)), "pod_of_host_tcp_1_ratio")
    assert (share.n, share.expected) == (6, 6)
    assert share.low is not None
    assert share.high is not None
    assert share.low < 0.88 < share.high


def test_one_path_alone_is_measured_and_not_compared() -> None:
    result = judge(phase("network", turns((9.0, 9.1), LAB, paths=("pod", "pod"))))
    assert (result.verdict, result.measured) == (Verdict.PASS, "9.05 Gbit/s")
    assert (result.limit, result.binds) == ("", "")


def test_small_datagrams_have_no_limit() -> None:
    result = judge(phase("network", turns((1.0, 0.1, 0.1, 1.0), LAB, protocol="udp")))
    assert result.verdict is Verdict.PASS
    assert figure(result, "pod_of_host_udp_1_ratio").value == pytest.approx(0.1)


@pytest.mark.parametrize("data", [{}, {"nodes": "x"}, {"nodes": [{"end": {}}, 3, {"machine": 1}]}])
def test_i4_facts_that_cannot_be_read_are_none(data: dict[str, object]) -> None:
    broken = (Fact(31.0, "network", data), Fact(31.0, "other", {"nodes": []}))
    result = judge(phase("network", turns((10.0, 1.0, 1.0, 10.0), broken)))
    assert (result.verdict, result.binds) == (Verdict.FAIL, "cause unknown")
    assert "unknown: whether n1 and n2 are on one hypervisor" in texts(result)


def test_i4_nothing_measured_is_unknown() -> None:
    steps = [replace(one, held=None) for one in turns((1.0, 1.0, 1.0, 1.0), LAB)]
    result = judge(phase("network", steps))
    assert (result.verdict, result.measured) == (Verdict.UNKNOWN, "no valid measurement")
