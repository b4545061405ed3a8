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

from stressor.access.playbooks import PlaybookRunner, find_ansible
from stressor.access.ssh.base import Remote
from stressor.base.model.hosts import Host
from stressor.engine.journal.reader import JournalHeader
from stressor.safety.etcd.model.readings import ClientFiles, RuntimeSocket
from stressor.safety.etcd.recover.ansible import AnsibleTransport, parse_playbook_outcomes, render_playbook_plan
from stressor.safety.etcd.recover.checkpoint import open_recovery_journal
from stressor.safety.etcd.recover.executor import RecoveryExecutor
from stressor.safety.etcd.recover.model import SCRIPT_PATH, RecoveryLevel, RecoveryPlan
from stressor.safety.etcd.recover.step_runner import SshStepRunner, StepState
from tests.support import etcd_clusters
from tests.support.playbook_hosts import build_host_vars, install_forced_command, run_playbook, write_inventory
from tests.support.recovery_host import (
    SimulatedHost,
    SimulatedRemote,
    get_free_ports,
    get_parent_pid,
    read_process_info,
    wait_until,
)
from tests.support.sshd import is_alive, running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.timeout(240)]
NOW_S = 4e9
"""A time far in the future, so that the plan does not expire."""


def forbid_ssh(host: Host, route: int) -> Remote:
    raise AssertionError(f"{host.name} must be reached through Ansible, not over route {route}")


@contextmanager
def create_hosts(folder: Path) -> Iterator[dict[str, SimulatedHost]]:
    """Create two simulated hosts."""
    hosts = {name: SimulatedHost(folder / name, name) for name in ("n1", "n2")}
    try:
        yield hosts
    finally:
        for site in hosts.values():
            site.stop_all()


def build_r4_plan(sites: Mapping[str, SimulatedHost], stale: Mapping[str, int], **lies: int) -> RecoveryPlan:
    """Stop all members and return their R4 plan. `lies` shifts a host's reported start time by that many ticks."""
    facts = []
    for name, site in sites.items():
        real = read_process_info(stale[name])
        changes = {
            "processes": (replace(real, start_ticks=real.start_ticks - lies.get(name, 0)),),
            "client_files": ClientFiles("/ca", "/cert", "/key"),
            "runtime_socket": RuntimeSocket(str(site.folder / "c.sock"), served=False),
        }
        facts.append(site.build_facts(stale[name], **changes))
        os.kill(stale[name], signal.SIGSTOP)
    decisions = etcd_clusters.decide(*facts)
    return next(
        item for item in decisions if isinstance(item, RecoveryPlan) and item.level is RecoveryLevel.RESTART_ALL
    )


@contextmanager
def serve_over_sshd(folder: Path, sites: Mapping[str, SimulatedHost]) -> Iterator[Path]:
    """Start an sshd per host and yield the inventory."""
    with ExitStack() as stack:
        hosts = {}
        for name, site in sites.items():
            sshd = stack.enter_context(running_sshd(folder / f"sshd-{name}", install_forced_command(site)))
            hosts[name] = build_host_vars(folder, sshd)
        yield write_inventory(folder, hosts)


def played(folder: Path, path: Path, plan: RecoveryPlan) -> tuple[int, dict[str, list[str]]]:
    """Run the playbook, and return its exit code and each host's steps."""
    file, answers = folder / "plan.json", folder / "answers.json"
    file.write_text(render_playbook_plan(plan, NOW_S))
    names = {"plan": file, "answers": answers, "confirm": "prod"}
    args = [word for item in names.items() for word in ("-e", "stressor_{}={}".format(*item))]
    done = run_playbook("etcd-recover", path, *args)
    print(done.stdout)
    outcomes = parse_playbook_outcomes(answers.read_text())
    return done.returncode, {host: list(item)[1:] for host, item in outcomes.items()}


@pytest.mark.ci
def test_i7_playbook_kills_only_the_verified_etcds(tmp_path: Path) -> None:
    """Another etcd on other ports, its shim, and a process that is only named etcd all survive."""
    with create_hosts(tmp_path) as sites:
        stale = {name: site.start_etcd("deaf") for name, site in sites.items()}
        twins = [site.start_etcd(db="other", ports=get_free_ports(2)) for site in sites.values()]
        idle = ("-S", "-c", "import time; time.sleep(600)")
        named = [site.spawn("etcd", *idle).pid for site in sites.values()]
        with serve_over_sshd(tmp_path, sites) as path:
            code, _ = played(tmp_path, path, build_r4_plan(sites, stale))
        assert code == 0
        assert not any(map(is_alive, stale.values()))
        assert all(map(is_alive, (*twins, *map(get_parent_pid, twins), *named)))
        assert [site.read_unit_state() for site in sites.values()] == ["active", "active"]


def execute_directly(folder: Path, sites: Mapping[str, SimulatedHost], plan: RecoveryPlan) -> dict[str, list[str]]:
    """Return each host's steps when stressor executes the plan itself."""
    header = JournalHeader("r1", "prod", "recover", 0.0, 0.0, "me", "", (), "", 1)
    journal, _ = open_recovery_journal(folder, header, lambda: 0.0)
    hosts = [site.host for site in sites.values()]
    runner = SshStepRunner(hosts, lambda host, _: SimulatedRemote(sites[host.name]), SCRIPT_PATH)
    executor = RecoveryExecutor(runner, journal, etcd_clusters.OPTIONS, lambda _: (), 60.0, now_s=lambda: 0.0)
    plan_result = executor.execute_plan(plan)
    assert not plan_result.is_complete
    return {name: [s.action for s in plan_result.step_results if s.host == name] for name in sites}


def test_i7_both_routes_stop_at_the_same_barrier(tmp_path: Path) -> None:
    """With a recycled pid on one host, no later kill stage runs and all units are started."""
    with create_hosts(tmp_path / "ssh") as sites:
        stale = {name: site.start_etcd("deaf") for name, site in sites.items()}
        direct = execute_directly(tmp_path / "state", sites, build_r4_plan(sites, stale, n2=1))
        assert is_alive(stale["n2"])
    with create_hosts(tmp_path / "ansible") as sites:
        stale = {name: site.start_etcd("deaf") for name, site in sites.items()}
        with serve_over_sshd(tmp_path, sites) as path:
            code, steps = played(tmp_path, path, build_r4_plan(sites, stale, n2=1))
        assert is_alive(stale["n2"])
        assert [site.read_unit_state() for site in sites.values()] == ["active", "active"]
    assert code != 0
    assert steps == direct
    assert direct["n2"] == ["probe", "hold", "stop", "end", "start", "release"]


def test_a_host_that_cannot_be_reached_stops_the_plan_before_anything_is_touched(tmp_path: Path) -> None:
    with create_hosts(tmp_path) as sites:
        stale = {name: site.start_etcd() for name, site in sites.items()}
        with serve_over_sshd(tmp_path, {"n1": sites["n1"]}) as path:
            hosts = json.loads(path.read_text())["control_plane"]["hosts"]
            hosts["n2"] = {**hosts["n1"], "ansible_port": get_free_ports(1)[0]}
            code, steps = played(tmp_path, write_inventory(tmp_path, hosts), build_r4_plan(sites, stale))
        assert all(map(is_alive, stale.values()))
    assert code != 0
    assert steps == {"n1": ["probe"], "n2": []}


def test_i7_a_host_that_is_lost_half_way_keeps_no_unit_stopped(tmp_path: Path) -> None:
    """The plan starts the other units, and the lost host's timer starts its unit."""
    with create_hosts(tmp_path) as sites:
        sites["n2"].env |= {"CUT": "stop", "TIMER_S": "2"}
        stale = {name: site.start_etcd("deaf") for name, site in sites.items()}
        with serve_over_sshd(tmp_path, sites) as path:
            code, steps = played(tmp_path, path, build_r4_plan(sites, stale))
        assert sites["n1"].read_unit_state() == "active"
        wait_until(lambda: sites["n2"].read_unit_state() == "active")
    assert code != 0
    assert steps["n1"] == ["probe", "hold", "stop", "end", "start", "release"]


def test_a_recovery_via_ansible_does_its_steps_by_ansible_runner(tmp_path: Path) -> None:
    with create_hosts(tmp_path) as sites, serve_over_sshd(tmp_path, sites) as path:
        plan = build_r4_plan(sites, {name: site.start_etcd() for name, site in sites.items()})
        ansible = find_ansible(sys.executable, None)
        assert ansible is not None
        runner = AnsibleTransport(PlaybookRunner(ansible, path).run_playbook).create_step_runner(
            "prod", SshStepRunner((), forbid_ssh, "")
        )
        results = runner.run_steps(plan.stages[0].steps, 60.0)
    assert [(item.host, item.state, item.detail) for item in results] == [
        ("n1", StepState.DONE, "flushed"),
        ("n2", StepState.DONE, "flushed"),
    ]


def test_unknown_host_key_is_rejected_via_ansible(tmp_path: Path) -> None:
    """Host key checking cannot be disabled by ansible-runner or the inventory, and never prompts."""
    with create_hosts(tmp_path) as sites, serve_over_sshd(tmp_path, sites) as path:
        plan = build_r4_plan(sites, {name: site.start_etcd() for name, site in sites.items()})
        written = json.loads(path.read_text())
        written["all"]["vars"]["ansible_ssh_host_key_checking"] = False
        path.write_text(json.dumps(written))
        port = written["control_plane"]["hosts"]["n2"]["ansible_port"]
        (tmp_path / f"known-{port}").write_text("")
        ansible = find_ansible(sys.executable, None)
        assert ansible is not None
        runner = AnsibleTransport(PlaybookRunner(ansible, path).run_playbook).create_step_runner(
            "prod", SshStepRunner((), forbid_ssh, "")
        )
        known, unknown = runner.run_steps(plan.stages[0].steps, 60.0)
    assert known.state is StepState.DONE
    assert unknown.state is not StepState.DONE
    assert "Host key verification failed" in unknown.detail
