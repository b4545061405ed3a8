import shlex
from dataclasses import dataclass, field, replace
from typing import assert_never

from stressor.core import events as ev
from stressor.guard import protocol
from stressor.model import HostProof, Survivor
from stressor.probes import psi

Asked = tuple[str, float] | None
"""The name and send time of the command that a reply answers; None if it is unsolicited."""


@dataclass(slots=True)
class Reports:
    """Converts one guard's messages to events: matches replies, computes PSI deltas and collects survivors."""

    host: str
    _totals: psi.PsiTotals | None = field(default=None, init=False)
    _survivors: dict[int, list[Survivor]] = field(default_factory=dict, init=False)

    def events(self, message: protocol.Message, asked: Asked, at_s: float) -> tuple[ev.Event, ...]:
        """Return the controller events for a message received at `at_s`."""
        match message:
            case protocol.Ack():
                return self._acknowledged(message, asked, at_s)
            case protocol.Refusal():
                return self._refused(message, asked, at_s)
            case protocol.GuardSample():
                return (*self._round_trip("sample", asked, at_s), *self._pressure(message, at_s))
            case protocol.WatchReport():
                return self._looked(message, at_s)
            case protocol.SurvivorLine():
                self._survivors.setdefault(message.sequence, []).append(message.survivor)
                return ()
            case protocol.ProofLine():
                return self._proven(message, asked, at_s)
            case protocol.Tripped():
                return (ev.GuardTripped(at_s, self.host, message.reason),)
            case protocol.LateComers() | protocol.Stays() | protocol.Before() | protocol.Noise():
                return ()
            case _:
                assert_never(message)

    def _round_trip(self, verb: str, asked: Asked, at_s: float) -> tuple[ev.Event, ...]:
        if asked is None:
            return ()
        return (ev.GuardAcknowledged(at_s, self.host, verb, at_s - asked[1]),)

    def _acknowledged(self, ack: protocol.Ack, asked: Asked, at_s: float) -> tuple[ev.Event, ...]:
        if asked is not None and ack.verb == asked[0] == "arm":
            return (ev.GuardArmed(at_s, self.host, ack.facts),)
        return self._round_trip(ack.verb, asked, at_s)

    def _refused(self, refusal: protocol.Refusal, asked: Asked, at_s: float) -> tuple[ev.Event, ...]:
        if asked is None:
            return ()
        if asked[0] == "arm":
            word, *holder = refusal.reason.split()
            if word == "held" and len(holder) == 2:
                run, who = holder
                reason = f"locked by run {run} of {who}; stressor abort --run {shlex.quote(run)}"
                return (ev.GuardRefused(at_s, self.host, reason, run),)
            return (ev.GuardRefused(at_s, self.host, refusal.reason),)
        return (ev.GuardTripped(at_s, self.host, refusal.reason.removeprefix("tripped ")),)

    def _looked(self, look: protocol.WatchReport, at_s: float) -> tuple[ev.Event, ...]:
        if look.processes is None:
            return ()
        return (ev.LoadSeen(at_s, self.host, look.processes, look.commands),)

    def _pressure(self, sample: protocol.GuardSample, at_s: float) -> tuple[ev.Event, ...]:
        after = psi.PsiTotals(
            sample.boot_s,
            cpu_some_us=sample.cpu_some_us,
            io_some_us=sample.io_some_us,
            io_full_us=sample.io_full_us,
            memory_some_us=sample.memory_some_us,
            memory_full_us=sample.memory_full_us,
        )
        before, self._totals = self._totals, after
        if before is None:
            return ()
        samples = psi.difference(before, after, source=self.host, at_s=at_s)
        return tuple(ev.SampleTaken(at_s, one) for one in samples)

    def _proven(self, line: protocol.ProofLine, asked: Asked, at_s: float) -> tuple[ev.Event, ...]:
        survivors = tuple(self._survivors.pop(line.sequence, ()))
        proof = protocol.host_proof(self.host, line, survivors)
        return (ev.HostProven(at_s, since(proof, None if asked is None else asked[1], at_s)),)


def since(proof: HostProof, asked_s: float | None, at_s: float) -> HostProof:
    """Extend `took_s` back to the request time, so that a delayed proof cannot cover later events (I5)."""
    if asked_s is None or proof.took_s is None:
        return proof
    return replace(proof, took_s=max(proof.took_s, at_s - asked_s))
