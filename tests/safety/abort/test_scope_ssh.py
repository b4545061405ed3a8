"""I12 on real sshd. Each host has its own processes and /run, so that a kill of all runs reaches nothing else."""

import contextlib
import json
import subprocess
import sys
import time
from dataclasses import dataclass, replace

import pytest

from stressor.access.state.lifeline import Lifeline, write_lifeline
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Transport
from stressor.safety.abort.inventory_client import read_inventory_hosts
from tests.support.abort_scenarios import CLUSTER, STALE_AGE_S, STATES, make_run, write_inventory, write_scenario
from tests.support.child_process import run_isolated
from tests.support.sshd import list_descendants, running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.timeout(180)]
OBEY_FILE_MODES = ("setpriv", "--bounding-set=-dac_override,-dac_read_search")
INIT = "umount -l /sys/fs/cgroup; mount -t tmpfs -o mode=755 run /run && echo ready && sleep 600; exit"


def start_process(stack, *argv):
    process = stack.enter_context(subprocess.Popen(argv, stdout=subprocess.PIPE))
    stack.callback(process.kill)
    assert process.stdout.readline() == b"ready\n"
    return process


@dataclass
class Machine:
    host: Host
    enter: tuple
    stack: contextlib.ExitStack

    def start_load(self, run):
        marked = ("unshare", "--mount", "env", f"STRESSOR_RUN={run}", "sh", "-c", "echo ready; exec sleep 600")
        return start_process(self.stack, *self.enter, *marked)


@pytest.fixture
def start_machine(tmp_path, monkeypatch):
    def start(name):
        namespace = start_process(stack, "unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c", INIT)
        enter = ("nsenter", "--mount", "--pid", "--target", str(list_descendants(namespace.pid)[0]))
        command = f'ForceCommand {" ".join(enter)} sh -c "$SSH_ORIGINAL_COMMAND"'
        sshd = stack.enter_context(running_sshd(tmp_path / f"sshd-{namespace.pid}", command))
        return Machine(replace(sshd.host(Transport.PARAMIKO), name=name), enter, stack)

    monkeypatch.chdir(tmp_path)
    with contextlib.ExitStack() as stack:
        yield start


def run_stressor(folder, *args, prefix=()):
    done = run_isolated(
        *prefix, sys.executable, "-m", "stressor", *args, state=folder / "state", limit_s=90, HOME=str(folder)
    )
    print(done.stdout, done.stderr)
    return done


@pytest.mark.ci
def test_i12_stale_run_does_not_hide_another_operators_load(tmp_path, start_machine):
    machine = start_machine("n1")
    stale = make_run("tstale", (machine.host,), STALE_AGE_S)
    write_lifeline(tmp_path / "state", Lifeline(CLUSTER, 1.0, (machine.host,), (stale,)))
    load = machine.start_load("tcolleague")
    assert run_stressor(tmp_path, "abort").returncode == 0
    assert load.poll() is not None


@pytest.mark.parametrize("state", [pytest.param("missing", marks=pytest.mark.ci), "unwritable", "forbidden"])
def test_colleague_without_a_state_directory_can_abort(tmp_path, start_machine, state):
    machines = [start_machine("n1"), start_machine("n2")]
    write_inventory(tmp_path, [machine.host for machine in machines])
    if state == "unwritable":
        (tmp_path / "state").touch()  # Not even root can create a directory below a file.
    if state == "forbidden":
        (tmp_path / "state").mkdir(mode=0)
    loads = [machine.start_load("tcolleague") for machine in machines]
    prefix = OBEY_FILE_MODES if state == "forbidden" else ()
    assert run_stressor(tmp_path, "abort", prefix=prefix).returncode == 0
    assert all(load.poll() is not None for load in loads)


@pytest.mark.parametrize("options", [(), ("--inventory", "inventory.yaml")])
def test_colleague_without_a_state_directory_can_diagnose_and_recover(tmp_path, start_machine, options):
    """The host has no etcd, so the recovery ends after it has stopped the load."""
    machine = start_machine("n1")
    write_inventory(tmp_path, [machine.host], is_configured=not options)
    (tmp_path / "state").mkdir(mode=0)
    diagnosis = json.loads(run_stressor(tmp_path, "diagnose", "-o", "json", *options, prefix=OBEY_FILE_MODES).stdout)
    assert (diagnosis["cluster"], [member["host"] for member in diagnosis["members"]]) == (CLUSTER, ["n1"])
    load = machine.start_load("tcolleague")
    run_stressor(tmp_path, "recover", "--confirm", CLUSTER, "--budget", "30", *options, prefix=OBEY_FILE_MODES)
    assert load.poll() is not None


def test_i12_late_load_of_the_open_run_is_killed_and_a_later_run_is_not(tmp_path, start_machine):
    machine = start_machine("n1")
    write_lifeline(tmp_path / "state", Lifeline(CLUSTER, 1.0, (machine.host,), (make_run("topen", (machine.host,)),)))
    assert run_stressor(tmp_path, "abort").returncode == 0
    later_run = machine.start_load("tlater")
    machine.start_load("topen").wait(30.0)
    with pytest.raises(subprocess.TimeoutExpired):
        later_run.wait(1.0)


def test_i12_abort_with_host_says_that_it_covers_only_those_hosts(tmp_path, start_machine):
    (route,) = start_machine("n1").host.routes
    login = ("--port", str(route.port), "--key", route.key_path, "--host-key", route.host_key)
    done = run_stressor(tmp_path, "abort", "--host", route.address, *login)
    assert done.returncode == 0
    assert "scope    all runs, only on the hosts given with --host\n" in done.stdout


def test_inventory_that_never_loads_is_abandoned(tmp_path):
    script = tmp_path / "inventory.sh"
    script.write_text("#!/bin/sh\nsleep 600\n")
    script.chmod(0o700)
    started_s = time.monotonic()
    with pytest.raises(ConfigError, match="not read within 2 s"):
        read_inventory_hosts(str(script), 2.0)
    assert time.monotonic() - started_s < 10.0


@pytest.mark.parametrize("seed", range(len(STATES)))
def test_i12_plain_abort_never_exits_0_while_real_load_lives(seed, tmp_path, start_machine):
    machines = {name: start_machine(name) for name in ("n1", "n2")}
    hosts = tuple(machine.host for machine in machines.values())
    scenario = write_scenario(seed, tmp_path, hosts, (start_machine("n1").host,))
    loads = [machines[name].start_load(run) for name, run in scenario.load.items()]
    code = run_stressor(tmp_path, "abort").returncode
    assert code in ((0,) if scenario.is_unambiguous else (2, 4)), scenario
    assert code != 0 or all(load.poll() is not None for load in loads), scenario
