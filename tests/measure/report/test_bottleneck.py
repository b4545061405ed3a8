"""The sentence on what limits the cluster, and the fsync times in the Disk row."""

import json
from dataclasses import replace

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.common.search_results import TrialOutcome
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.html import render as html
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.model import IdleFsyncFact
from stressor.measure.report.results.capacity import find_first_bottleneck
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.search.bottleneck import find_cluster_limit, measure_idle_fsyncs
from tests.measure.report.test_search_report import flatten
from tests.support.journals import build_journal
from tests.support.search_evidence import LIMIT_STEP, add_series, build_search, change_trial
from tests.support.search_runs import NO_DISK, build_search_journal, build_search_report, list_records, replace_search
from tests.support.summaries import render_run_end

FSYNC, MEMBERS = "etcd_wal_fsync_mean_s", ("cp-a", "cp-b", "cp-c")
SLOW, FAST = (0.043, 0.043, 0.043), (0.003, 0.003, 0.003)
MARGIN = {"outcome": TrialOutcome.MARGIN, "margin_signal": "etcd_wal_fsync_p99_s"}
ENDS = {"miss": {}, "saturation": {"outcome": TrialOutcome.GOOD, "is_saturated": True}, "margin": MARGIN}
FIGURES = "even at idle, a mean fsync takes 43 ms (guideline: p99 < 10 ms), 33% of a median write."
ADVICE = "Move etcd's data to a faster or dedicated disk; test it with fio --fdatasync=1."


def build_api_search(fsyncs_s=SLOW, write_s=0.13, lists="60%"):
    phase = build_search("api", params={"lists": lists})
    trials = tuple(replace(trial, p50_s=write_s) for trial in phase.trials)
    phase = replace(phase, phase="api", trials=trials, etcd_members=MEMBERS)
    for member, fsync_s in zip(MEMBERS, fsyncs_s, strict=True):
        phase = add_series(phase, FSYNC, member, fsync_s)
    return add_series(phase, FSYNC, "bystander", 0.02, 0.02, 0.05)


def build_idle_fsync(member, fsync_s):
    return IdleFsyncFact(member, fsync_s, 100, median_s=fsync_s)


def build_run(api, *others):
    fsyncs = tuple(build_idle_fsync(member, api.series[FSYNC, member].values[0]) for member in MEMBERS)
    return replace(build_search_report("limited"), phases=(*others, evaluate_phase(api)), idle_fsyncs=fsyncs)


@pytest.mark.parametrize("end", ENDS)
def test_disk_that_is_always_slow_is_named_under_the_verdict(end, monkeypatch):
    pods = replace_search(build_search_report("limited").phases[0], component="kubelet")
    overlay = PhaseResult("network", "network", Verdict.FAIL, "6% of host throughput")
    report = build_run(change_trial(build_api_search(), LIMIT_STEP, **ENDS[end]), pods, overlay)
    sentence = f"etcd's disk limits this cluster's writes (phase api): {FIGURES} {ADVICE}"
    for text in (render_screen_report(report), render_run_end(report)):
        assert f"LIMIT {sentence} ANSWER" in flatten(text)
        assert text.count("disk limits") == 1
    assert render_markdown_report(report).splitlines()[2] == sentence.replace("<", r"\<")
    limit = json.loads(render_json_report(report))["headline"]["cluster_limit"]
    assert (limit["component"], limit["phases"], limit["idle_fsync_s"]) == ("etcd's disk (fsync)", ["api"], 0.043)
    monkeypatch.setattr(html, "build_headline", lambda _, **__: build_headline(report))
    page = html.render_html_report(build_search_journal("limited"))
    assert "disk limits" in page.split('id="headline"')[1].split("</section>")[0]


CONTROLS = {
    "fast disk": build_api_search(FAST, write_s=0.014),
    "margin on a fast disk": change_trial(build_api_search(FAST), LIMIT_STEP, **MARGIN),
}
SLOW_BUT_NO_LIMIT = {
    "one slow fsync": change_trial(build_api_search(), LIMIT_STEP, is_transient=True, **MARGIN),
    "fast quorum": build_api_search((0.003, 0.003, 0.043)),
    "unknown fsyncs": build_api_search((None, None, 0.043)),
    "writes wait for something else": build_api_search(write_s=0.45),
    "only reads": build_api_search(lists="90%"),
    "ceiling": replace(build_api_search(), ramp_stop=RampStop(RampStopReason.CEILING, "", 1)),
}


@pytest.mark.parametrize("control", CONTROLS)
def test_nothing_is_named_without_evidence(control):
    headline = build_headline(build_run(CONTROLS[control]))
    assert (headline.bottleneck, headline.cluster_limit) == ("", None)


@pytest.mark.parametrize("case", SLOW_BUT_NO_LIMIT)
def test_slow_disk_that_ended_no_search_is_called_slow_and_no_limit(case):
    headline = build_headline(build_run(SLOW_BUT_NO_LIMIT[case]))
    members = "cp-c" if case in ("fast quorum", "unknown fsyncs") else "cp-a, cp-b, cp-c"
    assert headline.first_limit == (
        f"etcd's disk on {members} is slow: even at idle, a mean fsync takes 43 ms (guideline: p99 < 10 ms). {ADVICE}"
    )
    assert (headline.bottleneck, headline.cluster_limit.phases) == (headline.first_limit, ())


@pytest.mark.parametrize(("mean_s", "is_slow"), [(0.011, True), (0.009, False), (None, False)])
def test_run_without_a_search_names_a_slow_disk_before_its_answers(mean_s, is_slow):
    overlay = PhaseResult("network", "network", Verdict.FAIL, "6% of host throughput")
    report = replace(build_search_report("limited"), phases=(overlay,), idle_fsyncs=(build_idle_fsync("a", mean_s),))
    for render in (render_screen_report, render_text_report, render_markdown_report):
        assert ("etcd's disk on a is slow" in render(report).partition("6% of host")[0]) is is_slow
    assert ("first_limit" in json.loads(render_json_report(report))["headline"]) is is_slow
    assert build_headline(report).bottleneck == "6% of host throughput (phase network)"
    assert build_headline(replace(report, proofs=())).first_limit == ""


def test_other_component_is_named_only_if_it_explains_every_limit():
    throttled = add_series(build_api_search(FAST), "apiserver_throttled_count", "cp-a", 0.0, 0.0, 40.0)
    assert "limited by API Priority and Fairness" in build_headline(build_run(throttled)).bottleneck
    assert build_headline(build_run(throttled, build_search_report("limited").phases[0])).bottleneck == ""


def test_slow_disk_comes_first_but_is_not_blamed_for_another_components_limit():
    throttled = add_series(build_api_search(), "apiserver_throttled_count", "cp-a", 0.0, 0.0, 40.0)
    headline = build_headline(build_run(throttled))
    assert headline.first_limit.startswith("etcd's disk on cp-a, cp-b, cp-c is slow")
    assert "limited by API Priority and Fairness" in headline.limits[0]


def test_slow_disk_does_not_hide_cpu_pressure_that_rose():
    phase = add_series(build_api_search(), "psi_cpu_some_ratio", "cp-a", 0.1, 0.1, 0.9)
    assert f"etcd's disk (fsync); CPU pressure on cp-a: {FIGURES}" in build_headline(build_run(phase)).bottleneck


def test_disk_that_slows_under_load_has_its_time_at_the_limit():
    phase = add_series(build_api_search(FAST), FSYNC, "cp-a", 0.003, 0.003, 0.06)
    assert "on cp-a: at the limit, a mean fsync took 60 ms" in build_headline(build_run(phase)).bottleneck


def build_sample(source, mean_s, count):
    sample = {"at_s": 0.0, "signal": FSYNC, "source": source, "value": mean_s, "n": count}
    return JournalRecord(0.0, RecordKind.SAMPLE_TAKEN, {"sample": sample})


def test_refused_disk_has_the_members_weighted_idle_fsync_time():
    rules, plan, *others = list_records("reads")
    plan = replace(plan, data={**plan.data, "sources": {"etcd_db_size_bytes": ["a", "b"]}})
    idle = [("a", 0.04, 9), ("a", 0.07, 1), ("b", None, None), ("bystander", 0.5, 10)]
    after_load = replace(build_sample("a", 0.9, 100), t=others[-1].t)
    records = [rules, plan, *(build_sample(*sample) for sample in idle), *others, after_load]
    journal = build_search_journal("reads", unmeasured=[NO_DISK], records=records)
    report = build_report(journal)
    texts = (render_text_report(report), render_markdown_report(report))
    for text in map(flatten, (*texts, html.render_html_report(journal))):
        assert "idle fsync: mean 43 ms (guideline" in text
        assert "unknown on b" in text
    assert "etcd's idle fsync time is unknown" in render_text_report(replace(report, idle_fsyncs=()))


@pytest.mark.parametrize(("kind", "cell"), [("network", "cause unknown")])
def test_phase_that_met_no_limit_is_no_bottleneck(kind, cell):
    phase = PhaseResult(kind, kind, Verdict.PASS, "measured", bottleneck=cell)
    assert find_first_bottleneck([phase]) == "none found at the loads tested"
    assert find_first_bottleneck([replace(phase, verdict=Verdict.FAIL)]).endswith(f"(phase {kind})")


@pytest.mark.parametrize(("fsyncs_s", "is_slow"), [([0.003] * 29 + [0.25], False), ([0.012] * 29 + [0.003], True)])
def test_one_stall_at_idle_is_not_a_slow_disk(fsyncs_s, is_slow):
    records = [(0.0, RecordKind.PLAN, {"sources": {DB_SIZE_SIGNAL: ["cp-a"]}})]
    for second, value in enumerate(fsyncs_s):
        sample = {"signal": FSYNC, "source": "cp-a", "value": value, "n": 1}
        records.append((float(second), RecordKind.SAMPLE_TAKEN, {"sample": sample}))
    (fsync,) = measure_idle_fsyncs(build_journal(records))
    assert (fsync.mean_s, fsync.count) == (pytest.approx(sum(fsyncs_s) / 30), 30)
    assert (find_cluster_limit((), [fsync]) is not None) is is_slow
