"""Failed and slow requests in live views, metrics and notifications."""

from dataclasses import replace

import pytest

from stressor.base.common.request_results import ObjectiveWindow, RequestSummary, RequestType, ServerRequests
from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.objective.misses import find_miss_periods
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.effects import Finish
from stressor.engine.controller.events import ProbeMeasured
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.journal.records import MISSES_TOPIC
from stressor.engine.journal.writer import encode_value
from stressor.load.run.child_output import RunOutput, decode_output
from stressor.load.run.notifications import build_end_notification
from stressor.load.run.progress import MissReporter
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.live.requests import MAX_PERIODS, LiveRequests
from stressor.measure.report.live.state import CompactedJournal
from stressor.measure.report.live.status import render_status_text
from stressor.measure.report.live.status_reader import read_status
from stressor.measure.report.live.tui.render import Viewport, render_frame
from stressor.measure.report.live.tui.state import DashboardState
from stressor.track.exporter.collector import add_live_metrics
from stressor.track.exporter.families import MetricFamilies
from stressor.track.exporter.request_metrics import add_phase_request_metrics
from stressor.track.nightly.notifications import build_notifications
from stressor.track.nightly.render import render_nightly_junit, render_nightly_markdown
from stressor.track.nightly.result import NightlyResult, render_nightly_json, render_nightly_text
from tests.support.exposition import get_value, scrape_families
from tests.support.journals import HEADER, PLAN, build_event_item, build_journal, encode_journal
from tests.support.regression_history import SLOWER
from tests.track.nightly.test_render import build_nightly_result

OUTAGE_TEXT = "14:13:30 UTC for 15 s on cp-a: 90 of 90 writes failed"


def build_window(second, errors=0):
    counts = count_by_bucket([0.4] * (6 - errors))
    return ProbeWindow("cp-a", ProbeVerb.WRITE, second, second + 1, counts, 0, errors, 0, "HTTP 500" if errors else "")


HEALTHY = [build_window(second) for second in range(60)]
OUTAGE = [build_window(second, 6 if 10 <= second < 25 else 0) for second in range(60)]


def build_records(windows, plan=PLAN):
    events = [build_event_item(ProbeMeasured(window.to_s, (window,))) for window in windows]
    return build_journal([(0.0, "note.Plan", plan), *events]).records


def draw_screen(windows):
    dashboard = DashboardState()
    dashboard.apply_records(build_records(windows))
    return " ".join(line.text for line in render_frame(HEADER, dashboard, windows[-1].to_s, Viewport()))


def scrape_live(windows, plan=PLAN):
    journal, families = CompactedJournal(), MetricFamilies()
    journal.apply_records(build_records(windows, plan))
    add_live_metrics(families, journal.build_status(HEADER), 60.0, is_open=True)
    return scrape_families(families)


def print_progress(windows):
    lines, requests, state = [], LiveRequests(), RunState(PLAN, Stage.LOADING, 0.0, TRAITS_BY_KIND)
    reporter = MissReporter(requests, HEADER.anchor_unix_s, lines.append)
    for window in windows:
        reporter.observe_event(state, ProbeMeasured(window.to_s, (window,)), ())
    return lines, requests


def build_soak(verdict=Verdict.FAIL):
    servers = (ServerRequests("cp-a", 360, 90, 0, 0, 0.4, None),)
    periods = find_miss_periods(OUTAGE, DEFAULT_OBJECTIVE, HEADER.anchor_unix_s)
    windows = (ObjectiveWindow(0.0, 60.0, verdict, servers),)
    summary = RequestSummary(DEFAULT_OBJECTIVE, RequestType.WRITES, servers, periods, windows)
    return PhaseResult("soak", "soak", verdict, "", requests=summary)


def test_screen_shows_an_outage_during_and_after_it():
    assert f"now    {OUTAGE_TEXT}; first error: HTTP 500" in draw_screen(OUTAGE[:25])
    assert f"worst  {OUTAGE_TEXT}" in draw_screen(OUTAGE)
    assert "MISSED" not in draw_screen(HEALTHY)


def test_live_metrics_count_by_the_objective_and_are_absent_without_the_probe():
    name = "stressor_probe_requests_total"
    assert [get_value(scrape_live(windows), name, result="failed") for windows in (OUTAGE, HEALTHY, [])] == [
        90,
        0,
        None,
    ]
    assert get_value(scrape_live(OUTAGE), "stressor_probe_worst_miss_timestamp_seconds") == HEADER.anchor_unix_s + 10
    strict = replace(PLAN, objectives={"disk": Objective(0.2)})
    assert get_value(scrape_live(HEALTHY, strict), name, result="slow") == 360


def test_finished_metrics_count_windows_only_with_the_probe():
    families = MetricFamilies()
    add_phase_request_metrics(families, {}, [build_soak(), PhaseResult("other", "soak", Verdict.PASS, "")])
    series = scrape_families(families)
    assert get_value(series, "stressor_soak_windows", result="missed") == 1
    assert get_value(series, "stressor_phase_requests", result="ok") == 270


def test_progress_prints_the_first_miss_at_once_and_the_whole_outage_later():
    (first, second), _ = print_progress(OUTAGE)
    assert "for 1 s" in first
    assert OUTAGE_TEXT in second
    assert print_progress(HEALTHY)[0] == []


def test_new_outage_does_not_wait_ten_minutes_behind_lesser_misses():
    windows = [build_window(second, 1) for second in range(0, 1100, 20)]
    windows += [build_window(second, 6) for second in range(1100, 1110)]
    assert "60 of 60 writes failed" in print_progress(windows)[0][-1]


@pytest.mark.slow
def test_day_of_misses_gives_few_lines_and_keeps_the_worst_period_in_bounded_memory():
    lines, requests = print_progress([*OUTAGE, *(build_window(second, 1) for second in range(60, 86_400, 12))])
    assert len(lines) <= 24 * 6 + 6
    assert len(requests.periods) <= 2 * MAX_PERIODS + 1
    assert OUTAGE_TEXT in requests.describe_worst_period(HEADER.anchor_unix_s)


def test_status_and_watch_repeat_the_progress_line(tmp_path):
    items = [(0.0, "note.Plan", PLAN), (1.0, "note.Text", {"topic": MISSES_TOPIC, "text": OUTAGE_TEXT})]
    (tmp_path / "journal").write_bytes(encode_journal(items))
    status, _ = read_status(tmp_path / "journal")
    assert OUTAGE_TEXT in render_status_text(status, 1.0, "r1")
    dashboard = DashboardState()
    dashboard.apply_records(build_journal(items).records)
    assert (dashboard.events[-1].at_s, dashboard.events[-1].text) == (1.0, f"MISSED {OUTAGE_TEXT}")


@pytest.mark.parametrize(
    "render", [render_nightly_text, render_nightly_json, render_nightly_junit, render_nightly_markdown]
)
def test_nightly_summary_has_the_misses_of_the_run_before_a_follow_up(render):
    report = {"continued": encode_value(ResumedRun("r1", (build_soak(),), (), ()))}
    assert "90 of 90 writes" in render(NightlyResult(7, 1.0, "r2", report=decode_output(RunOutput, report)))


@pytest.mark.parametrize(("verdict", "count"), [(Verdict.FAIL, 1), (Verdict.PASS, 0)])
def test_nightly_notifies_about_misses_only_in_a_failed_phase(verdict, count):
    nightly = replace(
        build_nightly_result(SLOWER + 1, code=7 if verdict is Verdict.FAIL else 0),
        updates=(),
        report=RunOutput(phases=(build_soak(verdict),)),
    )
    sent = [(item.event, OUTAGE_TEXT in " ".join(item.lines)) for item in build_notifications(nightly, "", "")]
    assert sent == [("requests_missed", True)] * count


def test_failed_run_notifies_about_its_misses():
    notification = build_end_notification("r1", Finish(7, "soak failed"), [build_soak()])
    assert notification.event == "requests_missed"
    assert f"soak: {OUTAGE_TEXT}; first error: HTTP 500" in notification.lines
