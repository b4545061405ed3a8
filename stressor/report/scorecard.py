"""What the phases of a run came to: one table, what to do about it, and the rules that were broken
or overridden. It stands near the end of a report, where a terminal and a phone leave the eye."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from stressor.core.findings import Finding, PhaseResult
from stressor.core.placement import proven_apart
from stressor.model import Verdict
from stressor.report.facts import RunReport
from stressor.report.lines import WIDTH, ascii_only, item, row
from stressor.report.phases import NOT_RUN, earlier
from stressor.report.table import table

HEAD = ("phase", "measured", "limit", "verdict", "what binds", "confidence")
SEVERITIES = {Verdict.FAIL: "FAIL", Verdict.UNKNOWN: "UNKNOWN", Verdict.PASS: "note"}
"""How bad a finding is, the worst first."""
WORST = 3
"""Findings beside the verdict of a run: more would push it off a phone."""
LINES = 4
"""Of one finding, and of its advice: the whole text stands with the phase's figures."""


def scorecard(report: RunReport, width: float = WIDTH) -> Iterator[str]:
    """The whole section; nothing where no phase was planned."""
    if not report.phases:
        return
    phases = all_phases(report)
    yield ""
    yield "SCORECARD"
    yield from table(HEAD, [cells(phase) for phase in phases], width)
    yield from _earlier(report)
    yield from _not_run(report)
    yield from _findings(phases)
    rules = overridden(report)
    if rules:
        yield ""
        yield "RULES BROKEN OR OVERRIDDEN"
    for rule in rules:
        yield from item(rule)


def short(phases: Sequence[PhaseResult]) -> Iterator[str]:
    """A line for each phase, then the worst of what some of them found, for the end of a run."""
    yield from brief(phases)
    bad = [one for one in ranked(phases) if one[1].severity is Verdict.FAIL]
    first = dict(reversed(bad))
    shown = list(dict.fromkeys(phase for phase, _ in bad))[:WORST]
    for phase in shown:
        yield from _finding(phase, first[phase])
    if len(bad) > len(shown):
        yield from row("", f"{len(bad) - len(shown)} more findings like these are in the report")


def brief(phases: Iterable[PhaseResult]) -> Iterator[str]:
    """A line for each phase."""
    yield from table(("", "", ""), [(p.phase, p.verdict.upper(), p.measured) for p in phases])


def all_phases(report: RunReport) -> tuple[PhaseResult, ...]:
    """Those of the run that this one goes on from, too. What was done again counts as it is now."""
    return (*earlier(report.continued, report.phases), *report.phases)


def cells(phase: PhaseResult) -> tuple[str, ...]:
    """A phase in the table's columns."""
    verdict = phase.verdict.upper()
    return (phase.phase, phase.measured, phase.limit, verdict, phase.binds, phase.confidence)


def ranked(phases: Iterable[PhaseResult]) -> list[tuple[str, Finding]]:
    """What was found, with its phase, the worst first. That a phase came to nothing valid is a
    finding, too."""
    found = [(phase.phase, one) for phase in phases for one in (*phase.findings, *_void(phase))]
    order = list(SEVERITIES)
    return sorted(found, key=lambda one: order.index(one[1].severity))


def overridden(report: RunReport) -> list[str]:
    """The rules that did not hold for this run, and by whose word; the reasons head the report."""
    if report.plan is None:
        return []
    doubtful = (note for note in report.plan.storage_notes if not proven_apart(note))
    reasons = Counter(note.rpartition("; ")[2] for note in doubtful)
    storage = [
        f"load on storage that an etcd may share ({count} pair{'s' if count > 1 else ''}): {why}"
        for why, count in reasons.items()
    ]
    return [*storage, *(f"preflight failed: {note}" for note in report.plan.accepted)]


def to_go_on(report: RunReport) -> tuple[tuple[str, ...], str]:
    """The phases that a run never came to, and the command that goes on with them; none while it
    may still do so, or load of it may be alive."""
    over = report.exit_code is not None and all(proof.proven for proof in report.proofs)
    left = tuple(phase.phase for phase in report.phases if phase.measured == NOT_RUN)
    return (left, f"stressor run PHASEFILE --resume {report.run}") if over and left else ((), "")


def _void(phase: PhaseResult) -> Iterator[Finding]:
    if phase.verdict is Verdict.UNKNOWN and phase.reasons:
        first, *others = phase.reasons
        more = f" (and {len(others)} more)" if others else ""
        yield Finding(Verdict.UNKNOWN, f"not valid: {first}{more}")


def _earlier(report: RunReport) -> Iterator[str]:
    if report.continued is None:
        return
    own = {phase.phase for phase in report.phases}
    names = [phase.phase for phase in report.continued.phases if phase.phase not in own]
    if names:
        yield from item(f"{', '.join(names)}: measured by run {report.continued.run}")


def _not_run(report: RunReport) -> Iterator[str]:
    left, command = to_go_on(report)
    if left:
        yield from item(f"to go on with {', '.join(left)}:")
        yield ascii_only(f"      {command}")


def _findings(phases: Iterable[PhaseResult]) -> Iterator[str]:
    found = ranked(phases)
    if found:
        yield ""
        yield "FINDINGS"
    for phase, finding in found:
        yield from _finding(phase, finding)


def _finding(phase: str, finding: Finding) -> Iterator[str]:
    yield from _cut(row(SEVERITIES[finding.severity], f"{phase}: {finding.text}"))
    if finding.advice:
        yield from _cut(item(f"-> {finding.advice}", 10))


def _cut(lines: list[str]) -> list[str]:
    """The first LINES, and a sign where there are more."""
    if len(lines) <= LINES:
        return lines
    *kept, last = lines[:LINES]
    room = last if len(last) <= WIDTH - 4 else last[: WIDTH - 3].rpartition(" ")[0]
    return [*kept, f"{room} ..."]
