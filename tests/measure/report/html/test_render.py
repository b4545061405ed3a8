"""The HTML report, without a browser."""

import json
import re
from dataclasses import replace

import pytest

from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.reader import Journal, parse_journal
from stressor.engine.signals.registry import SIGNALS
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats import json as as_json
from stressor.measure.report.formats.html.charts import MAX_BUCKETS, SignalChart, Timeline, build_signal_charts
from stressor.measure.report.formats.html.render import render_html_report
from tests.measure.report.tui.test_render import load_incident_records
from tests.support import journals
from tests.support.capacity_results import build_suite_journal
from tests.support.soak_journal import build_soak_journal

HOSTILE = "</script><img src=x onerror=alert(1)>\"'\x1b[2J\ud800{{7*7}}"
STARTUP_STAGE = Measurement("kubelet_p50_s", 3.0, "", low=2.0, high=4.0)


def build_hostile_journal() -> Journal:
    escaped = json.dumps(HOSTILE)[1:-1].encode()
    names = rb"node1|lab|demo|ops|weekly|slow fsyncs|spare|host timer|etcd_wal|disk"
    return parse_journal(re.sub(names, lambda _: escaped, journals.encode_journal(journals.build_unproven_run())), "j")


def build_resumed_journal() -> Journal:
    """A ramp and startup stages from an earlier run, then two phases, of which the second has a gate."""
    ramp = (Measurement(f"at {n} cores: apiserver_readyz_p50_s", 0.01 * 2**n, "") for n in range(14))
    knee = Measurement("knee_cores", 2.0, "", low=1.0, high=2.0)
    before = (
        PhaseResult("ramp", "cpu", Verdict.PASS, "knee at 2", measurements=(knee, *ramp)),
        PhaseResult("pods", "density", Verdict.UNKNOWN, "too few", measurements=(STARTUP_STAGE,)),
    )
    first = replace(journals.STEP, phase="first", gates=())
    second = replace(journals.STEP, index=1)
    return journals.build_journal(
        [
            (0.0, "note.Continued", ResumedRun("r0", before, ())),
            (0.0, "note.Plan", replace(journals.PLAN, steps=(first, second))),
            journals.build_effect_item(1.0, fx.StartLoad(first, 1.0)),
            journals.build_effect_item(6.0, fx.StartLoad(second, 6.0)),
            *journals.build_recovered_run()[len(journals.build_loading_run()) :],
        ]
    )


def build_chart(items: list[journals.Item]) -> SignalChart:
    timeline = Timeline()
    timeline.apply_records(journals.build_journal([*journals.build_armed_run(), *items]).records)
    (chart,) = build_signal_charts(timeline, frozenset())
    return chart


def test_overrides_precede_verdict_and_embedded_json_matches() -> None:
    journal = journals.build_journal(journals.build_aborted_run())
    page = render_html_report(journal)
    assert page.index("a spare node") < page.index("<b>FAIL</b> exit code 99")
    (embedded,) = re.findall(r'id="data">(.*?)</script>', page)
    assert json.loads(embedded) == json.loads(as_json.render_json_report(build_report(journal)))


@pytest.mark.parametrize(
    "journal",
    [journals.build_truncated_journal(), journals.build_journal(journals.build_unproven_run())],
    ids=["killed", "98"],
)
def test_i5_unproven_load_is_shown_with_the_verdict(journal: Journal) -> None:
    verdict = render_html_report(journal).partition('id="verdict"')[2].partition("</section>")[0]
    assert "Load may still be running on far1" in verdict
    assert "<code>stressor abort --run 7f3a</code>" in verdict
    assert journals.BY_HAND[0] in verdict


def test_verdict_lists_failed_phases_and_failed_cleanup() -> None:
    page = render_html_report(build_resumed_journal())
    verdict = page.partition('id="verdict"')[2].partition("</section>")[0]
    assert re.findall(r'href="#phase-\d">(\w+)', verdict) == ["disk", "pods", "first"]
    assert "Cleanup NOT DONE" in verdict
    assert "R2 node1, node2: done" in verdict
    assert "ramp, pods: measured by run r0" in page


def test_limit_spans_its_phases_and_breach_is_marked() -> None:
    page = render_html_report(build_resumed_journal())
    assert re.findall(r'class="limit stop" x1="(\S+)" x2="(\S+)"', page) == [("40.00%", "100.00%")]
    assert re.findall(r'class="breach abort" cx="\S+" cy="(\S+)"', page) == ["12.50%"]


def test_a_new_leader_is_marked_once_for_all_members() -> None:
    samples = (Sample(5.0, "etcd_leader_changes_count", host, 1.0) for host in journals.HOSTS)
    page = render_html_report(
        journals.build_journal(
            [*journals.build_armed_run(), *(journals.build_event_item(ev.SampleTaken(5.0, item)) for item in samples)]
        )
    )
    assert (page.count('<line class="leader"'), page.count("reports a new leader")) == (1, 1)


def test_i8_truncated_journal_renders_and_does_not_pass() -> None:
    lines = journals.encode_journal(journals.build_passed_run()).splitlines(keepends=True)
    for count in range(len(lines)):
        assert "<title>PASS" not in render_html_report(parse_journal(b"".join(lines[:count]), "j"))


def test_names_are_escaped() -> None:
    page = render_html_report(build_hostile_journal()).encode()
    assert page.count(b"&lt;img src=x") > 10
    assert (page.count(b"</script>"), page.count(b"<img"), page.count(b"\x1b")) == (2, 0, 0)


def test_one_reading_among_thousands_is_still_drawn() -> None:
    chart = build_chart([journals.build_sample_item(float(n), 8.0 * (n == 1234)) for n in range(4000)])
    (trace,) = chart.traces
    assert (chart.top, trace.span, trace.path.count("v-400")) == (8.0, "0 to 8", 1)
    assert trace.path.count("l") < MAX_BUCKETS


def test_i4_line_has_a_gap_where_values_are_unknown() -> None:
    values = (1.0, 1.0, None, None, None, None, 0.5)
    (trace,) = build_chart([journals.build_sample_item(float(n), value) for n, value in enumerate(values)]).traces
    assert trace.path == "m0 0v0l4 0m20 200v0"


def test_of_many_hosts_the_worst_and_the_silent_are_drawn() -> None:
    chart = build_chart([journals.build_sample_item(1.0, float(n) or None, f"n{n}") for n in range(30)])
    assert [item.source for item in chart.traces] == ["n0", *(f"n{n}" for n in range(21, 30))]
    assert (chart.hidden, chart.traces[0].span) == (20, "no value")


def test_file_has_no_link_to_the_network() -> None:
    page = render_html_report(build_resumed_journal())
    assert re.findall(r"<script[^>]*>", page) == ['<script type="application/json" id="data">', "<script>"]
    assert "://" not in page


def test_breach_leads_with_the_latency_and_folds_flat_signals() -> None:
    page = render_html_report(Journal(journals.HEADER, load_incident_records(), is_truncated=False))
    visible, _, folded = page.partition('id="data"')[0].partition("Signals that never changed")
    assert re.findall(r"<h1>(.*)</h1>", page) == ["Stopped safely"]
    assert re.findall(r'data-signal="(\w+)"', visible)[:2] == ["etcd_wal_fsync_p99_s", "etcd_wal_fsync_slow_count"]
    assert "limit for one fsync: 500 ms" in visible
    assert ('"etcd_has_leader"' in visible, '"etcd_has_leader"' in folded) == (False, True)
    assert "mgmt-1: <span>always 1</span>" in folded
    assert ("above the limit of 0" in visible, "Confidence" in visible) == (False, False)


def test_page_starts_with_the_capacity_and_charts_each_phase() -> None:
    page = render_html_report(build_suite_journal())
    assert page.index("<strong>between 2.5 and 3 cores") < page.index("First bottleneck") < page.index('id="verdict"')
    assert (page.count('<figure class="curve">'), page.count('<figure class="bars">')) == (3, 4)
    assert '<rect class="knee" x="62.50%" width="12.50%"' in page


def test_advice_keeps_its_case_because_it_may_be_a_command() -> None:
    fixes = render_html_report(build_suite_journal()).partition('<ol class="fixes">')[2].partition("</ol>")[0]
    assert re.findall(r"<br>(?:What to do: )?(\w)", fixes)[0].islower()


@pytest.mark.slow
def test_an_hour_of_ten_hosts_is_below_one_and_a_half_mib() -> None:
    page = render_html_report(build_soak_journal())
    assert page.count("<path") == 10 * len(SIGNALS)
    assert len(page.encode()) < 1.5 * 2**20


def test_jobs_that_are_only_suspended_are_not_called_cleaned_up() -> None:
    page = render_html_report(journals.build_journal(journals.build_aborted_run()))
    assert ("Job suspension: " in page, "Cleanup: " in page) == (True, False)
