"""Every route is tested separately, because a working first route hides a broken second one."""

from collections.abc import Callable

import pytest

from stressor.engine.abort import SshKiller
from stressor.engine.drill_crew import Crew
from stressor.engine.drill_routes import RouteDrill, dial, label
from stressor.engine.drill_trial import Evidence
from stressor.model import Host, Route, Transport
from stressor.remote.base import Completed, Remote
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote
from tests.engine.drill_site import HOST, FakeDrillHost, SequentialPool

FIRST, SECOND = Route("10.0.0.1", host_key="ssh-ed25519 AAAA"), Route("10.0.0.2", port=2222)
BOTH = Host("n1", (FIRST, SECOND))


def reaching(site: FakeDrillHost, *dead: Route) -> Callable[[Host, int], Remote]:
    def connect(host: Host, number: int) -> Remote:
        if host.routes[number] in dead:
            return FakeRemote(FakeHost(host, fault=FakeFault.UNREACHABLE))
        return site.connect(host)

    return connect


def test_each_route_kills_a_sleep_of_its_own() -> None:
    site = FakeDrillHost()
    drill = RouteDrill("d0", site.killer, site.clock, SequentialPool())
    found = tuple(drill.run((BOTH, HOST)))
    assert [(one.of, one.evidence) for one in found] == [
        (label(FIRST), Evidence.PROVEN),
        (label(SECOND), Evidence.PROVEN),
    ]
    assert site.cleaned_runs == ["d0r1", "d0r2"]
    assert not any(site.count_alive(run) for run in site.sleeps)


@pytest.mark.parametrize("dead", [FIRST, SECOND])
def test_a_route_that_leads_nowhere_is_a_failure_beside_one_that_works(dead: Route) -> None:
    site = FakeDrillHost()
    killer = SshKiller(reaching(site, dead))
    found = {one.of: one for one in RouteDrill("d0", killer, site.clock, SequentialPool()).run((BOTH,))}
    (other,) = {FIRST, SECOND} - {dead}
    assert found[label(dead)].evidence is Evidence.FAILED
    assert "the canary could not be started" in found[label(dead)].detail
    assert found[label(other)].evidence is Evidence.PROVEN


def test_dialling_tries_every_route_and_starts_nothing() -> None:
    site = FakeDrillHost()
    killer = SshKiller(reaching(site, SECOND))
    found = tuple(dial((BOTH,), killer, site.clock, Crew()))
    assert [(one.number, one.why is None, one.pinned) for one in found] == [
        (1, True, True),
        (2, False, False),
    ]
    assert "silent" in str(found[1].why)
    assert site.sleeps == {}
    assert site.orders == []


def test_a_login_that_is_not_root_leads_nowhere() -> None:
    machine = FakeHost(BOTH, {("id", "-u"): Completed(0, b"1000\n", b"", 0.0)})
    killer = SshKiller(lambda _host, _route: FakeRemote(machine))
    found = tuple(dial((BOTH,), killer, FakeDrillHost().clock, Crew()))
    assert all(one.why == "not root there: 1000" for one in found)


def test_this_very_machine_has_no_route_to_dial() -> None:
    here = Host("n1", (FIRST,), transport=Transport.LOCAL)
    assert tuple(dial((here,), FakeDrillHost().killer, FakeDrillHost().clock, Crew())) == ()
