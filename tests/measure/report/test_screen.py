"""The default report fits one screen, and every format shows missed requests near its top."""

from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.base.common.request_results import MissPeriod, ObjectiveWindow, RequestSummary, RequestType
from stressor.base.common.results import NOT_RUN, Finding, PhaseResult
from stressor.base.common.soak_results import EventKind, SoakSegment, SoakSummary, TimelineEvent
from stressor.base.model.outcomes import HostState, Verdict
from stressor.base.model.plans import AcceptedFailure, Objective
from stressor.main import stressor
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.junit import render_junit_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.scorecard import get_resume_hint
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.model import BreachFact, ProofFact
from tests.support import journals
from tests.support.summaries import render_run_end

RUNS = {
    "passed": journals.build_journal(journals.build_passed_run()),
    "stopped": journals.build_journal(journals.build_aborted_run()),
    "unproven": journals.build_journal(journals.build_unproven_run()),
    "recovered": journals.build_journal(journals.build_recovered_run()),
    "recovering": journals.build_journal(journals.build_recovered_run(ended=False)),
    "unfinished": journals.build_journal(journals.build_loading_run()),
    "cut": journals.build_truncated_journal(),
}
OUTAGE = MissPeriod("cp-b", RequestType.WRITES, 3600, 3675, 450, 450, 0, "HTTP 500", 75)
OUTAGE_TEXT = "01:00:00 UTC for 75 s on cp-b: 450 of 450 writes failed; first error: HTTP 500"
WINDOWS = (ObjectiveWindow(3300, 3600, Verdict.PASS, ()), ObjectiveWindow(3600, 3900, Verdict.FAIL, ()))
REQUESTS = RequestSummary(Objective(), RequestType.WRITES, (), (OUTAGE,), WINDOWS)
SOAK = PhaseResult(
    "soak",
    "soak",
    Verdict.FAIL,
    "missed the objective, light load",
    findings=(Finding(Verdict.PASS, "2% of the CPU", code="soak-light-load"),),
    requests=REQUESTS,
    events=(TimelineEvent(3700, EventKind.EVICTION, "worker-c", "pod web was evicted", True),),
    soak=SoakSummary(900, (SoakSegment("r1", 0, 300, "lost contact"), SoakSegment("r2", 3300, 3900, "completed"))),
)


def flatten(text):
    return " ".join(text.split())


def build_large_report(name, unproven_count):
    """200 hosts, and 20 phases with 300 miss periods each."""
    report, long_text = build_report(RUNS[name]), "a long explanation " * 40
    blips = [replace(OUTAGE, from_unix_s=at_s, to_unix_s=at_s + 1, failed=1) for at_s in range(4000, 10000, 20)]
    phases = []
    for index in range(20):
        finding = Finding(Verdict.FAIL, long_text, f"{index} {long_text}")
        requests = replace(REQUESTS, periods=(OUTAGE, *blips), judged=RequestType.READS)
        phases.append(replace(SOAK, phase=f"phase-{index}", measured=long_text, findings=(finding,), requests=requests))
    proofs = []
    for index in range(200):
        state = HostState.UNREACHABLE if index < unproven_count else HostState.CLEAN
        proofs.append(ProofFact(f"worker-{index:03}", state, 1.0, 0, (), "", False))
    accepted = tuple(AcceptedFailure("clock", "no NTP here", f"{proof.host} is 3 s off") for proof in proofs)
    warning = BreachFact(9.0, "psi_cpu_some_ratio", "worker-001", 0.9, "above", 0.6, 1.0, False, "warn")
    plan = replace(report.plan, accepted_failures=accepted, workers_only=True, probe_note="the probe only reads")
    return replace(report, phases=tuple(phases), proofs=tuple(proofs), plan=plan, warnings=(warning,) * 200)


@pytest.mark.parametrize("name", RUNS)
def test_screen_matches_snapshot(name, snapshot):
    assert render_screen_report(build_report(RUNS[name])) == snapshot


@pytest.mark.parametrize("name", RUNS)
@pytest.mark.parametrize("unproven_count", [0, 30, 199])
def test_i12_large_run_fits_and_keeps_unproven_hosts_overrides_and_scope(name, unproven_count):
    output = render_screen_report(build_large_report(name, unproven_count))
    lines, text = output.splitlines(), flatten(output)
    assert len(lines) <= 40
    assert max(map(len, lines)) <= 80
    assert lines[0].startswith("VERDICT")
    assert lines[-1].startswith("NEXT")
    for kept in ("clock, 200 times; accepted: no NTP here", "etcd is not watched", "only reads", "99% of reads"):
        assert kept in text
    assert f"phases not shown: {20 - text.count(': FAIL, ')} FAIL" in text
    assert "failed or were slow in phase-" in text
    if unproven_count == 199:
        assert "every guarded host except worker-199" in text
    else:
        assert ", ".join(f"worker-{index:03}" for index in range(unproven_count)) in text


def test_i12_unproven_hosts_that_do_not_fit_are_counted():
    report = build_large_report("unproven", 100)
    proofs = tuple(replace(proof, host=f"{proof.host}.eu-central-1.compute.internal") for proof in report.proofs)
    output = render_screen_report(replace(report, proofs=proofs))
    named = sum(proof.host in output for proof in proofs)
    assert len(output.splitlines()) <= 40
    assert f"(100 UNREACHABLE) on {proofs[0].host}" in flatten(output)
    assert f"and {100 - named} more" in flatten(output)
    details = render_text_report(replace(report, proofs=proofs, phases=()))
    assert all(proof.host in details for proof in proofs[:100])


def test_i12_overrides_that_do_not_fit_are_counted():
    report = build_large_report("passed", 0)
    reason = "a long reason " * 10
    accepted = tuple(
        AcceptedFailure(f"check-{n}", reason, f"n1: check-{n}: failed; accepted: {reason}") for n in range(20)
    )
    output = render_screen_report(replace(report, plan=replace(report.plan, accepted_failures=accepted)))
    assert len(output.splitlines()) <= 40
    assert f"ACCEPTED  {20 - output.count('check-')} more not shown" in output


def test_failed_phase_is_the_last_to_be_left_out():
    phases = [PhaseResult(f"cpu-{index}", "cpu", Verdict.PASS, "fine") for index in range(60)]
    report = replace(build_report(RUNS["passed"]), phases=(*phases, SOAK))
    text = flatten(render_screen_report(report))
    assert "soak: FAIL" in text
    assert OUTAGE_TEXT in text


@pytest.mark.parametrize("name", ["passed", "stopped"])
def test_every_format_has_the_outage_and_the_course_of_the_soak(name):
    report = replace(build_report(RUNS[name]), phases=(SOAK,))
    renderers = (render_screen_report, render_text_report, render_markdown_report, render_junit_report)
    for output in (render_run_end(report), *(render(report) for render in renderers)):
        # In the summary, the answers come first.
        top = 20 if "VERDICT" in output[:80] else 10
        assert OUTAGE_TEXT in flatten(" ".join(output.splitlines()[:top]))
        for expected in ("1 of 2 windows met the objective", "light load", "1 gap", "99% of writes", "was evicted"):
            assert expected in flatten(output)
        assert "Result:" not in output


def test_healthy_soak_reports_no_misses():
    soak = replace(SOAK, verdict=Verdict.PASS, requests=replace(REQUESTS, periods=(), windows=WINDOWS[:1]))
    output = render_screen_report(replace(build_report(RUNS["passed"]), phases=(soak,)))
    assert output.count("light load") == 1
    assert "MISSED" not in output


def test_verbose_report_lists_every_period_window_part_and_event():
    report = build_large_report("passed", 0)
    details = render_text_report(replace(report, phases=report.phases[:1])).partition("\nMISSES")[2]
    assert details.partition("\nVERDICT")[0].count("on cp-b:") == 301
    for expected in ("01:05:00 UTC FAIL", "00:05:00 UTC: lost contact", "was evicted (not in the verdict)"):
        assert expected in details


@pytest.mark.parametrize("args", ["report", "report --verbose", "-v report", "report -o wide"])
def test_details_need_an_option(args, tmp_path):
    path = tmp_path / "journal.jsonl"
    path.write_bytes(journals.encode_journal(journals.build_passed_run()))
    result = CliRunner().invoke(stressor, [*args.split(), str(path)])
    assert result.exit_code == 0
    assert ("SCORECARD" in result.output) == (args != "report")


@pytest.mark.parametrize("name", RUNS)
@pytest.mark.parametrize("objective_count", [2, 3])
@pytest.mark.slow
def test_run_with_50_long_phase_names_and_a_long_command_fits(name, objective_count):
    report = build_large_report(name, 100 if name == "unproven" else 0)
    phases, argv = [], ["stressor", "run", "suite.yaml"]
    for index in range(50):
        phase_name = f"soak-of-the-workers-in-eu-central-1a-{index:02}"
        requests = replace(report.phases[0].requests, objective=Objective(within_s=1.0 + index % objective_count))
        requests = replace(requests, periods=(OUTAGE,))
        measured = NOT_RUN if index == 49 else "missed the objective"
        phases.append(replace(SOAK, phase=phase_name, measured=measured, requests=requests))
        argv += ["--set", f"{phase_name}.params.load=50%"]
    report = replace(report, phases=tuple(phases), argv=tuple(argv), summary="a long summary " * 40)
    output = render_screen_report(report)
    assert len(output.splitlines()) <= 40
    assert "reads" in output
    assert "450" in output
    if resume_command := get_resume_hint(report)[1]:
        assert resume_command in output


def test_misses_of_a_failed_phase_come_before_those_of_ramps_that_passed():
    overload = replace(REQUESTS, periods=(replace(OUTAGE, sent=900, failed=900),), windows=())
    ramps = [PhaseResult(f"api-{index}", "api", Verdict.PASS, "fine", requests=overload) for index in range(2)]
    report = replace(build_report(RUNS["passed"]), phases=(*ramps, SOAK))
    assert f"soak: {OUTAGE_TEXT}" in flatten(render_screen_report(report))
