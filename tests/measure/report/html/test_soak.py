"""The soak's timeline, and failed and slow requests on every chart. The soaks are invented results."""

import random
import re
from dataclasses import replace

import pytest

from stressor.base.common.request_results import (
    LatencyPoint,
    MissPeriod,
    ObjectiveWindow,
    RequestSummary,
    RequestType,
    ServerRequests,
)
from stressor.base.common.results import CurveGap, CurvePoint, PhaseResult
from stressor.base.common.soak_results import EventKind, SoakSegment, SoakSummary, TimelineEvent
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.objective.windows import split_hold
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.events import ProbeMeasured
from stressor.engine.journal.reader import Journal
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.formats.html.charts import Timeline, build_signal_charts
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.formats.html.soak import build_soak_timeline
from stressor.measure.report.live.page import LivePage
from tests.load.run.watch.test_commands import write_journal
from tests.measure.report.html.test_figures import get_line_chart
from tests.measure.report.html.test_render import HOSTILE, build_chart
from tests.measure.report.test_live_requests import HEALTHY, OUTAGE
from tests.measure.workloads.cpu.test_knee import build_ramp
from tests.support import journals

START = 1_790_028_000.0
"""2026-09-21 22:00:00 UTC."""


def build_period(from_s, length_s, server="cp-0", **changes):
    sent, start = 6 * length_s, START + from_s
    period = MissPeriod(server, RequestType.WRITES, start, start + length_s, sent, sent, 0, "HTTP 500", length_s)
    return replace(period, **changes)


def build_event(at_s, text="pod web-1 was evicted", is_context=True):
    return TimelineEvent(START + at_s, EventKind.EVICTION, "worker-1", text, is_context)


def build_soak(holds=((0, 3000),), periods=(), events=(), servers=("cp-0", "cp-1")):
    rng = random.Random(1)
    totals = tuple(ServerRequests(name, 1800, 0, 0, 0, 0.02, 0.05) for name in servers)
    outages = [period for period in periods if period.outage_s >= 10]
    segments, windows, points = [], [], []
    for number, (from_s, to_s) in enumerate(holds):
        segments.append(SoakSegment(f"part{number}", START + from_s, START + to_s, f"reason {number}"))
        for start, end in split_hold(START + from_s, START + to_s):
            has_outage = any(start <= period.from_unix_s < end for period in outages)
            windows.append(ObjectiveWindow(start, end, Verdict.FAIL if has_outage else Verdict.PASS, totals))
            points += [LatencyPoint(name, start, end, 0.02, rng.randint(50, 90) / 1000) for name in servers]
    requests = RequestSummary(Objective(), RequestType.WRITES, totals, tuple(periods), tuple(windows), tuple(points))
    summary = SoakSummary(sum(segment.length_s for segment in segments), tuple(segments))
    verdict = Verdict.FAIL if outages else Verdict.PASS
    return PhaseResult("soak", "soak", verdict, "", requests=requests, events=tuple(events), soak=summary)


def render_page(phase, build_run=journals.build_passed_run):
    """Return the visible part of a page that has the phase."""
    journal = journals.build_journal([(0.0, "note.Continued", ResumedRun("r0", (phase,), ())), *build_run()])
    journal = replace(journal, header=replace(journal.header, anchor_unix_s=START))
    return render_html_report(journal).partition('<script type="application/json"')[0]


def count_strokes(phase):
    return [server.p99.strokes.count("M") for server in build_soak_timeline(phase).servers]


def list_gaps(phase):
    return [[point.x for point in points if point.after_gap] for _, points in get_line_chart(phase).lines]


def test_healthy_soak_opens_with_unbroken_lines_and_no_misses():
    page = render_page(build_soak())
    assert re.search("<h2>(.*?)</h2>", page)[1] == "Timeline of phase soak"
    assert "10 of 10 windows met the objective" in page
    assert 'class="miss ' not in page
    assert count_strokes(build_soak()) == [1, 1]


def test_outage_is_marked_and_breaks_the_line_of_its_server_only():
    phase = build_soak(periods=[build_period(1500, 75)])
    page = render_page(phase)
    assert count_strokes(phase) == [2, 1]
    assert re.findall(r'<path class="miss outage" d="(.*?)"', page) == ["M250 0h13v1H250z"]
    assert re.findall(r'class="window fail" x="(\S+)" width="(\S+)"', page) == [("50.00%", "10.00%")]
    assert page.index("22:25:00 UTC for 75 s on cp-0") < page.index("<figure")


def test_unknown_percentile_breaks_the_line_and_a_single_point_is_a_dot():
    phase = build_soak(servers=("cp-0",))
    first, second, *rest = phase.requests.latency
    requests = replace(phase.requests, latency=(first, replace(second, p99_s=None), *rest))
    (server,) = build_soak_timeline(replace(phase, requests=requests)).servers
    assert (server.p99.dots[:5], server.p99.strokes[:5], server.p50.dots) == ("M100,", "M500,", "")


def test_resumed_soak_shows_its_gap_and_parts():
    phase = build_soak([(0, 900), (1500, 3000)])
    page = render_page(phase)
    assert count_strokes(phase) == [2, 2]
    assert '<rect class="gap" x="30.00%" width="20.00%"' in page
    assert "Loaded for 40 min of 40 min; the longest unbroken stretch was 25 min" in page
    assert re.findall(r'"(?:Gap before|Why it ended)".*?>(.*?)<', page) == ["", "reason 0", "10 min", "reason 1"]


@pytest.mark.parametrize(
    ("length_s", "labels"),
    [(60, ["22:00:15", "22:00:30", "22:00:45", "22:01:00"]), (86400, ["2026-09-22", "06:00", "12:00", "18:00"])],
)
def test_ticks_are_round_times_in_utc(length_s, labels):
    ticks = build_soak_timeline(build_soak([(7, 7 + length_s)])).time.seconds.ticks
    assert [label for _, label in ticks] == labels


def test_part_without_load_is_listed_but_does_not_stretch_the_axis():
    phase = build_soak()
    segments = (SoakSegment("r0", 0.0, 0.0, "damaged record"), *phase.soak.segments)
    phase = replace(phase, soak=replace(phase.soak, segments=segments))
    assert build_soak_timeline(phase).time.from_unix_s == START
    assert "damaged record" in render_page(phase)


@pytest.mark.parametrize(("windows", "marks"), [(HEALTHY, 0), (OUTAGE, 1)])
def test_live_page_marks_an_outage(tmp_path, windows, marks):
    measured = journals.build_event_item(ProbeMeasured(60.0, tuple(windows)))
    path = write_journal(tmp_path, [*journals.build_loading_run(), measured], 60.0)
    assert LivePage(path).render_current().count('<path class="miss outage"') == marks


def test_soak_without_the_probe_says_that_misses_are_unknown():
    assert "latency and failed requests are unknown" in render_page(replace(build_soak(), requests=None))


@pytest.mark.slow
def test_thousands_of_periods_and_events_stay_small_and_hide_nothing_serious():
    servers = [f"cp-{number}" for number in range(9)]
    periods = [build_period(40 * number, 1, servers[number % 9]) for number in range(2000)]
    events = [*(build_event(80 * number) for number in range(1000)), build_event(70001, "etcd restarted", False)]
    page = render_page(build_soak([(0, 86400)], [*periods, build_period(86000, 15)], events, servers))
    assert len(page) < 250_000
    assert (page.count('<path class="miss outage"'), page.count('<circle class="event"')) == (1, 1)
    assert '"Event">etcd restarted' in page


def test_servers_errors_and_events_are_escaped():
    period = build_period(5, 20, HOSTILE, first_error=HOSTILE)
    page = render_page(build_soak(periods=[period], events=[build_event(9, HOSTILE)], servers=[HOSTILE])).encode()
    assert page.count(b"&lt;img src=x") >= 5
    assert (page.count(b"<img"), page.count(b"\x1b")) == (0, 0)


def test_stored_pass_with_a_failed_window_is_explained():
    phase = build_soak(periods=[build_period(1500, 75)])
    assert "keeps its recorded verdict" in render_page(replace(phase, verdict=Verdict.PASS))
    assert "keeps its recorded verdict" not in render_page(phase)


@pytest.mark.parametrize("build_run", [journals.build_unproven_run, journals.build_loading_run])
def test_abort_command_precedes_the_timeline_if_load_may_be_alive(build_run):
    page = render_page(build_soak(), build_run)
    assert page.index("<code>stressor abort --run 7f3a</code>") < page.index("Timeline of phase")


def test_misses_of_any_phase_are_at_the_top_and_on_the_signal_charts():
    phase = replace(build_soak(periods=[build_period(3, 2, failed=0, slow=5)]), phase="cpu", kind="cpu", soak=None)
    page = render_page(phase, journals.build_aborted_run)
    assert re.search("<h2>(.*?)</h2>", page)[1] == "Failed and slow requests in phase cpu"
    assert page.count('<path class="miss slow"') == page.count("data-signal=") > 0


def test_drift_curve_breaks_at_misses_and_missing_points_and_shows_a_final_outage():
    curve = tuple(CurvePoint("cp-0", at_s, 0.02) for at_s in (150, 450, 750, 1350, 1650))
    phase = replace(build_soak(periods=[build_period(200, 2), build_period(1800, 1200)]), curve=curve)
    phase = replace(phase, curve_gaps=(CurveGap("cp-0", 150, 12),))
    assert list_gaps(phase) == [[450, 1350]]
    assert get_line_chart(phase).misses[0].spans == ((300, 200),)
    assert render_page(phase).count('<line class="series"') == 2


@pytest.mark.parametrize(("step", "gaps"), [(1, [0.75]), (2, [])])
def test_capacity_curve_marks_a_failed_level_and_does_not_cross_it(step, gaps):
    evidence = build_ramp((25, 50, 75))
    assert get_line_chart(evaluate_phase(evidence)).crosses == ()
    held, windows = evidence.steps[step].held, []
    for window in evidence.probe:
        has_failed = window.server == "cp-a" and held.from_s <= window.from_s < held.to_s
        windows.append(replace(window, counts=(), errors=6) if has_failed else window)
    phase = evaluate_phase(replace(evidence, probe=windows))
    assert list_gaps(phase)[:2] == [gaps, []]
    assert re.search(rf"at {0.25 * (step + 1)} cores: \d+ failed or slow on cp-a", render_page(phase))


def test_signal_line_breaks_at_one_failed_reading():
    samples = [journals.build_sample_item(float(at_s), value) for at_s, value in enumerate((1.0, None, 1.0, 1.0))]
    assert build_chart(samples).traces[0].path == "m0 0v0m8 0v0l4 0"


def test_signal_charts_need_only_the_digest():
    journal = journals.build_journal(journals.build_aborted_run())
    live = Timeline()
    live.apply_records(journal.records)
    (chart,) = build_signal_charts(live, frozenset())
    page = render_html_report(Journal.from_digest(journal.header, journal.digest, False))
    assert re.findall(r'data-source=".*?" d="(.*?)"', page) == [trace.path for trace in chart.traces]
