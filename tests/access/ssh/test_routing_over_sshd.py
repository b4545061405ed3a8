"""Routing over real sshd servers that are frozen, unusual or cut off.

The guard and kill script are stubs that always report a clean host.
"""

import contextlib
import queue
import signal
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from itertools import islice
from pathlib import Path

import pytest

from stressor.access.ssh.base import CommandOutcome, Remote
from stressor.access.ssh.connect import connect
from stressor.access.ssh.dialer import Dialer
from stressor.access.ssh.openssh import OpenSshRemote
from stressor.access.ssh.paramiko_backend import ParamikoRemote
from stressor.base.common.clock import BootClock
from stressor.base.model.hosts import Host, Role, Route, Transport
from stressor.base.model.outcomes import PROVEN, HostState
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.safety.abort.kill import KILL_DEADLINE_S, ClusterKiller, KillProgress, SshKiller
from stressor.safety.guard.pool import GuardPool
from tests.support.sshd import Sshd, free_port, running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.timeout(180)]
BACKENDS = (Transport.PARAMIKO, Transport.OPENSSH)
HEALTHY, FROZEN = 8, 2
WAIT_S = 60.0

PROOF = "state=CLEAN stopped=0 scans=2 took_ms=1 detail=x"
KILL = ("sh", "-c", f"echo '! proof 0 {PROOF}'")
GUARD_SCRIPT = f"""
while read -r number verb rest; do
    echo "$number ok $verb"
    [ "$verb" != kill ] || echo "! proof $number {PROOF}"
done
"""
GUARD = ("sh", "-c", GUARD_SCRIPT)


def stub_command(argv: Sequence[str]) -> tuple[str, ...]:
    """Replace the kill script with a stub, and leave `id -u` unchanged."""
    return tuple(argv) if argv[0] == "id" else KILL


class StubbedParamiko(ParamikoRemote):
    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        return super().run(stub_command(argv), deadline_s=deadline_s, stdin=stdin)


class StubbedOpenSsh(OpenSshRemote):
    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        return super().run(stub_command(argv), deadline_s=deadline_s, stdin=stdin)


def connect_stubbed(host: Host, route: int = 0) -> Remote:
    backend = StubbedParamiko if host.transport is Transport.PARAMIKO else StubbedOpenSsh
    return backend(host, host.routes[route])


@pytest.fixture(params=BACKENDS)
def transport(request: pytest.FixtureRequest) -> Transport:
    chosen: Transport = request.param
    return chosen


@contextlib.contextmanager
def start_hosts(folder: Path, transport: Transport) -> Iterator[tuple[list[Host], list[Sshd]]]:
    """Start healthy hosts that share one sshd, and hosts to be frozen with one sshd each."""
    addresses = [f"127.0.7.{index + 1}" for index in range(HEALTHY)]
    with ExitStack() as stack:
        options = (*(f"ListenAddress {item}" for item in addresses), "SetEnv SHLVL=1")
        healthy_sshd = stack.enter_context(running_sshd(folder / "well", *options))
        frozen_sshds = [stack.enter_context(running_sshd(folder / f"ill{index}")) for index in range(FROZEN)]
        routes = [healthy_sshd.route(address=item) for item in addresses]
        names = [f"well{index}" for index in range(HEALTHY)] + [f"ill{index}" for index in range(FROZEN)]
        all_routes = [*routes, *(item.route() for item in frozen_sshds)]
        role = frozenset({Role.WORKER})
        hosts = [Host(n, (route,), role, transport=transport) for n, route in zip(names, all_routes, strict=True)]
        # Frozen hosts come first, so that any waiting behind them shows.
        yield [*hosts[HEALTHY:], *hosts[:HEALTHY]], frozen_sshds


def kill_on_all(hosts: Sequence[Host], budget_s: float) -> Iterator[KillProgress]:
    began_s = time.monotonic()
    killer = ClusterKiller(SshKiller(connect_stubbed), lambda: time.monotonic() - began_s, time.sleep, budget_s)
    return killer.run(tuple(hosts), "rtest", "test", 0.0)


@pytest.mark.serial
def test_frozen_hosts_do_not_delay_ssh_kill(tmp_path: Path, transport: Transport) -> None:
    """All healthy hosts are proven before any frozen one reports, and about as fast as without them."""
    with start_hosts(tmp_path, transport) as (hosts, frozen_sshds), ExitStack() as stack:
        alone_s = max(line.at_s for line in kill_on_all(hosts[FROZEN:], WAIT_S))
        for sshd in frozen_sshds:
            stack.enter_context(sshd.frozen(whole=True))
        # Frozen hosts report only at the kill deadline.
        lines = list(islice(kill_on_all(hosts, WAIT_S), HEALTHY))
    assert {line.proof.host for line in lines} == {f"well{index}" for index in range(HEALTHY)}
    assert {line.proof.state for line in lines} <= PROVEN
    assert max(line.at_s for line in lines) < 3.0 * alone_s + 2.0


@contextlib.contextmanager
def arm_pool(hosts: Sequence[Host]) -> Iterator[tuple[GuardPool, EventQueue]]:
    events: EventQueue = queue.SimpleQueue()
    killer = SshKiller(lambda host, route: connect(host, route=route))
    pool = GuardPool(
        "rtest", BootClock.start(), events, connect, killer.verify_abort_route, GUARD, dialer=killer.dialer
    )
    pool.start()
    try:
        pool.arm(hosts, left_s=60.0, heartbeat_timeout_s=5.0)
        for _ in hosts:
            event = events.get(timeout=WAIT_S)
            assert isinstance(event, ev.GuardArmed), event
        yield pool, events
    finally:
        pool.close()


def collect_proofs(pool: GuardPool, events: EventQueue, count: int) -> tuple[list[str], float]:
    """Send a kill. Return the first `count` hosts with a proof, and the time taken."""
    began_s, proven = time.monotonic(), list[str]()
    pool.send_command("kill test")
    while len(proven) < count:
        event = events.get(timeout=WAIT_S)
        proven += [event.proof.host] if isinstance(event, ev.HostProven) else []
    return proven, time.monotonic() - began_s


@pytest.mark.serial
def test_frozen_hosts_do_not_delay_guard_kill(tmp_path: Path, transport: Transport) -> None:
    with start_hosts(tmp_path, transport) as (hosts, frozen_sshds), arm_pool(hosts) as (pool, events):
        all_proven, all_s = collect_proofs(pool, events, len(hosts))
        assert len(set(all_proven)) == len(hosts)
        with ExitStack() as stack:
            for sshd in frozen_sshds:
                stack.enter_context(sshd.frozen(whole=True))
            healthy, healthy_s = collect_proofs(pool, events, HEALTHY)
        assert set(healthy) == {f"well{index}" for index in range(HEALTHY)}
        assert healthy_s < 3.0 * all_s + 1.0


@pytest.mark.serial
def test_a_frozen_first_route_costs_less_than_its_deadline(tmp_path: Path, transport: Transport) -> None:
    with running_sshd(tmp_path / "gate") as gate, running_sshd(tmp_path / "host") as sshd:
        routes = (sshd.route(jumps=(gate.route(),)), sshd.route())
        host = Host("n1", routes, transport=transport)
        with gate.frozen(whole=True):
            began_s = time.monotonic()
            proof = SshKiller(connect_stubbed).kill(host, "rtest", "test", 0.0)
            took_s = time.monotonic() - began_s
    assert proof.state is HostState.CLEAN
    assert proof.detail.endswith("via route 2, 127.0.0.1")
    assert took_s < KILL_DEADLINE_S


def start_chacha_only_sshd(folder: Path) -> contextlib.AbstractContextManager[Sshd]:
    """An sshd whose only cipher paramiko does not know."""
    return running_sshd(folder, "Ciphers chacha20-poly1305@openssh.com")


def test_host_paramiko_cannot_reach_is_armed_and_killed_by_openssh(tmp_path: Path) -> None:
    dialled = list[Transport]()

    def dial(host: Host, route: int = 0) -> Remote:
        dialled.append(host.transport)
        return connect_stubbed(host, route)

    with start_chacha_only_sshd(tmp_path / "odd") as sshd:
        host, events = sshd.host(Transport.PARAMIKO), EventQueue()
        killer = SshKiller(dial)
        pool = GuardPool(
            "rtest", BootClock.start(), events, dial, killer.verify_abort_route, GUARD, dialer=killer.dialer
        )
        pool.start()
        try:
            pool.arm((host,), left_s=60.0, heartbeat_timeout_s=5.0)
            event = events.get(timeout=WAIT_S)
            assert isinstance(event, ev.GuardArmed), event
            assert event.facts[-3:] == ("transport=openssh", "route=1", "fell-back=protocol")
            dialled.clear()
            assert killer.kill(host, "rtest", "test", 0.0).state is HostState.CLEAN
            assert dialled == [Transport.OPENSSH]
        finally:
            pool.close()


def make_cut_off_host(sshd: Sshd, transport: Transport) -> Host:
    """A host whose only route leads over a jump host that is gone."""
    gone = replace(sshd.route(), port=free_port())
    return Host("far", (sshd.route(jumps=(gone,)),), transport=transport)


def index_final_results(lines: Iterator[KillProgress]) -> dict[str, KillProgress]:
    return {line.proof.host: line for line in lines if line.last}


def test_cut_off_host_is_reached_by_detour(tmp_path: Path, transport: Transport) -> None:
    with running_sshd(tmp_path / "near") as near, running_sshd(tmp_path / "far") as far:
        hosts = (Host("near", (near.route(),), transport=transport), make_cut_off_host(far, transport))
        line = index_final_results(kill_on_all(hosts, 30.0))["far"]
    assert line.proof.state is HostState.CLEAN
    assert line.proof.detail.endswith("via jump host near")


@pytest.mark.parametrize(
    ("pinned", "options"),
    [("other", ()), ("own", ("AllowTcpForwarding no",))],
    ids=["the key is not the pinned one", "near forwards nothing"],
)
def test_detour_to_wrong_key_or_without_forwarding_fails(
    tmp_path: Path, transport: Transport, pinned: str, options: tuple[str, ...]
) -> None:
    with running_sshd(tmp_path / "near", *options) as near, running_sshd(tmp_path / "far") as far:
        host = make_cut_off_host(far, transport)
        if pinned == "other":
            (route,) = host.routes
            host = replace(host, routes=(replace(route, host_key=near.host_key),))
        hosts = (Host("near", (near.route(),), transport=transport), host)
        lines = kill_on_all(hosts, WAIT_S)
        progress = [next(lines)]
        while progress[-1].proof.host != "near":
            progress.append(next(lines))
        assert progress[-1].proof.state is HostState.CLEAN
        # Now there is a detour. A try may have been under way before.
        progress += islice(lines, 2)
    states = [line.proof.state for line in progress if line.proof.host == "far"]
    assert states == [HostState.UNREACHABLE] * (len(progress) - 1)


def test_many_hosts_behind_default_jump_host_are_all_reached(tmp_path: Path, transport: Transport) -> None:
    """The jump host has the default MaxStartups, which drops connections above 10."""
    count = 24
    addresses = [f"127.0.8.{index + 1}" for index in range(14)]
    options = (*(f"ListenAddress {item}" for item in addresses), "SetEnv SHLVL=1")
    with (
        running_sshd(tmp_path / "gate", "MaxStartups 10:30:100") as gate,
        running_sshd(tmp_path / "hosts", *options) as sshd,
    ):

        def route(index: int) -> Route:
            return sshd.route(address=addresses[index % len(addresses)], jumps=(gate.route(),))

        hosts = [Host(f"n{index}", (route(index),), transport=transport) for index in range(count)]
        lines = index_final_results(kill_on_all(hosts, WAIT_S))
    assert {line.proof.state for line in lines.values()} == {HostState.CLEAN}
    assert len(lines) == count


def occupy_startup_slot(sshd: Sshd) -> socket.socket:
    """Open a connection that sshd accepts, and never log in."""
    while True:
        squatter = socket.create_connection(("127.0.0.1", sshd.port))
        if squatter.recv(64).startswith(b"SSH-"):
            return squatter
        squatter.close()


def test_verification_retries_when_sshd_drops_connections(tmp_path: Path, transport: Transport) -> None:
    """An idle connection holds sshd's only startup slot until the first retry delay."""
    with running_sshd(tmp_path / "full", "MaxStartups 1:100:1") as sshd, occupy_startup_slot(sshd) as squatter:
        pauses = list[float]()

        def pause(span_s: float) -> None:
            pauses.append(span_s)
            squatter.close()
            for session in sshd.list_sessions():
                session.signal(signal.SIGKILL)
            while sshd.list_sessions():
                time.sleep(0.01)

        dialer = Dialer(sleep=pause, jitter=lambda: 0.0)
        killer = SshKiller(lambda host, route: connect(host, route=route), dialer)
        assert killer.verify_abort_route(sshd.host(transport)) is None
    assert len(pauses) == 1
