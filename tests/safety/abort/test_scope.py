"""I12: what `stressor abort` covers. The real command runs against imitated hosts."""

import json
import os
import random
import signal
import socket
import subprocess
import threading
from dataclasses import dataclass, field, replace
from types import SimpleNamespace

import pytest

from stressor.access.inventory.export import export_inventory
from stressor.access.ssh.base import Unreachable, UnreachableReason
from stressor.access.ssh.options import SshOptions
from stressor.access.state.known_clusters import write_known_uid
from stressor.access.state.lifeline import Lifeline, encode_set, write_lifeline
from stressor.base.errors import ChannelClosed, ConfigError
from stressor.base.model.hosts import Host, Role, Route, Transport
from stressor.base.model.outcomes import HostProof, HostState
from stressor.main import main
from stressor.safety.abort import cli, factory, inventory_client, kill, service
from stressor.safety.abort.cluster_selection import select_cluster
from stressor.safety.abort.control_client import ControlClosed, RelayedProof
from stressor.safety.etcd.cli.target import resolve_etcd_target
from stressor.safety.guard.script import STATE_DIR
from tests.support.abort_scenarios import (
    AMBIGUOUS_STATES,
    CLUSTER,
    OTHER_UID,
    STALE_AGE_S,
    STATES,
    UID,
    make_run,
    write_inventory,
    write_scenario,
)

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIJ3yLQ8p5T8y5v3m0r0bq4e2Vd4r7vI8m3d2b1c0a9Z"


def make_host(name, address):
    return Host(name, (Route(address, 1, "root", "/keys/id", KEY),), frozenset({Role.WORKER}))


HOSTS = tuple(make_host(f"n{number}", f"127.0.1.{number}") for number in (1, 2, 3))
FOREIGN_HOSTS = tuple(make_host(f"n{number}", f"127.0.2.{number}") for number in (1, 2))


class ImitatedChannel:
    """Delivers its lines and closes."""

    def __init__(self, lines):
        self.batches, self.descriptor = [lines], os.open(os.devnull, os.O_RDONLY)

    def fileno(self):
        return self.descriptor

    def send(self, line):
        assert line == "prove"

    def receive(self):
        if not self.batches:
            raise ChannelClosed("exit 0")
        return self.batches.pop()

    def close(self):
        os.close(self.descriptor)


@dataclass
class ImitatedMachine:
    """Kills only the runs that the kill command names."""

    load: set = field(default_factory=set)
    is_down: bool = False
    kill_args: tuple = ()
    killed: threading.Event = field(default_factory=threading.Event)

    def open_channel(self, argv, deadline_s):
        if self.is_down:
            return Unreachable("", UnreachableReason.SILENT, "no answer")
        self.kill_args = tuple(argv[argv.index("--staged") + 1 :])
        run = self.kill_args[0]
        stopped = {name for name in self.load if run in ("all", name)}
        self.load -= stopped
        self.killed.set()
        proof = f"! proof 0 state={'STOPPED' if stopped else 'CLEAN'} stopped={len(stopped)} scans=2 took_ms=400"
        return ImitatedChannel([f"! hello kill {run} boot=1.0", "! kill-sent", proof])


def export_in_process(path, _limit_s):
    return json.dumps(export_inventory(path), default=encode_set).encode()


@pytest.fixture
def machines(tmp_path, monkeypatch):
    """The imitated machines, by host. No child process starts, and no host is retried."""
    by_address = {host.routes[0].address: ImitatedMachine() for host in (*HOSTS, *FOREIGN_HOSTS)}

    def connect(host, route):
        machine = by_address[host.routes[route].address]
        return SimpleNamespace(host=host, open_channel=machine.open_channel, close=lambda: None)

    for name in ("STRESSOR_INVENTORY", "STRESSOR_CONFIG", "XDG_CONFIG_HOME", "SUDO_USER"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(factory, "connect", connect)
    monkeypatch.setattr(factory, "preload_backends", lambda _hosts: None)
    monkeypatch.setattr(kill, "compute_retry_delay_s", lambda *_: 1e6)
    monkeypatch.setattr(inventory_client, "_run_export", export_in_process)
    monkeypatch.setattr(cli, "AbortLog", lambda _path: None)
    monkeypatch.setattr(cli.AbortConsole, "attach_log", lambda *_: None)
    monkeypatch.setattr(service.JobSuspender, "start", lambda _self: None)
    monkeypatch.setattr(service, "mark_runs_ended", lambda *_: True)
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.setattr(socket, "getaddrinfo", lambda name, *_, **__: pytest.fail(f"{name} was looked up"))
    return {host: by_address[host.routes[0].address] for host in (*HOSTS, *FOREIGN_HOSTS)}


@pytest.fixture
def abort(machines, capfd):
    def run(*args):
        with pytest.raises(SystemExit) as ended:
            main(["abort", "-o", "json", *args])
        stdout, text = capfd.readouterr()
        document = json.loads(stdout) if stdout.startswith("{") else None
        return SimpleNamespace(code=ended.value.code, json=document, stdout=stdout, text=text)

    return run


@pytest.fixture
def store(tmp_path):
    def write(*runs, hosts=HOSTS, cluster=CLUSTER, uid=None):
        write_lifeline(tmp_path / "state", Lifeline(cluster, 1.0, hosts, runs, cluster_uid=uid))

    return write


FAST_SEEDS = range(5 * len(STATES))
SLOW_SEEDS = [pytest.param(seed, marks=pytest.mark.slow) for seed in range(FAST_SEEDS.stop, 20 * len(STATES))]


@pytest.mark.parametrize("seed", [*FAST_SEEDS, *SLOW_SEEDS])
def test_i12_plain_abort_never_exits_0_while_load_lives(seed, tmp_path, machines, abort):
    scenario = write_scenario(seed, tmp_path, HOSTS, FOREIGN_HOSTS)
    rng = random.Random(f"outages {seed}")
    for host in HOSTS:
        machines[host].load = {scenario.load[host.name]} if host.name in scenario.load else set()
        machines[host].is_down = rng.random() < 0.1
    result = abort()
    if any(machines[host].load or machines[host].is_down for host in HOSTS):
        assert result.code in (2, 4), (scenario, result.text)
    if scenario.state in AMBIGUOUS_STATES:
        assert result.code in (2, 4), (scenario, result.text)
    if scenario.is_unambiguous:
        assert not any(machines[host].load for host in HOSTS if not machines[host].is_down), (scenario, result.text)
        assert result.code == (4 if any(machines[host].is_down for host in HOSTS) else 0), (scenario, result.text)
    if result.json is not None:
        assert (result.json["verdict"] == "pass") == (result.code == 0)


RESUME_COMMAND = "stressor run soak --for 3h --levels-from r0a1b2c --set soak.cool_down=3s --resume r1"


@pytest.mark.parametrize("args", [(), ("r1",)])
@pytest.mark.parametrize("closed_unix_s", [None, 5.0])
def test_stopped_soak_is_offered_cleanup_and_then_resume(store, abort, args, closed_unix_s):
    store(replace(make_run("r1", HOSTS), resume_command=RESUME_COMMAND, closed_unix_s=closed_unix_s))
    result = abort(*args)
    assert result.text.splitlines()[-3:-1] == ["NEXT     stressor cleanup --run r1", f"RESUME   {RESUME_COMMAND}"]
    assert result.json["next_command"] == "stressor cleanup --run r1"


def test_i5_resume_is_not_offered_without_proof_from_every_host_of_the_run(machines, store, abort):
    soak = replace(make_run("r1", HOSTS), resume_command=RESUME_COMMAND)
    store(soak)
    machines[HOSTS[0]].is_down = True
    result = abort()
    assert (result.code, "RESUME" in result.text) == (4, False)
    # The host that is down has left the cluster, so the abort does not contact it.
    store(replace(soak, closed_unix_s=5.0), hosts=HOSTS[1:])
    result = abort()
    assert (result.code, "RESUME" in result.text) == (0, False)


@pytest.mark.parametrize("args", [(), ("r1",), ("r2",)])
def test_resume_is_not_offered_after_a_later_run(store, abort, args):
    store(replace(make_run("r1", HOSTS), resume_command=RESUME_COMMAND, closed_unix_s=5.0), make_run("r2", HOSTS))
    result = abort(*args)
    assert (result.code, "RESUME" in result.text) == (0, False)


def test_abort_of_an_earlier_run_does_not_offer_to_resume_the_latest(store, abort):
    store(make_run("r0", HOSTS), replace(make_run("r1", HOSTS), resume_command=RESUME_COMMAND))
    assert abort("r0").text.splitlines()[-2] == "NEXT     stressor cleanup --run r0"


def test_open_run_keeps_its_deadline_and_its_place_in_json(machines, store, abort):
    store(make_run("r1", HOSTS[2:]))
    result = abort()
    assert (result.json["run"], result.json["next_command"]) == ("r1", "stressor cleanup --run r1")
    assert (result.json["scope"]["all_runs"], result.json["scope"]["hosts"]) == (True, "cluster")
    assert [host["host"] for host in result.json["hosts"]] == ["n3", "n1", "n2"]
    # A duration in place of "-" would also kill the next run.
    assert machines[HOSTS[0]].kill_args == ("all", "operator", "-")
    *common, known_run = machines[HOSTS[2]].kill_args
    assert common == ["all", "operator", "-"]
    assert 500 < float(known_run.removeprefix("run=r1:")) <= 590


def test_i12_named_run_says_that_it_covers_only_that_run(machines, store, abort):
    store(make_run("r1", HOSTS[:1]))
    machines[HOSTS[0]].load = {"r1", "r2"}
    result = abort("r1")
    assert (result.code, machines[HOSTS[0]].load) == (0, {"r2"})
    assert "scope    only run r1, on its hosts\n" in result.text
    assert (result.json["scope"]["all_runs"], result.json["scope"]["hosts"]) == (False, "run")


def test_i12_proof_from_a_guard_covers_only_its_run(machines, store, abort, monkeypatch):
    def relay_proof(report):
        report(RelayedProof(HostProof("n1", HostState.STOPPED, stopped=3, took_s=0.4)))
        report(ControlClosed("ended"))

    monkeypatch.setattr(factory, "build_abort_requests", lambda *_: (relay_proof,))
    store(make_run("r1", HOSTS[:1]))
    assert "killed   3 processes on " in abort().text
    machines[HOSTS[0]].is_down = True
    assert abort("r1").code == 0
    result = abort()
    assert result.code == 4
    assert "other runs not checked" in result.json["hosts"][0]["detail"]


def test_unreachable_host_outside_the_run_is_listed_early_and_never_fenced(tmp_path, machines, store, abort):
    broken = replace(HOSTS[2], fence=("touch", str(tmp_path / "fenced")))
    store(make_run("r1", HOSTS[:1]), hosts=(*HOSTS[:2], broken))
    machines[HOSTS[2]].is_down = True
    for options in ((), ("--fence",)):
        result = abort(*options)
        progress, _, summary = result.text.partition("PARTIAL")
        assert result.code == 4
        assert "no known run loaded: n3\n" in progress
        assert "OTHER    1 unreachable hosts that no known run loaded:\n  n3 " in summary
        assert "touch" not in summary
    assert "it is not a host of run r1" in " ".join(result.text.split())
    assert not (tmp_path / "fenced").exists()


def test_departed_host_is_required_only_for_a_current_run(store, abort):
    store(make_run("r1", HOSTS, STALE_AGE_S), hosts=HOSTS[:2])
    assert abort().code == 0
    store(make_run("r1", HOSTS), hosts=HOSTS[:2])
    assert abort().code == 4


def test_i12_hung_inventory_does_not_block_the_kill_and_is_not_clean(tmp_path, machines, store, abort, monkeypatch):
    def time_out(_path, _limit_s):
        is_killed = all(machines[host].killed.wait(10.0) for host in HOSTS)
        raise ConfigError(("timed out after the kill" if is_killed else "the kill had to wait",))

    monkeypatch.setattr(inventory_client, "_run_export", time_out)
    store()
    write_inventory(tmp_path, HOSTS)
    result = abort()
    assert (result.code, result.json["scope"]["inventory_error"]) == (4, "timed out after the kill")
    named = abort("--cluster", CLUSTER)
    assert named.code == 0
    assert "only on the hosts in the lifeline file" in named.text


def test_i12_configured_cluster_of_another_name_is_reported_and_not_touched(tmp_path, machines, store, abort):
    write_inventory(tmp_path, HOSTS)
    store(hosts=FOREIGN_HOSTS, cluster="lab")
    result = abort()
    assert result.code == 4
    assert f"NEXT     stressor abort --inventory {tmp_path}/inventory.yaml\n" in result.text
    store(make_run("r1", FOREIGN_HOSTS), hosts=FOREIGN_HOSTS, cluster="lab")
    result = abort()
    assert (result.code, result.json["scope"]["unchecked_cluster"]) == (0, CLUSTER)
    assert not any(machines[host].killed.is_set() for host in HOSTS)


def test_named_inventory_ignores_settings_and_another_clusters_lifeline(tmp_path, machines, store, abort):
    write_inventory(tmp_path, HOSTS, uid=UID)
    (tmp_path / "stressor.yaml").write_text("[")
    store(hosts=FOREIGN_HOSTS, uid=OTHER_UID)
    assert abort("--inventory", "inventory.yaml").code == 0
    assert {host for host, machine in machines.items() if machine.killed.is_set()} == set(HOSTS)


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("--inventory", "missing.yaml"), "missing.yaml"),
        (("--inventory", "inventory.yaml", "--cluster", "lab"), "describes cluster staging, not lab"),
        (("--inventory", "inventory.yaml", "--host", "127.0.1.1"), "Use only one"),
    ],
)
def test_invalid_selection_exits_2(tmp_path, abort, args, message):
    write_inventory(tmp_path, HOSTS)
    result = abort(*args)
    assert result.code == 2
    assert message in result.text


def test_i6_host_that_needs_dns_is_unverified_unless_its_address_is_pinned(tmp_path, machines, store, abort):
    write_inventory(tmp_path, (HOSTS[0], make_host("n2", "n2.invalid")))
    result = abort()
    assert [host["state"] for host in result.json["hosts"]] == ["CLEAN", "UNVERIFIED"]
    assert "DNS" in result.json["hosts"][1]["detail"]
    pinned = replace(HOSTS[1], routes=(replace(HOSTS[1].routes[0], name="n2.invalid"),))
    store(hosts=(HOSTS[0], pinned))
    assert abort().code == 0


def test_sudo_names_the_state_directory_of_the_invoking_user(abort, monkeypatch):
    assert abort().text.endswith("  stressor abort --inventory FILE\n")
    monkeypatch.setenv("SUDO_USER", "alice")
    text = abort().text
    assert "~alice/.local/state/stressor" in text
    assert text.endswith("  sudo -H -u alice stressor abort\n")


def test_i12_printed_commands_have_the_scope_of_the_abort(tmp_path, store, abort):
    store(make_run("r1", HOSTS[:1]), hosts=HOSTS[:2])
    write_inventory(tmp_path, HOSTS)
    assert abort("--print-commands").stdout.count('exec sh "$newest" all') == 3
    narrow = abort("r1", "--print-commands").stdout
    assert narrow.count("kill.sh") == 1
    assert "# scope: only run r1" in narrow


def test_recovery_without_a_lifeline_file_aborts_first(tmp_path, machines):
    write_inventory(tmp_path, HOSTS, is_configured=False)
    target = resolve_etcd_target(None, SshOptions((), command="recover"), "inventory.yaml")
    assert [host.name for host in target.hosts] == ["n1"]
    assert target.create_recovery_options().abort[-4:] == ("--cluster", CLUSTER, "--inventory", "inventory.yaml")
    assert target.create_recovery_options().control_plane_hosts == ("n1",)


def test_i12_recovery_refuses_a_lifeline_file_of_another_cluster_of_that_name(tmp_path, machines, store):
    member = replace(HOSTS[0], roles=frozenset({Role.CONTROL_PLANE}))
    write_inventory(tmp_path, HOSTS, uid=UID)
    store(hosts=(member,), uid=UID)
    assert resolve_etcd_target(None, SshOptions((), command="recover")).hosts == (member,)
    store(hosts=(member,), uid=OTHER_UID)
    with pytest.raises(ConfigError, match="two clusters named staging"):
        resolve_etcd_target(None, SshOptions((), command="recover"))


def list_recovery_addresses(inventory=None):
    target = resolve_etcd_target(None, SshOptions((), command="recover"), inventory)
    return [route.address for host in target.hosts for route in host.routes]


@pytest.mark.parametrize(
    ("address", "uid", "is_same"),
    [
        ("other.invalid", OTHER_UID, False),
        ("other.invalid", None, False),
        ("n1.invalid", OTHER_UID, False),
        ("n1.invalid", UID, True),
        ("n1.invalid", None, True),
    ],
)
def test_i12_dns_inventory_uses_only_its_own_lifeline_file(tmp_path, store, abort, address, uid, is_same):
    route = replace(HOSTS[0].routes[0], name="n1.invalid")
    store(hosts=(Host("n1", (route,), frozenset({Role.CONTROL_PLANE})),))
    write_known_uid(tmp_path / "state", CLUSTER, UID)
    write_inventory(tmp_path, (make_host("n1", address),), uid=uid)
    if is_same:
        assert list_recovery_addresses() == list_recovery_addresses("inventory.yaml") == [route.address]
        assert abort().code == 0
        return
    with pytest.raises(ConfigError, match="two clusters"):
        list_recovery_addresses()
    assert select_cluster(None, None, "inventory.yaml", "recover").path is None


def test_i12_shared_bystander_does_not_make_two_clusters_one(tmp_path, machines, store):
    member = replace(FOREIGN_HOSTS[0], roles=frozenset({Role.CONTROL_PLANE}))
    store(hosts=(member, replace(HOSTS[1], roles=frozenset({Role.BYSTANDER}))))
    write_inventory(tmp_path, HOSTS)
    assert list_recovery_addresses("inventory.yaml") == ["127.0.1.1"]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_i12_skipped_cluster_that_may_have_load_is_named(tmp_path, store, abort, is_damaged):
    store()
    store(make_run("r1", FOREIGN_HOSTS, STALE_AGE_S), hosts=FOREIGN_HOSTS, cluster="lab")
    write_inventory(tmp_path, HOSTS)
    command = "stressor abort --cluster lab"
    if is_damaged:
        (tmp_path / "state/lifeline/lab.json").write_text("{")
        script = tmp_path / "state/lifeline/abort-lab.sh"
        script.touch()
        command = f"sh {script}"
    result = abort()
    assert (result.code, result.json["next_command"]) == (4, command)
    for options in (("--cluster", CLUSTER), ("--inventory", "inventory.yaml")):
        result = abort(*options)
        assert (result.code, result.json["scope"]["skipped_clusters"]) == (0, ["lab"])
        assert command in result.text


@pytest.mark.parametrize(("stored_uid", "code"), [(UID, 0), (OTHER_UID, 4)])
def test_i12_inventory_replaces_only_its_own_damaged_file(tmp_path, abort, stored_uid, code):
    write_known_uid(tmp_path / "state", CLUSTER, stored_uid)
    (tmp_path / f"state/lifeline/{CLUSTER}.json").write_text("{")
    write_inventory(tmp_path, HOSTS, uid=UID)
    result = abort()
    assert result.code == code
    assert "WARNING  lifeline file damaged" in result.text


def test_i12_named_cluster_spares_another_cluster_of_that_name(tmp_path, machines, store, abort):
    store(hosts=FOREIGN_HOSTS, uid=OTHER_UID)
    write_inventory(tmp_path, HOSTS, uid=UID)
    assert abort("--cluster", CLUSTER).code == 0
    assert {host for host, machine in machines.items() if machine.killed.is_set()} == set(FOREIGN_HOSTS)


def test_i12_recovery_aborts_the_cluster_that_it_recovers(tmp_path, machines, store):
    store(hosts=FOREIGN_HOSTS, uid=OTHER_UID)
    store(hosts=FOREIGN_HOSTS, cluster="lab")
    write_inventory(tmp_path, HOSTS, uid=UID)
    target = resolve_etcd_target(None, SshOptions((), command="recover"))
    assert target.create_recovery_options().abort[-2:] == ("--inventory", str(tmp_path / "inventory.yaml"))


def test_printed_command_runs_the_newest_kill_script(tmp_path, store, abort):
    store(hosts=(Host("n1", (), transport=Transport.LOCAL, become=False),))
    command = abort("--print-commands").stdout.splitlines()[1].replace(STATE_DIR, str(tmp_path))
    assert str(tmp_path) in command
    assert subprocess.run(["sh", "-c", command], check=False).returncode == 4
    for run, written_s, text in (("all", 1, "exit 11"), ("r1", 3, "exit 12"), ("r2", 2, "exit 13"), ("r3", 4, "")):
        script = tmp_path / run / "kill.sh"
        script.parent.mkdir()
        script.write_text(text)
        os.utime(script, (written_s, written_s))
    assert subprocess.run(["sh", "-c", command], check=False).returncode == 12
