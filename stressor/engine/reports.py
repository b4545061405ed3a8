import shlex
from dataclasses import dataclass, field, replace
from typing import assert_never

from stressor.controller import events as ev
from stressor.guard import protocol
from stressor.model import HostProof, Survivor
from stressor.signals import psi

SentCommand = tuple[str, float] | None
"""The name and send time of the command that a reply answers; None if it is unsolicited."""


@dataclass(slots=True)
class GuardTranslator:
    """Converts one guard's messages to events: matches replies, computes PSI deltas and collects survivors."""

    host: str
    _totals: psi.PsiTotals | None = field(default=None, init=False)
    _survivors: dict[int, list[Survivor]] = field(default_factory=dict, init=False)

    def translate_message(
        self, message: protocol.GuardMessage, request: SentCommand, at_s: float
    ) -> tuple[ev.Event, ...]:
        """Return the controller events for a message received at `at_s`."""
        match message:
            case protocol.Ack():
                return self._translate_ack(message, request, at_s)
            case protocol.GuardRefusal():
                return self._translate_refusal(message, request, at_s)
            case protocol.GuardSample():
                return (*self._translate_round_trip("sample", request, at_s), *self._translate_sample(message, at_s))
            case protocol.WatchReport():
                return self._translate_watch(message, at_s)
            case protocol.SurvivorLine():
                self._survivors.setdefault(message.sequence, []).append(message.survivor)
                return ()
            case protocol.ProofLine():
                return self._translate_proof(message, request, at_s)
            case protocol.Tripped():
                return (ev.GuardTripped(at_s, self.host, message.reason),)
            case protocol.LateLoadKilled() | protocol.LateKillerActive() | protocol.EarlierKill() | protocol.Noise():
                return ()
            case _:
                assert_never(message)

    def _translate_round_trip(self, command: str, request: SentCommand, at_s: float) -> tuple[ev.Event, ...]:
        if request is None:
            return ()
        return (ev.GuardAcknowledged(at_s, self.host, command, at_s - request[1]),)

    def _translate_ack(self, ack: protocol.Ack, request: SentCommand, at_s: float) -> tuple[ev.Event, ...]:
        if request is not None and ack.command == request[0] == "arm":
            return (ev.GuardArmed(at_s, self.host, ack.facts),)
        return self._translate_round_trip(ack.command, request, at_s)

    def _translate_refusal(
        self, refusal: protocol.GuardRefusal, request: SentCommand, at_s: float
    ) -> tuple[ev.Event, ...]:
        if request is None:
            return ()
        if request[0] == "arm":
            kind, *holder = refusal.reason.split()
            if kind == "held" and len(holder) == 2:
                run, user = holder
                reason = f"locked by run {run} of {user}; stressor abort --run {shlex.quote(run)}"
                return (ev.GuardRefused(at_s, self.host, reason, run),)
            return (ev.GuardRefused(at_s, self.host, refusal.reason),)
        return (ev.GuardTripped(at_s, self.host, refusal.reason.removeprefix("tripped ")),)

    def _translate_watch(self, report: protocol.WatchReport, at_s: float) -> tuple[ev.Event, ...]:
        if report.processes is None:
            return ()
        return (ev.LoadSeen(at_s, self.host, report.processes, report.commands),)

    def _translate_sample(self, sample: protocol.GuardSample, at_s: float) -> tuple[ev.Event, ...]:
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
        samples = psi.compute_psi_samples(before, after, source=self.host, at_s=at_s)
        return tuple(ev.SampleTaken(at_s, psi_sample) for psi_sample in samples)

    def _translate_proof(self, line: protocol.ProofLine, request: SentCommand, at_s: float) -> tuple[ev.Event, ...]:
        survivors = tuple(self._survivors.pop(line.sequence, ()))
        proof = protocol.build_host_proof(self.host, line, survivors)
        return (ev.HostProven(at_s, backdate_proof(proof, None if request is None else request[1], at_s)),)


def backdate_proof(proof: HostProof, requested_s: float | None, at_s: float) -> HostProof:
    """Extend `took_s` back to the request time, so that a delayed proof cannot cover later events (I5)."""
    if requested_s is None or proof.took_s is None:
        return proof
    return replace(proof, took_s=max(proof.took_s, at_s - requested_s))
