"""Target selection: the named run, else all runs."""

import subprocess
import time
from dataclasses import replace

import pytest

from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.model.hosts import Host, Route
from stressor.base.model.outcomes import HostProof, HostState
from stressor.safety.abort import factory as abort_factory
from stressor.safety.abort.console import AbortConsole
from stressor.safety.abort.service import MAX_SUSPENDED_RUNS, JobSuspender
from stressor.safety.abort.target import AbortTarget, FenceMode, resolve_target_hosts, select_abort_target

HOSTS = tuple(Host(name, (Route("127.0.0.1", 1),)) for name in ("a", "b"))
NOW = time.time()
CURRENT = RunEntry("r9", NOW - 60, NOW + 600, "/j", "n", None, ("a", "b"))
STALE = replace(CURRENT, run="r1", started_unix_s=NOW - 9e5, deadline_unix_s=NOW - 8e5)
TWIN = replace(CURRENT, run="r8", started_unix_s=NOW - 90, hosts=("a",))


def make_target(*runs: RunEntry, run: str | None = None) -> AbortTarget:
    return select_abort_target(Lifeline("lab", 1.0, HOSTS, runs), run, "test", 60.0, FenceMode.NO)


def test_only_open_run_does_not_narrow_target() -> None:
    target = make_target(STALE, CURRENT)
    assert (target.run, target.find_only_run(NOW)) == ("all", CURRENT)
    assert target.remaining_s(NOW) is None


def test_several_active_runs_are_all_targeted() -> None:
    target = make_target(STALE, TWIN, CURRENT)
    assert (target.run, target.entry) == ("all", None)
    assert target.list_runs() == (STALE, TWIN, CURRENT)
    clean = {name: HostProof(name, HostState.CLEAN) for name in ("a", "b")}
    assert target.list_stopped_runs(clean) == ("r1", "r8", "r9")
    half = {**clean, "b": HostProof("b", HostState.UNVERIFIED)}
    assert target.list_stopped_runs(half) == ("r8",)


def test_hosts_are_contacted_in_the_order_of_the_run_entry() -> None:
    hosts, _ = resolve_target_hosts(make_target(replace(CURRENT, hosts=("b", "a"))))
    assert [host.name for host in hosts] == ["b", "a"]


def test_unknown_run_is_not_suspended_or_closed() -> None:
    target = make_target(CURRENT, run="rx")
    assert (target.run, target.list_runs(), target.remaining_s(NOW)) == ("rx", (), None)


def test_jobs_of_latest_runs_are_suspended(monkeypatch: pytest.MonkeyPatch) -> None:
    """Many stale runs must not start many child processes."""
    started = list[str]()

    def start(run: str) -> subprocess.Popen[bytes]:
        started.append(run)
        return subprocess.Popen(("true",))

    monkeypatch.setattr(abort_factory, "start_job_suspension", start)
    old = tuple(replace(TWIN, run=f"r{n}") for n in range(7))
    suspension, screen = JobSuspender(make_target(*old, CURRENT)), AbortConsole(time.monotonic())
    suspension.start()
    assert suspension.wait(screen) is True
    assert sorted(started) == ["r4", "r5", "r6", "r9"]
    assert len(started) == MAX_SUSPENDED_RUNS


@pytest.mark.parametrize(
    ("now_unix_s", "left_s"),
    [(NOW, 600.0), (NOW + 700.0, None), (NOW - 86400.0, 660.0), (0.0, 660.0)],
    ids=["now", "after-deadline", "clock-a-day-behind", "clock-at-epoch"],
)
def test_late_kill_duration_is_bounded_with_wrong_clock(now_unix_s: float, left_s: float | None) -> None:
    """A stopped clock restarts at 1970, and the kill script rejects durations above eight digits."""
    assert make_target(CURRENT, run="r9").remaining_s(now_unix_s) == left_s
