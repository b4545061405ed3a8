"""A failure of the traffic is reported by its cause."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import StepPart
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.base.soak_part import PartEvidence
from stressor.measure.workloads.service_traffic import analysis, spec
from tests.support.phase_evidence import build_phase, build_step

LINKS = {"a": {}, "b": {"pod_0_sent": 295}, "c": {"pod_0_sent": 295, "pod_1_sent": 295}}
CUT = {"pod_0_unreachable": 70, "service_unreachable": 70, "dns_failed": 900}


def build_evidence(nodes="abc", policies=(), **counts):
    results = {}
    for node in nodes:
        values = {"dns_sent": 3000, "service_sent": 295, **LINKS[node], **counts.get(node, {})}
        metrics = {f"{name}_count": value for name, value in values.items()}
        results[node] = LoadResult(node, Verdict.PASS, metrics | {spec.STARTED: values.get("started", 0)})
    fact = StepFact(at_s=0.0, topic=analysis.POLICIES_TOPIC, data={"names": list(policies)})
    step = replace(build_step(0, nodes), facts=(fact,))
    return PartEvidence(build_phase("soak", [step]), step, StepPart(spec.KIND, tuple(nodes), {}, 300.0), results)


def list_codes(evidence):
    return [finding.code for finding in analysis.evaluate_traffic(evidence).findings]


@pytest.mark.parametrize(
    ("counts", "codes"),
    [
        ({}, []),
        ({"dns_failed": 3, "dns_sent": 300, "service_failed": 3, "pod_0_failed": 3}, []),
        ({"dns_failed": 4, "dns_sent": 300}, ["dns-lookups-failed"]),
        ({"dns_failed": 8}, []),
        ({"dns_failed": 9}, ["dns-lookups-failed"]),
        ({"dns_failed": 200, "dns_sent": 288_000}, []),
        ({"dns_slow": 46}, []),
        ({"dns_slow": 47}, ["dns-lookups-slow"]),
        ({"service_failed": 70, "dns_failed": 900}, ["service-unreachable"]),
        ({"pod_0_failed": 70}, ["pod-network-large-packets-lost"]),
        ({"pod_0_failed": 70, "dns_failed": 900}, ["dns-lookups-failed", "pod-network-large-packets-lost"]),
        (CUT, ["pod-network-unreachable"]),
        ({"pod_0_unreachable": 70, "service_unreachable": 70, "started": 299}, []),
    ],
)
def test_cause_is_reported(counts, codes):
    assert list_codes(build_evidence(b=counts)) == codes


def test_finding_names_its_nodes():
    (finding,) = analysis.evaluate_traffic(build_evidence(c={"pod_1_unreachable": 70})).findings
    assert (finding.severity, "c to b" in finding.text) == (Verdict.FAIL, True)


def test_policy_makes_blocked_traffic_a_doubt_but_does_not_explain_lost_large_packets():
    (finding,) = analysis.evaluate_traffic(build_evidence(policies=["deny"], b=CUT)).findings
    assert (finding.code, finding.severity) == ("pod-network-policy", Verdict.UNKNOWN)
    assert list_codes(build_evidence(policies=["deny"], b={"pod_0_failed": 70})) == ["pod-network-large-packets-lost"]
    assert list_codes(build_evidence(policies=["deny"])) == []


STARVED = {"dns_sent": 2000, "dns_starved": 969}


@pytest.mark.parametrize(
    ("options", "codes"),
    [
        ({"b": {**STARVED, "service_failed": 5}}, []),
        ({"a": STARVED, "b": {"pod_0_unreachable": 5}}, []),
        ({"b": {**STARVED, "service_failed": 200}}, ["service-unreachable"]),
        ({"b": {"dns_sent": 2850, "dns_starved": 150, "service_failed": 5}}, ["service-unreachable"]),
    ],
    ids=["client", "server", "more than the lack of CPU explains", "a node that has a result"],
)
def test_timeouts_on_a_node_without_free_cpu_are_not_the_networks(options, codes):
    evidence = build_evidence(**options)
    assert list_codes(evidence) == codes
    assert codes or analysis.measure_need(evidence).delivered < 3


def test_killed_server_is_no_fault_of_the_network():
    evidence = build_evidence(b={"pod_0_unreachable": 70, "service_unreachable": 70})
    evidence = replace(evidence, results={**evidence.results, "a": LoadResult("a", Verdict.UNKNOWN)})
    assert (list_codes(evidence), analysis.measure_need(evidence).delivered) == ([], 0)


@pytest.mark.parametrize(
    ("options", "delivered"),
    [
        ({}, 3),
        ({"nodes": "a"}, 1),
        ({"b": CUT}, 3),
        ({"b": {"dns_sent": 1000, "dns_starved": 2000}}, 2),
        ({"c": {"pod_0_sent": 0, "pod_1_sent": 0}}, 2),
    ],
)
def test_only_nodes_with_all_checks_are_delivered(options, delivered):
    assert analysis.measure_need(build_evidence(**options)).delivered == delivered


def test_stopped_traffic_delivers_an_unknown_amount():
    evidence = replace(build_evidence(), results=dict.fromkeys("abc"))
    assert (list_codes(evidence), analysis.measure_need(evidence).delivered) == ([], None)
