"""The guard's line protocol: parses replies and formats trip limits.

Lines come from an overloaded host, through a login shell that may print anything. A line that does not match exactly is
Noise, which is never evidence (I5). Missing required fields get no defaults.
"""

import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from stressor.model import PROVEN, HostProof, HostState, Survivor

PROOF_STATES = frozenset({HostState.CLEAN, HostState.STOPPED, HostState.SURVIVORS, HostState.UNVERIFIED})
_ANSWER = re.compile(r"(\d{1,9}) (ok|err) ([a-z-]+)(?: (.*))?")
_REPORT = re.compile(r"! (watch|survivor|proof) (\d{1,9}) (.+)")
_TRIPPED = re.compile(r"! tripped ([\w.:+/-]+)", re.ASCII)
_BEFORE = re.compile(r"! before ([\w.:+/@-]+)", re.ASCII)
_LATE = re.compile(r"! late n=(\d{1,9})")
_STAYS = re.compile(r"! late left_s=(\d{1,9}|none)")
_HELLO = re.compile(r"! hello kill (\S+) boot=\S+")
_RUN = r"[a-z0-9][a-z0-9-]{0,62}"
_NEVER = re.compile(rf"! never-armed guards=(-|{_RUN}(?:,{_RUN})*)")
_SCANS = 2
"""A proof needs at least this many full scans of the host."""
_FACT = re.compile(r"([a-z0-9_]+)=(\S+)")


@dataclass(frozen=True, slots=True)
class Ack:
    """The guard executed or started a command. `facts` are key=value pairs."""

    sequence: int
    verb: str
    facts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Refusal:
    """The guard rejected a command."""

    sequence: int
    verb: str
    reason: str


@dataclass(frozen=True, slots=True)
class GuardSample:
    """The reply to `sample`: uptime in seconds and PSI stall totals in microseconds (None if unavailable)."""

    sequence: int
    boot_s: float
    cpu_some_us: int | None
    io_some_us: int | None
    io_full_us: int | None
    memory_some_us: int | None
    memory_full_us: int | None


@dataclass(frozen=True, slots=True)
class WatchReport:
    """The result of a scan for the run's load. The counts are None if the scan failed."""

    sequence: int
    processes: int | None
    cgroups: int | None
    commands: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class SurvivorLine:
    """A marked process that survived the kill. A proof line with the same sequence number follows."""

    sequence: int
    survivor: Survivor


@dataclass(frozen=True, slots=True)
class ProofLine:
    """A kill result. `took_s` is measured on the host from the command. `uptime_s` is the time of the last scan."""

    sequence: int
    state: HostState
    stopped: int
    took_s: float
    detail: str
    uptime_s: float | None = None


@dataclass(frozen=True, slots=True)
class Tripped:
    """The guard killed the load without a command."""

    reason: str


@dataclass(frozen=True, slots=True)
class LateComers:
    """Processes that started after the kill were killed too."""

    processes: int


@dataclass(frozen=True, slots=True)
class Stays:
    """The host keeps killing late-starting load for `left_s` after a one-shot kill (0: not at all)."""

    left_s: float


@dataclass(frozen=True, slots=True)
class Before:
    """The run was already killed on this host. `reason` is that of the first kill."""

    reason: str


@dataclass(frozen=True, slots=True)
class Noise:
    """An unrecognised line."""

    text: str


Message = (
    Ack | Refusal | GuardSample | WatchReport | SurvivorLine | ProofLine | Tripped | LateComers | Stays | Before | Noise
)


def parse(line: str) -> Message:
    """Parse one line from the guard or the kill script. Never raises."""
    if match := _ANSWER.fullmatch(line):
        return _answer(int(match[1]), match[2], match[3], match[4] or "") or Noise(line)
    if match := _REPORT.fullmatch(line):
        return _report(match[1], int(match[2]), _facts(match[3])) or Noise(line)
    if match := _TRIPPED.fullmatch(line):
        return Tripped(match[1])
    if match := _LATE.fullmatch(line):
        return LateComers(int(match[1]))
    if match := _STAYS.fullmatch(line):
        return Stays(0.0 if match[1] == "none" else float(match[1]))
    if match := _BEFORE.fullmatch(line):
        return Before(match[1])
    return Noise(line)


def proof_of(host: str, lines: Iterable[str], run: str | None = None) -> HostProof | None:
    """Return the last proof in the kill script's output, or None if there is none or it is for another run.

    The script uses sequence number 0. Lines with other numbers are ignored.
    """
    survivors: list[Survivor] = []
    proof, cause, late_s = None, "", None
    for line in lines:
        message = parse(line)
        if (hello := _HELLO.fullmatch(line)) and run not in (None, hello[1]):
            return None
        if isinstance(message, Before):
            cause = message.reason
        if isinstance(message, Stays):
            late_s = message.left_s
        if isinstance(message, SurvivorLine) and message.sequence == 0:
            survivors.append(message.survivor)
        if isinstance(message, ProofLine) and message.sequence == 0:
            proof = host_proof(host, message, tuple(survivors))
            survivors = []
    if proof is None:
        return None
    proof = replace(proof, cause=cause, late_s=late_s)
    return _contradicted(proof, tuple(survivors)) if survivors else proof


def late_after_quit(ack: Ack) -> float | None:
    """Return how long the host keeps killing late-starting load after `quit`, or None if there was no kill."""
    word = _facts(" ".join(ack.facts)).get("late_s")
    return None if word is None else float(_count(word) or 0)


def never_armed(lines: Iterable[str]) -> tuple[str, ...] | None:
    """If the target run was never armed on the host, return the runs that have a guard there. Else return None."""
    match = next(filter(None, map(_NEVER.fullmatch, lines)), None)
    if match is None:
        return None
    return () if match[1] == "-" else tuple(match[1].split(","))


def host_proof(host: str, line: ProofLine, survivors: tuple[Survivor, ...]) -> HostProof:
    """Build a HostProof from a proof line and the survivors listed before it."""
    proof = HostProof(host, line.state, line.stopped, survivors, line.took_s, line.detail)
    proof = replace(proof, uptime_s=line.uptime_s)
    return _contradicted(proof, survivors) if survivors else proof


def _contradicted(proof: HostProof, survivors: tuple[Survivor, ...]) -> HostProof:
    """Downgrade a clean proof to UNVERIFIED, because the host also reported survivors."""
    if proof.state not in PROVEN:
        return proof
    detail = f"{proof.state} reported with {len(survivors)} survivors"
    return replace(proof, state=HostState.UNVERIFIED, survivors=survivors, detail=detail)


def _answer(sequence: int, word: str, verb: str, rest: str) -> Message | None:
    if word == "err":
        return Refusal(sequence, verb, rest)
    if verb == "sample":
        return _sample(sequence, _facts(rest))
    return Ack(sequence, verb, tuple(rest.split()))


def _sample(sequence: int, facts: Mapping[str, str]) -> Message | None:
    boot_s = _seconds(facts.get("boot"))
    if boot_s is None:
        return None
    return GuardSample(
        sequence,
        boot_s,
        cpu_some_us=_count(facts.get("psi_cpu_some_us")),
        io_some_us=_count(facts.get("psi_io_some_us")),
        io_full_us=_count(facts.get("psi_io_full_us")),
        memory_some_us=_count(facts.get("psi_memory_some_us")),
        memory_full_us=_count(facts.get("psi_memory_full_us")),
    )


def _report(kind: str, sequence: int, facts: Mapping[str, str]) -> Message | None:
    if kind == "watch":
        commands = facts.get("comms", "-")
        names = () if commands == "-" else tuple(commands.split(","))
        processes, cgroups = _count(facts.get("processes")), _count(facts.get("cgroups"))
        return WatchReport(sequence, processes, cgroups, names)
    return _survivor(sequence, facts) if kind == "survivor" else _proof(sequence, facts)


def _survivor(sequence: int, facts: Mapping[str, str]) -> Message | None:
    pid = _count(facts.get("pid"))
    if pid is None:
        return None
    words = (facts.get("comm", "-"), facts.get("state", "-"), facts.get("wchan", "-"))
    age_s = _seconds(facts.get("age_s"))
    return SurvivorLine(sequence, Survivor(pid, *words, 0.0 if age_s is None else age_s))


def _proof(sequence: int, facts: Mapping[str, str]) -> Message | None:
    stopped, took_ms = _count(facts.get("stopped")), _count(facts.get("took_ms"))
    known = {str(state): state for state in PROOF_STATES}
    state = known.get(facts.get("state", ""))
    if state is None or stopped is None or took_ms is None:
        return None
    if state in PROVEN and (_count(facts.get("scans")) or 0) < _SCANS:
        return None
    detail, uptime_s = facts.get("detail", "-"), _seconds(facts.get("uptime_s"))
    detail = "" if detail == "-" else detail
    return ProofLine(sequence, state, stopped, took_ms / 1000, detail, uptime_s)


def _facts(text: str) -> Mapping[str, str]:
    matches = (_FACT.fullmatch(word) for word in text.split(" "))
    return {match[1]: match[2] for match in matches if match is not None}


def _count(text: str | None) -> int | None:
    plain = text is not None and text.isascii() and text.isdigit() and len(text) <= 18
    return int(text) if plain and text is not None else None


def _seconds(text: str | None) -> float | None:
    if text is None or not re.fullmatch(r"\d{1,12}(\.\d{1,6})?", text, re.ASCII):
        return None
    value = float(text)
    return value if math.isfinite(value) else None
