"""A backstop is proven only by a death that nothing else can have caused."""

from dataclasses import replace

import pytest

from stressor.engine.drill_backstops import Backstops, Bounds
from stressor.engine.drill_crew import Crew
from stressor.engine.drill_trial import Backstop, Evidence, Rehearsal
from stressor.model import HostProof, HostState
from tests.engine.drill_site import HOST, FakeDrillHost, SequentialPool

QUICK = Bounds(arm_s=0.2, see_s=0.2)
ALL = (
    Backstop.DEAD_MAN,
    Backstop.DEADLINE,
    Backstop.TIMER,
    Backstop.CONSOLE,
    Backstop.LATE,
)


def rehearsed(site: FakeDrillHost, crew: Crew | None = None) -> dict[Backstop, Rehearsal]:
    backstops = Backstops(
        "d0",
        site.connect,
        site.killer,
        site.clock,
        "me@here:1",
        crew or SequentialPool(),
        QUICK,
        site.pause,
    )
    return {one.what: one for one in backstops.run((HOST,))}


def test_each_backstop_is_proven_where_each_works_and_nothing_is_left() -> None:
    site = FakeDrillHost()
    found = rehearsed(site)
    assert tuple(found) == ALL
    for one in found.values():
        assert (one.evidence, one.detail) == (Evidence.PROVEN, ""), one
        assert one.took_s is not None
    assert sorted(site.cleaned_runs) == ["d0a", "d0k", "d0l", "d0m", "d0t"]
    assert not any(site.count_alive(run) for run in site.sleeps)
    assert site.stopped_units == ["stressor-d0l.timer"]


@pytest.mark.parametrize("broken", [Backstop.DEAD_MAN, Backstop.TIMER, Backstop.LATE])
def test_a_sleep_that_lives_on_is_a_failure_and_is_killed_then(broken: Backstop) -> None:
    site = FakeDrillHost(broken=frozenset({broken}))
    found = rehearsed(site)
    assert found[broken].evidence is Evidence.FAILED
    assert "the canary is still running" in found[broken].detail
    assert all(one.evidence is Evidence.PROVEN for one in found.values() if one.what is not broken)
    assert not any(site.count_alive(run) for run in site.sleeps)


def test_a_console_script_that_finds_nothing_has_rehearsed_nothing() -> None:
    found = rehearsed(FakeDrillHost(broken=frozenset({"console"})))[Backstop.CONSOLE]
    assert found.evidence is Evidence.FAILED
    assert "nothing was killed" in found.detail


@pytest.mark.parametrize("timer", ["missing", ""])
def test_i4_a_host_without_a_timer_has_none_to_rehearse(timer: str) -> None:
    site = FakeDrillHost(timer=timer)
    found = rehearsed(site)[Backstop.TIMER]
    assert found.evidence is Evidence.UNKNOWN
    assert found.detail == "not tested: this host has no systemd timer"
    assert "d0t" not in site.ended_guards
    assert not site.count_alive("d0t")


def test_i4_a_guard_that_does_not_arm_leaves_its_backstops_unknown_and_no_others() -> None:
    found = rehearsed(FakeDrillHost(refusal="held r4f09c2 ann@desk:7"))
    for what in (Backstop.DEAD_MAN, Backstop.DEADLINE, Backstop.TIMER):
        assert found[what].evidence is Evidence.UNKNOWN
        assert "held r4f09c2" in found[what].detail
    assert found[Backstop.CONSOLE].evidence is Evidence.PROVEN
    assert found[Backstop.LATE].evidence is Evidence.PROVEN


def test_i4_no_look_proves_no_death() -> None:
    found = rehearsed(FakeDrillHost(status_override="sleep=perhaps"))
    assert {one.evidence for one in found.values()} == {Evidence.UNKNOWN}


def test_i4_a_sleep_that_may_have_ended_by_itself_proves_no_backstop() -> None:
    """The wait is long enough for the canary to expire."""
    site = FakeDrillHost(broken=frozenset({"late"}))
    slow = replace(QUICK, late_s=200.0)
    backstops = Backstops("d0", site.connect, site.killer, site.clock, "me", SequentialPool(), slow, site.pause)
    found = {one.what: one for one in backstops.run((HOST,))}[Backstop.LATE]
    assert found.evidence is Evidence.UNKNOWN
    assert "may have expired" in found.detail


def test_the_orphaned_guard_is_ended_so_that_it_holds_the_host_no_longer() -> None:
    site = FakeDrillHost()
    rehearsed(site)
    assert site.ended_guards == ["d0m", "d0t"]


def test_an_interrupted_drill_begins_no_further_sleep() -> None:
    crew, site = SequentialPool(), FakeDrillHost()
    crew.stop(lambda host, *_: HostProof(host.name, HostState.CLEAN), lambda _sleeper: None)
    found = rehearsed(site, crew)
    assert site.sleeps == {}
    assert {one.evidence for one in found.values()} == {Evidence.UNKNOWN}
