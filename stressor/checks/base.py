"""Preflight check types: a host script prints facts, and a pure function evaluates them.

`common.framing` has the script side. A fact that could not be read is reported as unknown, never as PASS (I4).
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol

from stressor import wire
from stressor.framing import Facts as Facts
from stressor.framing import joined as joined
from stressor.framing import parse_facts as parse_facts
from stressor.framing import script_argv as script_argv
from stressor.model import Host


class Level(StrEnum):
    """Severity of a finding. FAIL blocks load; SKIP means that the check does not apply."""

    PASS = "pass"
    WARN = "warn"
    FAIL = "fail"
    SKIP = "skip"


_SEVERITY = (Level.PASS, Level.SKIP, Level.WARN, Level.FAIL)


@wire.names("check host level text remedy unknown code?")
@dataclass(frozen=True, slots=True)
class Finding:
    """One preflight result. `host` is empty for cluster-wide findings; `code` is a stable condition name.

    Raises ValueError for a WARN or FAIL without a remedy, and if `unknown` is set but the level is not WARN or FAIL or
    the text lacks the word "unknown".
    """

    check: str
    host: str
    level: Level
    text: str
    remedy: str = ""
    unknown: bool = False
    code: str = ""

    def __post_init__(self) -> None:
        bad = self.level in (Level.WARN, Level.FAIL)
        if bad and not self.remedy.strip():
            raise ValueError(f"{self.check}: {self.level} without a remedy: {self.text}")
        if self.unknown and not (bad and "unknown" in self.text):
            raise ValueError(f"{self.check}: an unknown finding must say so and be WARN or FAIL: {self.text}")


@dataclass(frozen=True, slots=True)
class Answer:
    """A host's output for one check script. If `text` is None, `problem` gives the reason.

    The Unix times are taken on the caller's clock just before sending and just after receiving.
    """

    host: str
    text: str | None
    sent_unix_s: float
    received_unix_s: float
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Reading:
    """The complete, parsed facts of one check on one host."""

    host: str
    facts: Facts
    sent_unix_s: float
    received_unix_s: float


class Check(Protocol):
    """Interface of a host check, implemented by a module in `preflight.checks`."""

    NAME: str

    def argv(self, host: Host) -> tuple[str, ...]:
        """Return the command to run on `host` as root."""
        ...

    def judge(self, reading: Reading) -> tuple[Finding, ...]:
        """Return at least one finding."""
        ...


def read(name: str, answer: Answer) -> Reading | str:
    """Parse the facts of check `name`, or return the reason why they are missing."""
    facts = None if answer.text is None else parse_facts(name, answer.text)
    if facts is None:
        return answer.problem or "the output was truncated"
    return Reading(answer.host, facts, answer.sent_unix_s, answer.received_unix_s)


def judge(check: Check, answer: Answer) -> tuple[Finding, ...]:
    """Evaluate a script's output. Missing or truncated output gives an unknown FAIL."""
    reading = read(check.NAME, answer)
    if isinstance(reading, str):
        remedy = f"stressor preflight --only {check.NAME}"
        return (unknown(check.NAME, answer.host, Level.FAIL, reading, remedy, code="check-output-missing"),)
    return check.judge(reading)


def unknown(check: str, host: str, level: Level, why: str, remedy: str, code: str = "") -> Finding:
    """Build a finding for a value that could not be read. `level` must be WARN or FAIL."""
    return Finding(check, host, level, f"unknown: {why}", remedy, unknown=True, code=code)


def worst(findings: Iterable[Finding]) -> Level:
    """Return the worst level (FAIL, WARN, SKIP, PASS). No findings is FAIL, because nothing was checked."""
    return max((f.level for f in findings), key=_SEVERITY.index, default=Level.FAIL)


def repeated(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Return warnings, then failures, so that the worst findings are last on the screen."""
    bad = (f for f in findings if f.level in (Level.WARN, Level.FAIL))
    return tuple(sorted(bad, key=lambda f: _SEVERITY.index(f.level)))


def by_host(findings: Iterable[Finding], hosts: Iterable[str]) -> tuple[Finding, ...]:
    """Sort findings into a stable order: cluster-wide and unlisted hosts first, then the order of `hosts`."""
    place = {host: at for at, host in enumerate(hosts)}
    return tuple(sorted(findings, key=lambda f: (place.get(f.host, -1), f.check)))
