"""Reports of capacity searches that the real controller ran."""

import json
import re
from dataclasses import replace
from xml.etree import ElementTree

import pytest

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding
from stressor.base.common.search_results import SearchLimit, TrialOutcome
from stressor.base.model.outcomes import HostState, Verdict
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.effects import Finish
from stressor.engine.journal.values import decode_value
from stressor.engine.journal.writer import encode_value
from stressor.load.run.notifications import build_end_notification
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.html.figures import build_phase_charts
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.formats.junit import render_junit_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.screen import MAX_LINES, render_screen_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.results.advice import add_advice
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.search.text import describe_confirmation
from tests.support.search_runs import NO_DISK, build_search_journal, build_search_report, list_records, replace_search


def flatten(text):
    return " ".join(text.split())


def test_answer_has_its_limit_and_confirmation_and_no_incident():
    report = build_search_report("limited")
    cpu = report.phases[0].capacity
    text = render_screen_report(report)
    rows = [line.split()[0] for line in text.splitlines() if line[0].isalpha()]
    assert 0.75 * 4.8 < cpu.carried <= 4.8 < cpu.exceeded
    assert rows == ["VERDICT", "RUN", "ANSWER", "CPU", "Memory", "LIMIT", "FIX", "SAFETY", "NEXT"]
    assert f"keep pod CPU usage there below {cpu.carried:g} cores" in flatten(text)
    assert f"CPU {cpu.carried:g} cores on " in flatten(text)
    assert re.search(
        r"confirmed for 24 s: 0 of \d+ missed, p99 \d+ ms; 4.9 cores reached a safety margin; too few",
        flatten(render_text_report(report)),
    )
    assert "too few requests" in flatten(text)
    assert f"LIMIT CPU: {cpu.limited_by}" in flatten(text)
    assert f"CPU at {cpu.exceeded:g} cores: {cpu.limited_by}" in flatten(render_text_report(report))
    assert "at least" not in text
    assert "IDLE      met the objective at every check" in render_text_report(report)


@pytest.mark.parametrize(("share", "prefix"), [(1.0, ""), (0.6, "trying to use ")])
def test_limit_of_starved_cpu_load_is_marked_as_offered(share, prefix):
    cpu = build_search_report("limited").phases[0].capacity
    trials = tuple(replace(trial, achieved=share * trial.value) for trial in cpu.search.trials)
    assert f"; {prefix}{cpu.exceeded:g} cores" in describe_confirmation(cpu, replace(cpu.search, trials=trials))


def test_expected_misses_reach_no_notification_or_junit_but_stay_in_the_details():
    report = build_search_report("limited")
    notification = build_end_notification(report.run, Finish(6, ""), report.phases)
    verbose = render_text_report(report)
    assert report.phases[0].requests.expected_periods
    assert "UTC" not in repr(notification) + render_junit_report(report)
    assert "EXPECTED  cpu" in verbose
    assert "TRIALS    cpu" in verbose
    assert "cpu: ended early: " in verbose
    assert "exit code 137" not in verbose


def test_i12_outage_during_a_search_is_reported():
    report = build_search_report("outage")
    assert report.exit_code == 7
    assert "MISSED    14:14" in render_screen_report(report)
    assert "NEXT      stressor diagnose" in render_screen_report(report)


def test_i12_miss_while_idle_is_reported_in_a_run_that_passed():
    journal_records = list(list_records("limited"))
    index = next(n for n, record in enumerate(journal_records) if record.kind == "event.ProbeMeasured")
    first, *others = journal_records[index].data["windows"]
    data = {"windows": [{**first, "errors": 1}, *others]}
    journal_records[index] = replace(journal_records[index], data=data)
    report = build_report(build_search_journal("limited", records=journal_records))
    assert report.verdict is Verdict.PASS
    assert re.search(r"MISSED +cpu: .*: 1 of \d+ (reads|writes) failed", render_screen_report(report))


def test_ceiling_on_reads_is_labelled_and_gives_no_advice():
    report = build_search_report("reads")
    advice = Finding(Verdict.PASS, "slow", "tune it", code="node-eviction-config")
    phase = replace(report.phases[0], findings=(advice,))
    text = flatten(render_screen_report(replace(report, phases=(phase,))))
    assert "CPU 8 cores" in text
    assert "judged on reads" in text
    assert "FIX" not in text
    on_writes = replace(build_search_report("limited").phases[0], findings=(advice,))
    assert "tune it" in render_screen_report(replace(report, phases=(on_writes,)))


def test_level_that_was_not_measured_is_not_blamed_on_the_generator():
    report = build_search_report("limited")
    cpu = replace_search(report.phases[0], ended_by=SearchLimit.NOT_MEASURED)
    cause = "the probe measured only 3 of 90 writes to cp-1"
    cpu = replace(cpu, capacity=replace(cpu.capacity, exceeded=None, limited_by=cause))
    text = flatten(render_screen_report(replace(report, phases=(cpu,))))
    assert "more load could not be measured" in text
    assert cause in text
    assert "could not produce" not in text


def test_generator_component_and_stalls_are_named():
    report = build_search_report("limited")
    cpu, memory = report.phases
    cpu = replace_search(cpu, component="etcd's disk", is_disturbed=True)
    memory = replace_search(memory, ended_by=SearchLimit.GENERATOR)
    memory = replace(memory, capacity=replace(memory.capacity, exceeded=None))
    text = flatten(render_screen_report(replace(report, phases=(cpu, memory))))
    assert "limited by etcd's disk" in text
    assert "stalled at this load or below; too few requests Memory at least 24.6 GiB" in text
    assert "stressor could not produce more load" in text


def test_html_answer_at_a_ceiling_has_the_command_that_raises_it():
    header, plan, *others = list_records("reads")
    ramps = {"cpu": {**plan.data["ramps"]["cpu"], "available": 32.0}}
    journal = build_search_journal(
        "reads", records=[header, replace(plan, data={**plan.data, "ramps": ramps}), *others]
    )
    command = "stressor run capacity --phases cpu --set cpu.ramp.to=50% --inventory lab.yaml"
    assert f"go higher: <code>{command}</code>" in render_html_report(journal)
    assert f"go higher: {command}" in render_screen_report(build_report(journal))


def test_seven_resources_with_long_texts_keep_every_cause_whole():
    report = build_search_report("limited")
    cpu = replace_search(report.phases[0], component="etcd's disk (fsync) on cp-1, cp-2, cp-3")
    phases = []
    for name in ("CPU", "Memory", "API rate", "Pods held", "Pod starts", "Disk", "Network"):
        capacity = replace(cpu.capacity, resource=name, scope="on leader control-plane-1, with a request of 50m")
        advice = Finding(Verdict.PASS, "a long finding " * 8, f"advice for {name} " * 6, code="node-eviction-config")
        phases.append(replace(cpu, phase=name.lower(), capacity=capacity, findings=(advice,)))
    text = render_screen_report(replace(report, phases=tuple(phases)))
    without_causes = re.sub(r"(?ms)^LIMIT.*?(?=^FIX)", "", text)
    assert len(without_causes.splitlines()) <= MAX_LINES
    assert flatten(text).count(f"cp-3: {cpu.capacity.limited_by}") == 7
    assert flatten(text).count("on leader control-plane-1, with a request of 50m (this") == 7


def test_long_limit_keeps_its_end_where_there_is_room():
    report = build_search_report("limited")
    cpu = report.phases[0]
    limited_by = "failed to set up the network: " * 8 + "no IP addresses available"
    phases = (replace(cpu, capacity=replace(cpu.capacity, limited_by=limited_by)),)
    assert limited_by in flatten(render_screen_report(replace(report, phases=phases)))


def test_gate_names_the_level_and_a_run_with_a_lower_ceiling():
    report = build_search_report("gate")
    text = flatten(render_screen_report(report))
    assert report.exit_code == 99
    assert "STOPPED at 3.92 cores: The API server on cp-1 was unready for 3 s." in text
    assert "CPU FAIL, no answer: 3.12 cores held 8 s, unconfirmed Memory" in text
    assert "load was stopped" not in text
    assert "stressor run capacity --set cpu.ramp.to=3.12 --inventory lab.yaml" in text
    assert "Memory not run" in text
    assert "no gate fired" not in text


def test_no_new_load_is_suggested_while_a_host_is_unproven():
    report = build_search_report("gate")
    proofs = (replace(report.proofs[0], state=HostState.UNVERIFIED), *report.proofs[1:])
    phases = tuple(
        replace(phase, findings=tuple(f for f in phase.findings if f.code == Code.LOAD_STOPPED))
        for phase in report.phases
    )
    unproven = add_advice(replace(report, exit_code=98, proofs=proofs, phases=phases), build_search_journal("gate"))
    assert "ramp.to" not in render_screen_report(unproven)
    assert build_headline(unproven).sentences[0].startswith("There is no proof")
    assert build_headline(unproven).sentences[1].startswith("STOPPED at")


def test_idle_cluster_that_misses_fails_without_load():
    report = build_search_report("unhealthy")
    text = flatten(render_screen_report(report))
    assert (report.exit_code, report.steps) == (7, ())
    assert "CPU FAIL, no answer the idle cluster missed the objective" in text
    assert "IDLE MISSED the objective before CPU" in text
    assert "writes failed" in text
    assert text.endswith("NEXT stressor diagnose")


def test_inconclusive_search_shows_no_answer_and_how_to_repeat_it():
    kept = [r for r in list_records("reads") if (r.data.get("trial") or {}).get("purpose") != "idle_after"]
    report = build_report(build_search_journal("reads", records=kept))
    text = flatten(render_screen_report(report))
    assert report.exit_code == 6
    assert "CPU no answer: 8 cores held 60 s, unconfirmed" in text
    assert text.endswith("NEXT stressor run capacity --phases cpu --inventory lab.yaml")


def test_i12_unmeasured_resource_narrows_the_pass_in_every_format():
    journal = build_search_journal("reads", unmeasured=[NO_DISK])
    report = build_report(journal)
    assert report.verdict is Verdict.PASS
    summary = render_screen_report(report)
    row = re.search(r"(?ms)^Disk.*?(?=^\S)", summary)[0]
    assert len(row.splitlines()) <= 2
    assert flatten(row) == f"Disk not measured: {NO_DISK['reason']}; see `stressor report -v`"
    texts = (render_text_report(report), render_markdown_report(report))
    for text in (*texts, render_html_report(journal), render_json_report(report)):
        for words in ("1 of 2 resources measured", "Disk", "not measured", NO_DISK["reason"], NO_DISK["command"]):
            assert words in text
    suite = ElementTree.fromstring(render_junit_report(report)).find("testsuite")
    assert (suite.get("skipped"), suite.get("errors")) == ("1", "0")
    assert NO_DISK["reason"] in suite.find("testcase[@name='phase disk']/skipped").get("message")


def test_resumed_run_keeps_the_searches_of_the_earlier_run():
    phases = build_search_report("limited").phases
    stored = json.loads(json.dumps(encode_value(ResumedRun("r1", phases))))
    restored = decode_value("note.Continued", stored).phases
    assert restored[0].capacity.search.ended_by is phases[0].capacity.search.ended_by is not None
    assert [len(phase.capacity.search.trials) for phase in restored] == [len(p.capacity.search.trials) for p in phases]


def test_charts_show_the_objective_and_answer_and_break_at_a_level_without_p99():
    cpu = build_search_report("limited").phases[0]
    trials = list(cpu.capacity.search.trials)
    # The search begins two rises below its limit, so it gets two lower ones.
    trials[1:1] = [replace(trials[1], value=share * trials[1].value) for share in (0.6, 0.8)]
    trials[2] = replace(trials[2], p99_s=None, outcome=TrialOutcome.MISSED)
    latency, misses = build_phase_charts(replace_search(cpu, trials=tuple(trials)))
    points = {point.x: point for point in latency.lines[0][1]}
    assert (latency.limit.value, misses.limit.value) == pytest.approx((1.0, 1.0))
    assert latency.mark.value == misses.mark.value == cpu.capacity.carried
    assert trials[2].value not in points
    assert (points[trials[3].value].after_gap, points[trials[1].value].after_gap) == (True, False)
    assert max(point.y for point in misses.lines[0][1]) > 1.0
    assert f"answer: {cpu.capacity.carried:g} cores" in render_html_report(build_search_journal("limited"))
