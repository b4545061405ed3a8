"""A lower answer of a capacity search is worse if the same load achieved less on the same nodes, and never a pass."""

from dataclasses import replace

import pytest

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity, Measurement
from stressor.base.common.search_results import SearchLimit, SearchSummary, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective
from stressor.measure.workloads.base.search_result import SEARCH_SOURCE
from stressor.track.history.model import RunConditions, SearchConditions, SearchMethod, StoredMeasurement
from stressor.track.history.search_answers import add_search_result
from tests.support.stored_runs import build_phase, build_run
from tests.track.history.test_search_answers import store_run
from tests.track.regression.nights import get_exit_code, judge_nights, list_exit_codes, list_worse, render_compared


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


def change_search(run, **changes):
    searches = {"api": replace(run.conditions.searches["api"], **changes)}
    return replace(run, conditions=replace(run.conditions, searches=searches))


def build_pod_starts(rate):
    return change_search(build_answer(rate, ceiling=3.0, unit="pods/s"), method=SearchMethod.FILL)


SATURATED = build_answer(210, 298, (235, 280))
FREE_CPU = build_answer(0.733, ceiling=1.0, unit="cores")
PAIRS = {
    "the same": (SATURATED, SATURATED, 0),
    "higher": (build_answer(120, 150), build_answer(210, 220), 0),
    "slightly lower": (build_answer(210, 220), build_answer(200, 215), 0),
    "its range includes the earlier answer": (SATURATED, build_answer(150, 238, (167, 215)), 6),
    "saturated loss": (SATURATED, build_answer(110, 190, (141, 168)), 8),
    "loss far below the bad level": (build_answer(200, 250), build_answer(110, 250), 8),
    "loss under a moved ceiling": (SATURATED, build_answer(110, 190, (141, 168), ceiling=1200.0), 8),
    "loss from the ceiling": (build_answer(2000), build_answer(1000, 1300, ceiling=1700.0), 8),
    "a lower ceiling": (build_answer(2000), build_answer(1000, ceiling=1000.0), 6),
    "API rate down by 70 %": (build_answer(796, 900), build_answer(238, 300), 8),
    "half of the free CPU": (FREE_CPU, build_answer(0.36, ceiling=1.0, unit="cores"), 8),
    "nearly the same free CPU": (FREE_CPU, build_answer(0.7, ceiling=1.0, unit="cores"), 0),
    "at least a third of the pod starts": (build_pod_starts(2.98), build_pod_starts(1.05), 8),
    "slower at the ceiling": (build_answer(2000), build_answer(2000, p50_s=0.12), 8),
    "somewhat slower at the ceiling": (build_answer(2000), build_answer(2000, p50_s=0.03), 6),
    "faster at the ceiling": (build_answer(2000, p50_s=0.06), build_answer(2000), 0),
}


@pytest.mark.parametrize(("before", "after", "exit_code"), PAIRS.values(), ids=PAIRS)
def test_exit_code_of_two_answers(before, after, exit_code):
    assert get_exit_code(before, after) == exit_code


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"objective": Objective(0.5, 0.99)}, "objective changed"),
        ({"judged": RequestType.READS}, "of reads"),
        ({"kind": "cpu"}, "generator changed"),
        ({"method": SearchMethod.BISECTION}, "search method changed"),
        ({"params": {"write_share": "0%"}}, "write_share"),
        ({"probe_rate_per_s": 1.0}, "probe's rate"),
        ({"nodes": ("a", "b")}, "number of loaded nodes"),
        ({"nodes": ("w2",)}, "it loaded w2 instead of w1"),
        ({"is_disturbed": True}, "stalls disturbed"),
        ({"ended_by": SearchLimit.GENERATOR}, "the load generator ended"),
        ({"ended_by": SearchLimit.NOT_MEASURED}, "could not measure"),
    ],
)
def test_lower_answer_of_an_unlike_search_cannot_be_told(change, words):
    runs = build_answer(400, 420), change_search(build_answer(200, 210), **change)
    assert get_exit_code(*runs) == 6
    assert words in render_compared(*runs)


@pytest.mark.slow
@pytest.mark.parametrize(("rate", "exit_code"), [(238, 8), (600, 8), (780, 0)])
def test_history_of_a_steady_api_rate_shows_a_loss(store, rate, exit_code):
    assert get_exit_code(*[build_answer(796, 900)] * 11, build_answer(rate, 1.1 * rate), store=store) == exit_code


def test_two_losses_that_each_overlap_add_up_to_a_regression():
    nights = [build_answer(200, 250)] * 12 + [build_answer(155, 200)] * 12 + [build_answer(118, 155)] * 3
    assert list_exit_codes(nights)[11:] == [0] + [6] * 12 + [8] * 3


@pytest.mark.slow
def test_planted_loss_of_capacity_is_shown_from_journals():
    runs = store_run("limited"), store_run("slower")
    assert "WORSE cpu/capacity_cores 4.65 cores -> 2.49 cores (-46%)" in render_compared(*runs)
    assert list_worse(judge_nights([runs[0]] * 3 + [runs[1]])[-1]) == ["cpu/capacity_cores"]


@pytest.mark.parametrize("kind", ["api", "api_distributed", "cpu", "memory"])
def test_slower_search_at_its_ceiling_is_worse_in_every_kind(kind):
    runs = build_answer(2000), build_answer(2000, p50_s=0.12)
    assert get_exit_code(*(replace(run, phases=(replace(run.phases[0], kind=kind),)) for run in runs)) == 8
