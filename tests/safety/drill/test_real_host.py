"""Backstops and routes on a real host: a guard, an sshd and processes, on loopback."""

from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect
from stressor.base.common.clock import BootClock
from stressor.base.model.hosts import Host
from stressor.safety.abort.kill import SshKiller
from stressor.safety.drill.backstops import BackstopDrill
from stressor.safety.drill.model import Backstop, DrillVerdict
from stressor.safety.drill.routes import RouteDrill
from tests.safety.guard.trees import new_run_id
from tests.support.sshd import free_port, running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.slow, pytest.mark.timeout(180)]

KILLER = SshKiller(lambda host, route: connect(host, route=route))


@pytest.mark.ci
def test_backstops_of_a_real_host_are_proven_if_present(tmp_path: Path) -> None:
    name = new_run_id()
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(),))
        backstops = BackstopDrill(name, connect, KILLER, BootClock.start(), "me@here:1")
        results = {result.backstop: result for result in backstops.run((host,))}
    for backstop in (Backstop.DEAD_MAN, Backstop.DEADLINE, Backstop.CONSOLE, Backstop.LATE):
        assert (results[backstop].verdict, results[backstop].detail) == (DrillVerdict.PROVEN, ""), results
    timer = results[Backstop.TIMER]
    if timer.verdict is not DrillVerdict.PROVEN:
        assert timer.detail == "not tested: this host has no systemd timer"
    assert not list(Path("/run/stressor").glob(f"{name}*"))


def test_broken_second_route_fails_its_kill(tmp_path: Path) -> None:
    name = new_run_id()
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(), sshd.route(port=free_port())))
        results = tuple(RouteDrill(name, connect, KILLER, BootClock.start()).run((host,)))
    assert [result.verdict for result in results] == [DrillVerdict.PROVEN, DrillVerdict.FAILED]
    assert "refused" in results[1].detail
