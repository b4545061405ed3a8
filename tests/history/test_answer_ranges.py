"""The range of a search's answer, in `compare` and in nightly regression detection."""

from dataclasses import replace

import pytest

from stressor.common.request_results import RequestType
from stressor.common.results import Capacity, Measurement
from stressor.common.search_results import SearchLimit, SearchSummary, SearchTrial, TrialOutcome, TrialPurpose
from stressor.history.compare import DifferenceStatus, compare_runs
from stressor.history.model import RunConditions, SearchConditions, StoredMeasurement
from stressor.history.search_answers import add_search_result
from stressor.history.store import open_store
from stressor.history.verdict import evaluate_comparison
from stressor.model import DEFAULT_OBJECTIVE
from stressor.regression.detect import evaluate_regressions
from stressor.regression.model import evaluate_history
from stressor.regression.sources import read_suite_history
from stressor.stats.changepoint import DetectionRules
from stressor.workloads.base import api_rate
from stressor.workloads.base.search_result import SEARCH_SOURCE
from tests.support.stored_runs import build_phase, build_run


def build_answer(held, exceeded=None, reached=None, *, ceiling=2000.0, unit="requests/s", node="w1", **trial_fields):
    """Return a stored run. An API search with `reached` saturated. Without `exceeded`, it ended at its ceiling."""
    ended_by = SearchLimit.SATURATED if reached and unit == "requests/s" else SearchLimit.OBJECTIVE
    if exceeded is None:
        ended_by = SearchLimit.CEILING
    trial = SearchTrial(TrialPurpose.CONFIRM, 0, held, TrialOutcome.GOOD, total_sent=660, p50_s=0.02, p99_s=0.1)
    trial = replace(trial, **trial_fields)
    before, after = reached or (None, None)
    writes = RequestType.WRITES
    summary = SearchSummary(ended_by, writes, (trial,), p99_s=trial.p99_s, reached_before=before, reached_after=after)
    search = SearchConditions("api", {}, (node,), unit, ceiling, DEFAULT_OBJECTIVE, writes, ended_by, False)
    search = add_search_result(search, Capacity("API rate", unit, "", held, exceeded), summary)
    answer = Measurement("capacity_per_s", held, SEARCH_SOURCE, low=held, high=exceeded)
    run = build_run(0, build_phase(StoredMeasurement(answer, SEARCH_SOURCE), name="api"))
    return replace(run, conditions=RunConditions(10.0, "load:1", {}, {"api": "a"}, {"api": search}))


def read_nights(tmp_path, answers):
    with open_store(str(tmp_path / "history.db")) as store:
        for day, answer in enumerate(answers):
            run = replace(build_run(day, *answer.phases), conditions=answer.conditions)
            store.save_run(run)
        return read_suite_history(store, run, DetectionRules())


SATURATED = build_answer(210, 298, (235, 280))
PAIRS = {
    "throughput overlaps": (SATURATED, build_answer(150, 238, (167, 215)), False),
    "only the offered level overlaps": (SATURATED, build_answer(155, 238, (172, None)), True),
    "limit fell after the hold": (build_answer(210, 298, (235, 160)), build_answer(150, 190, (167, 170)), False),
    "saturated loss of 40%": (SATURATED, build_answer(126, 190, (141, 168)), True),
    "next level down": (build_answer(200, 250), build_answer(155, 200), False),
    "loss of 40% far below the bad level": (build_answer(200, 250), build_answer(120, 250), True),
    "loss under a moved ceiling": (SATURATED, build_answer(126, 190, (141, 168), ceiling=1200.0), True),
    "loss from the ceiling": (build_answer(2000), build_answer(1200, 1500, ceiling=1700.0), True),
    "halved pod starts, with bursts that reach the old answer": (
        build_answer(0.6, 0.85, (1.22, None), unit="pods/s"),
        build_answer(0.3, 0.42, (0.62, None), unit="pods/s"),
        True,
    ),
    "full node": (build_answer(0.9, ceiling=1.0, unit="cores"), build_answer(0.5, ceiling=1.0, unit="cores"), False),
}


@pytest.mark.parametrize(("before", "after", "is_change"), PAIRS.values(), ids=PAIRS)
def test_compare_and_nightly_count_only_separate_ranges(tmp_path, before, after, is_change):
    for pair in ((before, after), (after, before)):
        (difference,) = compare_runs(*pair)
        assert difference.status is (DifferenceStatus.PROVEN if is_change else DifferenceStatus.NONE)
    history = read_nights(tmp_path, [before] * 12 + [after] * 2).history
    status = evaluate_regressions(history, ())
    assert bool(status.updates) is is_change
    for evaluations in (status.evaluations, evaluate_history(history)):
        assert bool(evaluations["api/capacity_per_s"].changes) is is_change


def test_two_losses_that_each_overlap_add_up_to_a_regression(tmp_path):
    nights = [build_answer(200, 250)] * 12 + [build_answer(155, 200)] * 12 + [build_answer(118, 155)] * 3
    (evaluation,) = evaluate_history(read_nights(tmp_path, nights).history).values()
    assert [(change.first_after, change.regression) for change in evaluation.changes] == [(24, True)]


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        (build_answer(210, 220, total_sent=None), build_answer(120, 150), "search method changed"),
        (build_answer(2000), build_answer(1200, ceiling=1200.0), "ceiling changed"),
        (build_answer(4, 5, unit="cores"), build_answer(2, 3, unit="cores", ceiling=8.0, node="w2"), "ceiling changed"),
    ],
)
def test_search_that_measured_differently_starts_a_new_series(tmp_path, before, after, reason):
    (difference,) = compare_runs(before, after)
    assert difference.status is DifferenceStatus.UNKNOWN
    assert reason in difference.note
    assert reason in read_nights(tmp_path, [before] * 12 + [after]).new_series["api"]


@pytest.mark.parametrize(
    ("before_s", "after_s", "text"),
    [
        (0.02, 0.06, "writes are slower: median 20 ms -> 60 ms, p99 100 ms -> 400 ms"),
        (0.06, 0.02, "writes are faster"),
        (0.02, 0.028, "no change in latency is shown"),
        (0.002, 0.005, "no change in latency is shown"),
    ],
)
def test_answers_at_the_ceiling_compare_their_median_latency(before_s, after_s, text):
    (difference,) = compare_runs(build_answer(2000, p50_s=before_s), build_answer(2000, p50_s=after_s, p99_s=0.4))
    assert text in difference.note


def name_as_api_rate(run):
    (stored,) = run.phases[0].measurements
    stored = replace(stored, measurement=replace(stored.measurement, name=api_rate.MEASUREMENT))
    return replace(run, phases=(replace(run.phases[0], measurements=(stored,)),))


@pytest.mark.parametrize(
    ("rate", "status"), [(350, DifferenceStatus.NONE), (112, DifferenceStatus.UNPROVEN), (90, DifferenceStatus.PROVEN)]
)
def test_loss_of_api_rate_within_the_labs_spread_is_neither_worse_nor_the_same(rate, status):
    runs = [name_as_api_rate(build_answer(held, 1.1 * held)) for held in (389, rate)]
    (difference,) = compare_runs(*runs)
    assert (difference.status, difference.is_worse) == (status, status is DifferenceStatus.PROVEN)


def build_pod_starts(rate, params):
    run = build_answer(rate, rate, unit="pods/s", ceiling=3.0)
    search = replace(run.conditions.searches["api"], params=params)
    trial = SearchTrial(TrialPurpose.CONFIRM, 0, 3.0, TrialOutcome.GOOD, total_sent=330)
    summary = SearchSummary(SearchLimit.SATURATED, RequestType.WRITES, (trial,))
    search = add_search_result(search, Capacity("Pod starts", "pods/s", "", rate, rate), summary)
    answer = Measurement("capacity_pod_starts_per_s", rate, SEARCH_SOURCE, low=rate, high=rate)
    phase = build_phase(StoredMeasurement(answer, SEARCH_SOURCE), name="api")
    return replace(build_run(0, phase), conditions=replace(run.conditions, searches={"api": search}))


@pytest.mark.parametrize(
    ("params", "rate", "is_worse", "note"),
    [
        ({"self_paced": "True"}, 1.2, False, "only a change of over 28% counts"),
        ({"self_paced": "True"}, 1.0, True, "33% lower"),
        ({}, 0.6, False, "search method changed from fill to saturation"),
    ],
)
def test_pod_start_rate_has_its_own_floor_and_series(params, rate, is_worse, note):
    (difference,) = compare_runs(build_pod_starts(1.5, {"self_paced": "True"}), build_pod_starts(rate, params))
    assert (difference.is_worse, note in difference.note) == (is_worse, True)


def test_answers_at_different_loads_show_ranges_and_no_latency():
    (difference,) = compare_runs(build_answer(2000), SATURATED)
    assert "-> 210 requests/s (range 210 to 280)" in difference.note
    assert "median" not in difference.note


@pytest.mark.parametrize(
    ("before", "after", "exit_code"),
    [
        (build_answer(210, 220), build_answer(120, 150), 8),
        (build_answer(120, 150), build_answer(210, 220), 0),
        (build_answer(210, 220), build_answer(200, 215), 0),
        (build_answer(210, 220), build_answer(120, 150, node="w2"), 6),
        (build_answer(2000), build_answer(2000, p50_s=0.06), 8),
        (build_answer(2000), build_answer(1200, ceiling=1200.0), 6),
    ],
)
def test_fail_if_worse_follows_the_rules_for_capacity(before, after, exit_code):
    assert evaluate_comparison(before, after).get_exit_code(fail_if_worse=True) == exit_code
