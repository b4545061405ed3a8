"""A staged soak: each stage's verdict, the answer, the totals that were held, and the same in every format."""

import json
from dataclasses import replace
from xml.etree import ElementTree

import pytest

from stressor.base.common.results import Finding
from stressor.base.common.soak_results import LoadAmounts, SoakLoad, SoakSegment, SoakSummary
from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.base.model.plans import StepPart
from stressor.base.model.signals import HEALTH_GATE, Breach
from stressor.engine.controller import effects as fx
from stressor.load.run.child_output import RunOutput, decode_output
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.formats.junit import render_junit_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.replay.records import parse_stored_results
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.phases import evaluate_latest_stage, list_resumable_parts
from stressor.measure.report.results.soak.loads import describe_soak_load
from stressor.measure.soak.join import join_parts
from stressor.measure.soak.stage_results import measure_load
from stressor.measure.workloads.base.analysis import StepEvidence
from tests.support.soak_parts import ImitatedSoak
from tests.support.staged_soak import HOLD_S, STAGE_S, START_S, write_staged_soak

PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN
SECOND_S, THIRD_S = START_S + STAGE_S, START_S + 2 * STAGE_S
ABORT = fx.StopLoad(StopReason.OPERATOR, "abort")
SHOP_DOWN = fx.StopLoad(
    StopReason.THRESHOLD, "the health check shop has failed for 5 s", Breach(400, HEALTH_GATE, "shop", 0.0, 395)
)


def list_verdicts(journal):
    return [stage.verdict for stage in build_report(journal).phases[0].stages]


def read_summary(journal):
    return " ".join(render_screen_report(build_report(journal)).split())


@pytest.mark.slow
def test_latency_that_doubles_with_each_stage_is_no_drift(tmp_path):
    journal = write_staged_soak(tmp_path)
    assert (build_report(journal).exit_code, list_verdicts(journal)) == (0, [PASS] * 3)
    summary = read_summary(journal)
    assert "ANSWER soak: holds at 75%, the highest stage" in summary
    assert "50% 0.5 800 MiB 50 400 120 ms 16 ms all ok PASS" in summary
    assert "at 75%, held together on 1 node: 0.75 cores, 1.17 GiB, 75 pods, 600 requests/s" in summary


def test_short_stages_are_advised_one_long_level(tmp_path):
    assert "hold one level for 6h" in read_summary(write_staged_soak(tmp_path))


@pytest.mark.slow
def test_slow_writes_fail_only_their_stage_in_every_format(tmp_path):
    journal = write_staged_soak(tmp_path, started=2, slow=range(SECOND_S + 20, SECOND_S + 220, 20))
    report, answer = build_report(journal), "holds at 25%, not at 50%"
    assert (report.exit_code, list_verdicts(journal)) == (7, [PASS, FAIL, None])
    assert "3.33% of writes to n1 failed" in report.phases[0].measured
    assert sum(period.missed for period in report.phases[0].requests.periods) == 60
    markdown, page = render_markdown_report(report), render_html_report(journal)
    for text in (read_summary(journal), markdown, page.partition("<script")[0]):
        for expected in (answer, "not started", "at 25%, held together on 1 node: 0.25 cores, 400 MiB, 25 pods"):
            assert expected in text
    assert markdown.startswith(f"# The cluster {answer}\n")
    assert '>50%, 400 requests/s</text><text x="4" y="28">0.5 cores, 800 MiB, 50 pods per node<' in page
    cases = ElementTree.fromstring(render_junit_report(report)).findall(".//testcase")
    assert answer in cases[1][0].get("message")
    assert [case[0].tag for case in cases[2:]] == ["system-out", "failure", "skipped"]
    document = json.loads(render_json_report(report))
    assert [stage["verdict"] for stage in document["phases"][0]["soak"]["stages"]] == ["pass", "fail", None]
    assert decode_output(RunOutput, document).headline.stages == report.phases[0].stages
    stored, _ = parse_stored_results({"phases": document["phases"], "count": 1})
    assert stored["soak"].soak == report.phases[0].soak


@pytest.mark.slow
def test_outage_in_a_cool_down_counts_once_and_against_the_stage_before_it(tmp_path):
    journal = write_staged_soak(tmp_path, slow=range(SECOND_S + HOLD_S + 3, SECOND_S + HOLD_S + 15))
    assert list_verdicts(journal) == [PASS, FAIL, PASS]
    (phase,) = build_report(journal).phases
    assert phase.measured.startswith("holds at 25%, not at 50%: all writes to n1 failed")
    assert len(phase.requests.periods) == 1


@pytest.mark.slow
@pytest.mark.parametrize("stop_s", [0, 50, 295])
def test_service_that_stops_a_stage_is_named_first(tmp_path, stop_s):
    failing = range(SECOND_S + stop_s - 2, THIRD_S)
    journal = write_staged_soak(tmp_path, started=2, stop=SHOP_DOWN, stop_s=stop_s, failing=failing)
    assert list_verdicts(journal) == [PASS, FAIL, None]
    summary = read_summary(journal)
    answer = "holds at 25%, not at 50%: load was stopped: the health check shop has failed for 5 s"
    assert summary.index(answer) < summary.index("Stopped safely")
    assert "at 25%, held together" in summary
    assert "The cluster holds at 25%, not at 50%." in build_headline(build_report(journal)).sentences


@pytest.mark.parametrize("stop_s", [0, 100, 295])
def test_aborted_stage_never_passes_and_the_one_before_it_stays(tmp_path, stop_s):
    journal = write_staged_soak(tmp_path, started=2, stop=ABORT, stop_s=stop_s)
    assert list_verdicts(journal) == [PASS, UNKNOWN, None]
    assert "ANSWER soak: holds at 25%, and gave no answer at 50%" in read_summary(journal)


def test_first_stage_that_fails_gives_no_totals(tmp_path):
    summary = read_summary(write_staged_soak(tmp_path, started=1, failing=range(50, 150, 10)))
    assert "does not hold at 25%" in summary
    assert "shop failed 10 of 301 health checks" in summary
    assert "held together" not in summary


@pytest.mark.parametrize(("failing", "verdict"), [((), PASS), (range(SECOND_S + 10, SECOND_S + 110, 10), FAIL)])
def test_run_gets_the_verdict_of_the_stage_that_it_has_just_held(tmp_path, failing, verdict):
    stage = evaluate_latest_stage(write_staged_soak(tmp_path, started=2, failing=failing, ends=False))
    assert (stage.share, stage.verdict) == ("50%", verdict)


@pytest.mark.slow
@pytest.mark.parametrize(("stop", "verdict"), [(ABORT, PASS), (SHOP_DOWN, FAIL)])
def test_resumed_stage_is_one_row_and_keeps_its_failure(tmp_path, stop, verdict):
    first = write_staged_soak(tmp_path, started=2, stop=stop, stop_s=100)
    (phase,) = build_report(write_staged_soak(tmp_path, started=2, earlier=first)).phases
    assert (phase.verdict, [stage.verdict for stage in phase.stages]) == (verdict, [PASS, verdict, PASS])
    assert [segment.stage for segment in phase.soak.segments] == ["25%", "50%", "50%", "75%"]
    assert (phase.stages[1].health_checks, phase.soak.required_s, phase.soak.is_resumable) == (402, 900, False)


@pytest.mark.slow
def test_load_that_one_run_of_a_stage_lacked_is_named_in_the_answer(tmp_path):
    first = write_staged_soak(tmp_path, stop=ABORT, stop_s=100, has_api=False)
    assert "holds at 75% without API load" in read_summary(write_staged_soak(tmp_path, started=1, earlier=first))


def test_damaged_part_leaves_no_stage_holding(tmp_path):
    journal = write_staged_soak(tmp_path, started=2, stop=ABORT, stop_s=100)
    first, second = list_resumable_parts(journal)
    damaged = replace(first.result, verdict=UNKNOWN, soak=replace(first.summary, stages=()))
    result = join_parts([replace(first, result=damaged), second])
    assert (result.verdict, result.stages) == (UNKNOWN, ())


def test_answer_claims_only_the_checks_that_every_stage_made(tmp_path):
    journal = write_staged_soak(tmp_path, stop=ABORT, stop_s=100)
    unread = Finding(UNKNOWN, "no memory readings")
    checks = (("no leak", ()), ("leaks not checked", (unread,)), ("no leak", ()))
    parts = []
    for part, (limit, findings) in zip(list_resumable_parts(journal), checks, strict=True):
        parts.append(replace(part, result=replace(part.result, limit=limit, findings=findings)))
    assert join_parts(parts).limit == "leaks not checked"


def test_i12_answer_names_the_cores_of_a_stage_that_got_half_of_them(tmp_path):
    journal = write_staged_soak(tmp_path, cpu_ratio=0.5)
    assert list_verdicts(journal) == [PASS] * 3
    summary = read_summary(journal)
    assert "holds at 75% with only 0.38 of its 0.75 cores, the highest stage" in summary
    assert "stage 25%: pods on n1 got as little as 0.12 of 0.25 cores (limit 90%)" in summary


def test_totals_name_a_shortfall():
    load = SoakLoad(1, LoadAmounts(0.75, None, None, None), LoadAmounts(0.375, None, None, None), {})
    (sentence,) = describe_soak_load(SoakSummary(60, (SoakSegment("r1", 0, 60, "", load=load),)))
    assert sentence.endswith("only 0.375 cores of 0.75 cores")


def test_totals_name_what_was_left_out(tmp_path):
    summary = read_summary(write_staged_soak(tmp_path, cpu_ratio=0.92, has_api=False))
    assert "holds at 75% without API load" in summary
    assert "0.69 cores, 1.17 GiB, 75 pods API load: left out, because no bystanders" in summary


def test_totals_are_the_sum_of_the_results_and_unknown_if_one_is_missing():
    nodes, own = ("a", "b"), {"cpu_time_s": 40.0, "wall_s": 100.0, "written_bytes": 2.0**28}
    api = {"requests_made_count": 9000.0, "requests_failed_count": 600.0, "requests_refused_count": 400.0}
    metrics = {"a": own, "b": own, "a/api_distributed": api}
    metrics |= {"a/pods_held": {"pods_ready_count": 40.0}, "b/pods_held": {"pods_ready_count": 37.0}}
    parts = (StepPart("pods_held", nodes, {"pods": 40}, 100), StepPart("api_distributed", ("a",), {}, 100))
    results = tuple(LoadResult(source, PASS, metrics[source]) for source in metrics)
    step = StepEvidence(0, nodes, {"workers": 1, "load": "50%", "bytes": "1GiB"}, 0, None, results, parts=parts)
    assert measure_load(step).held == LoadAmounts(0.8, 2**29, 77, 80)
    failed = (replace(results[0], verdict=UNKNOWN), *results[1:-1])
    assert measure_load(replace(step, results=failed)).held == LoadAmounts(None, None, None, 80)
    assert measure_load(replace(step, stopped=True)).held is None


def test_ordinary_soak_shows_its_levels_and_no_stages(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    headline = build_headline(ImitatedSoak(tmp_path).run(soak_for="2m"))
    assert (headline.soak[0], headline.stages) == ("planned 0.2 cores, 128 MiB per node; no result for CPU, memory", ())
    assert headline.fixes[0].command.endswith("--for 6h")
