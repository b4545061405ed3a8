"""The scorecard: one table of phases, the findings, and the rules that were broken or overridden."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from stressor.core.findings import Finding, PhaseResult
from stressor.core.placement import is_isolation_proof
from stressor.model import Verdict
from stressor.report.facts import RunReport
from stressor.report.lines import WIDTH, ascii_only, item, row
from stressor.report.phases import NOT_RUN, earlier
from stressor.report.table import table

HEAD = ("phase", "measured", "limit", "verdict", "bottleneck", "confidence")
SEVERITIES = {Verdict.FAIL: "FAIL", Verdict.UNKNOWN: "UNKNOWN", Verdict.PASS: "note"}
"""The worst first."""
WORST = 3
"""More would push the verdict off a phone screen."""
LINES = 4
"""For a finding and for its advice. The phase's details have the full text."""


def scorecard(report: RunReport, width: float = WIDTH) -> Iterator[str]:
    """Render the section; nothing if no phase was planned."""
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
    """Render a line per phase and the worst findings, for the end of a run."""
    yield from brief(phases)
    bad = [one for one in ranked(phases) if one[1].severity is Verdict.FAIL]
    first = dict(reversed(bad))
    shown = list(dict.fromkeys(phase for phase, _ in bad))[:WORST]
    for phase in shown:
        yield from _finding(phase, first[phase])
    if len(bad) > len(shown):
        yield from row("", f"{len(bad) - len(shown)} more FAIL findings are in the report")


def brief(phases: Iterable[PhaseResult]) -> Iterator[str]:
    yield from table(("", "", ""), [(p.phase, p.verdict.upper(), p.measured) for p in phases])


def all_phases(report: RunReport) -> tuple[PhaseResult, ...]:
    """Include the phases of resumed runs. A repeated phase has its latest result."""
    return (*earlier(report.continued, report.phases), *report.phases)


def cells(phase: PhaseResult) -> tuple[str, ...]:
    verdict = phase.verdict.upper()
    return (phase.phase, phase.measured, phase.limit, verdict, phase.bottleneck, phase.confidence)


def ranked(phases: Iterable[PhaseResult]) -> list[tuple[str, Finding]]:
    """Return (phase, finding) pairs, the worst first. An invalid phase also yields a finding."""
    found = [(phase.phase, one) for phase in phases for one in (*phase.findings, *_void(phase))]
    order = list(SEVERITIES)
    return sorted(found, key=lambda one: order.index(one[1].severity))


def overridden(report: RunReport) -> list[str]:
    """Describe the safety rules that were overridden for this run."""
    if report.plan is None:
        return []
    doubtful = (note for note in report.plan.storage_notes if not is_isolation_proof(note))
    reasons = Counter(note.rpartition("; ")[2] for note in doubtful)
    storage = [
        f"load on storage that etcd may share ({count} pair{'s' if count > 1 else ''}): {why}"
        for why, count in reasons.items()
    ]
    return [*storage, *(f"preflight failed: {note}" for note in report.plan.accepted)]


def to_go_on(report: RunReport) -> tuple[tuple[str, ...], str]:
    """Return the phases that were not run and the command to resume; nothing while running or unproven."""
    over = report.exit_code is not None and all(proof.proven for proof in report.proofs)
    left = tuple(phase.phase for phase in report.phases if phase.measured == NOT_RUN)
    return (left, f"stressor run PHASEFILE --resume {report.run}") if over and left else ((), "")


def _void(phase: PhaseResult) -> Iterator[Finding]:
    if phase.verdict is Verdict.UNKNOWN and phase.reasons:
        first, *others = phase.reasons
        more = f" (and {len(others)} more)" if others else ""
        yield Finding(Verdict.UNKNOWN, f"invalid: {first}{more}", code="measurement-invalid")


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
        yield from item(f"to resume with {', '.join(left)}:")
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
    """Keep MAX_FINDING_LINES lines, and end with an ellipsis if there were more."""
    if len(lines) <= LINES:
        return lines
    *kept, last = lines[:LINES]
    room = last if len(last) <= WIDTH - 4 else last[: WIDTH - 3].rpartition(" ")[0]
    return [*kept, f"{room} ..."]
