"""The checks of the capacity experiments tell a fault from a healthy control. No cluster is needed."""

import json
from dataclasses import replace

import pytest

from scripts.pages import results
from stressor.base.common.search_results import SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.outcomes import HostState
from stressor.base.model.signals import ProbeVerb, ProbeWindow, Sample
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from tests.e2e.attempts import record_attempt
from tests.e2e.early_ends import EarlyEnd, measure_early_ends
from tests.e2e.vegeta_alone import RATE_STEP, Result, Vegeta, find_highest_rate, summarize_probe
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


def measure(items, margin_signal="", plan=PLAN, purpose=TrialPurpose.RISE):
    start = [
        (0.0, "note.Plan", plan),
        journals.build_effect_item(5.0, fx.StartLoad(STEP, 5.0)),
        journals.build_event_item(ev.LoadSeen(10.0, "node1", 1, ())),
    ]
    trial = SearchTrial(purpose, 1, 50.0, TrialOutcome.MISSED, to_s=20.0, step=STEP.index)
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


def test_pod_that_starts_after_the_proof_counts_for_the_stop_time():
    (end,) = measure(ENDED_AT_20)
    assert (end.took_s, end.gone_s) == (1.0, 5.0)


def test_misses_of_all_servers_count_together():
    slow = tuple(count_by_bucket([1.5]))
    windows = tuple(ProbeWindow(server, ProbeVerb.WRITE, 11, 12, slow) for server in "abc")
    items = [journals.build_event_item(ev.ProbeMeasured(14.0, windows))]
    assert measure(items, purpose=TrialPurpose.CONFIRM) == [EarlyEnd(STEP.index, None, 8.0, None)]


@pytest.mark.parametrize("start_per_s", [150, 300])
def test_highest_rate_of_vegeta_is_found_from_either_side(start_per_s):
    assert 200 / RATE_STEP < find_highest_rate(lambda rate_per_s: rate_per_s <= 200, start_per_s) <= 200


def test_failed_attempt_is_appended_to_the_earlier_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(results, "FOLDER", tmp_path)

    def record(measurements):
        (tmp_path / "name.json").write_text(json.dumps({"figures": measurements}))

    with record_attempt(record, "name", "first") as attempt:
        attempt["exit_code"] = 0
    with pytest.raises(TimeoutError), record_attempt(record, "name", "second"):
        raise TimeoutError
    attempts = results.load_result("name")["figures"]["attempts"]
    assert [(attempt["commit"], attempt.get("exit_code")) for attempt in attempts] == [("first", 0), ("second", None)]
