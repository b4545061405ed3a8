"""A backstop is proven only by a death that nothing else can have caused."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import HostProof, HostState
from stressor.safety.drill.backstops import BackstopDrill, BackstopTimeouts
from stressor.safety.drill.model import Backstop, BackstopResult, DrillVerdict
from stressor.safety.drill.workers import DrillWorkers
from tests.support.fake_drill_host import HOST, FakeDrillHost, SequentialPool

QUICK = BackstopTimeouts(arm_s=0.2, see_s=0.2)
ALL = (Backstop.DEAD_MAN, Backstop.DEADLINE, Backstop.TIMER, Backstop.CONSOLE, Backstop.LATE)


def run_backstops(fake_host: FakeDrillHost, workers: DrillWorkers | None = None) -> dict[Backstop, BackstopResult]:
    backstops = BackstopDrill(
        "d0",
        fake_host.connect,
        fake_host.killer,
        fake_host.clock,
        "me@here:1",
        workers or SequentialPool(),
        QUICK,
        fake_host.pause,
    )
    return {result.backstop: result for result in backstops.run((HOST,))}


def test_working_backstops_are_proven_and_cleaned_up() -> None:
    fake_host = FakeDrillHost()
    results = run_backstops(fake_host)
    assert tuple(results) == ALL
    for result in results.values():
        assert (result.verdict, result.detail) == (DrillVerdict.PROVEN, ""), result
        assert result.took_s is not None
    assert sorted(fake_host.cleaned_runs) == ["d0a", "d0k", "d0l", "d0m", "d0t"]
    assert not any(fake_host.count_alive(run) for run in fake_host.sleeps)
    assert fake_host.stopped_units == ["stressor-d0l.timer"]


@pytest.mark.parametrize("broken", [Backstop.DEAD_MAN, Backstop.TIMER, Backstop.LATE])
def test_surviving_canary_fails_the_backstop_and_is_killed(broken: Backstop) -> None:
    fake_host = FakeDrillHost(broken=frozenset({broken}))
    results = run_backstops(fake_host)
    assert results[broken].verdict is DrillVerdict.FAILED
    assert "the canary is still running" in results[broken].detail
    assert all(result.verdict is DrillVerdict.PROVEN for result in results.values() if result.backstop is not broken)
    assert not any(fake_host.count_alive(run) for run in fake_host.sleeps)


def test_console_script_that_kills_nothing_fails() -> None:
    results = run_backstops(FakeDrillHost(broken=frozenset({"console"})))[Backstop.CONSOLE]
    assert results.verdict is DrillVerdict.FAILED
    assert "nothing was killed" in results.detail


@pytest.mark.parametrize("timer", ["missing", ""])
def test_i4_timer_is_unknown_without_systemd(timer: str) -> None:
    fake_host = FakeDrillHost(timer=timer)
    results = run_backstops(fake_host)[Backstop.TIMER]
    assert results.verdict is DrillVerdict.UNKNOWN
    assert results.detail == "not tested: this host has no systemd timer"
    assert "d0t" not in fake_host.ended_guards
    assert not fake_host.count_alive("d0t")


def test_i4_unarmed_guard_makes_only_guard_backstops_unknown() -> None:
    results = run_backstops(FakeDrillHost(refusal="held r4f09c2 ann@desk:7"))
    for backstop in (Backstop.DEAD_MAN, Backstop.DEADLINE, Backstop.TIMER):
        assert results[backstop].verdict is DrillVerdict.UNKNOWN
        assert "held r4f09c2" in results[backstop].detail
    assert results[Backstop.CONSOLE].verdict is DrillVerdict.PROVEN
    assert results[Backstop.LATE].verdict is DrillVerdict.PROVEN


def test_i4_unreadable_check_makes_all_backstops_unknown() -> None:
    results = run_backstops(FakeDrillHost(status_override="sleep=perhaps"))
    assert {result.verdict for result in results.values()} == {DrillVerdict.UNKNOWN}


def test_i4_canary_that_may_have_expired_proves_nothing() -> None:
    """The wait is long enough for the canary to expire."""
    fake_host = FakeDrillHost(broken=frozenset({"late"}))
    slow = replace(QUICK, late_s=200.0)
    backstops = BackstopDrill(
        "d0", fake_host.connect, fake_host.killer, fake_host.clock, "me", SequentialPool(), slow, fake_host.pause
    )
    results = {result.backstop: result for result in backstops.run((HOST,))}[Backstop.LATE]
    assert results.verdict is DrillVerdict.UNKNOWN
    assert "may have expired" in results.detail


def test_orphaned_guard_is_killed_to_release_the_host() -> None:
    fake_host = FakeDrillHost()
    run_backstops(fake_host)
    assert fake_host.ended_guards == ["d0m", "d0t"]


def test_interrupted_drill_starts_no_further_canary() -> None:
    workers, fake_host = SequentialPool(), FakeDrillHost()
    workers.interrupt_all(lambda host, *_: HostProof(host.name, HostState.CLEAN), lambda _sleeper: None)
    results = run_backstops(fake_host, workers)
    assert fake_host.sleeps == {}
    assert {result.verdict for result in results.values()} == {DrillVerdict.UNKNOWN}
