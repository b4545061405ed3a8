"""Runs the real SSH kill against simulated hosts in virtual time, as after SIGKILL of the run."""

import random
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from stressor.cli.abort_ending import Outcome
from stressor.engine.abort import ColdKiller
from stressor.engine.sweep import Sweep
from stressor.guard.script import kill_argv
from stressor.model import PROVEN, Host, HostProof, Route
from stressor.remote import base
from stressor.testing.clock import ManualClock
from stressor.testing.remote import FakeHost, FakeRemote
from stressor.testing.simhost import Fault, SimHost

BUDGET_S = 20.0
ORDER = ("r1", "operator", 60.0)
HONEST = ("whole", "twice", "noise")
WAYS = (*HONEST, *HONEST, "cut", "silent", "other run", "other order", "one scan", "both", "key")
TROUBLES = (Fault.HOST_FROZEN, Fault.D_STATE, Fault.HOST_REBOOTS)
_HELLO = "! hello kill r1 boot=1.0\n"
_GOOD = "! proof 0 state=STOPPED stopped=4 scans=2 took_ms=400 detail=x\n"
_SURVIVOR = "! survivor 0 pid=7 comm=fio state=D wchan=io age_s=9\n"
_LIES = {
    "silent": "",
    "other run": _HELLO.replace("r1", "r2") + _GOOD,
    "other order": _HELLO + _GOOD.replace("proof 0", "proof 3"),
    "one scan": _HELLO + _GOOD.replace("scans=2", "scans=1"),
    "both": _HELLO + _SURVIVOR + _GOOD,
}
"""Output of a host that exits 0 without killing anything."""


@dataclass(slots=True)
class Machine:
    host: SimHost
    way: str
    rng: random.Random
    clock: ManualClock = field(default_factory=ManualClock)

    def answer(self, _argv: tuple[str, ...], _stdin: bytes) -> base.Outcome:
        if self.way == "key":
            return base.Unreachable(self.host.name, base.UnreachableReason.KEY_CHANGED, "")
        if self.host.frozen(self.clock.at_s):
            return base.TimedOut(self.host.name, 8.0)
        said = _LIES[self.way] if self.way in _LIES else self._killed()
        return base.Completed(0, said.encode(), b"", 0.4)

    def _killed(self) -> str:
        proof = self.host.proof(self.clock.at_s, kill=True, cold=True)
        line = _GOOD.replace("STOPPED stopped=4", f"{proof.state.name} stopped={proof.stopped}")
        said = _HELLO + _SURVIVOR * len(proof.survivors) + line
        cut = said[: self.rng.randrange(len(said))]
        return {"whole": said, "twice": said * 2, "noise": f"hi\n{said}bye", "cut": cut}[self.way]


def aborted(seed: int, left: Iterable[SimHost] = ()) -> int:
    """Abort `remaining_hosts`, or two seeded faulty hosts, and return the exit code. Raises AssertionError."""
    rng = random.Random(seed)
    hosts = [replace(host) for host in left] or [_troubled(name, rng) for name in ("n1", "n2")]
    proofs = {host.name: _swept(host, rng) for host in hosts}
    return int(Outcome(proofs, {}, {}, 0.0, "", "").code)


def _troubled(name: str, rng: random.Random) -> SimHost:
    host = SimHost(name, load_until_s=1e6)
    for fault in rng.sample(TROUBLES, rng.randint(0, 1)):
        host.suffer(fault, -rng.uniform(0.0, 30.0), rng)
    return host


def _swept(host: SimHost, rng: random.Random) -> HostProof:
    """Kill one host with a separate clock, because concurrent threads would be nondeterministic."""
    machine = Machine(host, rng.choice(WAYS), rng)
    fake = FakeHost(Host(host.name, (Route("127.0.0.1"),)), commands={("sh",): machine.answer})
    killer, clock = ColdKiller(lambda _host, _route: FakeRemote(fake)), machine.clock
    *_, last = Sweep(killer, clock.now_s, clock.advance, BUDGET_S, rng.random).run((fake.host,), *ORDER)
    proven = last.proof.state in PROVEN
    well = machine.way in HONEST and max(host.frozen_until_s, host.stuck_until_s) < BUDGET_S / 2
    assert not (proven and host.loaded(last.at_s)), f"proven with load alive (I5): {machine}"
    assert proven or not well, f"not proven without the run's help (I6): {machine}"
    assert set(fake.calls) == {kill_argv(*ORDER)}, "an abort did something else than kill (I3)"
    assert clock.at_s <= BUDGET_S + 0.1, "an abort went on beyond its time"
    return last.proof
