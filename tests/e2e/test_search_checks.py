"""The checks of the capacity experiments tell a fault from a healthy control. No cluster is needed."""

from dataclasses import replace

import pytest

from stressor.common.search_results import SearchTrial, TrialOutcome, TrialPurpose
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.model import HostState, ProbeVerb, ProbeWindow, Sample
from stressor.stats.latency import count_by_bucket
from tests.e2e.early_ends import EarlyEnd, measure_early_ends
from tests.e2e.paced_kubectl import PodTimes, count_job_pods
from tests.e2e.vegeta_alone import Result, Vegeta, summarize_probe
from tests.support import journals

STEP = replace(journals.STEP, nodes=("node1", "node2"), hold_s=120.0)
PLAN = replace(journals.PLAN, steps=(STEP,), probe_rate_per_s=10.0, probe_write_phases=(STEP.phase,))
ENDED_AT_20 = [
    journals.build_effect_item(20.0, fx.EndStep(STEP.index, STEP.nodes, "a reason")),
    journals.build_proof_item(20.5, "node1", HostState.STOPPED),
    journals.build_proof_item(20.6, "node2", HostState.SURVIVORS),
    journals.build_proof_item(21.0, "node2", HostState.STOPPED),
    journals.build_proof_item(25.0, "node1", HostState.STOPPED),
]


def build_seconds(latencies_s):
    """Return six writes a second from 10 s on, each second with one latency."""
    items = []
    for from_s, latency_s in enumerate(latencies_s, 10):
        window = ProbeWindow("cp", ProbeVerb.WRITE, from_s, from_s + 1, tuple(count_by_bucket([latency_s] * 6)))
        items.append(journals.build_event_item(ev.ProbeMeasured(from_s + 2.0, (window,))))
    return items


def measure(items, margin_signal=""):
    start = [
        (0.0, "note.Plan", PLAN),
        journals.build_effect_item(5.0, fx.StartLoad(STEP, 5.0)),
        journals.build_event_item(ev.LoadSeen(10.0, "node1", 1, ())),
    ]
    trial = SearchTrial(TrialPurpose.RISE, 1, 50.0, TrialOutcome.MISSED, to_s=20.0, step=STEP.index)
    return measure_early_ends(journals.build_journal([*start, *items]), [replace(trial, margin_signal=margin_signal)])


@pytest.mark.parametrize(
    ("evidence", "bad_s"),
    [
        (build_seconds([0.1, 0.1, 1.5, 0.1]), 13.0),
        (build_seconds([0.7, 0.7, 0.7, 0.1, 0.7, 0.7, 0.7, 0.7]), 18.0),
        ([journals.build_event_item(ev.LoadMissed(19.0, STEP.index, "late"))], 19.0),
        ([journals.build_event_item(ev.SampleTaken(19.9, Sample(19.5, "margin", "cp", 1.0)))], 19.5),
    ],
)
def test_early_end_is_timed_from_the_evidence_to_the_last_nodes_proof(evidence, bad_s):
    assert measure([*evidence, *ENDED_AT_20], "margin") == [EarlyEnd(STEP.index, 20 - bad_s, 21 - bad_s, 25 - bad_s)]


def test_bad_level_that_was_never_ended_counts_until_the_end_of_its_hold():
    assert measure(build_seconds([1.5])) == [EarlyEnd(STEP.index, None, 9.0, None)]
    assert measure(build_seconds([0.1])) == []


def test_vegeta_has_the_share_of_writes_and_never_repeats_a_value(tmp_path):
    vegeta = Vegeta(tmp_path, "n", "token", ["https://a", "https://b"])
    load, probe = vegeta.list_load_targets(["https://a"], 0.3, 1000, 7), vegeta.list_probe_targets(10, 10)
    assert len({target["body"] for target in load if target["method"] == "PATCH"}) == 300
    assert sum(target["url"].endswith("/resourcequotas") for target in load) == 350
    assert (len(probe), sum(target["method"] == "PATCH" for target in probe)) == (200, 120)


def test_probe_of_vegeta_is_judged_by_its_worst_server():
    healthy = [Result("a", True, second, 0.1, False) for second in range(10)]
    latencies_s = [0.6, 0.6, 0.1, 0.6, 0.6, 1.2, 0.1, 0.1, 0.1, 0.1]
    slow = [Result("b", True, second, latency_s, False) for second, latency_s in enumerate(latencies_s)]
    assert summarize_probe(healthy) == {"probe_miss_ratio": 0, "slow_seconds": 0}
    assert summarize_probe([*healthy, *slow]) == {"probe_miss_ratio": 0.1, "slow_seconds": 3}


def test_late_unstarted_and_missing_pods_are_misses():
    created_s = {"job-0-good": 1.0, "job-0-late": 1.0, "job-0-stuck": 1.0}
    times = PodTimes({"job-0": (0.0, 4)}, created_s, {"job-0-good": 3.0})
    assert times.count_misses(4.0) == 0
    times.started_s["job-0-late"] = 6.5
    assert times.count_misses(7.0) == 3
    assert sum(count_job_pods(number, 2, 1.25) for number in range(80)) == 100
