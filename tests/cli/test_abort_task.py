"""Target selection: one run if that is unambiguous, else all runs."""

import subprocess
import time
from dataclasses import replace

import pytest

from stressor.cli import wiring_ssh
from stressor.cli.abort import task_of
from stressor.cli.abort_flow import SUSPENDED_AT_ONCE, Suspension
from stressor.cli.abort_screen import Screen
from stressor.cli.abort_task import Fencing, Task
from stressor.lifeline import Lifeline, RunEntry
from stressor.model import Host, HostProof, HostState, Route

HOSTS = tuple(Host(name, (Route("127.0.0.1", 1),)) for name in ("a", "b"))
NOW = time.time()
CURRENT = RunEntry("r9", NOW - 60, NOW + 600, "/j", "n", None, ("a", "b"))
STALE = replace(CURRENT, run="r1", started_unix_s=NOW - 9e5, deadline_unix_s=NOW - 8e5)
TWIN = replace(CURRENT, run="r8", started_unix_s=NOW - 90, hosts=("a",))


def task(*runs: RunEntry, run: str | None = None) -> Task:
    return task_of(Lifeline("lab", 1.0, HOSTS, runs), run, "test", 60.0, Fencing.NO)


def test_a_run_that_nobody_closed_does_not_make_it_an_abort_of_all() -> None:
    one = task(STALE, CURRENT)
    assert (one.run, one.entry) == ("r9", CURRENT)
    assert one.left_s(NOW) == 600.0


def test_in_doubt_every_run_is_stopped_asked_suspended_and_closed() -> None:
    every = task(STALE, TWIN, CURRENT)
    assert (every.run, every.entry) == ("all", None)
    assert every.runs() == (STALE, TWIN, CURRENT)
    clean = {name: HostProof(name, HostState.CLEAN) for name in ("a", "b")}
    assert every.over(clean) == ("r1", "r8", "r9")
    half = {**clean, "b": HostProof("b", HostState.UNVERIFIED)}
    assert every.over(half) == ("r8",)


def test_a_run_of_another_machine_is_not_suspended_or_closed_from_here() -> None:
    strange = task(CURRENT, run="rx")
    assert (strange.run, strange.runs(), strange.left_s(NOW)) == ("rx", (), None)


def test_the_jobs_of_each_run_are_suspended(monkeypatch: pytest.MonkeyPatch) -> None:
    """Many stale runs must not start many child processes."""
    begun = list[str]()

    def start(run: str) -> "subprocess.Popen[bytes]":
        begun.append(run)
        return subprocess.Popen(("true",))

    monkeypatch.setattr(wiring_ssh, "start_suspend", start)
    old = tuple(replace(TWIN, run=f"r{n}") for n in range(7))
    suspension, screen = Suspension(task(*old, CURRENT)), Screen(time.monotonic())
    suspension.start()
    assert suspension.wait(screen) is True
    assert sorted(begun) == ["r4", "r5", "r6", "r9"]
    assert len(begun) == SUSPENDED_AT_ONCE


@pytest.mark.parametrize(
    ("now_unix_s", "left_s"),
    [(NOW, 600.0), (NOW + 700.0, None), (NOW - 86400.0, 660.0), (0.0, 660.0)],
    ids=["now", "after-deadline", "clock-a-day-behind", "clock-at-epoch"],
)
def test_late_comers_are_killed_until_the_deadline_whatever_the_clock_says(
    now_unix_s: float, left_s: float | None
) -> None:
    """A stopped clock restarts at 1970, and the kill script rejects durations above eight digits."""
    assert task(CURRENT).left_s(now_unix_s) == left_s
