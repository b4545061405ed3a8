"""Backstops and routes on a real host: a guard, an sshd and processes, on loopback."""

from pathlib import Path

import pytest

from stressor.engine.abort import SshKiller
from stressor.engine.clock import BootClock
from stressor.engine.drill_backstops import Backstops
from stressor.engine.drill_routes import RouteDrill
from stressor.engine.drill_trial import Backstop, Evidence
from stressor.model import Host
from stressor.remote.connect import connect
from tests.guard.trees import new_run_id
from tests.sshd import free_port, running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.slow, pytest.mark.timeout(180)]

KILLER = SshKiller(lambda host, route: connect(host, route=route))


@pytest.mark.ci
def test_every_backstop_of_a_real_host_is_proven_or_is_not_there(tmp_path: Path) -> None:
    name = new_run_id()
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(),))
        backstops = Backstops(name, connect, KILLER, BootClock.start(), "me@here:1")
        found = {one.what: one for one in backstops.run((host,))}
    for what in (Backstop.DEAD_MAN, Backstop.DEADLINE, Backstop.CONSOLE, Backstop.LATE):
        assert (found[what].evidence, found[what].detail) == (Evidence.PROVEN, ""), found
    timer = found[Backstop.TIMER]
    if timer.evidence is not Evidence.PROVEN:
        assert timer.detail == "not tested: this host has no systemd timer"
    assert not list(Path("/run/stressor").glob(f"{name}*"))


def test_a_second_route_that_leads_nowhere_is_found_by_a_kill(tmp_path: Path) -> None:
    name = new_run_id()
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(), sshd.route(port=free_port())))
        found = tuple(RouteDrill(name, KILLER, BootClock.start()).run((host,)))
    assert [one.evidence for one in found] == [Evidence.PROVEN, Evidence.FAILED]
    assert "refused" in found[1].detail
