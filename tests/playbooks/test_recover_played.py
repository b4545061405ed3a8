"""playbooks/etcd-recover.yml against real processes, behind real sshd servers."""

import json
import os
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.core.ladder import SCRIPT_PATH, Plan, Rung
from stressor.core.member import ClientFiles, RuntimeSocket
from stressor.engine.played import Stagehand, plan_file, told
from stressor.engine.recover import Climber
from stressor.engine.recover_crew import Crew, StepState
from stressor.engine.recover_trail import open_trail
from stressor.journal import Header
from stressor.model import Host
from stressor.playbooks import Playbooks, find_ansible
from stressor.remote.base import Remote
from tests.engine.recover_site import Site, SiteRemote, free_ports, identity, parent, until
from tests.playbooks.hosts import as_host, inventory, play, reached
from tests.recovery import clusters as c
from tests.sshd import is_alive, running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.timeout(240)]
NOW_S = 4e9
"""A time far in the future, so that the plan does not expire."""


def nobody(host: Host, route: int) -> Remote:
    raise AssertionError(f"{host.name} is reached by Ansible, not over route {route}")


@contextmanager
def made(folder: Path) -> Iterator[dict[str, Site]]:
    """Create two simulated hosts."""
    found = {name: Site(folder / name, name) for name in ("n1", "n2")}
    try:
        yield found
    finally:
        for site in found.values():
            site.end()


def restart_all(sites: Mapping[str, Site], stale: Mapping[str, int], **lies: int) -> Plan:
    """Stop all members and return their R4 plan. `lies` shifts a host's reported start time by that many ticks."""
    facts = []
    for name, site in sites.items():
        real = identity(stale[name])
        changes = {
            "processes": (replace(real, start_ticks=real.start_ticks - lies.get(name, 0)),),
            "client_files": ClientFiles("/ca", "/cert", "/key"),
            "runtime_socket": RuntimeSocket(str(site.folder / "c.sock"), served=False),
        }
        facts.append(site.facts(stale[name], **changes))
        os.kill(stale[name], signal.SIGSTOP)
    found = c.decided(*facts)
    return next(one for one in found if isinstance(one, Plan) and one.rung is Rung.RESTART_ALL)


@contextmanager
def behind_sshd(folder: Path, sites: Mapping[str, Site]) -> Iterator[Path]:
    """Start an sshd per host and yield the inventory."""
    with ExitStack() as doors:
        hosts = {}
        for name, site in sites.items():
            sshd = doors.enter_context(running_sshd(folder / f"sshd-{name}", as_host(site)))
            hosts[name] = reached(folder, sshd)
        yield inventory(folder, hosts)


def played(folder: Path, path: Path, plan: Plan) -> tuple[int, dict[str, list[str]]]:
    """Run the playbook, and return its exit code and each host's steps."""
    file, answers = folder / "plan.json", folder / "answers.json"
    file.write_text(plan_file(plan, NOW_S))
    names = {"plan": file, "answers": answers, "confirm": "prod"}
    words = [word for item in names.items() for word in ("-e", "stressor_{}={}".format(*item))]
    done = play("etcd-recover", path, *words)
    print(done.stdout)
    found = told(answers.read_text())
    return done.returncode, {host: list(one)[1:] for host, one in found.items()}


@pytest.mark.ci
def test_i7_a_played_plan_ends_only_the_proven_etcds(tmp_path: Path) -> None:
    """Another etcd on other ports, its shim, and a process that is only named etcd all survive."""
    with made(tmp_path) as sites:
        stale = {name: site.etcd("deaf") for name, site in sites.items()}
        twins = [site.etcd(db="other", ports=free_ports(2)) for site in sites.values()]
        idle = ("-S", "-c", "import time; time.sleep(600)")
        named = [site.spawn("etcd", *idle).pid for site in sites.values()]
        with behind_sshd(tmp_path, sites) as path:
            code, _ = played(tmp_path, path, restart_all(sites, stale))
        assert code == 0
        assert not any(map(is_alive, stale.values()))
        assert all(map(is_alive, (*twins, *map(parent, twins), *named)))
        assert [site.unit() for site in sites.values()] == ["active", "active"]


def over_ssh(folder: Path, sites: Mapping[str, Site], plan: Plan) -> dict[str, list[str]]:
    """Return each host's steps when stressor executes the plan itself."""
    header = Header("r1", "prod", "recover", 0.0, 0.0, "me", "", (), "", 1)
    trail, _ = open_trail(folder, header, lambda: 0.0)
    hosts = [site.host for site in sites.values()]
    crew = Crew(hosts, lambda host, _: SiteRemote(sites[host.name]), SCRIPT_PATH)
    climber = Climber(crew, trail, c.OPTIONS, lambda _: (), 60.0, now_s=lambda: 0.0)
    performed = climber.perform(plan)
    assert not performed.whole
    return {name: [s.action for s in performed.ended if s.host == name] for name in sites}


def test_i7_both_routes_stop_at_the_same_barrier(tmp_path: Path) -> None:
    """With a recycled pid on one host, no later kill stage runs and all units are started."""
    with made(tmp_path / "ssh") as sites:
        stale = {name: site.etcd("deaf") for name, site in sites.items()}
        direct = over_ssh(tmp_path / "state", sites, restart_all(sites, stale, n2=1))
        assert is_alive(stale["n2"])
    with made(tmp_path / "ansible") as sites:
        stale = {name: site.etcd("deaf") for name, site in sites.items()}
        with behind_sshd(tmp_path, sites) as path:
            code, steps = played(tmp_path, path, restart_all(sites, stale, n2=1))
        assert is_alive(stale["n2"])
        assert [site.unit() for site in sites.values()] == ["active", "active"]
    assert code != 0
    assert steps == direct
    assert direct["n2"] == ["probe", "hold", "stop", "end", "start", "release"]


def test_a_host_that_cannot_be_reached_stops_the_plan_before_anything_is_touched(
    tmp_path: Path,
) -> None:
    with made(tmp_path) as sites:
        stale = {name: site.etcd() for name, site in sites.items()}
        with behind_sshd(tmp_path, {"n1": sites["n1"]}) as path:
            hosts = json.loads(path.read_text())["control_plane"]["hosts"]
            hosts["n2"] = {**hosts["n1"], "ansible_port": free_ports(1)[0]}
            code, steps = played(tmp_path, inventory(tmp_path, hosts), restart_all(sites, stale))
        assert all(map(is_alive, stale.values()))
    assert code != 0
    assert steps == {"n1": ["probe"], "n2": []}


def test_i7_a_host_that_is_lost_half_way_keeps_no_unit_stopped(tmp_path: Path) -> None:
    """The plan starts the other units, and the lost host's timer starts its unit."""
    with made(tmp_path) as sites:
        sites["n2"].env |= {"CUT": "stop", "TIMER_S": "2"}
        stale = {name: site.etcd("deaf") for name, site in sites.items()}
        with behind_sshd(tmp_path, sites) as path:
            code, steps = played(tmp_path, path, restart_all(sites, stale))
        assert sites["n1"].unit() == "active"
        until(lambda: sites["n2"].unit() == "active")
    assert code != 0
    assert steps["n1"] == ["probe", "hold", "stop", "end", "start", "release"]


def test_a_recovery_via_ansible_does_its_steps_by_ansible_runner(tmp_path: Path) -> None:
    with made(tmp_path) as sites, behind_sshd(tmp_path, sites) as path:
        plan = restart_all(sites, {name: site.etcd() for name, site in sites.items()})
        ansible = find_ansible(sys.executable, None)
        assert ansible is not None
        crew = Stagehand(Playbooks(ansible, path).play).crew("prod", Crew((), nobody, ""))
        ended = crew.work(plan.stages[0].steps, 60.0)
    assert [(one.host, one.state, one.detail) for one in ended] == [
        ("n1", StepState.DONE, "flushed"),
        ("n2", StepState.DONE, "flushed"),
    ]


def test_a_host_whose_key_is_not_known_is_not_logged_in_to_via_ansible(tmp_path: Path) -> None:
    """Host key checking cannot be disabled by ansible-runner or the inventory, and never prompts."""
    with made(tmp_path) as sites, behind_sshd(tmp_path, sites) as path:
        plan = restart_all(sites, {name: site.etcd() for name, site in sites.items()})
        written = json.loads(path.read_text())
        written["all"]["vars"]["ansible_ssh_host_key_checking"] = False
        path.write_text(json.dumps(written))
        port = written["control_plane"]["hosts"]["n2"]["ansible_port"]
        (tmp_path / f"known-{port}").write_text("")
        ansible = find_ansible(sys.executable, None)
        assert ansible is not None
        crew = Stagehand(Playbooks(ansible, path).play).crew("prod", Crew((), nobody, ""))
        known, unknown = crew.work(plan.stages[0].steps, 60.0)
    assert known.state is StepState.DONE
    assert unknown.state is not StepState.DONE
    assert "Host key verification failed" in unknown.detail
