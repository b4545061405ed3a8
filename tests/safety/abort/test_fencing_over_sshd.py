"""Only a host that is itself silent is fenced. A frozen sshd imitates a hung machine, and `touch` a power switch."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from stressor.access.state import lifeline
from stressor.base.model.hosts import Host, Role, Transport
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.abort.silence import SilenceCheck
from tests.support.ssh_access import running_agent, write_proxy
from tests.support.sshd import free_port, running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.slow]
RUN = "tfence00"
BACKENDS = (Transport.PARAMIKO, Transport.OPENSSH)


@pytest.fixture
def healthy(tmp_path):
    with running_sshd(tmp_path / "healthy", "AllowTcpForwarding no") as sshd:
        yield sshd


@pytest.fixture
def hung(tmp_path):
    with running_sshd(tmp_path / "hung") as sshd, sshd.frozen(whole=True):
        yield sshd


@contextlib.contextmanager
def running_agent_that_never_signs(folder, key, monkeypatch):
    monkeypatch.setenv(
        "SSH_ASKPASS", write_proxy(folder / "confirm", "#!/bin/sh\nexec tail --pid=$PPID -f /dev/null\n")
    )
    monkeypatch.setenv("SSH_ASKPASS_REQUIRE", "force")
    with running_agent() as agent:
        env = {**os.environ, "SSH_AUTH_SOCK": agent.socket_path}
        subprocess.run(["ssh-add", "-q", "-c", key], env=env, check=True, timeout=20)
        yield agent


def kill_and_find_blockers(hosts, on_probe=lambda: None):
    killer = create_ssh_killer()
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(lambda host: killer.kill(host, RUN, "operator", 0.0), hosts))
    return SilenceCheck(killer.history, killer.dialer, lambda: False, on_probe).find_blockers(hosts)


@pytest.mark.parametrize("transport", BACKENDS)
def test_i11_operator_side_failures_are_not_silence(tmp_path, healthy, hung, transport, monkeypatch):
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    with (
        running_agent() as frozen,
        running_sshd(tmp_path / "sudo", "ForceCommand false") as failing,
    ):
        frozen.freeze()
        routes_and_reasons = {
            "peer": (healthy.route(), "it answered"),
            "dead-agent": (healthy.route(key_path=None, agent_socket="/nonexistent"), "login failed"),
            "frozen-agent": (healthy.route(key_path=None, agent_socket=frozen.socket_path), "login failed"),
            "wrong-key": (healthy.route(key_path=hung.key_path), "login failed"),
            "unknown-host-key": (healthy.route(host_key=None, known_hosts_path="/dev/null"), "is unknown"),
            "sudo": (failing.route(), "sudo failed"),
            "missing-proxy": (healthy.route(proxy_command=("/nonexistent",)), "proxy command"),
            "hung-proxy": (healthy.route(proxy_command=("sleep", "30")), "proxy command"),
            "bastion-down": (healthy.route(jumps=(hung.route(port=free_port()),)), "jump host"),
            "bastion-silent": (healthy.route(jumps=(hung.route(),)), "jump host"),
            "sshd-stopped": (healthy.route(port=free_port()), "refused"),
        }
        hosts = [Host("silent", (hung.route(),), transport=transport)]
        hosts.append(Host("two-routes", (hung.route(), healthy.route(jumps=(hung.route(),))), transport=transport))
        for name, (route, _) in routes_and_reasons.items():
            hosts.append(Host(name, (route,), become=name == "sudo", transport=transport))
        blockers = kill_and_find_blockers(hosts)
    assert "silent" not in blockers, blockers["silent"]
    assert "before it reached the host" in blockers["two-routes"]
    for name, (_, reason) in routes_and_reasons.items():
        assert reason in blockers[name], name


@pytest.mark.parametrize("transport", BACKENDS)
def test_host_behind_a_working_bastion_is_silent_unless_it_refuses(tmp_path, healthy, hung, transport):
    with running_sshd(tmp_path / "bastion") as bastion:
        routes = {"peer": healthy.route(), "silent": hung.route(), "refuses": hung.route(port=free_port())}
        hosts = [Host(n, (replace(r, jumps=(bastion.route(),)),), transport=transport) for n, r in routes.items()]
        blockers = kill_and_find_blockers(hosts)
    assert set(blockers) == {"peer", "refuses"}, blockers
    assert "refused" in blockers["refuses"]


def test_i11_agent_that_waits_for_confirmation_is_not_silence(tmp_path, healthy, monkeypatch):
    killer = create_ssh_killer()
    with running_agent_that_never_signs(tmp_path, healthy.key_path, monkeypatch) as agent:
        host = healthy.host(Transport.OPENSSH, key_path=None, agent_socket=agent.socket_path)
        assert killer.try_kill(host, RUN, "operator", 0.0).reasons == ("silent",)
    killer.kill(Host("peer", (healthy.route(),)), RUN, "operator", 0.0)
    blockers = SilenceCheck(killer.history, killer.dialer, lambda: False, lambda: None).find_blockers([host])
    assert "its sshd answers" in blockers[host.name]


def test_i11_network_that_drops_during_the_abort_is_not_silence(healthy, hung):
    hosts = [Host("peer", (healthy.route(),)), Host("silent", (hung.route(),))]
    blockers = kill_and_find_blockers(hosts, on_probe=lambda: healthy.started.signal(signal.SIGSTOP))
    assert "no other host answers" in blockers["silent"]


@pytest.fixture
def start_abort(tmp_path, healthy, hung):
    (tmp_path / "off").mkdir()
    routes = {
        "peer": healthy.route(),
        "silent": hung.route(),
        "dead-agent": healthy.route(key_path=None, agent_socket="/nonexistent"),
    }
    hosts = tuple(Host(n, (r,), frozenset({Role.WORKER}), fence=("touch", f"off/{n}")) for n, r in routes.items())
    entry = lifeline.RunEntry(RUN, time.time(), time.time() + 30, "/nonexistent", "ns", "/nonexistent", tuple(routes))
    lifeline.write_lifeline(tmp_path, lifeline.Lifeline("lab", time.time(), hosts, (entry,)))
    env = {"PATH": os.environ["PATH"], "STRESSOR_STATE": str(tmp_path), "HOME": str(tmp_path)}

    def start(*args):
        argv = (sys.executable, "-m", "stressor", "abort", RUN, "--budget", "16", *args)
        return subprocess.Popen(argv, env=env, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    return start


def test_complaint_36_abort_prints_fence_command_without_running_it(tmp_path, start_abort):
    with start_abort() as abort:
        output, _ = abort.communicate(timeout=50)
    assert abort.returncode == 4
    assert [line for line in output.splitlines() if line.startswith("touch")] == ["touch off/silent"], output
    assert os.listdir(tmp_path / "off") == []
    assert max(map(len, output.splitlines())) <= 64


@pytest.mark.ci
def test_i5_abort_with_fencing_still_exits_4(tmp_path, start_abort):
    with start_abort("--fence", "-o", "json") as abort:
        document, summary = abort.communicate(timeout=50)
    assert abort.returncode == 4
    assert os.listdir(tmp_path / "off") == ["silent"], summary
    states = {entry["host"]: entry["state"] for entry in json.loads(document)["hosts"]}
    assert (states["silent"], states["dead-agent"]) == ("UNVERIFIED", "UNREACHABLE")
    assert "not fenced: dead-agent: the login failed" in summary
    assert "answered without proof" not in summary
    assert "last resort, not run" not in summary


def test_ctrl_c_during_the_probe_prevents_fencing(tmp_path, start_abort):
    with start_abort("--fence") as abort:
        assert any(line.startswith("probe ") for line in abort.stdout)
        abort.send_signal(signal.SIGINT)
        assert "interrupted" in abort.stdout.read()
    assert os.listdir(tmp_path / "off") == []
