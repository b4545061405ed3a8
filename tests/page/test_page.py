"""The HTML report, without a browser."""

import json
import re
from dataclasses import replace

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.findings import Measurement, PhaseResult
from stressor.core.needs import ResumedRun
from stressor.journal import Journal, parse_journal
from stressor.model import Sample, Verdict
from stressor.report import json as as_json
from stressor.report.fold import fold
from stressor.report.page import figures
from stressor.report.page.charts import Chart, charts
from stressor.report.page.render import render
from stressor.report.page.timeline import BUCKETS, Timeline
from tests.page.soak import build_soak_journal
from tests.report import journals as j

HOSTILE = "</script><img src=x onerror=alert(1)>\"'\x1b[2J\ud800{{7*7}}"
LEG = Measurement("kubelet_p50_s", 3.0, "", low=2.0, high=4.0)


def hostile() -> Journal:
    said = json.dumps(HOSTILE)[1:-1].encode()
    names = rb"node1|lab|demo|ops|weekly|slow fsyncs|spare|host timer|etcd_wal|disk"
    return parse_journal(re.sub(names, lambda _: said, j.encode_journal(j.build_unproven_run())), "j")


def suite() -> Journal:
    """A ramp and startup stages from an earlier run, then two phases, of which the second has a gate."""
    ramp = (Measurement(f"at {n} cores: apiserver_readyz_p50_s", 0.01 * 2**n, "") for n in range(14))
    knee = Measurement("knee_cores", 2.0, "", low=1.0, high=2.0)
    before = (
        PhaseResult("ramp", "cpu", Verdict.PASS, "knee at 2", measurements=(knee, *ramp)),
        PhaseResult("pods", "density", Verdict.UNKNOWN, "too few", measurements=(LEG,)),
    )
    first = replace(j.STEP, phase="first", gates=())
    second = replace(j.STEP, index=1)
    return j.build_journal(
        [
            (0.0, "note.Continued", ResumedRun("r0", before, ())),
            (0.0, "note.Plan", replace(j.PLAN, steps=(first, second))),
            j.build_effect_item(1.0, fx.StartLoad(first, 1.0)),
            j.build_effect_item(6.0, fx.StartLoad(second, 6.0)),
            *j.build_recovered_run()[len(j.build_loading_run()) :],
        ]
    )


def chart_of(items: list[j.Item]) -> Chart:
    timeline = Timeline()
    timeline.take(j.build_journal([*j.build_armed_run(), *items]).records)
    (chart,) = charts(timeline, frozenset())
    return chart


def test_overrides_come_first_then_the_verdict_and_the_json_is_the_reports() -> None:
    journal = j.build_journal(j.build_aborted_run())
    page = render(journal)
    assert page.index("a spare node") < page.index("<b>FAIL</b> exit code 99")
    (embedded,) = re.findall(r'id="data">(.*?)</script>', page)
    assert json.loads(embedded) == json.loads(as_json.render(fold(journal)))


@pytest.mark.parametrize(
    "journal", [j.build_truncated_journal(), j.build_journal(j.build_unproven_run())], ids=["killed", "98"]
)
def test_i5_load_that_may_live_stands_beside_the_verdict(journal: Journal) -> None:
    verdict = render(journal).partition('id="verdict"')[2].partition("</section>")[0]
    assert "Load may still be running on far1" in verdict
    assert "<code>stressor abort</code>" in verdict
    assert j.BY_HAND[0] in verdict


def test_the_verdict_names_the_phases_that_did_not_pass_and_what_is_left_behind() -> None:
    page = render(suite())
    verdict = page.partition('id="verdict"')[2].partition("</section>")[0]
    assert re.findall(r'href="#phase-\d">(\w+)', verdict) == ["disk", "pods", "first"]
    assert "Cleanup NOT DONE" in verdict
    assert "R2 node1, node2: done" in verdict
    assert "ramp, pods: measured by run r0" in page


def test_a_limit_is_drawn_only_while_it_holds_and_the_reading_that_broke_it_is_marked() -> None:
    page = render(suite())
    assert re.findall(r'class="limit stop" x1="(\S+)" x2="(\S+)"', page) == [("40.00%", "100.00%")]
    assert re.findall(r'class="breach abort" cx="\S+" cy="(\S+)"', page) == ["12.50%"]


def test_a_new_leader_is_marked_once_for_all_members() -> None:
    said = (Sample(5.0, "etcd_leader_changes_count", host, 1.0) for host in j.HOSTS)
    page = render(
        j.build_journal([*j.build_armed_run(), *(j.build_event_item(ev.SampleTaken(5.0, one)) for one in said)])
    )
    assert (page.count('<line class="leader"'), page.count("reports a new leader")) == (1, 1)


def test_i8_a_journal_that_ends_anywhere_has_a_page_that_does_not_pass() -> None:
    said = j.encode_journal(j.build_passed_run()).splitlines(keepends=True)
    for count in range(len(said)):
        assert "<title>PASS" not in render(parse_journal(b"".join(said[:count]), "j"))


def test_no_name_becomes_markup() -> None:
    page = render(hostile()).encode()
    assert page.count(b"&lt;img src=x") > 10
    assert (page.count(b"</script>"), page.count(b"<img"), page.count(b"\x1b")) == (2, 0, 0)


def test_one_reading_among_thousands_is_still_drawn() -> None:
    chart = chart_of([j.build_sample_item(float(n), 8.0 * (n == 1234)) for n in range(4000)])
    (trace,) = chart.traces
    assert (chart.top, trace.span, trace.path.count("v-400")) == (8.0, "0 to 8", 1)
    assert trace.path.count("l") < BUCKETS


def test_i4_no_line_is_drawn_where_nothing_was_known() -> None:
    values = (1.0, 1.0, None, None, None, None, 0.5)
    (trace,) = chart_of([j.build_sample_item(float(n), value) for n, value in enumerate(values)]).traces
    assert trace.path == "m0 0v0l4 0m20 200v0"


def test_of_many_hosts_the_worst_and_the_silent_are_drawn() -> None:
    chart = chart_of([j.build_sample_item(1.0, float(n) or None, f"n{n}") for n in range(30)])
    assert [one.source for one in chart.traces] == ["n0", *(f"n{n}" for n in range(21, 30))]
    assert (chart.hidden, chart.traces[0].span) == (20, "no value")


def test_a_ramp_has_its_known_points_and_its_knee() -> None:
    at = {0: 0.01, 0.5: None, 2: 0.05}
    points = (Measurement(f"at {n} cores: apiserver_readyz_p50_s", s, "") for n, s in at.items())
    knee = Measurement("knee_cores", 2.0, "", low=0.5, high=2.0)
    phase = PhaseResult("p", "cpu", Verdict.PASS, "", measurements=(knee, *points))
    assert figures.ramp(phase) == figures.Ramp(((0.0, 0.01), (2.0, 0.05)), 2.0, 0.06, knee, None)
    assert figures.legs(phase) is None
    leg = replace(phase, phase="q", measurements=(LEG,))
    earlier = (0.0, "note.Continued", ResumedRun("r0", (phase, leg), ()))
    page = render(j.build_journal([earlier, *j.build_passed_run()]))
    assert '<rect class="band" x="25.00%" width="75.00%"' in page
    assert '<line y1="9" y2="9" x1="50.00%" x2="100.00%"/>' in page


@pytest.mark.slow
def test_an_hour_of_ten_hosts_is_below_one_and_a_half_mib() -> None:
    page = render(build_soak_journal())
    assert page.count("<path") == 210
    assert len(page.encode()) < 1.5 * 2**20


def test_jobs_that_are_only_suspended_are_not_called_cleaned_up() -> None:
    page = render(j.build_journal(j.build_aborted_run()))
    assert ("Job suspension: " in page, "Cleanup: " in page) == (True, False)
