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

from stressor.core import events as ev
from stressor.engine.abort import KILL_DEADLINE_S, ColdKiller
from stressor.engine.clock import BootClock
from stressor.engine.dialling import Dialling
from stressor.engine.fleet import Fleet
from stressor.engine.loop import EventQueue
from stressor.engine.sweep import Line, Sweep
from stressor.model import PROVEN, Host, HostState, Role, Route, Transport
from stressor.remote.base import Outcome, Remote
from stressor.remote.connect import connect
from stressor.remote.openssh import OpenSshRemote
from stressor.remote.paramiko_backend import ParamikoRemote
from tests.sshd import Sshd, free_port, running_sshd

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


def stand_in(argv: Sequence[str]) -> tuple[str, ...]:
    """Replace the kill script with a stub, and leave `id -u` unchanged."""
    return tuple(argv) if argv[0] == "id" else KILL


class ByParamiko(ParamikoRemote):
    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> Outcome:
        return super().run(stand_in(argv), deadline_s=deadline_s, stdin=stdin)


class ByOpenSsh(OpenSshRemote):
    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> Outcome:
        return super().run(stand_in(argv), deadline_s=deadline_s, stdin=stdin)


def reached(host: Host, route: int = 0) -> Remote:
    backend = ByParamiko if host.transport is Transport.PARAMIKO else ByOpenSsh
    return backend(host, host.routes[route])


@pytest.fixture(params=BACKENDS)
def transport(request: pytest.FixtureRequest) -> Transport:
    chosen: Transport = request.param
    return chosen


@contextlib.contextmanager
def fleet_of(folder: Path, transport: Transport) -> Iterator[tuple[list[Host], list[Sshd]]]:
    """Start healthy hosts that share one sshd, and hosts to be frozen with one sshd each."""
    addresses = [f"127.0.7.{at + 1}" for at in range(HEALTHY)]
    with ExitStack() as stack:
        options = (*(f"ListenAddress {one}" for one in addresses), "SetEnv SHLVL=1")
        well = stack.enter_context(running_sshd(folder / "well", *options))
        ill = [stack.enter_context(running_sshd(folder / f"ill{at}")) for at in range(FROZEN)]
        routes = [well.route(address=one) for one in addresses]
        names = [f"well{at}" for at in range(HEALTHY)] + [f"ill{at}" for at in range(FROZEN)]
        ways = [*routes, *(one.route() for one in ill)]
        role = frozenset({Role.WORKER})
        hosts = [Host(n, (way,), role, transport=transport) for n, way in zip(names, ways, strict=True)]
        # Frozen hosts come first, so that any waiting behind them shows.
        yield [*hosts[HEALTHY:], *hosts[:HEALTHY]], ill


def sweep(hosts: Sequence[Host], budget_s: float) -> Iterator[Line]:
    began_s = time.monotonic()
    swept = Sweep(ColdKiller(reached), lambda: time.monotonic() - began_s, time.sleep, budget_s)
    return swept.run(tuple(hosts), "rtest", "test", 0.0)


@pytest.mark.serial
def test_two_frozen_hosts_add_nothing_to_a_cold_sweep(tmp_path: Path, transport: Transport) -> None:
    """All healthy hosts are proven before any frozen one reports, and about as fast as without them."""
    with fleet_of(tmp_path, transport) as (hosts, ill), ExitStack() as stack:
        alone_s = max(line.at_s for line in sweep(hosts[FROZEN:], WAIT_S))
        for sshd in ill:
            stack.enter_context(sshd.frozen(whole=True))
        # Frozen hosts report only at the kill deadline.
        lines = list(islice(sweep(hosts, WAIT_S), HEALTHY))
    assert {line.proof.host for line in lines} == {f"well{at}" for at in range(HEALTHY)}
    assert {line.proof.state for line in lines} <= PROVEN
    assert max(line.at_s for line in lines) < 3.0 * alone_s + 2.0


@contextlib.contextmanager
def armed(hosts: Sequence[Host]) -> Iterator[tuple[Fleet, EventQueue]]:
    events: EventQueue = queue.SimpleQueue()
    killer = ColdKiller(lambda host, route: connect(host, route=route))
    fleet = Fleet(
        "rtest",
        BootClock.start(),
        events,
        connect,
        killer.rehearse,
        GUARD,
        dialling=killer.dialling,
    )
    fleet.start()
    try:
        fleet.arm(hosts, left_s=60.0, beat_s=5.0)
        for _ in hosts:
            event = events.get(timeout=WAIT_S)
            assert isinstance(event, ev.GuardArmed), event
        yield fleet, events
    finally:
        fleet.close()


def proofs(fleet: Fleet, events: EventQueue, count: int) -> tuple[list[str], float]:
    """Send a kill. Return the first `count` hosts with a proof, and the time taken."""
    began_s, found = time.monotonic(), list[str]()
    fleet.order("kill test")
    while len(found) < count:
        event = events.get(timeout=WAIT_S)
        found += [event.proof.host] if isinstance(event, ev.HostProven) else []
    return found, time.monotonic() - began_s


@pytest.mark.serial
def test_two_frozen_hosts_add_nothing_to_an_armed_kill(tmp_path: Path, transport: Transport) -> None:
    with fleet_of(tmp_path, transport) as (hosts, ill), armed(hosts) as (fleet, events):
        everybody, all_s = proofs(fleet, events, len(hosts))
        assert len(set(everybody)) == len(hosts)
        with ExitStack() as stack:
            for sshd in ill:
                stack.enter_context(sshd.frozen(whole=True))
            healthy, healthy_s = proofs(fleet, events, HEALTHY)
        assert set(healthy) == {f"well{at}" for at in range(HEALTHY)}
        assert healthy_s < 3.0 * all_s + 1.0


@pytest.mark.serial
def test_a_frozen_first_route_costs_less_than_its_deadline(tmp_path: Path, transport: Transport) -> None:
    with running_sshd(tmp_path / "gate") as gate, running_sshd(tmp_path / "host") as sshd:
        routes = (sshd.route(jumps=(gate.route(),)), sshd.route())
        host = Host("n1", routes, transport=transport)
        with gate.frozen(whole=True):
            began_s = time.monotonic()
            proof = ColdKiller(reached).kill(host, "rtest", "test", 0.0)
            took_s = time.monotonic() - began_s
    assert proof.state is HostState.CLEAN
    assert proof.detail.endswith("via route 2, 127.0.0.1")
    assert took_s < KILL_DEADLINE_S


def odd_sshd(folder: Path) -> contextlib.AbstractContextManager[Sshd]:
    """An sshd whose only cipher paramiko does not know."""
    return running_sshd(folder, "Ciphers chacha20-poly1305@openssh.com")


def test_what_paramiko_cannot_reach_is_armed_and_killed_by_openssh(tmp_path: Path) -> None:
    dialled = list[Transport]()

    def dial(host: Host, route: int = 0) -> Remote:
        dialled.append(host.transport)
        return reached(host, route)

    with odd_sshd(tmp_path / "odd") as sshd:
        host, events = sshd.host(Transport.PARAMIKO), EventQueue()
        killer = ColdKiller(dial)
        fleet = Fleet(
            "rtest",
            BootClock.start(),
            events,
            dial,
            killer.rehearse,
            GUARD,
            dialling=killer.dialling,
        )
        fleet.start()
        try:
            fleet.arm((host,), left_s=60.0, beat_s=5.0)
            event = events.get(timeout=WAIT_S)
            assert isinstance(event, ev.GuardArmed), event
            assert event.facts[-3:] == ("transport=openssh", "route=1", "fell-back=protocol")
            dialled.clear()
            assert killer.kill(host, "rtest", "test", 0.0).state is HostState.CLEAN
            assert dialled == [Transport.OPENSSH]
        finally:
            fleet.close()


def cut_off(sshd: Sshd, transport: Transport) -> Host:
    """A host whose only route leads over a jump host that is gone."""
    gone = replace(sshd.route(), port=free_port())
    return Host("far", (sshd.route(jumps=(gone,)),), transport=transport)


def last_words(lines: Iterator[Line]) -> dict[str, Line]:
    return {line.proof.host: line for line in lines if line.last}


def test_a_host_that_is_cut_off_is_reached_over_one_that_answered(tmp_path: Path, transport: Transport) -> None:
    with running_sshd(tmp_path / "near") as near, running_sshd(tmp_path / "far") as far:
        hosts = (Host("near", (near.route(),), transport=transport), cut_off(far, transport))
        line = last_words(sweep(hosts, 30.0))["far"]
    assert line.proof.state is HostState.CLEAN
    assert line.proof.detail.endswith("via jump host near")


@pytest.mark.parametrize(
    ("pinned", "options"),
    [("other", ()), ("own", ("AllowTcpForwarding no",))],
    ids=["the key is not the pinned one", "near forwards nothing"],
)
def test_a_detour_proves_nothing_where_it_does_not_lead_to_the_pinned_host(
    tmp_path: Path, transport: Transport, pinned: str, options: tuple[str, ...]
) -> None:
    with running_sshd(tmp_path / "near", *options) as near, running_sshd(tmp_path / "far") as far:
        host = cut_off(far, transport)
        if pinned == "other":
            (route,) = host.routes
            host = replace(host, routes=(replace(route, host_key=near.host_key),))
        hosts = (Host("near", (near.route(),), transport=transport), host)
        lines = sweep(hosts, WAIT_S)
        said = [next(lines)]
        while said[-1].proof.host != "near":
            said.append(next(lines))
        assert said[-1].proof.state is HostState.CLEAN
        # Now there is a detour. A try may have been under way before.
        said += islice(lines, 2)
    states = [line.proof.state for line in said if line.proof.host == "far"]
    assert states == [HostState.UNREACHABLE] * (len(said) - 1)


def test_many_hosts_behind_one_jump_host_with_defaults_are_all_reached(tmp_path: Path, transport: Transport) -> None:
    """The jump host has the default MaxStartups, which drops connections above 10."""
    count = 24
    addresses = [f"127.0.8.{at + 1}" for at in range(14)]
    options = (*(f"ListenAddress {one}" for one in addresses), "SetEnv SHLVL=1")
    with (
        running_sshd(tmp_path / "gate", "MaxStartups 10:30:100") as gate,
        running_sshd(tmp_path / "hosts", *options) as sshd,
    ):

        def route(at: int) -> Route:
            return sshd.route(address=addresses[at % len(addresses)], jumps=(gate.route(),))

        hosts = [Host(f"n{at}", (route(at),), transport=transport) for at in range(count)]
        lines = last_words(sweep(hosts, WAIT_S))
    assert {line.proof.state for line in lines.values()} == {HostState.CLEAN}
    assert len(lines) == count


def squatting(sshd: Sshd) -> socket.socket:
    """Open a connection that sshd accepts, and never log in."""
    while True:
        squatter = socket.create_connection(("127.0.0.1", sshd.port))
        if squatter.recv(64).startswith(b"SSH-"):
            return squatter
        squatter.close()


def test_arming_tries_again_when_sshd_drops_newcomers(tmp_path: Path, transport: Transport) -> None:
    """An idle connection holds sshd's only startup slot until the first retry delay."""
    with (
        running_sshd(tmp_path / "full", "MaxStartups 1:100:1") as sshd,
        squatting(sshd) as squatter,
    ):
        pauses = list[float]()

        def pause(span_s: float) -> None:
            pauses.append(span_s)
            squatter.close()
            for left in sshd.sessions():
                left.signal(signal.SIGKILL)
            while sshd.sessions():
                time.sleep(0.01)

        dialling = Dialling(pause=pause, chance=lambda: 0.0)
        killer = ColdKiller(lambda host, route: connect(host, route=route), dialling)
        assert killer.rehearse(sshd.host(transport)) is None
    assert len(pauses) == 1
