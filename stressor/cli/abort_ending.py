"""The end of an abort in words: what is proven, what is not, what that means, and what to type.

Pure: text from values. Each line fits a phone; times of day are UTC, with how far away they are.
"""

import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from stressor.cli.abort_lines import survived
from stressor.errors import ExitCode
from stressor.lifeline import Lifeline, RunEntry
from stressor.model import PROVEN, HostProof, HostState, StopReason

DEADMAN_SLACK_S = 1.5
"""Beats may go on for HEAD_START_S after the abort began, and guards look once a second."""
_RULE = "-" * 62
_SHOWN = 4


@dataclass(frozen=True, slots=True)
class Backstops:
    """What ends load on a host that nobody reached. `deadman_unix_s`: its guard, when no beat comes
    any more; None where nothing says that the beats have ended. `deadline_unix_s`: guard, host
    timer, Job, pod and entry point, each by itself; None where no run is known there."""

    deadman_unix_s: float | None
    deadline_unix_s: float | None


@dataclass(frozen=True, slots=True)
class Outcome:
    """What an abort knows at its end. `late_unix_s`: until when late-comers are killed, on each
    host that said so; a time that is over where nothing stays. `cleanup` and `again`: what to type.
    `fences`: the last resort, ready to be typed. `unknown`: the run, where neither this machine nor
    a host knows it: that nothing of it was found says nothing then."""

    proofs: Mapping[str, HostProof]
    backstops: Mapping[str, Backstops]
    late_unix_s: Mapping[str, float]
    now_unix_s: float
    cleanup: str
    again: str
    fences: tuple[str, ...] = ()
    unknown: str | None = None

    @property
    def unproven(self) -> tuple[HostProof, ...]:
        return tuple(p for p in self.proofs.values() if p.state not in PROVEN)

    @property
    def staying(self) -> tuple[float, ...]:
        """The ends of the killers that stay."""
        return tuple(at for at in self.late_unix_s.values() if at > self.now_unix_s)

    @property
    def late_until_unix_s(self) -> float | None:
        """Until when every killer that stays is there; None where none does."""
        return min(self.staying, default=None)

    @property
    def code(self) -> ExitCode:
        if self.unproven:
            return ExitCode.UNVERIFIED_HOSTS
        return ExitCode.PASS if self.unknown is None else ExitCode.USAGE


def unknown(proofs: Iterable[HostProof]) -> bool:
    """Whether every host says that no guard of the run was ever armed there, and had no load."""
    proofs = tuple(proofs)
    return all(p.instead is not None and not p.stopped and not p.survivors for p in proofs)


def others(proofs: Iterable[HostProof]) -> tuple[str, ...]:
    """The runs that have a guard on these hosts, by their word."""
    return tuple(dict.fromkeys(run for proof in proofs for run in proof.instead or ()))


def backstops_of(lifeline: Lifeline, entry: RunEntry | None, host: str, silent_unix_s: float | None) -> Backstops:
    """The backstops of `host`: of `entry`, else of every open run. `silent_unix_s`: from when on no
    run beats any more; None where nothing says so."""
    runs = (entry,) if entry is not None else lifeline.open_runs
    runs = tuple(run for run in runs if host in run.hosts)
    if not runs:
        return Backstops(None, None)
    deadline_s = max(run.deadline_unix_s for run in runs)
    if silent_unix_s is None:
        return Backstops(None, deadline_s)
    beat_s = max(run.beat_timeout_s for run in runs)
    return Backstops(min(deadline_s, silent_unix_s + beat_s + DEADMAN_SLACK_S), deadline_s)


def of_day(unix_s: float, now_unix_s: float) -> str:
    """A time of day, and how far away it is: `03:14:10Z (in 74 s)`."""
    stamp = time.strftime("%H:%M:%SZ", time.gmtime(unix_s))
    ahead_s = unix_s - now_unix_s
    if ahead_s <= 0:
        return f"{stamp} (passed)"
    if ahead_s < 120:
        return f"{stamp} (in {ahead_s:.0f} s)"
    if ahead_s < 7200:
        return f"{stamp} (in {ahead_s / 60:.0f} min)"
    return f"{stamp} (in {ahead_s / 3600:.1f} h)"


def told(outcome: Outcome, column: int) -> Iterator[tuple[str, str]]:
    """The ending, as (head, text that goes beside or below it)."""
    yield _RULE, ""
    if outcome.unproven:
        clean = len(outcome.proofs) - len(outcome.unproven)
        yield f"PARTIAL  {clean} hosts proven clean, {len(outcome.unproven)} not:", ""
        for proof in outcome.unproven:
            yield f"  {proof.host:<{column}.{column}} {proof.state}: ", _detail(proof)
            yield from (("    " + line, "") for line in meaning(proof, outcome))
        yield from _causes(outcome)
        yield from _late(outcome)
        yield from ((line, "") for line in outcome.fences)
        yield f"NEXT     {outcome.again}        (safe to repeat)", ""
        return
    if outcome.unknown is not None:
        yield "UNKNOWN  no host here ever had a guard or load of ", f"run {outcome.unknown}"
        there = ", ".join(others(outcome.proofs.values())[:_SHOWN])
        yield "         runs with a guard here: ", there or "none"
        yield "NEXT     ", outcome.again
        return
    stopped = sum(proof.stopped for proof in outcome.proofs.values())
    word = f"STOPPED  {stopped} processes" if stopped else "CLEAN    nothing to stop"
    yield f"{word}; all {len(outcome.proofs)} hosts proven clean", ""
    yield from _causes(outcome)
    yield from _late(outcome)
    yield f"NEXT     {outcome.cleanup}", ""


def _causes(outcome: Outcome) -> Iterator[tuple[str, str]]:
    """Why the load had been killed before: an abort that finds nothing has not ended it. What the
    run's own process has done for an abort is no cause."""
    causes = Counter(proof.cause for proof in outcome.proofs.values())
    for cause, hosts in causes.items():
        if cause not in ("", StopReason.ABORTED_ELSEWHERE):
            yield f"before   killed already on {hosts} hosts: ", cause


def _detail(proof: HostProof) -> str:
    if proof.state is not HostState.SURVIVORS:
        return proof.detail
    stuck = sum(survivor.state == "D" for survivor in proof.survivors)
    where = f", {stuck} in D" if stuck else ""
    return f"{len(proof.survivors)} outlived the kill{where}"


def _late(outcome: Outcome) -> Iterator[tuple[str, str]]:
    until = outcome.late_until_unix_s
    if until is not None:
        there = f"{len(outcome.staying)} of {len(outcome.proofs)}"
        yield f"late     killer on {there} hosts until ", of_day(until, outcome.now_unix_s)
    elif outcome.late_unix_s:
        yield "late     no killer stays behind", ""
    else:
        yield "late     no host says that a killer stays there", ""


def meaning(proof: HostProof, outcome: Outcome) -> Iterator[str]:
    """What the state of a host that is not proven means, in lines of a phone's width."""
    stops = outcome.backstops.get(proof.host, Backstops(None, None))
    match proof.state:
        case HostState.SURVIVORS:
            yield from (survived(one) for one in proof.survivors[:_SHOWN])
            yield from _stuck(proof, stops, outcome.now_unix_s)
        case HostState.UNVERIFIED if "unseen-load" in proof.detail:
            yield "a pod may run there that no scan finds: check with"
            yield "crictl pods, then rm /run/stressor/RUN/unverified"
            yield from _waiting(stops, outcome.now_unix_s)
        case HostState.UNVERIFIED:
            yield "it answered, and did not prove it: load may live there"
            yield from _waiting(stops, outcome.now_unix_s)
        case HostState.UNREACHABLE:
            yield from _waiting(stops, outcome.now_unix_s)
        case HostState.KEY_CHANGED:
            yield "reinstalled, or somebody in between: compare the"
            yield "fingerprint at its console; nothing was sent there"
            yield from _waiting(stops, outcome.now_unix_s)
        case HostState.CLEAN | HostState.STOPPED:
            return


def _stuck(proof: HostProof, stops: Backstops, now_unix_s: float) -> Iterator[str]:
    if any(one.state == "D" for one in proof.survivors):
        yield "D: its storage does not answer, and SIGKILL waits with"
        yield "it; the process dies when the storage answers"
    if stops.deadline_unix_s is not None:
        yield f"no deadline can end it either; last: {of_day(stops.deadline_unix_s, now_unix_s)}"


def _waiting(stops: Backstops, now_unix_s: float) -> Iterator[str]:
    if stops.deadman_unix_s is not None:
        yield f"dead-man expected by {of_day(stops.deadman_unix_s, now_unix_s)}"
    if stops.deadline_unix_s is None:
        yield "no run is known there: no time by which its load ends"
    else:
        yield f"deadline of its load {of_day(stops.deadline_unix_s, now_unix_s)}"
