"""The answers of capacity searches in the history and in the exporter."""

from functools import cache

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.track.exporter.metrics import build_finished_run_metrics
from stressor.track.history.ingest import build_stored_run
from stressor.track.regression.verdict import HistoryVerdict
from tests.support.search_runs import build_search_journal, build_search_report


@cache
def store_run(scenario):
    return build_stored_run(build_search_journal(scenario), build_search_report(scenario))


@pytest.mark.parametrize(("scenario", "reason"), [("unhealthy", "idle cluster missed"), ("gate", "load was stopped")])
def test_search_without_an_answer_stores_no_value(scenario, reason):
    cpu = store_run(scenario).phases[0]
    assert (cpu.verdict, cpu.measurements) == (Verdict.FAIL, ())
    assert reason in cpu.invalid_reason


@pytest.mark.parametrize(("scenario", "is_bound"), [("reads", 1.0), ("slower", 0.0)])
def test_exporter_says_whether_the_answer_is_a_lower_bound(scenario, is_bound):
    families = build_finished_run_metrics(store_run(scenario), None, False, HistoryVerdict())
    values = {family.name: family.samples[0].value for family in families.collect()}
    assert values["stressor_capacity_lower_bound"] == is_bound
    assert values["stressor_figure_capacity_cores"] == build_search_report(scenario).phases[0].capacity.carried
