"""Evaluating pod against node throughput, including each cause of UNKNOWN."""

import json
from collections.abc import Sequence
from dataclasses import replace

import pytest

from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.engine.journal.writer import encode_value
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import StepEvidence, StepFact
from stressor.measure.workloads.network.analysis import read_node_facts
from stressor.measure.workloads.network.overlay import (
    MachineIdentity,
    NetworkDevice,
    NodeNetwork,
    NodeTraffic,
    QdiscStats,
)
from tests.support.phase_evidence import build_phase, build_step
from tests.support.probe_windows import add_probe

NODES = ("n1", "n2")
ABBA = ("host", "pod", "pod", "host")
NO_TUNNEL = {"tx-udp_tnl-segmentation": False, "tx-udp_tnl-csum-segmentation": False}
BROKEN = {"tcp-segmentation-offload": False, "tx-checksumming": False}
VIRTIO = NetworkDevice("eth0", "", 1500, 1, NO_TUNNEL)
CALICO = NetworkDevice("vxlan.calico", "vxlan", 1450, 1, BROKEN)
BUSY = NodeTraffic({"vxlan.calico": 64_500.0}, {0: 0.02, 1: 0.99})


def build_facts(node: NodeNetwork, *machines: MachineIdentity) -> tuple[StepFact, ...]:
    """Build one fact about both nodes, as read back from a journal."""
    nodes = [{"end": replace(node, host=entry.host), "machine": entry} for entry in machines]
    data = json.loads(json.dumps(encode_value({"nodes": nodes})))
    return (StepFact(31.0, "network", data),)


OFFLOADS_OFF = build_facts(
    NodeNetwork("", VIRTIO, CALICO, BUSY),
    MachineIdentity("n1", "boot-1", virtual=True, maker="OpenStack Nova"),
    MachineIdentity("n2", "boot-2", virtual=True, maker="OpenStack Nova"),
)
ROUTED = NetworkDevice("eth0", "veth", 1500, 2, {"tcp-segmentation-offload": True})
LAB = build_facts(NodeNetwork("", ROUTED, ROUTED), MachineIdentity("n1", "boot-1"), MachineIdentity("n2", "boot-1"))


def test_node_facts_round_trip_through_journal() -> None:
    qdiscs = (QdiscStats("cali1", "tbf", 900, 3, 1e9), QdiscStats("eth0", "fq_codel", 0, 0))
    node = NodeNetwork("n1", VIRTIO, None, NodeTraffic({"eth0": 1.5}, {0: 0.5}, qdiscs))
    machine = MachineIdentity("n1", "boot-1", virtual=False, hypervisor="a")
    assert list(read_node_facts(replace(build_step(0, NODES), facts=build_facts(node, machine)))) == [(node, machine)]


def build_steps(
    gbits: Sequence[float],
    node_facts: tuple[StepFact, ...],
    *,
    first: int = 0,
    streams: int = 1,
    threads: int | None = None,
    paths: Sequence[str] = ABBA,
    protocol: str = "tcp",
) -> list[StepEvidence]:
    """Build steps in the order of `paths`, with the given received rates."""
    steps = []
    for index, (path, gbit) in enumerate(zip(paths, gbits, strict=True), first):
        params = {"path": path, "streams": streams, "protocol": protocol}
        metrics = {"received_bps": gbit * 1e9, "threads_count": float(threads or streams)}
        steps.append(replace(build_step(index, NODES, params, metrics), facts=node_facts))
    return steps


def get_measurement(result: PhaseResult, name: str) -> Measurement:
    (measurement,) = (entry for entry in result.measurements if entry.name == name)
    return measurement


def join_finding_texts(result: PhaseResult) -> str:
    return "\n".join(entry.text for entry in result.findings)


def test_slow_overlay_without_offloads_fails_with_cause() -> None:
    single = build_steps((13.4, 0.8, 0.79, 13.4), OFFLOADS_OFF)
    eight = build_steps((13.4, 0.81, 0.81, 13.4), OFFLOADS_OFF, first=4, streams=8)
    result = evaluate_phase(build_phase("network", [*single, *eight]))
    assert result.verdict is Verdict.FAIL
    assert result.measured == "pods reach 6% of node throughput (13.4 Gbit/s)"
    assert (result.bottleneck, result.confidence) == ("offload", "2 pairs, fabric not measured")
    worst = result.findings[0]
    assert worst.severity is Verdict.FAIL
    assert "n1: eth0 does not segment vxlan (tx-udp_tnl-segmentation: off)" in worst.text
    assert "n2: core 1 spends 99% in soft interrupts" in worst.text
    assert "unknown: whether n1 (OpenStack Nova) and n2 (OpenStack Nova)" in join_finding_texts(result)
    assert "8 streams between pods carry no more than 1" in join_finding_texts(result)
    assert get_measurement(result, "pod_of_host_tcp_1_ratio").value == pytest.approx(0.06, abs=0.001)
    assert get_measurement(result, "pod_tcp_1_softirq_ratio").value == 0.99


def test_late_pod_address_does_not_hide_tunnel() -> None:
    late = build_facts(
        NodeNetwork("", VIRTIO, None, BUSY), MachineIdentity("n1", "boot-1"), MachineIdentity("n2", "boot-2")
    )
    early, last = build_steps((13.4, 0.8, 0.79, 13.4), OFFLOADS_OFF), build_steps((13.4, 0.8, 0.79, 13.4), late)
    assert evaluate_phase(build_phase("network", [*early[:2], *last[2:]])).bottleneck == "offload"
    assert evaluate_phase(build_phase("network", [early[0], *last[1:]])).bottleneck == "offload", "late in every turn"
    assert evaluate_phase(build_phase("network", last)).bottleneck == "cause unknown"


def test_routed_pods_on_one_machine_pass_without_fabric() -> None:
    result = evaluate_phase(build_phase("network", build_steps((25.0, 20.0, 21.0, 26.0), LAB)))
    assert result.verdict is Verdict.PASS
    assert (result.bottleneck, result.limit) == ("cause unknown", "at least 45% of node throughput")
    assert "no tunnel was detected between these nodes" in join_finding_texts(result)
    assert "fabric not measured: both nodes share one kernel" in join_finding_texts(result)


def test_single_threaded_iperf3_suppresses_stream_finding() -> None:
    single = build_steps((13.0, 0.8, 0.8, 13.0), OFFLOADS_OFF)
    eight = build_steps((13.0, 0.8, 0.8, 13.0), OFFLOADS_OFF, first=4, streams=8, threads=1)
    text = join_finding_texts(evaluate_phase(build_phase("network", [*single, *eight])))
    assert "tcp_8: one thread sent all streams, so iperf3 may be the limit" in text
    assert "carry no more" not in text


def test_confidence_mentions_single_threaded_iperf3() -> None:
    """A tool-limited node rate makes the pods' share look better than it is."""
    eight = build_steps((12.2, 8.0, 8.0, 12.2), OFFLOADS_OFF, streams=8, threads=1)
    confidence = evaluate_phase(build_phase("network", eight)).confidence
    assert confidence == "2 pairs, iperf3 may be the limit, fabric not measured"


def test_configured_rate_limit_passes() -> None:
    traffic = NodeTraffic({}, {}, (QdiscStats("cali1", "tbf", 900, 3, 1e9),))
    node_facts = build_facts(NodeNetwork("", VIRTIO, CALICO, traffic), MachineIdentity("n1"), MachineIdentity("n2"))
    result = evaluate_phase(build_phase("network", build_steps((10.0, 0.95, 0.94, 10.0), node_facts)))
    assert (result.verdict, result.bottleneck) == (Verdict.PASS, "rate limit")


def test_invalid_step_invalidates_its_pair() -> None:
    steps = build_steps((13.0, 0.8, 0.8, 13.0), OFFLOADS_OFF)
    refused = LoadResult("n2", Verdict.UNKNOWN, {}, ("iperf3: unable to connect to server",))
    steps[1] = replace(steps[1], results=(steps[1].results[0], refused))
    result = evaluate_phase(build_phase("network", steps))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == (
        "step 1: n2: iperf3: unable to connect to server",
        "tcp_1: only 1 valid pairs of pod and host steps (minimum 2)",
    )
    assert get_measurement(result, "pod_tcp_1_received_bps").n == 1
    assert get_measurement(result, "pod_tcp_1_received_bps").expected == 2


def test_pairs_on_both_sides_of_limit_are_unknown() -> None:
    result = evaluate_phase(build_phase("network", build_steps((10.0, 3.0, 6.0, 10.0), OFFLOADS_OFF)))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("tcp_1: pods reach 0.30 to 0.60 of node throughput: too wide a range to decide",)


def test_six_pairs_have_an_interval() -> None:
    steps = build_steps((10.0, 9.0, 8.8, 10.1) * 3, LAB, paths=ABBA * 3)
    share = get_measurement(evaluate_phase(build_phase("network", steps)), "pod_of_host_tcp_1_ratio")
    assert (share.n, share.expected) == (6, 6)
    assert share.low is not None
    assert share.high is not None
    assert share.low < 0.88 < share.high


def test_one_path_alone_is_measured_and_not_compared() -> None:
    result = evaluate_phase(build_phase("network", build_steps((9.0, 9.1), LAB, paths=("pod", "pod"))))
    assert (result.verdict, result.measured) == (Verdict.PASS, "9.05 Gbit/s")
    assert (result.limit, result.bottleneck) == ("", "")


def test_small_datagrams_have_no_limit() -> None:
    result = evaluate_phase(build_phase("network", build_steps((1.0, 0.1, 0.1, 1.0), LAB, protocol="udp")))
    assert result.verdict is Verdict.PASS
    assert get_measurement(result, "pod_of_host_udp_1_ratio").value == pytest.approx(0.1)


@pytest.mark.parametrize("data", [{}, {"nodes": "x"}, {"nodes": [{"end": {}}, 3, {"machine": 1}]}])
def test_i4_malformed_facts_leave_cause_unknown(data: dict[str, object]) -> None:
    broken = (StepFact(31.0, "network", data), StepFact(31.0, "other", {"nodes": []}))
    result = evaluate_phase(build_phase("network", build_steps((10.0, 1.0, 1.0, 10.0), broken)))
    assert (result.verdict, result.bottleneck) == (Verdict.FAIL, "cause unknown")
    assert "unknown: whether n1 and n2 are on one hypervisor" in join_finding_texts(result)


def test_i4_nothing_measured_is_unknown() -> None:
    steps = [replace(entry, held=None) for entry in build_steps((1.0, 1.0, 1.0, 1.0), LAB)]
    result = evaluate_phase(build_phase("network", steps))
    assert (result.verdict, result.measured) == (Verdict.UNKNOWN, "no valid measurement")


def test_capacity_is_the_best_pod_throughput_beside_that_of_the_nodes() -> None:
    capacity = evaluate_phase(build_phase("network", build_steps((25.0, 20.0, 21.0, 26.0), LAB))).capacity
    assert capacity is not None
    assert (capacity.carried, capacity.available, capacity.unit) == (20.5, 25.5, "Gbit/s")


def evaluate_with_probe(steps: Sequence[StepEvidence]) -> PhaseResult:
    return evaluate_phase(add_probe(build_phase("network", steps), lambda *_: 1.0))


@pytest.mark.parametrize(("pod_gbit", "verdict"), [(8.0, Verdict.PASS), (2.0, Verdict.UNKNOWN)])
def test_one_planned_pair_is_a_note_unless_it_is_below_the_limit(pod_gbit: float, verdict: Verdict) -> None:
    result = evaluate_with_probe(build_steps((10.0, pod_gbit), LAB, paths=("host", "pod")))
    assert result.verdict is verdict
    assert ("one pair of steps gives no range" in join_finding_texts(result)) is (verdict is Verdict.PASS)


def test_wide_range_is_a_note_if_another_variant_passed_clearly() -> None:
    clear, wide = build_steps((10, 8, 8, 10), LAB), build_steps((10, 4, 8, 10), LAB, first=4, streams=8)
    result = evaluate_with_probe([*clear, *wide])
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert "too wide a range to decide" in join_finding_texts(result)
    assert evaluate_with_probe(wide).verdict is Verdict.UNKNOWN
