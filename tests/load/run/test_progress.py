"""A run's progress lines: wrapped on a terminal, whole in a file, and always escaped."""

import io
import os
import time
from dataclasses import replace

import pytest

from stressor.base.common.text import WIDTH, format_elapsed
from stressor.base.model.outcomes import HostProof, HostState, LoadResult, StopReason, Survivor, Termination, Verdict
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.base.model.signals import Breach, Comparison, Gate
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.effects import SkipPhase
from stressor.engine.controller.machine import start_run
from stressor.engine.controller.state import Stage, StopCause
from stressor.lab.simulation.scenarios import make_step
from stressor.load.run.progress import NonBlockingStream, ProgressPrinter, describe_late_load_killers
from stressor.measure.registry import TRAITS_BY_KIND
from tests.safety.abort.test_cli import open_blocked_output
from tests.support.journals import PLAN

FACTS = "cgroup=v1 kill=freezer shell=busybox deadman=read-t timer=ok oom=refused boot=18448.85"
RUNNING = replace(start_run(PLAN, TRAITS_BY_KIND)[0], stage=Stage.COOLING)
STOPPED = replace(RUNNING, stage=Stage.ABORTING, stop=StopCause(1.0, StopReason.OPERATOR, "Ctrl-C"))


def capture_line(capsys: pytest.CaptureFixture[str], text: str, *, fold: bool) -> list[str]:
    ProgressPrinter(0.0, wrap_lines=fold).print_line(1.13, text)
    return capsys.readouterr().err.splitlines()


def test_terminal_lines_wrap_at_word_boundaries(capsys: pytest.CaptureFixture[str]) -> None:
    lines = capture_line(capsys, f"guard  bystander armed: {FACTS}", fold=True)
    assert lines[0].startswith("00:00:01Z    1.13s  guard  bystander armed: cgroup=v1 ")
    assert all(line.startswith(" " * 27) for line in lines[1:])
    assert len(lines) == 2
    assert max(map(len, lines)) <= WIDTH
    assert " ".join(line.strip() for line in lines).endswith(FACTS)


def test_file_gets_one_line_per_event(capsys: pytest.CaptureFixture[str]) -> None:
    assert len(capture_line(capsys, f"guard  bystander armed: {FACTS}", fold=False)) == 1


@pytest.mark.parametrize("fold", [True, False])
def test_escape_sequences_from_hosts_are_neutralised(capsys: pytest.CaptureFixture[str], *, fold: bool) -> None:
    """A guard's output is untrusted."""
    lines = capture_line(capsys, "guard  n1 TRIPPED: \x1b[2Jall is well\nVERDICT  PASS", fold=fold)
    assert lines == [r"00:00:01Z    1.13s  guard  n1 TRIPPED: \x1b[2Jall is well VERDICT  PASS"]


def capture_events(capsys: pytest.CaptureFixture[str], stage: Stage, *events: ev.Event) -> list[str]:
    """Return the lines printed for `events` in this stage, without the stage's own line."""
    printer = ProgressPrinter(0.0)
    state = replace(start_run(PLAN, TRAITS_BY_KIND)[0], stage=stage)
    for event in events:
        printer.observe_event(state, event, ())
    return [line for line in capsys.readouterr().err.splitlines() if "ARMED" not in line]


TRIPPED = ev.GuardTripped(1.0, "n1", "tombstone")


def test_repeated_trip_is_printed_once(capsys: pytest.CaptureFixture[str]) -> None:
    again = ev.GuardTripped(2.0, "n1", "tombstone")
    assert len(capture_events(capsys, Stage.BASELINE, TRIPPED, again)) == 1


def test_guard_trips_during_cleanup_are_not_printed(capsys: pytest.CaptureFixture[str]) -> None:
    cut = ev.HostProven(2.0, HostProof("n1", HostState.UNVERIFIED, detail="answer-cut"))
    assert capture_events(capsys, Stage.CLEANING, TRIPPED, cut) == []


def test_survivors_are_printed_in_any_stage(capsys: pytest.CaptureFixture[str]) -> None:
    survivor = Survivor(7, "fio", "D", "io", 1.0)
    late = ev.HostProven(2.0, HostProof("n1", HostState.SURVIVORS, survivors=(survivor,)))
    assert len(capture_events(capsys, Stage.CLEANING, late)) == 1


def test_late_load_killers_are_summarised() -> None:
    """Hosts without a kill are not counted, and the earliest end time is shown."""
    lines = describe_late_load_killers({"n1": 75.0, "n2": 74.0, "n3": 0.0}, 1_790_000_000.0)
    assert list(lines) == ["2 of 3 hosts keep killing late load until 14:14:34Z"]
    assert list(describe_late_load_killers({"n1": 0.0}, 1.0)) == ["no host is watching for late load"]
    assert list(describe_late_load_killers({}, 1.0)) == []


def test_status_shows_remaining_phase_and_run_time(capsys: pytest.CaptureFixture[str]) -> None:
    printer = ProgressPrinter(0.0, verbose=True)
    loading = replace(
        start_run(PLAN, TRAITS_BY_KIND)[0], stage=Stage.LOADING, stage_since_s=7.0, seen=frozenset({"n1"})
    )
    for at_s in (7.0, 13.0):
        printer.observe_event(loading, ev.Tick(at_s, 0.0), ())
    first, status = capsys.readouterr().err.splitlines()
    assert first.endswith("LOAD   phase disk runs on n1; step 1 of 1, about 1:00 left in disk, 1:20 in total")
    assert status.endswith("loading: no active gate; step 1 of 1, about 0:54 left in disk, 1:14 in total")
    assert (format_elapsed(0.4), format_elapsed(59.6), format_elapsed(3787.0)) == ("0:00", "1:00", "1:03:07")


def test_skipped_phase_is_printed_with_reason(capsys: pytest.CaptureFixture[str]) -> None:
    skip = SkipPhase("soak", "cpu", "disk failed")
    ProgressPrinter(0.0).observe_event(start_run(PLAN, TRAITS_BY_KIND)[0], ev.Tick(1.0, 0.0), (skip,))
    assert "SKIP   phase soak: disk failed" in capsys.readouterr().err


def test_blocked_terminal_does_not_stall_the_controller() -> None:
    """Regression: Ctrl-S or a dead connection stopped heartbeats and SSH kills."""
    with open_blocked_output("terminal") as terminal, os.fdopen(os.dup(terminal), "w") as stream:
        printer, began_s = ProgressPrinter(0.0, screen=NonBlockingStream(stream)), time.monotonic()
        for second in range(100):
            printer.print_line(float(second), "ABORT  operator: Ctrl-C")
        printer.leave_screen()
        assert time.monotonic() - began_s < 20.0


def test_final_proof_of_an_abort_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    printer = ProgressPrinter(0.0)
    for stage, host in ((Stage.ABORTING, "n1"), (Stage.CLEANING, "n2")):
        proven = ev.HostProven(2.0, HostProof(host, HostState.CLEAN))
        printer.observe_event(replace(STOPPED, stage=stage), proven, ())
    assert "proof  n2" in capsys.readouterr().err


@pytest.mark.parametrize(("kind", "expected"), [("pods_held", "has not finished yet"), ("cpu", "NOT cleaned: LEFT")])
def test_cleanup_is_reported_as_failed_only_if_no_longer_wait_follows(capsys, kind, expected):
    plan = replace(PLAN, steps=(replace(PLAN.steps[0], kind=kind),))
    state = replace(start_run(PLAN, TRAITS_BY_KIND)[0], plan=plan, stage=Stage.ENDED)
    ProgressPrinter(0.0).observe_event(state, ev.CleanupDone(1.0, False, "LEFT   Namespace"), ())
    assert expected in capsys.readouterr().err


def render_lines(*events, effects=(), state=RUNNING, verbose=False):
    """Return the lines for `effects` and then for `events`, without their times."""
    output = io.StringIO()
    printer = ProgressPrinter(0.0, screen=output, verbose=verbose)
    printer.observe_event(state, ev.Tick(0.0, 0.0), effects)
    for event in events:
        printer.observe_event(state, event, ())
    return [line.split("s  ", 1)[1] for line in output.getvalue().splitlines()]


CLEAN = ev.HostProven(2.0, HostProof("n1", HostState.CLEAN, detail="grep"))
KILLED = LoadResult("n1", Verdict.UNKNOWN, problems=("exit code 137",))
START = fx.StartLoad(make_step(kind="memory", phase="load", nodes=("n1",)), 0.0)
END = fx.EndStep(0, ("n1",), "n1 ran out of memory")


@pytest.mark.parametrize(
    ("event", "line"),
    [
        (ev.GuardArmed(1.0, "n1", ("cgroup=v2",)), "guard  n1 armed: cgroup=v2"),
        (CLEAN, "proof  n1 CLEAN"),
        (ev.LoadFinished(1.0, 0, LoadResult("n1", Verdict.PASS, {"wall_s": 5.0})), "result n1: pass; wall_s=5"),
    ],
)
def test_routine_event_needs_verbose(event, line):
    assert render_lines(event) == []
    assert render_lines(event, verbose=True) == [line]


def test_status_is_printed_once_a_minute():
    assert len(render_lines(*(ev.Tick(float(second), 0.0) for second in range(130)))) == 2


def test_clean_proof_is_printed_once_after_a_failed_one():
    failed = ev.HostProven(1.0, HostProof("n1", HostState.UNVERIFIED, detail="answer-cut"))
    lines = render_lines(failed, CLEAN, CLEAN)
    assert lines == ["proof  n1 UNVERIFIED: the scan's answer was cut off", "proof  n1 CLEAN"]


@pytest.mark.parametrize(
    ("detail", "ending"),
    [
        ("grep", "(new connection)"),
        ("builtin; route 2 has a changed host key", "(new connection): route 2 has a changed host key"),
        ("grep,unsettled,unclear:41", ": processes were still starting or ending; process 41 could not be read"),
        ("no proof, exit 255; 2 routes tried", ": no proof, exit 255; 2 routes tried"),
    ],
)
def test_proof_line_has_none_of_the_guards_own_words(detail, ending):
    proof = HostProof("n1", HostState.UNVERIFIED, detail=detail)
    [line] = render_lines(ev.HostProven(1.0, proof, over_new_connection=True))
    assert line.endswith(ending)


def test_trips_are_printed_once_per_cause_and_lost_guards_always():
    trips = [ev.GuardTripped(1.0, host, reason) for reason in ("operator", "beat") for host in ("n1", "n2")]
    tripped, *lost = render_lines(*trips, ev.GuardLost(2.0, "n1", "eof"), ev.GuardLost(2.0, "n2", "eof"), state=STOPPED)
    assert tripped.startswith("guard  n1 TRIPPED: beat (")
    assert lost == ["guard  n1 LOST: eof", "guard  n2 LOST: eof"]


def test_missing_result_is_printed_unless_stressor_killed_that_step():
    finished, line = ev.LoadFinished(1.0, 0, KILLED), "result n1: unknown; exit code 137"
    assert render_lines(finished, state=STOPPED) == []
    assert line not in render_lines(finished, effects=(END,))
    assert line in render_lines(replace(finished, step=1), effects=(END,))


@pytest.mark.parametrize("changes", [{"verdict": Verdict.FAIL}, {"termination": Termination.OOM_KILL}])
def test_i12_failure_or_oom_kill_is_printed_even_after_a_stop(changes):
    assert len(render_lines(ev.LoadFinished(1.0, 0, replace(KILLED, **changes)), state=STOPPED)) == 1


def test_phase_without_a_search_names_the_cause_of_its_end_once():
    stop = RampStop(RampStopReason.OUT_OF_MEMORY, END.reason)
    decision = fx.RecordDecision("load", f"the phase ends: {END.reason}", 1, stop)
    assert render_lines(effects=(START, END, decision)) == [
        "START  phase load (memory), 1 Job",
        "END    killing this step's load: n1 ran out of memory",
        "SKIP   the remaining steps of phase load",
    ]
    assert render_lines(effects=(START, decision))[1:] == ["phase  load: the phase ends: n1 ran out of memory"]


def test_breach_is_described_in_words_with_its_limit(capsys):
    breach = Breach(1.0, Gate("etcd_wal_fsync_p99_s", Comparison.ABOVE, 0.128), "cp", 0.246, 0.0)
    text = "etcd fsync p99 on cp reached 246 ms, above the limit of 128 ms"
    assert render_lines(effects=(fx.StopLoad(StopReason.THRESHOLD, "", breach),)) == [f"ABORT  threshold: {text}"]
    ProgressPrinter(0.0).print_warning(breach)
    assert capsys.readouterr().err.endswith(f"WARN   {text}\n")
