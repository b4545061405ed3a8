"""A stopped soak keeps its measured time, and `--resume` runs the rest. The runs are imitated."""

import os
import shutil
import socket
import subprocess
from dataclasses import replace

import pytest

from stressor.access.state.lifeline import Lifeline, RunEntry, write_lifeline
from stressor.access.state.lookup import find_journal
from stressor.base.common.log import NullLogger
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError, LockHeld, Refused
from stressor.base.model.hosts import ExcludedNode, ExclusionReason, Host, Route
from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import handle_event, start_run
from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import read_journal
from stressor.load.plan.resume import resume_run
from stressor.load.run import preparation, soak_resume
from stressor.load.run.cleanup import service as cleanup
from stressor.load.run.cleanup.reboots import record_verified_hosts
from stressor.load.run.cleanup.service import CleanupResult
from stressor.load.run.context import RunContext
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.scorecard import get_resume_hint
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.results.soak.loads import describe_soak_parts
from stressor.track.history.ingest import build_stored_run
from tests.support.fake_kube import FakeKube
from tests.support.journals import BREACH, HEADER, build_event_item
from tests.support.soak_parts import CUT, KILLED, REFUSED, ImitatedSoak
from tests.support.summaries import render_without_journal

OPERATOR = fx.StopLoad(StopReason.OPERATOR, "Ctrl-C")
THRESHOLD = fx.StopLoad(StopReason.THRESHOLD, "slow fsyncs", BREACH)
STALE = fx.StopLoad(StopReason.STALE, "no valid sample", replace(BREACH, source="n1", value=None, stale=True))
TRIPPED = fx.StopLoad(StopReason.GUARD_TRIPPED, "the guard killed the load")


@pytest.fixture
def soak(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    return ImitatedSoak(tmp_path)


def build_trip(reason, at_s=70):
    return [build_event_item(ev.GuardTripped(at_s, "n1", reason))]


def test_i8_cut_and_resumed_soak_passes_from_the_last_journal_alone(soak):
    first = soak.run(soak_for="10m", end=CUT, after_s=122)
    assert (first.phases[0].verdict, first.next_command) == (Verdict.UNKNOWN, "stressor abort --run r1")
    soak.run("r1")
    shutil.rmtree(find_journal("r1").parent)
    report = build_report(read_journal(find_journal("r2")))
    (phase,) = report.phases
    assert (phase.reasons, report.exit_code) == ((), 0)
    assert phase.measured.startswith("stable over 10 min in 2 parts")
    assert [period.missed for period in phase.requests.periods] == [18]
    assert describe_soak_parts(phase.soak, 3) == [
        "loaded for 10 min of 10 min, with 1 gap of 58 min; longest unbroken stretch 480 s",
        "part 1 (run r1): 120 s; lost contact: no answer; misses after 15:15:30 UTC do not count",
        "part 2 (run r2): 480 s; completed",
    ]


@pytest.mark.parametrize(
    ("first_part", "exit_code"),
    [
        ({"end": OPERATOR}, 0),
        ({"end": KILLED}, 0),
        ({"end": CUT, "after_s": 0}, 0),
        ({"end": OPERATOR, "after_s": 1}, 0),
        ({"end": REFUSED}, 0),
        ({"end": replace(STALE, silent_hosts=("n1",), last_contact_s=68)}, 0),
        ({"end": TRIPPED, "extra": build_trip("beat")}, 0),
        ({"end": STALE}, 6),
        ({"end": replace(STALE, silent_hosts=("other",), last_contact_s=68)}, 6),
        ({"end": TRIPPED, "extra": build_trip("etcd_silent")}, 6),
        ({"end": CUT, "extra": [build_event_item(ev.LoadFinished(60, 0, LoadResult("n1", Verdict.UNKNOWN, {})))]}, 6),
        ({"end": THRESHOLD}, 7),
        ({"end": THRESHOLD, "after_s": 0}, 7),
        ({"end": CUT, "extra": build_trip("psi_memory_full:70", at_s=75)}, 7),
        ({"end": CUT, "failing": range(20, 23)}, 7),
        ({"end": KILLED, "failing": range(20, 23)}, 7),
        ({"end": CUT, "latency_s": 0.005}, 0),
        ({"end": CUT, "latency_s": 0.08}, 0),
    ],
)
def test_only_the_interruption_itself_leaves_the_verdict(soak, first_part, exit_code):
    first = soak.run(soak_for="3m", **{"after_s": 60, **first_part})
    assert first.phases[0].verdict is not Verdict.PASS
    report = soak.run("r1")
    assert report.exit_code == exit_code, report.phases[0].reasons
    assert report.phases[0].soak.loaded_s == 180


@pytest.mark.slow
def test_resuming_the_first_of_many_parts_keeps_every_later_one(soak):
    soak.run(soak_for="5m", end=OPERATOR, after_s=12)
    soak.run("r1", end=THRESHOLD, after_s=12)
    assert soak.run("r1", end=REFUSED).phases[0].soak.loaded_s == 24
    for _ in range(9):
        stopped = soak.run("r1", end=OPERATOR, after_s=12)
    assert stopped.next_command == "stressor cleanup --run r12"
    assert get_resume_hint(stopped) == (("soak",), "stressor run soak --resume r12")
    (phase,) = soak.run("r3").phases
    assert (phase.verdict, phase.soak.loaded_s, len(phase.soak.gaps_s)) == (Verdict.FAIL, 300, 11)
    assert phase.findings[0].text == "run r2: load was stopped: slow fsyncs"
    assert len(describe_soak_parts(phase.soak, 4)) == 4
    with pytest.raises(Refused, match="no phases left"):
        soak.plan("r1")


def test_tiny_remainder_is_long_enough_to_judge_and_keeps_the_deadlines_margin(soak):
    assert soak.run(soak_for="2m", end=KILLED, after_s=119).phases[0].verdict is Verdict.UNKNOWN
    (step,) = soak.plan("r1")[0].plan.steps
    assert (step.hold_s, step.deadline_s) == (60, 120)


@pytest.mark.parametrize(("after_s", "loads"), [(30, ["10%", "30%"]), (99, ["30%"])])
def test_only_unfinished_steps_are_repeated(soak, after_s, loads):
    soak.run(soak_for="200s", overrides=("soak.steps=[{load: 10%}, {load: 30%}]",), end=OPERATOR, after_s=after_s)
    assert [step.params["load"] for step in soak.plan("r1")[0].plan.steps] == loads


def test_options_carry_over_and_may_be_repeated(soak):
    given = {"soak_for": "3m", "overrides": ("soak.params.load=40%", "soak.objective.share=99.9%")}
    soak.run(end=OPERATOR, after_s=20, **given)
    plan = soak.plan("r1")[0].plan
    assert (plan.steps[0].params["load"], plan.steps[0].hold_s, plan.soak_for_s) == ("40%", 160, 180)
    assert plan.get_objective("soak").share == pytest.approx(0.999)
    assert soak.plan("r1", **given)[0].plan == plan


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"soak_for": "4m"}, "was started with --for 3m"),
        ({"overrides": ("soak.params.load=40%",)}, "20%.* -> .*40%"),
        ({"overrides": ("soak.objective.within=2s",)}, "objective"),
        ({"uid": "uid-2"}, "UID uid-1, not uid-2"),
    ],
)
def test_different_soak_is_an_error(soak, given, message):
    soak.run(soak_for="3m", end=OPERATOR, after_s=20)
    with pytest.raises(ConfigError, match=message):
        soak.plan("r1", **given)


def test_soak_without_for_reports_its_time_but_is_not_resumed(soak):
    (phase,) = soak.run(end=CUT, after_s=32).phases
    assert (phase.verdict, phase.soak.loaded_s, phase.soak.is_resumable) == (Verdict.UNKNOWN, 30, False)
    assert soak_resume.find_stopped_soak("r1") is None
    with pytest.raises(Refused, match="its last phase already started"):
        resume_run("r1", soak.plan()[0])


def test_soak_with_a_run_in_progress_is_refused(soak):
    soak.run(soak_for="3m", end=OPERATOR, after_s=20)
    soak.run("r1", end=KILLED, after_s=20)
    find_journal("r2").touch()
    with pytest.raises(LockHeld, match="run r2 of this soak is still in progress"):
        soak.plan("r1")


@pytest.mark.parametrize("state", ["killed", "alive", "writing", "on another machine"])
def test_i5_report_of_a_killed_soak_offers_to_resume_once_a_cleanup_has_proof(soak, monkeypatch, state):
    pid = os.getpid() if state == "alive" else 2**22 + 1  # Above the highest PID of Linux.
    host = "elsewhere" if state == "on another machine" else socket.gethostname()
    monkeypatch.setattr("tests.support.soak_parts.HEADER", replace(HEADER, host=host, pid=pid))
    before = soak.run(soak_for="3m", end=KILLED, after_s=20)
    assert get_resume_hint(before) == ((), "")
    if state == "writing":
        find_journal("r1").touch()
    record_verified_hosts(find_journal("r1"), [guard.host for guard in before.guards])
    after, command = build_report(read_journal(find_journal("r1"))), "stressor run soak --resume r1"
    assert (after.exit_code, after.phases) == (before.exit_code, before.phases)
    assert get_resume_hint(after)[1] == (command if state == "killed" else "")
    assert (command in render_screen_report(after)) is (state == "killed")


def test_process_is_alive_only_with_the_runs_arguments():
    with subprocess.Popen(["cat", "-u"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        process.stdin.write(b"x")
        process.stdout.read(1)
        header = replace(HEADER, host=socket.gethostname(), pid=process.pid)
        assert soak_resume._is_process_alive(replace(header, argv=("cat", "-u")))
        assert not soak_resume._is_process_alive(header)


def test_i5_resume_is_refused_until_the_hosts_and_the_api_answer(soak, monkeypatch):
    soak.run(soak_for="3m", end=CUT, after_s=20)
    results = [
        CleanupResult("c", "r1", {"n1": "n1 UNREACHABLE"}, 2, ()),
        CleanupResult("c", "r1", {"n1": None}, None, ("API objects: timed out",)),
        CleanupResult("c", "r1", {"n1": None}, 2, ("Namespace is Terminating",)),
    ]
    monkeypatch.setattr(soak_resume, "find_run_entry", lambda run: ("c", run))
    monkeypatch.setattr(soak_resume, "clean_up_run", lambda *_, **__: results.pop(0))
    arguments = (soak_resume.find_stopped_soak("r1"), soak.plan()[0].inventory, NullLogger())
    for problem in ("n1 UNREACHABLE", "timed out"):
        with pytest.raises(Refused, match=problem):
            soak_resume.clean_up_stopped_runs(*arguments)
    soak_resume.clean_up_stopped_runs(*arguments)
    assert not results


def test_i11_damaged_part_cannot_pass(soak):
    soak.run(soak_for="2m", end=OPERATOR, after_s=12)
    assert soak.run("r1").exit_code == 0
    path = find_journal("r2")
    path.write_text(path.read_text().replace('"planned_steps"', '"damaged"'))
    assert build_report(read_journal(path)).exit_code == 6


def test_history_compares_only_an_unbroken_soak(soak):
    soak.run(soak_for="1m", end=OPERATOR, after_s=20)
    soak.run("r1")
    soak.run(soak_for="1m")
    phases = [build_stored_run(read_journal(find_journal(run))).phases[0] for run in ("r1", "r2", "r3")]
    assert [bool(phase.invalid_reason) for phase in phases] == [True, True, False]


def test_stop_after_a_suspend_records_the_last_contact(soak):
    plan = soak.plan()[0].plan
    state = replace(start_run(plan, TRAITS_BY_KIND)[0], stage=Stage.LOADING, started=True)
    for host in plan.guarded:
        state, _ = handle_event(state, ev.GuardAcknowledged(100.0, host, "beat", 0.01))
    stop = handle_event(state, ev.Tick(3700.0, 3600.0))[1][0]
    assert (stop.silent_hosts, stop.last_contact_s) == (plan.guarded, 100.0)
    assert handle_event(state, ev.StopRequested(101.0, StopReason.OPERATOR, ""))[1][0].silent_hosts == ()


NEXT_STEPS = ["NEXT      stressor cleanup --run r1", "RESUME    stressor run soak --resume r1"]


@pytest.mark.parametrize("end", [OPERATOR, THRESHOLD])
def test_stopped_soak_is_offered_cleanup_and_then_resume(soak, end):
    report = soak.run(soak_for="3m", end=end, after_s=20)
    assert render_screen_report(report).splitlines()[-2:] == NEXT_STEPS
    plan = replace(soak.plan(soak_for="3m")[0].plan, run="r1")
    command = soak_resume.build_soak_resume_command(plan, report.argv)
    for exit_code in (99, 130, 143):
        text = render_without_journal(fx.Finish(exit_code, "stopped"), plan=plan, resume_command=command)
        assert text.splitlines()[-2:] == NEXT_STEPS
    for exit_code in (0, 3, 98):
        assert "RESUME" not in render_without_journal(fx.Finish(exit_code, ""), plan=plan, resume_command=command)


def test_soak_without_for_has_no_resume_command(soak):
    assert soak_resume.build_soak_resume_command(soak.plan()[0].plan, ("stressor", "run", "soak")) == ""


@pytest.mark.parametrize("end", [CUT, KILLED])
def test_i5_resume_is_not_offered_while_load_may_be_alive(soak, end):
    text = render_screen_report(soak.run(soak_for="3m", end=end, after_s=20))
    assert text.endswith("NEXT      stressor abort --run r1\n")
    assert "--resume" not in text


@pytest.mark.parametrize("end", [OPERATOR, CUT, KILLED])
def test_soak_is_resumed_after_its_cleanup(soak, monkeypatch, end):
    soak.run(soak_for="3m", end=end, after_s=20)
    inventory, journal = soak.plan()[0].inventory, find_journal("r1")
    hosts = tuple(Host(name, (Route("127.0.0.1", 1),)) for name in soak.plan()[0].plan.guarded)
    entry = RunEntry("r1", 1.0, 2.0, str(journal), "stressor-r1", None, tuple(host.name for host in hosts))
    write_lifeline(soak.folder, Lifeline(inventory.cluster, 1.0, hosts, (entry,)))
    kube = FakeKube()
    monkeypatch.setattr(cleanup, "open_run_cluster", lambda _entry: kube)
    monkeypatch.setattr(cleanup, "_clean_up_host", lambda _killer, host, *_: cleanup._HostResult(host.name, None, None))
    assert cleanup.clean_up_run(inventory.cluster, entry, 5.0, NullLogger(), keep_lock=False).problems == ()
    if end != KILLED:
        assert "stressor run soak --resume r1" in render_screen_report(build_report(read_journal(journal)))
    soak_resume.clean_up_stopped_runs(soak_resume.find_stopped_soak("r1"), inventory, NullLogger())
    report = soak.run("r1")
    assert (report.exit_code, report.phases[0].soak.loaded_s) == (0, 180)


def test_run_command_plans_the_remainder_and_cleans_up_before_its_preflight(soak, monkeypatch):
    soak.run(soak_for="3h", end=CUT, after_s=20)
    unproven = CleanupResult("c", "r1", {"n1": "n1 UNREACHABLE"}, 2, ())
    monkeypatch.setattr(soak_resume, "find_run_entry", lambda run: ("c", run))
    monkeypatch.setattr(soak_resume, "clean_up_run", lambda *_, **__: unproven)
    monkeypatch.setattr(preparation, "DiscoverySession", lambda: pytest.fail("the preflight began"))
    context = RunContext(soak.folder / "soak.yaml", RunOptions(str(soak.folder / "inventory.yaml"), resume="r1"))
    with pytest.raises(Refused, match="the load of run r1 is not proven dead"):
        preparation.prepare_request(context, None, NullLogger())


@pytest.mark.parametrize(("after_s", "latency_s", "exit_code"), [(1199, 0.02, 0), (1200, 0.2, 7)])
@pytest.mark.slow
def test_forty_minutes_are_joined_from_window_summaries(soak, monkeypatch, after_s, latency_s, exit_code):
    # As for the large journal of a real cluster.
    monkeypatch.setattr("stressor.load.plan.resume.read_journal", lambda path: read_journal(path, 0))
    soak.run(soak_for="40m", end=CUT, after_s=after_s)
    soak.run("r1", latency_s=latency_s)
    report = build_report(read_journal(find_journal("r2"), 0))
    (phase,) = report.phases
    assert (report.exit_code, phase.reasons, phase.soak.loaded_s, len(phase.soak.gaps_s)) == (exit_code, (), 2400, 1)
    assert {window.verdict for window in phase.requests.windows} == {Verdict.PASS}


def test_relative_level_keeps_the_amount_of_the_first_part(soak):
    overrides = ("soak.params.bytes=50%", "soak.params.cpu=30%")
    first = soak.run(soak_for="3m", overrides=overrides, end=OPERATOR, after_s=40)
    soak.run("r1", end=OPERATOR, after_s=40, free_bytes=2**32)
    assert soak.plan("r2", free_bytes=2**33)[0].plan.steps[0].params == first.steps[0].params


def test_resumed_soak_keeps_passing_over_the_same_nodes(soak):
    by_role = ("soak.placement={role: any}",)
    cordoned = (ExcludedNode("n2", ExclusionReason.CORDONED),)
    soak.run(soak_for="3m", end=CUT, after_s=20, overrides=by_role, unavailable_nodes=cordoned)
    plan = soak.plan("r1")[0].plan
    assert (plan.steps[0].nodes, plan.excluded_nodes) == (("n1",), cordoned)
