"""A regression that no later run can judge is undecided in every output, and never reads as resolved."""

import json
from dataclasses import replace

import pytest

from stressor.cluster.reservation import derive_follow_up_name
from stressor.common.request_results import RequestType
from stressor.common.results import Measurement
from stressor.common.search_results import SearchLimit
from stressor.exporter.metrics import build_finished_run_metrics
from stressor.history.model import RunConditions, SearchConditions, StoredMeasurement
from stressor.history.store import open_store
from stressor.model import DEFAULT_OBJECTIVE
from stressor.nightly import service as nightly_service
from stressor.nightly.render import render_nightly_junit
from stressor.nightly.result import NightlyResult, render_nightly_json
from stressor.regression.ack_matching import Ack
from stressor.regression.detect import evaluate_regressions
from stressor.regression.overrides import RuleOverrides
from stressor.regression.service import ChangeQuery, build_context, evaluate_stored_history
from stressor.regression.sources import read_suite_history
from stressor.regression.trends_page import render_trends_page
from stressor.run.child_process import ChildRunResult
from stressor.stats.changepoint import DetectionRules
from stressor.workloads.base.search_result import SEARCH_SOURCE
from tests.support.stored_runs import build_measurement, build_phase, build_run

BOTH, ONE, OTHERS = ("w1", "w2"), ("w1",), ("w3", "w4")
METRIC, GOOD, BAD = "disk/sync_iops", 100.0, 50.0
STEADY = build_phase(build_measurement("fsync_p99_s", 1.0), name="steady")
SEARCH = SearchConditions("disk", {}, BOTH, "IOPS", 1000.0, DEFAULT_OBJECTIVE, RequestType.WRITES, None, False)
CONDITIONS = RunConditions(0.0, "load:1", {"fio": "3.33"}, {"disk": "a"}, nodes={"disk": BOTH})


def measure(value, nodes=BOTH, **conditions):
    """Return a night's phases and conditions. The phase `steady` never varies."""
    disk = build_phase(build_measurement("sync_iops", value))
    return (disk, STEADY), replace(CONDITIONS, nodes={"disk": nodes}, **conditions)


def search(value, **changes):
    conditions = replace(SEARCH, **changes)
    disk = build_phase(StoredMeasurement(Measurement("sync_iops", value, SEARCH_SOURCE), SEARCH_SOURCE))
    return (disk, STEADY), replace(CONDITIONS, nodes={"disk": conditions.nodes}, searches={"disk": conditions})


WITHOUT_PHASE = (STEADY,), replace(CONDITIONS, loads={}, nodes={})
WITHOUT_MEASUREMENT = (build_phase(build_measurement("other_s", 1.0)), STEADY), CONDITIONS
REGRESSED = [measure(GOOD)] * 12 + [measure(BAD)] * 2
SERIES_ENDS = pytest.mark.parametrize(
    ("build_night", "later_nights", "reason"),
    [
        (measure, [WITHOUT_PHASE], "the latest run left out the phase disk"),
        (measure, [WITHOUT_MEASUREMENT], "the latest run did not measure it"),
        (measure, [measure(GOOD, tools={"fio": "3.39"})] * 10, "fio 3.33 was replaced by fio 3.39"),
        (search, [search(GOOD, nodes=ONE)], "the number of loaded nodes changed from 2 to 1"),
        (search, [search(GOOD, nodes=ONE)] * 10, "the number of loaded nodes changed from 2 to 1"),
        (search, [search(BAD, ended_by=SearchLimit.GENERATOR)], "the load generator ended the latest search"),
    ],
)


def evaluate_nights(tmp_path, nights, acks=(), *, pass_while_learning=True):
    with open_store(str(tmp_path / "history.db")) as store:
        for day, (phases, conditions) in enumerate(nights):
            run = replace(build_run(day, *phases), conditions=conditions)
            store.save_run(run)
        stored = read_suite_history(store, run, DetectionRules())
    status = evaluate_regressions(stored.history, acks)
    context = build_context(stored).with_acks(status)
    nightly = NightlyResult(0, 1.0, run.run, run, "", stored.history, status.evaluations, context, status.updates)
    return replace(nightly, pass_while_learning=pass_while_learning)


def list_exported_states(nightly):
    """Return the values of the label `standing` for which METRIC's `stressor_regression` is 1."""
    families = build_finished_run_metrics(
        nightly.run, None, False, nightly.evaluations, nightly.context.acknowledged, series=nightly.history.metrics
    )
    (family,) = [family for family in families.collect() if family.name == "stressor_regression"]
    return [item.labels["standing"] for item in family.samples if item.value and item.labels["metric"] == METRIC]


def render_page(nightly):
    return render_trends_page(nightly.history, nightly.evaluations, 0, nightly.context)


@SERIES_ENDS
def test_i12_open_regression_is_undecided_and_alerts_when_its_series_ends(tmp_path, build_night, later_nights, reason):
    nightly = evaluate_nights(tmp_path, [build_night(GOOD)] * 12 + [build_night(BAD)] * 2 + later_nights)
    assert nightly.exit_code == 6
    (evaluation,) = [evaluation for evaluation in nightly.evaluations.values() if evaluation.undecided]
    assert f"r12 (100 -> 50), and no run has shown a recovery, because {reason}" in evaluation.unknown
    assert list_exported_states(nightly) == ["confirmed", "undecided"]
    is_first_night = len(later_nights) == 1
    assert [update.is_undecided for update in nightly.updates] == ([True] if is_first_night else [])


@SERIES_ENDS
def test_healthy_series_ends_without_holding_the_night(tmp_path, build_night, later_nights, reason):
    nightly = evaluate_nights(tmp_path, [build_night(GOOD)] * 14 + later_nights)
    assert (nightly.exit_code, list_exported_states(nightly)) == (0, [])


def test_i12_regression_survives_a_ceiling_that_drifts_out_of_its_tolerance(tmp_path):
    nights = [search(GOOD)] * 12 + [search(BAD, ceiling=930.0)] * 2 + [search(BAD, ceiling=860.0)]
    assert evaluate_nights(tmp_path, nights).exit_code == 6


@pytest.mark.parametrize(
    ("later_nights", "exit_code", "states"),
    [
        ([search(GOOD, ceiling=860.0)] * 3, 0, []),
        ([search(GOOD, ceiling=860.0)] * 3 + [search(GOOD, ceiling=790.0)] * 10, 0, []),
        ([search(BAD, ceiling=860.0)] * 3, 8, ["confirmed"]),
    ],
)
def test_newer_series_with_the_same_baseline_decides_a_regression(tmp_path, later_nights, exit_code, states):
    """Only the first night's ceiling is too far from the later ones."""
    nights = [search(GOOD)] + [search(GOOD, ceiling=930.0)] * 12 + [search(BAD, ceiling=930.0)] * 2 + later_nights
    nightly = evaluate_nights(tmp_path, nights)
    assert (nightly.exit_code, list_exported_states(nightly)) == (exit_code, states)


def test_i12_newer_series_without_the_baseline_leaves_a_regression_undecided(tmp_path):
    nights = [search(GOOD)] * 12 + [search(BAD, ceiling=930.0)] * 12 + [search(BAD, ceiling=860.0)]
    assert evaluate_nights(tmp_path, nights).exit_code == 6


@pytest.mark.parametrize(("value", "exit_code"), [(GOOD, 0), (BAD, 8)])
def test_phase_that_returns_decides_its_regression(tmp_path, value, exit_code):
    assert evaluate_nights(tmp_path, [*REGRESSED, WITHOUT_PHASE, measure(value), measure(value)]).exit_code == exit_code


def test_night_with_a_follow_up_keeps_the_conditions_of_its_searches(tmp_path, monkeypatch):
    phases, conditions = search(GOOD)
    follow_up_name = derive_follow_up_name("r0")
    runs = {
        "r0": replace(build_run(0, *phases), conditions=conditions),
        follow_up_name: replace(build_run(0, STEADY), run=follow_up_name, conditions=WITHOUT_PHASE[1]),
    }
    monkeypatch.setattr(nightly_service, "load_run_from_journal", lambda journal: runs[journal.parent.name])
    outcome = ChildRunResult(0, follow_up_name, 60.0, report={"continued": {"run": "r0"}})
    overrides, env = RuleOverrides.from_options((), (), 0.01), {"STRESSOR_STATE": str(tmp_path)}
    nightly = nightly_service.evaluate_nightly_run(outcome, str(tmp_path / "history.db"), overrides, (), env)
    assert nightly.run.conditions.searches == {"disk": SEARCH}


def test_ack_under_the_former_name_accepts_the_regression_of_an_ended_series(tmp_path):
    nights = [search(GOOD)] * 12 + [search(BAD)] * 2 + [search(GOOD, nodes=ONE)]
    nightly = evaluate_nights(tmp_path, nights, [Ack(METRIC, "r12", "w2 is retired", 2e9)])
    assert (nightly.exit_code, nightly.context.unmatched_acks, list_exported_states(nightly)) == (0, (), ["accepted"])


def test_i12_acknowledged_ended_series_does_not_pass_a_night_without_any_baseline(tmp_path):
    nights = [*REGRESSED, measure(GOOD, probe_rate_per_s=10.0)]
    acks = [Ack(METRIC, "r12", "slower disks", 2e9)]
    assert evaluate_nights(tmp_path, nights, acks, pass_while_learning=False).exit_code == 6


@pytest.mark.parametrize(
    ("nights", "states", "label"),
    [
        (REGRESSED + [measure(GOOD, ONE)] * 2, ["confirmed", "undecided"], "UNDECIDED"),
        ([measure(GOOD)] * 12 + [measure(BAD, ONE)] * 2, ["undecided"], "UNDECIDED"),
        (REGRESSED + [measure(GOOD)] * 2, [], "RESOLVED"),
        (REGRESSED, ["confirmed"], "REGRESSION"),
    ],
)
def test_pages_and_metrics_tell_undecided_from_resolved_and_confirmed(tmp_path, nights, states, label):
    nightly = evaluate_nights(tmp_path, nights)
    assert list_exported_states(nightly) == states
    query = ChangeQuery(RuleOverrides.from_options((), (), 0.01), None, (), None)
    changepoints = evaluate_stored_history(query, str(tmp_path / "history.db"), None, None)
    for page in (render_page(nightly), render_trends_page(*changepoints)):
        assert [text for text in ("UNDECIDED", "RESOLVED", "REGRESSION") if f"<b>{text}</b>" in page] == [label]
        assert ("<b>1 undecided regression</b>" in page) is (label == "UNDECIDED")


def test_json_calls_an_undecided_regression_undecided_with_and_without_an_ack(tmp_path):
    nights = REGRESSED + [measure(GOOD, ONE)] * 2
    (reported,) = json.loads(render_nightly_json(evaluate_nights(tmp_path, nights)))["metrics"][0]["undecided"]
    acknowledged = evaluate_nights(tmp_path, nights, [Ack(METRIC, "r12", "w2 is retired", 2e9)])
    (known,) = json.loads(render_nightly_json(acknowledged))["known"]
    for change in (reported, known["change"]):
        assert (change["standing"], change["resolved_by"]) == ("undecided", None)


@pytest.mark.parametrize(
    ("earlier_nodes", "nodes", "night_count", "has_note"),
    [
        (BOTH, OTHERS, 1, True),
        (BOTH, BOTH + OTHERS, 9, True),
        (BOTH, OTHERS, 10, False),
        (BOTH, ONE, 1, False),
        ((), BOTH, 1, False),
    ],
)
def test_i12_new_nodes_pass_with_a_note_until_they_have_a_baseline(
    tmp_path, earlier_nodes, nodes, night_count, has_note
):
    nights = [measure(GOOD, earlier_nodes)] * 12 + [measure(GOOD, nodes)] * night_count
    nightly = evaluate_nights(tmp_path, nights, pass_while_learning=False)
    assert nightly.exit_code == 0
    assert ("lost_baselines" in json.loads(render_nightly_json(nightly))) is has_note
    assert ("<skipped " in render_nightly_junit(nightly)) is has_note
    assert ("No open regression" in render_page(nightly)) is not has_note
