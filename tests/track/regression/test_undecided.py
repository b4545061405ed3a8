"""A regression that no later run can judge is undecided in every output, and never reads as resolved."""

from dataclasses import replace

import pytest

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Measurement
from stressor.base.common.search_results import SearchLimit
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.measure.workloads.base.search_result import SEARCH_SOURCE
from stressor.track.exporter.metrics import build_finished_run_metrics
from stressor.track.history.model import RunConditions, SearchConditions, StoredMeasurement
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.metric_view import build_metric_view, verdict_to_dict
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.stored import judge_history
from stressor.track.regression.trends_page import render_trends_page
from tests.support.stored_runs import build_measurement, build_phase, build_run
from tests.track.regression.nights import judge_nights, list_exit_codes, list_updates, render_last_night, save_runs

BOTH, ONE, OTHERS = ("w1", "w2"), ("w1",), ("w3", "w4")
METRIC, GOOD, BAD = "disk/sync_iops", 100.0, 50.0
ACKS = [Ack(METRIC, "r12", "w2 is retired", 2e9)]
GIVEN_UP = Ack("disk", "r14", "the disks are gone", 2e9)
STEADY = build_phase(build_measurement("fsync_p99_s", 1.0), name="steady")
SEARCH = SearchConditions("disk", {}, BOTH, "IOPS", 1000.0, DEFAULT_OBJECTIVE, RequestType.WRITES, None, False)
CONDITIONS = RunConditions(0.0, "load:1", {"fio": "3.33"}, {"disk": "a"}, nodes={"disk": BOTH})


def measure(value, nodes=BOTH, name="sync_iops", **conditions):
    """Return a night. Its phase `steady` never varies."""
    run = build_run(0, build_phase(build_measurement(name, value)), STEADY)
    return replace(run, conditions=replace(CONDITIONS, nodes={"disk": nodes}, **conditions))


def search(value, **changes):
    conditions = replace(SEARCH, **changes)
    disk = build_phase(StoredMeasurement(Measurement("sync_iops", value, SEARCH_SOURCE), SEARCH_SOURCE))
    return replace(measure(value, conditions.nodes, searches={"disk": conditions}), phases=(disk, STEADY))


WITHOUT_PHASE = replace(measure(GOOD), phases=(STEADY,))
REGRESSED = [measure(GOOD)] * 12 + [measure(BAD)] * 2
SERIES_ENDS = pytest.mark.parametrize(
    ("build_night", "later_night", "reason"),
    [
        (measure, WITHOUT_PHASE, "the run left out the phase disk"),
        (measure, measure(1.0, name="fsync_p99_s"), f"the run did not measure {METRIC}"),
        (measure, measure(GOOD, tools={"fio": "3.39"}), "fio 3.33 was replaced by fio 3.39"),
        (search, search(GOOD, nodes=ONE), "the number of loaded nodes changed from 2 to 1"),
    ],
)


def list_exported_states(verdict):
    """Return the values of the label `standing` for which METRIC's `stressor_regression` is 1."""
    families = build_finished_run_metrics(verdict.runs[-1], None, False, verdict)
    (family,) = [family for family in families.collect() if family.name == "stressor_regression"]
    return [item.labels["standing"] for item in family.samples if item.value and item.labels["metric"] == METRIC]


@SERIES_ENDS
def test_i12_open_regression_is_undecided_and_alerts_when_its_series_ends(build_night, later_night, reason):
    nights = [build_night(GOOD)] * 12 + [build_night(BAD)] * 2 + [later_night] * 12
    assert list_exit_codes(nights)[14:] == [6] * 12
    assert list_updates(nights) == [(12, "suspect"), (13, "confirmed"), (14, "undecided")]
    assert f"undecided, because {reason}" in render_last_night(nights)
    assert list_exported_states(judge_nights(nights)[-1]) == ["confirmed", "undecided"]


@SERIES_ENDS
def test_i11_only_a_new_series_or_an_ack_ends_a_healthy_one(build_night, later_night, reason):
    nights = [build_night(GOOD)] * 14 + [later_night] * 9
    is_missing = reason.startswith("the run")
    assert (list_exit_codes(nights)[15:], list_updates(nights)) == ([6 * is_missing] * 8, [])
    assert ("MISSING disk, in part or whole, since run r14" in render_last_night(nights)) is is_missing
    assert list_exit_codes(nights, [GIVEN_UP])[15:] == [0] * 8
    for other in (replace(GIVEN_UP, run="r13"), replace(GIVEN_UP, until_s=1.0), replace(GIVEN_UP, metric="steady")):
        assert list_exit_codes(nights, [other])[-1] == 6 * is_missing


@SERIES_ENDS
def test_ack_accepts_the_regression_of_an_ended_series(build_night, later_night, reason):
    acks = [*ACKS, GIVEN_UP]
    verdict = judge_nights([build_night(GOOD)] * 12 + [build_night(BAD)] * 2 + [later_night] * 2, acks)[-1]
    assert (verdict.verdict, verdict.unmatched_acks, list_exported_states(verdict)) == ("pass", [], ["accepted"])


def test_i12_ack_does_not_pass_the_first_night_of_a_new_series():
    assert list_exit_codes([*REGRESSED, measure(GOOD, probe_rate_per_s=10.0)], ACKS)[-2:] == [0, 6]


@pytest.mark.parametrize(("value", "exit_code"), [(GOOD, 0), (BAD, 8)])
def test_phase_that_returns_decides_its_regression(value, exit_code):
    assert list_exit_codes([*REGRESSED, WITHOUT_PHASE, measure(value), measure(value)])[-1] == exit_code


@pytest.mark.parametrize(("value", "exit_code"), [(GOOD, 0), (BAD, 8)])
def test_i12_ceiling_that_drifts_above_the_answer_ends_no_series(value, exit_code):
    nights = [search(GOOD)] * 12 + [search(BAD, ceiling=930.0)] * 2 + [search(value, ceiling=860.0)] * 2
    assert list_exit_codes(nights)[-1] == exit_code


DOUBTS = pytest.mark.parametrize(
    "doubt",
    [
        {"ended_by": SearchLimit.GENERATOR},
        {"ended_by": SearchLimit.CEILING, "ceiling": BAD},
        {"is_disturbed": True},
        {"nodes": OTHERS},
    ],
)


@DOUBTS
@pytest.mark.parametrize("count", [1, 2, 12])
@pytest.mark.parametrize(("value", "exit_code"), [(GOOD, 0), (BAD, 8)])
def test_i11_lower_answers_that_cannot_be_told_excuse_no_later_one(doubt, count, value, exit_code):
    exit_codes = list_exit_codes([search(GOOD)] * 12 + [search(BAD, **doubt)] * count + [search(value)] * 2)
    assert (exit_codes[12:-2], exit_codes[-1]) == ([6] * count, exit_code)


@DOUBTS
def test_ack_accepts_a_lasting_lower_answer_that_cannot_be_told(doubt):
    assert list_exit_codes([search(GOOD)] * 12 + [search(BAD, **doubt)] * 3, ACKS)[-1] == 0


@DOUBTS
def test_i12_answer_that_cannot_be_told_resolves_nothing(doubt):
    assert 0 not in list_exit_codes([search(GOOD)] * 12 + [search(BAD)] * 2 + [search(BAD, **doubt)] * 3)[12:]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nights", "states", "label"),
    [
        (REGRESSED + [measure(GOOD, ONE)] * 2, ["confirmed", "undecided"], "UNDECIDED"),
        ([measure(GOOD)] * 12 + [measure(BAD, ONE)] * 2, ["undecided"], "UNDECIDED"),
        (REGRESSED + [measure(GOOD)] * 2, [], "RESOLVED"),
        (REGRESSED, ["confirmed"], "REGRESSION"),
    ],
)
def test_page_and_metrics_tell_undecided_from_resolved_and_confirmed(store, nights, states, label):
    verdict = judge_history(store, save_runs(store, nights)[-1], DEFAULT_RULES)
    page = render_trends_page(*build_metric_view(verdict))
    assert list_exported_states(verdict) == states
    assert [text for text in ("UNDECIDED", "RESOLVED", "REGRESSION") if f"<b>{text}</b>" in page] == [label]
    assert ("<b>1 undecided regression</b>" in page) is (label == "UNDECIDED")


@pytest.mark.slow
def test_json_calls_an_undecided_regression_undecided_with_and_without_an_ack(store):
    last = save_runs(store, REGRESSED + [measure(GOOD, ONE)] * 2)[-1]
    (reported,) = verdict_to_dict(judge_history(store, last, DEFAULT_RULES))["metrics"][0]["undecided"]
    (known,) = verdict_to_dict(judge_history(store, last, DEFAULT_RULES, ACKS))["known"]
    for change in (reported, known["change"]):
        assert (change["standing"], change["resolved_by"]) == ("undecided", None)


def test_one_search_that_held_its_ceiling_leaves_nothing_missing():
    nights = [search(GOOD)] * 12 + [search(GOOD, ended_by=SearchLimit.CEILING, p50_s=0.01)] + [search(GOOD)] * 2
    assert list_exit_codes(nights)[12:] == [0] * 3


@pytest.mark.parametrize(("acks", "outcome"), [([], "unknown"), ([GIVEN_UP], "skipped")])
def test_i12_json_names_a_phase_that_was_left_out(store, acks, outcome):
    last = save_runs(store, [measure(GOOD)] * 14 + [WITHOUT_PHASE])[-1]
    outcomes = verdict_to_dict(judge_history(store, last, DEFAULT_RULES, acks))["outcomes"]
    assert {item["metric"]: item["outcome"] for item in outcomes}[METRIC] == outcome
