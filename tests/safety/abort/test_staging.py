"""Proofs wait for the kills, run a few at a time, and never make a queued host look stalled."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest

from stressor.access.ssh.base import TimedOut, UnreachableReason
from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.outcomes import HostState
from stressor.safety.abort import kill, staging
from stressor.safety.abort.kill import SshKiller
from stressor.safety.abort.staging import MIN_PROOFS, ProofQueue, run_staged_kill

PROOF = "! proof 0 state=STOPPED stopped=4 scans=2 took_ms=400 detail=x"
HOST = Host("n1", (Route("127.0.0.1"), Route("127.0.0.2")), transport=Transport.LOCAL)
FOREVER_S = 600.0


def take_turn(proofs, host, started, release):
    with proofs.hold_turn(host):
        started.append(host)
        assert release.wait(30)


def wait_until(condition):
    until_s = time.monotonic() + 15
    while not condition():
        assert time.monotonic() < until_s
        time.sleep(0.01)


def test_proofs_wait_for_every_kill_and_are_limited(monkeypatch):
    monkeypatch.setattr(staging, "STUCK_PROOF_S", FOREVER_S)
    hosts, announced, started, release = [f"n{index}" for index in range(20)], [], [], threading.Event()
    proofs = ProofQueue([*hosts, "refused"], lambda: FOREVER_S, announced.append)
    with ThreadPoolExecutor(len(hosts)) as pool:
        turns = [pool.submit(take_turn, proofs, host, started, release) for host in hosts]
        wait_until(lambda: len(proofs.list_killed_hosts()) == len(hosts))
        before_last_kill = len(started)
        proofs.stop_waiting_for("refused")
        wait_until(lambda: len(started) >= MIN_PROOFS)
        time.sleep(0.1)
        at_once = len(started)
        release.set()
        assert [turn.result() for turn in turns] == [None] * len(hosts)
    assert (before_last_kill, at_once, announced) == (0, MIN_PROOFS, [len(hosts)])


def test_silent_hosts_and_stuck_proofs_do_not_block_the_others(monkeypatch):
    monkeypatch.setattr(staging, "STUCK_PROOF_S", 0.05)
    hosts, started, release = [f"n{index}" for index in range(20)], [], threading.Event()
    proofs = ProofQueue([*hosts, "silent"], lambda: 0.0, lambda _: None)
    with ThreadPoolExecutor(len(hosts)) as pool:
        for host in hosts:
            pool.submit(take_turn, proofs, host, started, release)
        wait_until(lambda: len(started) == len(hosts))
        release.set()
    assert sorted(started) == sorted(hosts)


def run_script(script, deadline_s=10.0):
    return run_staged_kill(LocalRemote(HOST), ("sh", "-c", script, "sh", PROOF), deadline_s, nullcontext)


@pytest.mark.parametrize("script", ['echo "! kill-sent"; read x; echo "$1"', 'echo "$1"', 'read x; echo "$1"'])
def test_proof_is_read_whether_or_not_the_host_waits(script, monkeypatch):
    monkeypatch.setattr(staging, "KILL_WAIT_S", 0.2)
    assert kill.evaluate_kill_outcome("n1", run_script(script)).state is HostState.STOPPED


def test_i5_a_kill_without_proof_is_not_clean():
    assert run_script("true").reason is UnreachableReason.LOST
    assert kill.evaluate_kill_outcome("n1", run_script('echo "! kill-sent"')).state is HostState.UNVERIFIED
    frozen = run_script('echo "! kill-sent"; cat >/dev/null', deadline_s=0.5)
    assert isinstance(frozen, TimedOut)
    assert kill.evaluate_kill_outcome("n1", frozen).state is HostState.UNVERIFIED


def test_queued_host_is_not_tried_again(monkeypatch):
    """It waits for longer than its deadline, and longer than a route may stall."""
    script = ("sh", "-c", 'echo "! kill-sent"; read x; echo "$1"', "sh", PROOF)
    monkeypatch.setattr(kill, "build_kill_command", lambda *_, **__: script)
    monkeypatch.setattr(kill, "KILL_DEADLINE_S", 2.0)
    monkeypatch.setattr(kill, "_OVERRUN_S", 0.0)
    routes = []

    def connect(host, route):
        routes.append(route)
        return LocalRemote(host)

    proofs = ProofQueue(["n1", "silent"], lambda: 3.0, lambda _: None)
    proof = SshKiller(connect, stagger_s=0.7, proof_queue=proofs).kill(HOST, "r1", "test", 0)
    assert (proof.state, routes) == (HostState.STOPPED, [0])
