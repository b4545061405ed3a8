"""The verdict of a soak, and of other phases, on planted request failures."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb
from stressor.base.objective.render import describe_misses, describe_windows
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.formats.html.misses import COLUMNS, MissKind, build_miss_marks
from stressor.measure.workloads.base.analysis import TimeWindow
from tests.base.objective.requests import ERROR, SILENT, SKIPPED, TIMEOUT, plant, record_requests
from tests.measure.soak.test_analysis import END_S, HELD, build_soak


def evaluate(get_result, verbs=(ProbeVerb.WRITE,), **changes):
    return evaluate_phase(replace(build_soak(), probe=record_requests(get_result, END_S, verbs=verbs), **changes))


def list_failures(result):
    return [finding.code for finding in result.findings if finding.severity is Verdict.FAIL]


def fail_every_twentieth(server, at_s):
    return ERROR if server == "n2" and int(6 * at_s) % 20 == 0 else None


@pytest.mark.parametrize(
    ("get_result", "verdict", "codes"),
    [
        (lambda *_: None, Verdict.PASS, []),
        (lambda *_: 0.4, Verdict.PASS, []),
        (plant(ERROR, 100, 1), Verdict.PASS, []),
        (plant(ERROR, 100, 2), Verdict.FAIL, ["objective-missed"]),
        (fail_every_twentieth, Verdict.FAIL, ["objective-missed"]),
        (plant(TIMEOUT, 100, 40), Verdict.FAIL, ["api-outage", "objective-missed"]),
        (plant(TIMEOUT, HELD.to_s, 11), Verdict.FAIL, ["api-outage"]),
        (plant(TIMEOUT, 1, 11), Verdict.UNKNOWN, []),
        (plant(SKIPPED, 100, 12), Verdict.UNKNOWN, []),
        (plant(SILENT, 100, 12), Verdict.UNKNOWN, []),
        (plant(SILENT, 5, END_S), Verdict.UNKNOWN, []),
    ],
)
def test_i12_soak_is_judged_by_its_requests(get_result, verdict, codes):
    result = evaluate(get_result)
    assert (result.verdict, list_failures(result)) == (verdict, codes)


def test_one_bad_window_fails_a_soak_that_meets_the_objective_on_average():
    soak = build_soak()
    step = replace(soak.steps[0], held=TimeWindow(30, 1230))
    result = evaluate_phase(replace(soak, steps=(step,), after=None, probe=record_requests(plant(ERROR, 700, 4), 1230)))
    assert list_failures(result) == ["objective-missed"]
    assert [window.verdict for window in result.requests.windows] == ["pass", "pass", "fail", "pass"]
    assert describe_windows(result.requests) == "3 of 4 windows met the objective"


def test_objective_is_configurable():
    assert evaluate(fail_every_twentieth, objective=Objective(share=0.9)).verdict is Verdict.PASS
    assert evaluate(lambda *_: 0.4, objective=Objective(within_s=0.3)).verdict is Verdict.FAIL


@pytest.mark.parametrize(("length_s", "verdict"), [(0, Verdict.PASS), (5, Verdict.FAIL)])
def test_i12_read_only_probe_judges_reads_and_says_so(length_s, verdict):
    result = evaluate(plant(ERROR, 100, length_s), (ProbeVerb.GET, ProbeVerb.LIST))
    assert result.verdict is verdict
    assert "judged on reads only" in result.measured


def test_i11_planned_probe_without_data_prevents_a_pass():
    assert evaluate_phase(replace(build_soak(), is_probe_planned=True)).verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(("length_s", "verdict"), [(8, Verdict.PASS), (10, Verdict.FAIL)])
def test_i12_outage_fails_a_phase_of_any_kind(length_s, verdict):
    result = evaluate(plant(ERROR, 100.4, length_s), kind="other")
    assert (result.verdict, result.requests.periods[0].failed) == (verdict, 6 * length_s)


def test_outage_among_scattered_misses_is_given_its_own_start():
    outage = plant(ERROR, 122, 15)
    result = evaluate(lambda *request: outage(*request) or fail_every_twentieth(*request))
    finding = next(finding for finding in result.findings if finding.code == "api-outage")
    (sentence,) = describe_misses(result.requests.periods, Objective())
    for text in (finding.text, finding.advice, sentence):
        assert "from 00:02:02 UTC" in text
    marks = build_miss_marks(result.requests.periods, 0, COLUMNS)
    ((first, width),) = next(mark.spans for mark in marks if mark.kind is MissKind.OUTAGE)
    assert (first, width) == pytest.approx((122, 15), abs=1)


@pytest.mark.parametrize(
    ("servers", "is_noted"),
    [(["n1", "n2"], False), (["n1"], False), (["n1", "api-endpoint"], True), (["n1", *"abcdefgh"], True)],
    ids=["all probed", "bystander", "no route", "too many"],
)
def test_i12_verdict_names_the_servers_that_were_not_probed(servers, is_noted):
    result = evaluate_phase(replace(build_soak(), probe=record_requests(lambda *_: None, END_S, servers)))
    notes = [finding.text for finding in result.findings if finding.code == "api-servers-not-probed"]
    assert ["n2" in note for note in notes] == [True] * is_noted
    assert ("not judged on each API server" in result.measured) is is_noted


def test_i12_part_without_a_probe_tells_the_joined_soak_so():
    result = evaluate_phase(replace(build_soak(), is_resumable=True))
    assert "objective-not-judged" in [finding.code for finding in result.findings]


@pytest.mark.parametrize(
    ("get_result", "verdict"),
    [
        (plant(SILENT, 100, 8), Verdict.PASS),
        (plant(SILENT, 100, 10), Verdict.UNKNOWN),
        (plant(SKIPPED, 100, 10), Verdict.UNKNOWN),
        (lambda *_: SILENT, Verdict.UNKNOWN),
    ],
)
def test_i11_no_phase_passes_while_an_outage_could_go_unseen(get_result, verdict):
    assert evaluate(get_result, kind="other", is_probe_planned=True).verdict is verdict


@pytest.mark.parametrize(("length_s", "verdict"), [(8, Verdict.PASS), (10, Verdict.UNKNOWN)])
def test_i11_answered_reads_do_not_stand_in_for_skipped_writes(length_s, verdict):
    writes = record_requests(plant(SKIPPED, 100, length_s), END_S)
    reads = record_requests(lambda *_: None, END_S, verbs=(ProbeVerb.GET,))
    probe = sorted((*writes, *reads), key=lambda window: window.from_s)
    assert evaluate_phase(replace(build_soak(), kind="other", probe=probe, is_probe_planned=True)).verdict is verdict


@pytest.mark.parametrize("server", ["n1", "n2"])
def test_window_fails_whichever_server_misses_the_objective(server):
    assert list_failures(evaluate(plant(ERROR, 100, 2, [server]))) == ["objective-missed"]


def test_outage_that_begins_just_before_the_load_fails_the_phase():
    ordered_s = build_soak().steps[0].ordered_s
    assert list_failures(evaluate(plant(ERROR, ordered_s - 6, 12), kind="other")) == ["api-outage"]
