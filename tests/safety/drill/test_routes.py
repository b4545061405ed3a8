"""Every route is tested separately, because a working first route hides a broken second one."""

from collections.abc import Callable

import pytest

from stressor.access.ssh.base import Completed, Remote
from stressor.base.model.hosts import Host, Route, Transport
from stressor.safety.abort.kill import SshKiller
from stressor.safety.drill.lifeline import check_route_logins
from stressor.safety.drill.model import DrillVerdict
from stressor.safety.drill.records import format_route
from stressor.safety.drill.routes import RouteDrill
from stressor.safety.drill.workers import DrillWorkers
from tests.support.fake_drill_host import HOST, FakeDrillHost, SequentialPool
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote

FIRST, SECOND = Route("10.0.0.1", host_key="ssh-ed25519 AAAA"), Route("10.0.0.2", port=2222)
BOTH = Host("n1", (FIRST, SECOND))


def build_connector(fake_host: FakeDrillHost, *dead: Route) -> Callable[[Host, int], Remote]:
    def connect(host: Host, number: int) -> Remote:
        if host.routes[number] in dead:
            return FakeRemote(FakeHost(host, fault=FakeFault.UNREACHABLE))
        return fake_host.connect(host)

    return connect


def test_each_route_kills_its_own_canary() -> None:
    fake_host = FakeDrillHost()
    drill = RouteDrill("d0", fake_host.connect, fake_host.killer, fake_host.clock, SequentialPool())
    results = tuple(drill.run((BOTH, HOST)))
    assert [(result.route, result.verdict) for result in results] == [
        (format_route(FIRST), DrillVerdict.PROVEN),
        (format_route(SECOND), DrillVerdict.PROVEN),
    ]
    assert fake_host.cleaned_runs == ["d0r1", "d0r2"]
    assert not any(fake_host.count_alive(run) for run in fake_host.sleeps)


@pytest.mark.parametrize("dead", [FIRST, SECOND])
def test_broken_route_fails_and_working_route_passes(dead: Route) -> None:
    fake_host = FakeDrillHost()
    connect, killed_over = build_connector(fake_host, dead), set()

    def connect_to_kill(host, number):
        killed_over.add(host.routes[number])
        return connect(host, number)

    drill = RouteDrill(
        "d0", lambda host: connect(host, 0), SshKiller(connect_to_kill), fake_host.clock, SequentialPool()
    )
    results = {result.route: result for result in drill.run((BOTH,))}
    (other,) = {FIRST, SECOND} - {dead}
    assert killed_over == {other}, "a kill's logins have no limit"
    assert results[format_route(dead)].verdict is DrillVerdict.FAILED
    assert "the canary could not be started" in results[format_route(dead)].detail
    assert results[format_route(other)].verdict is DrillVerdict.PROVEN


def test_login_check_tries_every_route_and_starts_nothing() -> None:
    fake_host = FakeDrillHost()
    killer = SshKiller(build_connector(fake_host, SECOND))
    results = tuple(check_route_logins((BOTH,), killer, fake_host.clock, DrillWorkers()))
    assert [(result.number, result.problem is None, result.pinned) for result in results] == [
        (1, True, True),
        (2, False, False),
    ]
    assert "silent" in str(results[1].problem)
    assert fake_host.sleeps == {}
    assert fake_host.orders == []


def test_login_without_root_fails() -> None:
    machine = FakeHost(BOTH, {("id", "-u"): Completed(0, b"1000\n", b"", 0.0)})
    killer = SshKiller(lambda _host, _route: FakeRemote(machine))
    results = tuple(check_route_logins((BOTH,), killer, FakeDrillHost().clock, DrillWorkers()))
    assert [result.problem for result in results] == ["not root, UID is 1000"] * 2


def test_local_host_has_no_route_to_check() -> None:
    here = Host("n1", (FIRST,), transport=Transport.LOCAL)
    assert tuple(check_route_logins((here,), FakeDrillHost().killer, FakeDrillHost().clock, DrillWorkers())) == ()
