"""Whether the required pods fit, against a search of every placement."""

import random
import time
from collections import Counter
from dataclasses import replace
from functools import cache

import pytest

from stressor.access.kube.capacity import FreeResources
from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.common.search_results import SearchLimit, SearchSummary, StartTimes
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.model import ClusterFacts, ClusterNodeFacts, PodGroup, PodRequirement
from stressor.measure.report.results.assessment import fit
from stressor.measure.report.results.assessment.fit import evaluate_fit
from stressor.measure.report.results.assessment.model import Status

GIB = 2**30


def build_node(name, cpu=4.0, memory=8.0, pods=110, movable=(), size=(4.0, 8)):
    free = FreeResources(cpu, memory * GIB, pods)
    return ClusterNodeFacts(name, False, True, size[0], size[1] * GIB, 110, free, {}, movable=movable)


def build_facts(*nodes):
    return ClusterFacts("uid", "kubeadm", (), (), nodes, ())


def build_workers(count, **changes):
    return build_facts(*(build_node(f"w{number}", **changes) for number in range(1, count + 1)))


def need(count, cpu=250, memory=0.0, lost=False):
    return PodRequirement(count, cpu, int(memory * GIB), lost)


def build_held(carried, exceeded=None, ended_by=SearchLimit.OBJECTIVE):
    search = SearchSummary(ended_by, RequestType.WRITES, (), node="w1")
    capacity = Capacity("Pods held", "pods", "", carried, exceeded, search=search)
    return PhaseResult("pods-held", "pods_held", Verdict.PASS, "", capacity=capacity)


def build_starts(pods, *codes):
    times = StartTimes(pods, pods, 5.0, 1.0, 2.0)
    search = SearchSummary(SearchLimit.GENERATOR, RequestType.WRITES, (), pod_starts=pods, start_times=times, node="w1")
    findings = tuple(Finding(Verdict.PASS, "", code=code) for code in codes)
    capacity = Capacity("Pod starts", "pods/s", "", 2.0, None, search=search)
    return PhaseResult("pod-starts", "pod_rate", Verdict.PASS, "", findings=findings, capacity=capacity)


def test_shortage_counts_only_the_remaining_worker_and_says_what_to_add():
    answer = evaluate_fit([need(12, lost=True)], build_workers(2, cpu=2.0), ())
    assert (answer.status, answer.found) == (Status.NOT_MET, "8 pods (computed)")
    assert "8 on w2" in answer.evidence
    assert "8 on w1" not in answer.evidence
    assert answer.remedy.startswith("add one more worker of this size (4 CPU, 8 GiB)")
    assert evaluate_fit([need(12, lost=True)], build_workers(3, cpu=2.0), ()).status is Status.MET


def test_pod_that_is_larger_than_every_worker_needs_larger_workers():
    assert "larger workers" in evaluate_fit([need(1, cpu=5000)], build_workers(3), ()).remedy


def test_entries_that_fit_alone_must_fit_together():
    facts = build_workers(2)
    assert evaluate_fit([need(20), need(12)], facts, ()).status is Status.MET
    assert evaluate_fit([need(20), need(13)], facts, ()).status is Status.NOT_MET


def test_entry_without_the_flag_must_fit_after_the_loss_too():
    assert evaluate_fit([need(8, lost=True), need(9)], build_workers(2), ()).status is Status.NOT_MET


def test_pods_that_need_cpu_share_workers_with_those_that_need_memory():
    entries = [need(30, cpu=900, memory=0.1), need(30, cpu=100, memory=2.4)]
    assert evaluate_fit(entries, build_workers(10), ()).status is Status.MET


@pytest.mark.parametrize(
    ("movable", "count", "status"),
    [
        ((), 8, Status.MET),
        ((PodGroup(3, 1.0, GIB),), 1, Status.NOT_MET),
        (None, 8, Status.NOT_MEASURED),
        (None, 9, Status.NOT_MET),
    ],
)
def test_lost_workers_pods_need_space(movable, count, status):
    assert evaluate_fit([need(count, lost=True)], build_workers(3, cpu=1.0, movable=movable), ()).status is status


def test_unknown_movable_pods_decide_nothing_where_all_requests_can_move():
    facts = build_workers(3, cpu=3.0, pods=105, movable=None)
    assert evaluate_fit([need(20, lost=True)], facts, ()).status is Status.MET


def test_unknown_nodes_are_not_zero():
    facts = build_facts(build_node("w1"), replace(build_node("w2"), free=FreeResources(None, None, None)))
    assert [evaluate_fit([need(count)], facts, ()).status for count in (16, 17)] == [Status.MET, Status.NOT_MEASURED]
    assert evaluate_fit([need(1)], None, ()).status is Status.NOT_MEASURED


FIXED_FILL = PhaseResult(
    "fill",
    "pod_rate",
    Verdict.PASS,
    "",
    measurements=(Measurement("pods_ready_count", 17, ""),),
    findings=(Finding(Verdict.PASS, "", code="pod-addresses-exhausted"),),
)


@pytest.mark.parametrize(
    ("phases", "status"),
    [
        ([], Status.MET),
        ([build_held(17, 18)], Status.NOT_MET),
        ([build_held(17, 44)], Status.NOT_MEASURED),
        ([build_held(17, ended_by=SearchLimit.GENERATOR)], Status.NOT_MEASURED),
        ([build_held(17, ended_by=SearchLimit.CEILING)], Status.MET),
        ([build_starts(17)], Status.MET),
        ([build_starts(17, "pod-addresses-exhausted")], Status.NOT_MET),
        ([build_starts(17, "fill-limited")], Status.NOT_MEASURED),
        ([FIXED_FILL], Status.NOT_MET),
        ([build_held(88, ended_by=SearchLimit.CEILING), build_starts(17, "pod-addresses-exhausted")], Status.MET),
        ([build_starts(17, "pod-addresses-exhausted"), build_held(88, ended_by=SearchLimit.CEILING)], Status.NOT_MET),
    ],
)
def test_limit_of_a_fill_caps_every_worker(phases, status):
    assert evaluate_fit([need(52, cpu=10)], build_workers(3), phases).status is status
    assert evaluate_fit([need(51, cpu=10)], build_workers(3), phases).status is Status.MET


@cache
def can_place(nodes, pods):
    if not pods:
        return True
    cpu, memory = pods[0]
    for index, node in enumerate(nodes):
        rest = (node[0] - cpu, node[1] - memory, node[2] - 1)
        if min(rest) >= 0 and can_place(tuple(sorted((*nodes[:index], rest, *nodes[index + 1 :]))), pods[1:]):
            return True
    return False


def fits_in_truth(entries, nodes):
    pods = [(entry.cpu_millicores / 1000, entry.memory_bytes) for entry in entries for _ in range(entry.count)]
    for lost in nodes if any(entry.with_one_worker_lost for entry in entries) else [None]:
        groups = lost.movable if lost else ()
        moved = [(group.cpu_cores, group.memory_bytes) for group in groups for _ in range(group.count)]
        free = [(node.free.cpu_cores, node.free.memory_bytes, node.free.pods) for node in nodes if node is not lost]
        if not can_place(tuple(sorted(free)), tuple(sorted(pods + moved, reverse=True))):
            return False
    return True


def draw_cluster(rng):
    nodes = []
    for number in range(rng.randint(1, 5)):
        movable = tuple(
            PodGroup(rng.randint(1, 2), rng.randint(0, 3), rng.randint(0, 3) * GIB) for _ in range(rng.randint(0, 2))
        )
        free = rng.randint(0, 12), rng.randint(0, 12), rng.randint(0, 7)
        nodes.append(build_node(f"w{number}", *free, movable=movable, size=(24.0, 24)))
    entries = [
        need(rng.randint(1, 3), 1000 * rng.randint(1, 4), rng.randint(0, 4), rng.random() < 0.4)
        for _ in range(rng.randint(1, 3))
    ]
    return entries, nodes


@pytest.mark.parametrize("variant", ["small", "large", "movable unknown"])
def test_no_answer_contradicts_a_search_of_every_placement(monkeypatch, variant):
    if variant == "large":
        monkeypatch.setattr(fit, "_MAX_EXACT_WORK", 0)
    rng, statuses = random.Random(1), Counter()
    for _ in range(500):
        entries, nodes = draw_cluster(rng)
        recorded = [replace(node, movable=None) for node in nodes] if variant == "movable unknown" else nodes
        status = evaluate_fit(entries, build_facts(*recorded), ()).status
        statuses[status] += 1
        assert status is not (Status.NOT_MET if fits_in_truth(entries, nodes) else Status.MET), (entries, nodes)
    assert min(statuses[Status.MET], statuses[Status.NOT_MET]) > 50
    assert variant != "small" or statuses[Status.NOT_MEASURED] < 25, statuses


@pytest.mark.slow
@pytest.mark.parametrize(
    ("entry_count", "pods", "status"),
    [(20, 1_000_000, Status.MET), (20, 2_000_000, Status.NOT_MET), (1, 1_000_000, Status.MET)],
)
def test_5000_workers_are_evaluated_quickly(entry_count, pods, status):
    rng, nodes = random.Random(1), []
    for number in range(5000):
        movable = tuple(PodGroup(rng.randint(1, 4), rng.randint(1, 99) / 100, rng.randint(1, GIB)) for _ in range(5))
        free = rng.randint(40_000, 60_000) / 1000, rng.uniform(100, 200), rng.randint(230, 250)
        nodes.append(replace(build_node(f"w{number}", *free, movable=movable, size=(64.0, 256)), pod_limit=280))
    entries = [need(pods // entry_count, 50 + 10 * index, 0.6 - index / 50, lost=True) for index in range(entry_count)]
    started_s = time.process_time()
    answer = evaluate_fit(entries, build_facts(*nodes), ())
    print(answer, time.process_time() - started_s)
    assert answer.status is status
    assert time.process_time() - started_s < 2.0
