"""The answers of capacity searches in the history, in `compare`, in regression detection and in the exporter."""

from dataclasses import replace
from functools import cache

import pytest

from stressor.common.request_results import RequestType
from stressor.common.search_results import SearchLimit
from stressor.exporter.metrics import build_finished_run_metrics
from stressor.history.compare import DifferenceStatus, compare_runs
from stressor.history.ingest import build_stored_run
from stressor.history.model import AnswerRange
from stressor.history.render import render_comparison
from stressor.history.store import open_store
from stressor.history.verdict import evaluate_comparison
from stressor.model import Objective, Verdict
from stressor.regression.model import evaluate_history
from stressor.regression.sources import read_suite_history
from stressor.stats.changepoint import DetectionRules, WorseDirection
from tests.support.search_runs import build_search_journal, build_search_report

NONE, PROVEN, UNPROVEN, UNKNOWN = DifferenceStatus


@cache
def store_run(scenario):
    return build_stored_run(build_search_journal(scenario), build_search_report(scenario))


def build_run(value, *, is_bound=False, day=0, **conditions):
    run = store_run("slower")
    (phase,) = run.phases
    (stored,) = phase.measurements
    answer = replace(stored.measurement, value=value, low=value, high=None if is_bound else value * 1.046)
    answer_range = AnswerRange(value, answer.high or value)
    searches = {"cpu": replace(run.conditions.searches["cpu"], answer_range=answer_range, **conditions)}
    return replace(
        run,
        run=f"r{day}",
        started_unix_s=run.started_unix_s + 86400 * day,
        phases=(replace(phase, measurements=(replace(stored, measurement=answer),)),),
        conditions=replace(run.conditions, searches=searches),
    )


@pytest.mark.slow
def test_planted_loss_of_capacity_is_shown_from_stored_runs(tmp_path):
    with open_store(str(tmp_path / "history.db")) as store:
        for scenario in ("limited", "slower"):
            store.save_run(store_run(scenario))
        before, after = store.get_run("limited"), store.get_run("slower")
    cpu, memory = compare_runs(before, after)
    assert (cpu.source, cpu.status, memory.status) == ("capacity search", PROVEN, UNKNOWN)
    assert cpu.ratio == pytest.approx(0.35 / 0.6 - 1, abs=0.08)
    assert "% lower" in "\n".join(render_comparison(before, after, evaluate_comparison(before, after), ()))


@pytest.mark.parametrize(
    ("before", "after", "status", "words"),
    [
        ((4.0, False), (3.4, False), NONE, "no change is shown: 15% lower"),
        ((4.0, False), (3.0, False), PROVEN, "25% lower"),
        ((8.0, True), (8.0, True), NONE, "no limit found in either"),
        ((8.0, True), (4.0, True), UNKNOWN, "no limit found in either"),
        ((8.0, True), (4.0, False), PROVEN, "at least 50% lower"),
        ((4.0, False), (8.0, True), PROVEN, "at least 100% higher"),
        ((8.0, True), (7.5, False), UNKNOWN, "only B found a limit"),
        ((6.0, False), (3.0, True), UNKNOWN, "only A found a limit"),
    ],
)
def test_difference_claims_only_what_the_bounds_show(before, after, status, words):
    (difference,) = compare_runs(*(build_run(value, is_bound=is_bound) for value, is_bound in (before, after)))
    assert difference.status is status
    assert words in difference.note


@pytest.mark.parametrize(
    ("change", "status", "words"),
    [
        ({"objective": Objective(0.5, 0.99)}, UNKNOWN, "objective changed"),
        ({"judged": RequestType.READS}, UNKNOWN, "of reads"),
        ({"kind": "api"}, UNKNOWN, "generator changed"),
        ({"params": {"write_share": "0%"}}, UNKNOWN, "write_share"),
        ({"ceiling": 2.2}, UNKNOWN, "ceiling changed"),
        ({"probe_rate_per_s": 1.0}, UNKNOWN, "probe's rate"),
        ({"nodes": ("a", "b")}, UNKNOWN, "number of loaded nodes"),
        ({"nodes": ("cp-2",)}, UNPROVEN, "A loaded cp-1, but B cp-2"),
        ({"is_disturbed": True}, UNPROVEN, "stalls disturbed B"),
        ({"ceiling": 7.8}, PROVEN, "50% lower"),
    ],
)
def test_unlike_searches_are_not_compared_as_alike(change, status, words):
    (difference,) = compare_runs(build_run(4.0), build_run(2.0, **change))
    assert difference.status is status
    assert words in difference.note


@pytest.mark.parametrize(
    ("latest", "change", "is_regression"),
    [
        (2.5, {}, True),
        (3.4, {}, False),
        (6.0, {}, False),
        (2.5, {"ended_by": SearchLimit.GENERATOR}, False),
        (2.5, {"ended_by": SearchLimit.NOT_MEASURED}, False),
    ],
)
def test_nightly_counts_only_a_large_loss_in_the_cluster(tmp_path, latest, change, is_regression):
    runs = [build_run(4.0 + 0.02 * (day % 3), day=day) for day in range(12)]
    runs += [build_run(latest, day=day, **change) for day in range(12, 16)]
    with open_store(str(tmp_path / "history.db")) as store:
        for run in runs:
            store.save_run(run)
        history = read_suite_history(store, runs[-1], DetectionRules(0.0, WorseDirection.EITHER)).history
    changes = [change for result in evaluate_history(history).values() for change in result.changes]
    assert any(change.regression for change in changes) is is_regression


@pytest.mark.parametrize(("scenario", "reason"), [("unhealthy", "idle cluster missed"), ("gate", "load was stopped")])
def test_search_without_an_answer_stores_no_value(scenario, reason):
    cpu = store_run(scenario).phases[0]
    assert (cpu.verdict, cpu.measurements) == (Verdict.FAIL, ())
    assert reason in cpu.invalid_reason


@pytest.mark.parametrize(("scenario", "is_bound"), [("reads", 1.0), ("slower", 0.0)])
def test_exporter_says_whether_the_answer_is_a_lower_bound(scenario, is_bound):
    families = build_finished_run_metrics(store_run(scenario), None, False, {})
    values = {family.name: family.samples[0].value for family in families.collect()}
    assert values["stressor_capacity_lower_bound"] == is_bound
    assert values["stressor_figure_capacity_cores"] == build_search_report(scenario).phases[0].capacity.carried
