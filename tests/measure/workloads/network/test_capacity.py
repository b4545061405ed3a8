"""The network's answer in a phase that writes an objective."""

from dataclasses import replace

import pytest

from stressor.base.common.request_results import ServerRequests
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base import written_objective
from tests.measure.workloads.network.test_analysis import ABBA, LAB, build_steps
from tests.support.phase_evidence import build_phase
from tests.support.probe_windows import add_probe
from tests.support.search_evidence import change_step


def build_pairs(*pod_gbits, slowdown=1.0):
    """The hosts reach 10 Gbit/s in every pair."""
    pods, paths = iter(pod_gbits), ABBA * (len(pod_gbits) // 2)
    steps = build_steps([next(pods) if path == "pod" else 10.0 for path in paths], LAB, paths=paths)
    return add_probe(replace(build_phase("network", steps), is_objective_written=True), lambda *_: slowdown)


HEALTHY = build_pairs(8.7, 8.7)


def test_answer_is_pod_throughput_with_its_share():
    result = evaluate_phase(HEALTHY)
    assert (result.verdict, result.measured) == (Verdict.PASS, "8.7 Gbit/s between pods, 87% of host throughput")
    assert (result.capacity.resource, result.capacity.carried) == ("Network", 8.7)


def test_one_disturbed_pair_is_a_doubt_only_with_an_objective():
    phase = build_pairs(8.0, 8.0, 3.0, 8.0, 8.0, 8.0)
    result = evaluate_phase(phase)
    assert (result.verdict, result.capacity.carried) == (Verdict.PASS, 8.0)
    assert "overlay-share-uncertain" in [finding.code for finding in result.findings]
    assert evaluate_phase(replace(phase, is_objective_written=False)).verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    ("phase", "verdict"),
    [
        (build_pairs(9.0, 9.0, 4.0, 4.0, 9.0, 9.0), Verdict.UNKNOWN),
        (build_pairs(4.6, 4.6, 0.5, 4.6, 4.6, 4.6), Verdict.UNKNOWN),
        (replace(HEALTHY, probe=()), Verdict.UNKNOWN),
        (replace(HEALTHY, probe=[replace(window, skipped=1) for window in HEALTHY.probe]), Verdict.UNKNOWN),
        (change_step(build_pairs(8.0, 8.0, 8.0, 8.0), 7, stopped=True), Verdict.UNKNOWN),
        (build_pairs(8.7, 8.7, slowdown=30.0), Verdict.FAIL),
        (replace(HEALTHY, objective=Objective(0.02, 0.99)), Verdict.FAIL),
    ],
)
def test_doubt_or_missed_objective_gives_no_number(phase, verdict):
    result = evaluate_phase(phase)
    assert (result.verdict, result.capacity.resource, result.capacity.carried) == (verdict, "Network", None)


def test_slow_overlay_fails():
    result = evaluate_phase(build_pairs(2.0, 2.0))
    assert (result.verdict, result.measured) == (Verdict.FAIL, "2 Gbit/s between pods, 20% of host throughput")


@pytest.mark.parametrize(
    ("missed", "last_sent", "verdict"), [(2, 73, Verdict.PASS), (3, 73, Verdict.FAIL), (0, 0, Verdict.UNKNOWN)]
)
def test_servers_that_share_the_probe_are_counted_together(monkeypatch, missed, last_sent, verdict):
    counts = (("a", 73, missed), ("b", 73, 0), ("c", last_sent, 0))
    servers = tuple(ServerRequests(name, sent, 0, slow, 0, None, None) for name, sent, slow in counts)
    summary = replace(written_objective.summarize_requests(HEALTHY), servers=servers)
    monkeypatch.setattr(written_objective, "summarize_requests", lambda _: summary)
    assert evaluate_phase(replace(HEALTHY, is_probe_shared=True)).verdict is verdict
