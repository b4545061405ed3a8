"""The HTML page of trends."""

import re

import pytest

from stressor.base.stats.changepoint import DetectionRules, WorseDirection
from stressor.track.history.store import open_store
from stressor.track.regression.model import HistoryRun, MetricSeries, RunHistory, evaluate_history
from stressor.track.regression.render import RegressionContext
from stressor.track.regression.trends import build_trends
from stressor.track.regression.trends_page import render_trends_page
from tests.support.regression_history import NEW, OLD, READY, SLOWER, iter_nightly_runs
from tests.track.regression.test_cli_history import invoke_changepoints

RULES = DetectionRules(0.2, WorseDirection.HIGHER)


def build_history(**series):
    runs = tuple(HistoryRun(1_790_000_000.0 + 86400 * day, f"r{day}") for day in range(14))
    return RunHistory(runs, {name: MetricSeries(tuple(values), RULES) for name, values in series.items()})


def test_regressions_come_first_and_flat_metrics_are_folded():
    history = build_history(flat_s=[1.0] * 14, suspect_s=[2.0] * 13 + [3.0], worse_s=[2.0] * 11 + [3.0] * 3)
    page = render_trends_page(history, evaluate_history(history), 0, RegressionContext())
    shown, _, folded = page.partition("<details")
    assert [re.findall("<h3>(.*?)</h3>", part) for part in (shown, folded)] == [["worse_s", "suspect_s"], ["flat_s"]]
    assert "<b>1 regression</b>" in shown
    assert "from 2 s to 3 s" in shown


def test_names_are_escaped_and_nothing_is_loaded():
    history = build_history(**{"<script>x</script>": [1.0] * 14})
    page = render_trends_page(history, evaluate_history(history), 0, RegressionContext())
    assert "&lt;script&gt;" in page
    assert not re.search(r"<script|src=|https?://", page)


def test_missing_values_are_left_out_and_negative_ones_stay_on_the_chart():
    history = build_history(drift=[-0.4, None, *[0.1] * 12], never=[None] * 14)
    charts = {
        item.name: item.chart for item in build_trends(history, evaluate_history(history), 0, RegressionContext())
    }
    points = [point for _, line in charts["drift"].lines for point in line]
    assert (len(points), charts["never"]) == (13, None)
    assert all(0 <= point.y <= charts["drift"].y.end for point in points)


@pytest.mark.slow
def test_changepoints_writes_the_page_with_causes(tmp_path):
    store, page = tmp_path / "history.db", tmp_path / "trends.html"
    with open_store(str(store)) as database:
        for run in iter_nightly_runs(SLOWER + 2):
            database.save_run(run)
    assert invoke_changepoints("--store", store, "--html", page).exit_code == 8
    assert f"<code>{READY}</code>" in page.read_text()
    assert f"kubelet {OLD} -&gt; {NEW}" in page.read_text()
    assert "would overwrite" in invoke_changepoints("--store", store, "--html", store).output
    assert "cannot be written" in str(invoke_changepoints("--store", store, "--html", tmp_path).exception)
