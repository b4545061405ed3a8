"""`run` and `report` end with the same summary. Without its journal, a run still prints its verdict in time."""

import gzip
import lzma
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from stressor.base.common.results import Capacity, Finding, PhaseResult
from stressor.base.common.text import RULE
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import DeferredPhase, UnmeasuredPhase
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.effects import Finish
from stressor.engine.journal.reader import SIMULATED_ARGV, parse_journal
from stressor.engine.journal.records import RecordKind
from stressor.load.run import service
from stressor.load.run.factory import RunRequest
from stressor.load.run.final_summary import render_final_summary
from stressor.load.run.subcommand import SubcommandResult, run_subcommand
from stressor.main import stressor
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.model import RecoveryFact
from stressor.measure.report.results.headline import build_headline
from tests.support import journals
from tests.support.paths import ROOT
from tests.support.summaries import build_ended_run, encode_report, render_without_journal

QUICK_START = Path(__file__).parents[2] / "fixtures" / "cli" / "quick-start.jsonl.xz"
"""The journal of `stressor run capacity` on the stock lab."""
LOST = RecoveryFact("lost", "n2, n3 without a leader", None, "stressor recover --cluster c")
UNPROVEN = Finish(98, "NOT PROVEN DEAD on n1")


def build_failed_run():
    """The kubelet evicts a memory load. As in a released journal, only the message says so."""
    step = replace(journals.STEP, phase="memory", kind="memory", params={"bytes": "32MiB"})
    evicted = LoadResult("node1", Verdict.UNKNOWN, {}, ("Evicted: the node was low on memory",))
    items = []
    for at_s, kind, data in journals.build_passed_run():
        changes = {}
        if kind == "note.Plan":
            changes = {"steps": (step,)}
        elif kind == "effect.StartLoad":
            changes = {"step": step}
        elif isinstance(data, ev.LoadFinished) and data.result.node == "node1":
            changes = {"result": evicted}
        items.append((at_s, kind, replace(data, **changes) if changes else data))
    return items


RUNS = {
    "passed": (journals.build_passed_run, 0),
    "failed": (build_failed_run, 7),
    "stopped": (journals.build_aborted_run, 99),
    "unverified": (journals.build_unproven_run, 98),
}


def build_passed_report(**changes):
    return replace(build_report(journals.build_journal(journals.build_passed_run())), **changes)


def flatten(text):
    return " ".join(text.split())


@pytest.mark.slow
@pytest.mark.parametrize("name", RUNS)
def test_run_and_report_print_the_same_summary(name, snapshot, monkeypatch, tmp_path):
    """Only the preparation and the load are replaced. The evaluation and the summary are real child processes."""
    build_items, exit_code = RUNS[name]
    items, written = build_items(), []
    finish = items[-1][2]
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    path = build_ended_run(finish).journal
    path.parent.mkdir(parents=True)
    path.write_bytes(journals.encode_journal(items))
    request = RunRequest(journals.PLAN, None, None, {}, 0.5, "", None)
    screen = SimpleNamespace(write=written.append, drain=lambda: None)
    monkeypatch.setattr(service, "prepare_request", lambda *_: (request, None))
    monkeypatch.setattr(service, "_execute_with_display", lambda *_, plain: (finish, None))
    monkeypatch.setattr(service.follow_up, "is_follow_up_due", lambda *_: False)
    monkeypatch.setattr(service, "NonBlockingStream", lambda _: screen)
    # A busy test machine may need longer to start the child.
    for limit in ("UNPROVEN_LIMIT_S", "STOPPED_LIMIT_S"):
        monkeypatch.setattr(f"stressor.load.run.final_summary.{limit}", 50.0)
    assert CliRunner().invoke(stressor, ["run", "smoke"]).exit_code == exit_code
    summary = CliRunner().invoke(stressor, ["report", "7f3a"]).stdout
    assert written == [f"{RULE}\n{summary}"]
    assert CliRunner().invoke(stressor, ["report", "7f3a", "--verbose"]).stdout.endswith(written[0])
    assert summary == snapshot


@pytest.mark.slow
def test_capacity_page_shows_the_summary_of_a_real_run():
    report = build_report(parse_journal(lzma.decompress(QUICK_START.read_bytes()), "quick start"))
    summary = render_screen_report(report)
    assert (report.exit_code, len(report.phases) + len(report.plan.unmeasured)) == (0, 7)
    assert summary in (ROOT / "docs/capacity.md").read_text(), "paste this summary into docs/capacity.md"


def test_failed_phase_states_its_cause_once():
    cause = "vm: the kernel killed dd"
    capacity = Capacity("memory", "bytes", "per worker", None, 2.0**25, limited_by=cause)
    finding = Finding(Verdict.FAIL, cause, "add memory")
    phase = PhaseResult("load", "memory", Verdict.FAIL, "", findings=(finding,), capacity=capacity)
    for findings in ((finding,), ()):
        report = build_passed_report(phases=(replace(phase, findings=findings),), verdict=Verdict.FAIL, exit_code=7)
        text = flatten(render_screen_report(report))
        assert text.count(cause) == 1
        assert report.summary not in text


@pytest.mark.parametrize(("verdict", "is_counted"), [(Verdict.UNKNOWN, False), (Verdict.FAIL, True)])
def test_stopped_run_counts_no_hidden_advice_of_a_phase_without_a_verdict(verdict, is_counted):
    stopped = Finding(verdict, "load was stopped", code="load-stopped")
    knee = Finding(Verdict.PASS, "writes slow down", "keep CPU usage lower", code="cpu-knee-found")
    phase = PhaseResult("cpu-ramp", "cpu", verdict, "", findings=(stopped, knee))
    report = replace(build_report(journals.build_journal(journals.build_aborted_run())), phases=(phase,))
    assert ("1 more to fix not shown" in render_screen_report(report)) is is_counted


def test_i12_verdict_that_no_phase_explains_has_its_reason():
    report = build_passed_report(verdict=Verdict.UNKNOWN, exit_code=6, summary="a step has no passing result")
    assert "NOTE      a step has no passing result" in render_screen_report(report)


def test_i12_stopped_run_says_where_it_left_the_leader():
    moved = [(1.0, "effect.MoveLeader", {"to": "node2"})]
    report = build_report(journals.build_journal([*moved, *journals.build_aborted_run()]))
    assert "NOTE      etcd leader may now be node2" in render_screen_report(report)


def test_i5_exit_98_never_claims_a_proof_on_every_host():
    *items, (at_s, kind, _) = journals.build_aborted_run()
    text = flatten(render_screen_report(build_report(journals.build_journal([*items, (at_s, kind, UNPROVEN)]))))
    assert "proven dead on 3 of 3" not in text
    assert UNPROVEN.summary in text


def test_i12_proofs_of_an_unfinished_run_do_not_cover_later_load():
    report = build_report(journals.build_journal(journals.build_passed_run()[:-1]))
    assert "3 of 3 guarded hosts; load may have started since" in flatten(render_screen_report(report))


def build_crashed_report(items):
    crash = (20.0, RecordKind.VERDICT, {"exit_code": 1, "summary": "OSError: no space"})
    return build_report(journals.build_journal([*items, crash]))


def test_i12_proofs_before_a_crash_do_not_cover_later_load():
    text = flatten(render_screen_report(build_crashed_report(journals.build_aborted_run()[:-1])))
    assert "load may have started since" in text


def test_i5_crash_does_not_accept_a_proof_that_was_asked_for_again():
    again = (16.0, RecordKind.PROVE_CLEAN, {"hosts": ["node1"]})
    text = flatten(render_screen_report(build_crashed_report([*journals.build_aborted_run()[:-1], again])))
    assert "Load may still be running" in text
    assert text.endswith("NEXT stressor abort --run 7f3a")


def test_i12_resumed_run_does_not_speak_for_earlier_gates():
    assert "no gate fired" in render_screen_report(build_passed_report(warnings=()))
    resumed = build_passed_report(warnings=(), continued=ResumedRun("first", ()))
    assert "no gate fired" not in render_screen_report(resumed)


def test_i5_long_formats_of_a_capacity_run_claim_no_proof_under_exit_98():
    report = build_passed_report(exit_code=98, summary=UNPROVEN.summary)
    report = replace(report, plan=replace(report.plan, unmeasured=(UnmeasuredPhase("disk", "disk", "shared", ""),)))
    assert build_headline(report).safety == UNPROVEN.summary


@pytest.mark.slow
@pytest.mark.parametrize(
    ("run", "fact"), [("r3b7762", "60 requests/s held 60 s"), ("r15f323", "load on cp-c was killed by an operator")]
)
def test_stopped_run_states_each_fact_once(run, fact):
    stored = ROOT / "tests/compat/633d3315/state/runs" / run / "journal.jsonl.gz"
    report = build_report(parse_journal(gzip.decompress(stored.read_bytes()), run))
    assert flatten(render_screen_report(report)).count(fact) == 1


def test_warnings_of_one_signal_are_one_warning():
    (warning,) = build_passed_report().warnings
    text = flatten(render_screen_report(build_passed_report(warnings=(warning, replace(warning, source="node2")))))
    assert text.count("CPU pressure") == 1
    assert "; 1 more on node2" in text


def test_next_step_of_a_simulated_run_only_reads_its_journal():
    journal = journals.build_journal(journals.build_aborted_run())
    report = build_report(replace(journal, header=replace(journal.header, argv=SIMULATED_ARGV)))
    assert "NEXT      stressor report /a/journal.jsonl -o html" in render_screen_report(report, "/a/journal.jsonl")


def test_next_step_of_a_saved_plan_is_to_plan_what_it_deferred():
    plan = replace(journals.PLAN, deferred=(DeferredPhase("soak", "soak", (), ("disk",)),))
    journal = journals.build_journal([(0.0, "note.Plan", plan), *journals.build_passed_run()[1:]])
    header = replace(journal.header, saved_plan_args=("s.yaml", "--inventory", "i.yaml"))
    text = render_screen_report(build_report(replace(journal, header=header)))
    assert text.endswith("NEXT      stressor plan s.yaml --phases soak --levels-from 7f3a --inventory i.yaml\n")
    assert "RESUME" not in text


@pytest.mark.slow
def test_exit_98_waits_3_s_for_a_child_that_hangs():
    limits_s = []

    def hang(_argv, limit_s, on_line):
        limits_s.append(limit_s)
        return run_subcommand(("sh", "-c", "trap '' INT; sleep 60"), limit_s, on_line, grace_s=0.0)

    started_s = time.monotonic()
    text = render_final_summary(build_ended_run(UNPROVEN), hang)
    assert limits_s[0] < 3.0
    assert time.monotonic() - started_s < 6.0
    assert "Load may still be running." in text


def test_sigterm_reads_no_journal():
    text = render_final_summary(build_ended_run(Finish(143, "")), lambda *_: pytest.fail("a report was requested"))
    assert "Aborted on request." in text


def test_i5_journal_with_another_exit_code_is_not_shown():
    passed = SubcommandResult(0, encode_report(build_passed_report(), "7f3a"))
    assert "VERDICT   UNKNOWN  exit code 98" in render_final_summary(build_ended_run(UNPROVEN), lambda *_: passed)


@pytest.mark.parametrize(
    "build_items", [journals.build_aborted_run, partial(journals.build_recovered_run, ended=False)]
)
def test_i12_journal_without_the_end_of_the_recovery_is_not_shown(build_items):
    report = build_report(journals.build_journal(build_items()))
    child = SubcommandResult(0, encode_report(report, "7f3a"))
    ended = build_ended_run(Finish(99, report.summary), recovery=replace(LOST, verdict="not recovered"))
    text = flatten(render_final_summary(ended, lambda *_: child))
    assert "no quorum at the end of the run (n2, n3 without a leader); not recovered" in text


def test_journal_that_refused_the_verdict_is_not_read_again():
    ended = build_ended_run(Finish(0, ""), headline=build_headline(build_passed_report()), is_recorded=False)
    text = render_final_summary(ended, lambda *_: pytest.fail("a report was requested"))
    assert "VERDICT   PASS  exit code 0" in text


@pytest.mark.parametrize(
    ("finish", "verdict", "command"),
    [
        (Finish(6, "all steps completed: pass; not evaluated"), "UNKNOWN", "report"),
        (Finish(99, "stopped, every host proven clean: x"), "FAIL", "cleanup --run"),
        (UNPROVEN, "UNKNOWN", "abort --run"),
    ],
)
def test_i12_summary_from_memory_has_verdict_reason_misses_and_overrides(finish, verdict, command):
    text = render_without_journal(finish, live_misses=("9 writes failed",))
    assert text.startswith(f"{RULE}\nVERDICT   {verdict}  exit code {finish.exit_code}\n")
    for expected in (finish.summary, "MISSED    9 writes failed", "ACCEPTED  ", "The phases were not evaluated"):
        assert expected in text
    assert "no load was started" not in text.lower()
    assert text.endswith(f"NEXT      stressor {command} 7f3a\n")


def test_summary_from_memory_has_the_etcd_recovery():
    finish = Finish(99, "stopped, every host proven clean: x")
    recovered = replace(LOST, verdict="recovered", levels=("R2 n2, n3: done",), next_command="")
    assert flatten(render_without_journal(finish, recovery=recovered)).endswith(
        "(n2, n3 without a leader); recovered R2 n2, n3: done NEXT stressor cleanup --run 7f3a"
    )
    diagnosed = replace(LOST, verdict="no quorum")
    assert render_without_journal(finish, recovery=diagnosed).endswith("NEXT      stressor recover --cluster c\n")


def test_abort_outranks_recover_as_next_command():
    assert render_without_journal(UNPROVEN, recovery=LOST).endswith("NEXT      stressor abort --run 7f3a\n")


def test_control_characters_from_hosts_are_escaped():
    lines = render_without_journal(Finish(98, "NOT PROVEN DEAD on n1: \x1b[2J " + "word " * 40)).splitlines()
    assert all(line.isprintable() and len(line) <= 80 for line in lines)


def test_verdict_is_coloured_only_on_request():
    assert "\x1b[1;32mVERDICT   PASS  exit code 0\x1b[0m" in render_without_journal(Finish(0, ""), colour=True)
    assert "\x1b" not in render_without_journal(Finish(0, ""))
