"""Preflight check types: a host script prints facts, and a pure function evaluates them.

`common.framing` has the script side. A fact that could not be read is reported as unknown, never as PASS (I4).
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol

from stressor.base import wire
from stressor.base.common.framing import ScriptFacts as ScriptFacts
from stressor.base.common.framing import build_script_argv as build_script_argv
from stressor.base.common.framing import join_scripts as join_scripts
from stressor.base.common.framing import parse_facts as parse_facts
from stressor.base.common.text import format_item, format_row
from stressor.base.model.hosts import Host

ALLOW_FORWARDING = "set AllowTcpForwarding local and DisableForwarding no"
"""The remedy if sshd forbids a tunnel. DisableForwarding, which CIS benchmarks set, overrides the other setting."""


class CheckLevel(StrEnum):
    """Severity of a finding. FAIL blocks load; SKIP means that the check does not apply."""

    PASS = "pass"
    WARN = "warn"
    FAIL = "fail"
    SKIP = "skip"


_SEVERITY = (CheckLevel.PASS, CheckLevel.SKIP, CheckLevel.WARN, CheckLevel.FAIL)


@wire.names(
    renamed={"is_on_unused_worker": "unused_worker"},
    optional=["code", "setting", "max_value", "settings", "is_on_unused_worker", "allows_preparation"],
)
@dataclass(frozen=True, slots=True)
class CheckFinding:
    """One preflight result. `host` is empty for cluster-wide findings; `code` is a stable condition name.

    If `setting` (PHASE.KEY, as for --set) is given, lowering it to `max_value` fixes the finding.
    `settings` (PHASE.KEY=VALUE) are other changes that fix it. A value in capitals is for the operator to choose.
    A warning that `is_on_unused_worker` would be a failure if the plan loaded its host.
    A failure that `allows_preparation` refuses the run, but not `preflight --prepare`.
    Raises ValueError for a WARN or FAIL without a remedy, and if `unknown` is set but the level is not WARN or FAIL or
    the text lacks the word "unknown".
    """

    check: str
    host: str
    level: CheckLevel
    text: str
    remedy: str = ""
    unknown: bool = False
    code: str = ""
    setting: str = ""
    max_value: int = 0
    settings: tuple[str, ...] = ()
    is_on_unused_worker: bool = False
    allows_preparation: bool = False

    def __post_init__(self) -> None:
        is_problem = self.level in (CheckLevel.WARN, CheckLevel.FAIL)
        if is_problem and not self.remedy.strip():
            raise ValueError(f"{self.check}: {self.level} without a remedy: {self.text}")
        if self.unknown and not (is_problem and "unknown" in self.text):
            raise ValueError(f"{self.check}: an unknown finding must say so and be WARN or FAIL: {self.text}")


@dataclass(frozen=True, slots=True)
class Check:
    """Builds the findings of the check `name`. Without a `host`, a finding is about the whole cluster."""

    name: str

    def ok(self, text: str, host: str = "") -> CheckFinding:
        return CheckFinding(self.name, host, CheckLevel.PASS, text)

    def skip(self, text: str, host: str = "") -> CheckFinding:
        return CheckFinding(self.name, host, CheckLevel.SKIP, text)

    def warn(self, text: str, remedy: str, host: str = "", *, code: str) -> CheckFinding:
        return self.report(CheckLevel.WARN, text, remedy, host, code=code)

    def fail(self, text: str, remedy: str, host: str = "", *, code: str) -> CheckFinding:
        return self.report(CheckLevel.FAIL, text, remedy, host, code=code)

    def warn_unknown(self, reason: str, remedy: str, host: str = "", *, code: str) -> CheckFinding:
        return self.report_unknown(CheckLevel.WARN, reason, remedy, host, code=code)

    def fail_unknown(self, reason: str, remedy: str, host: str = "", *, code: str) -> CheckFinding:
        return self.report_unknown(CheckLevel.FAIL, reason, remedy, host, code=code)

    def report_unknown(self, level: CheckLevel, reason: str, remedy: str, host: str = "", *, code: str) -> CheckFinding:
        return make_unknown_finding(self.name, host, level, reason, remedy, code=code)

    def report(
        self, level: CheckLevel, text: str, remedy: str, host: str = "", *, code: str, unknown: bool = False
    ) -> CheckFinding:
        return CheckFinding(self.name, host, level, text, remedy, unknown, code=code)


@dataclass(frozen=True, slots=True)
class ScriptOutput:
    """A host's output for one check script. If `text` is None, `problem` gives the reason.

    The Unix times are taken on the caller's clock just before sending and just after receiving.
    """

    host: str
    text: str | None
    sent_unix_s: float
    received_unix_s: float
    problem: str = ""


@dataclass(frozen=True, slots=True)
class HostReading:
    """The complete, parsed facts of one check on one host."""

    host: str
    facts: ScriptFacts
    sent_unix_s: float
    received_unix_s: float


class HostCheck(Protocol):
    """Interface of a host check, implemented by a module in `preflight.checks`."""

    NAME: str

    def build_command(self, host: Host) -> tuple[str, ...]:
        """Return the command to run on `host` as root."""
        ...

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        """Return at least one finding."""
        ...


def parse_reading(name: str, output: ScriptOutput) -> HostReading | str:
    """Parse the facts of check `name`, or return the reason why they are missing."""
    facts = None if output.text is None else parse_facts(name, output.text)
    if facts is None:
        return output.problem or "the output was truncated"
    return HostReading(output.host, facts, output.sent_unix_s, output.received_unix_s)


def evaluate_check(check: HostCheck, output: ScriptOutput) -> tuple[CheckFinding, ...]:
    """Evaluate a script's output. Missing or truncated output gives an unknown FAIL."""
    reading = parse_reading(check.NAME, output)
    if isinstance(reading, str):
        remedy = f"stressor preflight --only {check.NAME}"
        return (
            make_unknown_finding(
                check.NAME, output.host, CheckLevel.FAIL, reading, remedy, code="check-output-missing"
            ),
        )
    return check.evaluate_reading(reading)


def make_unknown_finding(
    check: str, host: str, level: CheckLevel, reason: str, remedy: str, code: str = ""
) -> CheckFinding:
    """Build a finding for a value that could not be read. `level` must be WARN or FAIL."""
    return CheckFinding(check, host, level, f"unknown: {reason}", remedy, unknown=True, code=code)


def get_worst_level(findings: Iterable[CheckFinding]) -> CheckLevel:
    """Return the worst level (FAIL, WARN, SKIP, PASS). No findings is FAIL, because nothing was checked."""
    return max((f.level for f in findings), key=_SEVERITY.index, default=CheckLevel.FAIL)


def select_problems(findings: Iterable[CheckFinding]) -> tuple[CheckFinding, ...]:
    """Return warnings, then failures, so that the worst findings are last on the screen."""
    problems = (f for f in findings if f.level in (CheckLevel.WARN, CheckLevel.FAIL))
    return tuple(sorted(problems, key=lambda f: _SEVERITY.index(f.level)))


def sort_by_host(findings: Iterable[CheckFinding], hosts: Iterable[str]) -> tuple[CheckFinding, ...]:
    """Sort findings into a stable order: cluster-wide and unlisted hosts first, then the order of `hosts`."""
    host_order = {host: index for index, host in enumerate(hosts)}
    return tuple(sorted(findings, key=lambda f: (host_order.get(f.host, -1), f.check)))


def render_finding(finding: CheckFinding) -> Iterator[str]:
    """Render a finding and its remedy."""
    prefix = f"{finding.host}: " if finding.host else ""
    yield from format_row(finding.level.upper(), f"{prefix}{finding.check}: {finding.text}")
    yield from format_item(f"-> {finding.remedy}", 10)
