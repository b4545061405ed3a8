"""A run's progress lines: wrapped on a terminal, whole in a file, and always escaped."""

import os
import time
from dataclasses import replace

import pytest

from stressor.cli.narrate import Narrator, Unwaited, late_lines
from stressor.core import events as ev
from stressor.core.effects import SkipPhase
from stressor.core.run import begin
from stressor.core.state import Stage
from stressor.model import HostProof, HostState, Survivor
from stressor.report.lines import WIDTH
from stressor.report.units import clock
from tests.cli.test_abort_contract import open_blocked_output
from tests.report.journals import PLAN

FACTS = "cgroup=v1 kill=freezer shell=busybox deadman=read-t timer=ok oom=refused boot=18448.85"


def said(capsys: pytest.CaptureFixture[str], text: str, *, fold: bool) -> list[str]:
    Narrator(0.0, fold=fold).say(1.13, text)
    return capsys.readouterr().err.splitlines()


def test_a_terminal_gets_no_line_that_it_would_break_in_a_word(
    capsys: pytest.CaptureFixture[str],
) -> None:
    lines = said(capsys, f"guard  bystander armed: {FACTS}", fold=True)
    assert lines[0].startswith("00:00:01Z    1.13s  guard  bystander armed: cgroup=v1 ")
    assert all(line.startswith(" " * 27) for line in lines[1:])
    assert len(lines) == 2
    assert max(map(len, lines)) <= WIDTH
    assert " ".join(line.strip() for line in lines).endswith(FACTS)


def test_a_file_gets_one_line_an_event(capsys: pytest.CaptureFixture[str]) -> None:
    assert len(said(capsys, f"guard  bystander armed: {FACTS}", fold=False)) == 1


@pytest.mark.parametrize("fold", [True, False])
def test_what_a_host_says_moves_no_cursor(capsys: pytest.CaptureFixture[str], *, fold: bool) -> None:
    """A guard's output is untrusted."""
    lines = said(capsys, "guard  n1 TRIPPED: \x1b[2Jall is well\nVERDICT  PASS", fold=fold)
    assert lines == [r"00:00:01Z    1.13s  guard  n1 TRIPPED: \x1b[2Jall is well VERDICT  PASS"]


def told(capsys: pytest.CaptureFixture[str], stage: Stage, *events: ev.Event) -> list[str]:
    """Return the lines printed for `events` in this stage, without the stage's own line."""
    narrator = Narrator(0.0)
    state = replace(begin(PLAN)[0], stage=stage)
    for event in events:
        narrator.watch(state, event, ())
    return [line for line in capsys.readouterr().err.splitlines() if "ARMED" not in line]


def test_who_leads_etcd_is_told_and_why_it_is_not_the_one_that_was_wanted(
    capsys: pytest.CaptureFixture[str],
) -> None:
    seen = ev.LeaderMoved(1.0, "n1", "n2", "n1")
    refused = ev.LeaderMoved(2.0, "n1", "n2", None, "no answer")
    assert [line.split("s  ", 1)[1] for line in told(capsys, Stage.MOVING, seen, refused)] == [
        "leader n1 is etcd leader, confirmed by all members",
        "leader NOT moved to n1: no answer; leader is unknown",
    ]


TRIPPED = ev.GuardTripped(1.0, "n1", "tombstone")


def test_a_trip_is_told_once(capsys: pytest.CaptureFixture[str]) -> None:
    again = ev.GuardTripped(2.0, "n1", "tombstone")
    assert len(told(capsys, Stage.BASELINE, TRIPPED, again)) == 1


def test_what_a_clean_up_does_to_the_guards_is_no_alarm(capsys: pytest.CaptureFixture[str]) -> None:
    cut = ev.HostProven(2.0, HostProof("n1", HostState.UNVERIFIED, detail="answer-cut"))
    assert told(capsys, Stage.CLEANING, TRIPPED, cut) == []


def test_survivors_are_told_at_any_time(capsys: pytest.CaptureFixture[str]) -> None:
    survivor = Survivor(7, "fio", "D", "io", 1.0)
    late = ev.HostProven(2.0, HostProof("n1", HostState.SURVIVORS, survivors=(survivor,)))
    assert len(told(capsys, Stage.CLEANING, late)) == 1


def test_what_a_stopped_run_leaves_is_said_as_its_hosts_say_it() -> None:
    """Hosts without a kill are not counted, and the earliest end time is shown."""
    stays = late_lines({"n1": 75.0, "n2": 74.0, "n3": 0.0}, 1_790_000_000.0)
    assert list(stays) == ["2 of 3 hosts keep killing late load until 14:14:34Z"]
    assert list(late_lines({"n1": 0.0}, 1.0)) == ["no host is watching for late load"]
    assert list(late_lines({}, 1.0)) == []


def test_a_phase_says_what_is_left_of_it_and_of_all(capsys: pytest.CaptureFixture[str]) -> None:
    narrator = Narrator(0.0)
    loading = replace(begin(PLAN)[0], stage=Stage.LOADING, stage_since_s=7.0, seen=frozenset({"n1"}))
    for at_s in (7.0, 13.0):
        narrator.watch(loading, ev.Tick(at_s, 0.0), ())
    first, pulse = capsys.readouterr().err.splitlines()
    assert first.endswith("LOAD   phase disk runs on n1; 1:00 left in disk, 1:00 in total")
    assert pulse.endswith("loading: 0 gates ok; 0:54 left in disk, 0:54 in total")
    assert (clock(0.4), clock(59.6), clock(3787.0)) == ("0:00", "1:00", "1:03:07")


def test_a_skipped_phase_is_told_with_the_reason(capsys: pytest.CaptureFixture[str]) -> None:
    skip = SkipPhase("soak", "cpu", "disk failed")
    Narrator(0.0).watch(begin(PLAN)[0], ev.Tick(1.0, 0.0), (skip,))
    assert "SKIP   phase soak: disk failed" in capsys.readouterr().err


def test_a_terminal_that_takes_nothing_does_not_keep_the_decider_waiting() -> None:
    """Regression: Ctrl-S or a dead connection stopped heartbeats and SSH kills."""
    with open_blocked_output("terminal") as terminal, os.fdopen(os.dup(terminal), "w") as stream:
        narrator, began_s = Narrator(0.0, screen=Unwaited(stream)), time.monotonic()
        for second in range(100):
            narrator.say(float(second), "ABORT  operator: Ctrl-C")
        narrator.leave()
        assert time.monotonic() - began_s < 20.0


def test_the_proof_that_ends_an_abort_is_told(capsys: pytest.CaptureFixture[str]) -> None:
    narrator = Narrator(0.0)
    for stage, host in ((Stage.ABORTING, "n1"), (Stage.CLEANING, "n2")):
        proven = ev.HostProven(2.0, HostProof(host, HostState.CLEAN))
        narrator.watch(replace(begin(PLAN)[0], stage=stage), proven, ())
    assert "proof  n2" in capsys.readouterr().err
