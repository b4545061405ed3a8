"""Executing effects against fake hosts."""

import queue
from typing import Any, cast

import pytest

from stressor.access.ssh.base import CommandOutcome, Completed
from stressor.access.ssh.dialer import RouteProgress
from stressor.access.ssh.routing import list_direct_routes
from stressor.base.model.hosts import Host, Route
from stressor.base.model.outcomes import HostState
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.run.executor import EffectExecutor
from stressor.safety.abort.kill import SshKiller
from tests.support.fake_clock import ManualClock
from tests.support.fake_ssh import FakeHost, FakeRemote
from tests.support.thread_limits import exhaust_threads

HOST = Host("n1", (Route("127.0.0.1"),))
CLEAN = b"! proof 0 state=CLEAN stopped=0 scans=2 took_ms=400 detail=grep\n"


def build_executor(clock: ManualClock, killer: SshKiller, events: EventQueue) -> EffectExecutor:
    """Return an executor that can only kill over SSH."""
    none = cast(Any, None)
    hosts = {HOST.name: HOST}
    return EffectExecutor(make_plan(), hosts, clock, events, none, none, killer, none, none)


def test_i5_ssh_kill_proof_is_dated_from_its_request() -> None:
    """The session ends seconds after the script's scan, and load may have started in between."""
    clock, events = ManualClock(), cast(EventQueue, queue.SimpleQueue())

    def slow(_argv: tuple[str, ...], _stdin: bytes) -> CommandOutcome:
        clock.advance(3.5)
        return Completed(0, CLEAN, b"", 3.5)

    machine = FakeHost(HOST, commands={("sh",): slow})
    killer = SshKiller(lambda _host, _route: FakeRemote(machine))
    build_executor(clock, killer, events).execute_effect(fx.KillOverSsh("n1"))
    event = events.get(timeout=30.0)
    assert isinstance(event, ev.HostProven)
    assert (event.at_s, event.proof.took_s) == (3.5, 3.5)


def test_ssh_kill_without_a_thread_reports_unreachable() -> None:
    killer = SshKiller(lambda _host, _route: FakeRemote(FakeHost(HOST)))
    executor = build_executor(ManualClock(), killer, cast(EventQueue, queue.SimpleQueue()))
    with exhaust_threads():
        executor.execute_effect(fx.KillOverSsh("n1"))
        executor.execute_effect(fx.CleanUp(suspend_only=True))
    event = executor.events.get_nowait()
    assert isinstance(event, ev.HostProven)
    assert (event.over_new_connection, event.proof.state) == (True, HostState.UNREACHABLE)
    assert executor.events.empty()


@pytest.mark.parametrize(
    ("silent_s", "pod_uids", "is_repeated"),
    [(0, (), False), (3, (), True), (0, ("uid",), True)],
    ids=["advancing", "frozen", "new pod"],
)
def test_ssh_kill_is_not_repeated_beside_a_scan_that_advances(silent_s, pod_uids, is_repeated):
    killer = SshKiller(lambda _host, _route: FakeRemote(FakeHost(HOST)))
    progress = RouteProgress(killer.dialer.handshakes, lambda: True)
    killer.history.add_attempt(list_direct_routes(HOST, None)[0], progress)
    progress.record_progress()
    progress.advanced_s -= silent_s
    executor = build_executor(ManualClock(), killer, queue.SimpleQueue())
    # Without threads, an attempt reports its failure before the call returns.
    with exhaust_threads():
        executor.execute_effect(fx.KillOverSsh("n1", pod_uids=pod_uids))
    assert executor.events.qsize() == int(is_repeated)
