"""Runs the real SSH kill against simulated hosts in virtual time, as after SIGKILL of the run."""

import random
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from stressor.access.ssh import base as ssh_base
from stressor.base.model.hosts import Host, Route
from stressor.base.model.outcomes import PROVEN, HostProof
from stressor.lab.simulation.cluster import SimFault, SimHost
from stressor.safety.abort.kill import ClusterKiller, SshKiller
from stressor.safety.abort.render import AbortSummary
from stressor.safety.guard.script import build_kill_command
from tests.support.fake_clock import ManualClock
from tests.support.fake_ssh import FakeHost, FakeRemote

BUDGET_S = 20.0
KILL_ARGS = ("r1", "operator", 60.0)
HONEST = ("whole", "twice", "noise")
BEHAVIOURS = (*HONEST, *HONEST, "cut", "silent", "other run", "other order", "one scan", "both", "key")
FAULTS = (SimFault.HOST_FROZEN, SimFault.D_STATE, SimFault.HOST_REBOOTS)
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
class ScriptedHost:
    host: SimHost
    behaviour: str
    rng: random.Random
    clock: ManualClock = field(default_factory=ManualClock)

    def answer(self, _argv: tuple[str, ...], _stdin: bytes) -> ssh_base.CommandOutcome:
        if self.behaviour == "key":
            return ssh_base.Unreachable(self.host.name, ssh_base.UnreachableReason.KEY_CHANGED, "")
        if self.host.is_frozen(self.clock.at_s):
            return ssh_base.TimedOut(self.host.name, 8.0)
        output = _LIES[self.behaviour] if self.behaviour in _LIES else self._kill_load()
        return ssh_base.Completed(0, output.encode(), b"", 0.4)

    def _kill_load(self) -> str:
        proof = self.host.make_proof(self.clock.at_s, kill=True, cold=True)
        line = _GOOD.replace("STOPPED stopped=4", f"{proof.state.name} stopped={proof.stopped}")
        output = _HELLO + _SURVIVOR * len(proof.survivors) + line
        cut = output[: self.rng.randrange(len(output))]
        return {"whole": output, "twice": output * 2, "noise": f"hi\n{output}bye", "cut": cut}[self.behaviour]


def simulate_abort(seed: int, remaining_hosts: Iterable[SimHost] = ()) -> int:
    """Abort `remaining_hosts`, or two seeded faulty hosts, and return the exit code. Raises AssertionError."""
    rng = random.Random(seed)
    hosts = [replace(host) for host in remaining_hosts] or [_make_faulty_host(name, rng) for name in ("n1", "n2")]
    proofs = {host.name: _kill_host(host, rng) for host in hosts}
    return int(AbortSummary(proofs, {}, {}, 0.0, "", "").code)


def _make_faulty_host(name: str, rng: random.Random) -> SimHost:
    host = SimHost(name, load_until_s=1e6)
    for fault in rng.sample(FAULTS, rng.randint(0, 1)):
        host.apply_fault(fault, -rng.uniform(0.0, 30.0), rng)
    return host


def _kill_host(host: SimHost, rng: random.Random) -> HostProof:
    """Kill one host with a separate clock, because concurrent threads would be nondeterministic."""
    machine = ScriptedHost(host, rng.choice(BEHAVIOURS), rng)
    fake = FakeHost(Host(host.name, (Route("127.0.0.1"),)), commands={("sh",): machine.answer})
    killer, clock = SshKiller(lambda _host, _route: FakeRemote(fake)), machine.clock
    *_, last = ClusterKiller(killer, clock.now_s, clock.advance, BUDGET_S, rng.random).run((fake.host,), *KILL_ARGS)
    proven = last.proof.state in PROVEN
    is_healthy = machine.behaviour in HONEST and max(host.frozen_until_s, host.stuck_until_s) < BUDGET_S / 2
    assert not (proven and host.has_load(last.at_s)), f"proven with load alive (I5): {machine}"
    assert proven or not is_healthy, f"not proven without the run's help (I6): {machine}"
    assert set(fake.calls) == {build_kill_command(*KILL_ARGS)}, "an abort did something else than kill (I3)"
    assert clock.at_s <= BUDGET_S + 0.1, "an abort went on beyond its time"
    return last.proof
