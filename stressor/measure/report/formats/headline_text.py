"""The headline as terminal text, and the wording that several formats of an assessment share. Nothing is escaped."""

from collections.abc import Iterable, Iterator, Sequence

from stressor.base.common.soak_results import SoakStage
from stressor.base.common.table import render_table
from stressor.base.common.text import WIDTH, escape_unprintable, format_command, format_item, format_row, wrap_hanging
from stressor.base.common.workers_only import describe_unwatched_etcd
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.formats.scorecard import (
    MAX_FINDING_LINES,
    describe_exclusions,
    summarize_overrides,
    truncate_lines,
)
from stressor.measure.report.model import CapacityLine, Fix, Headline, Outcome
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.reported_runs import LoadedRun
from stressor.measure.report.results.run_end import describe_safety
from stressor.measure.report.results.soak.loads import STAGE_TABLE_CAPTION, build_stage_table

_RESOURCE_WIDTH = 11


def render_headline(headline: Headline) -> Iterator[str]:
    """Render the title and its sentences, then the misses, the answers, the bottleneck and the fixes."""
    yield f"{headline.heading}."
    yield from wrap_hanging(headline.first_limit, 0)
    for sentence in headline.sentences:
        yield from wrap_hanging(sentence, 0)
    yield from render_rows("MISSED", headline.misses)
    if headline.objective:
        yield from format_row("OBJECTIVE", headline.objective)
    for index, line in enumerate(headline.capacities):
        if headline.is_capacity:
            yield from render_resource(line)
        else:
            yield from format_row("" if index else "ANSWER", format_capacity(line))
    yield from render_stages(headline.stages)
    yield from render_limits(headline.limits)
    yield from render_rows("SEARCH", [headline.expected_misses])
    yield from render_rows("HEALTH", [headline.health])
    yield from render_rows("IDLE", [headline.idle])
    yield from render_rows("SAFETY", [headline.safety])
    yield from render_rows("SOAK", headline.soak)
    if headline.bottleneck and not headline.is_soak and not headline.is_capacity:
        yield from format_row("LIMIT", f"first bottleneck: {headline.bottleneck}")
    for number, fix in enumerate(headline.fixes, 1):
        yield from render_fix(number, fix)
    yield from render_rows("NOTE", [headline.etcd_growth])


def render_resource(line: CapacityLine) -> list[str]:
    """Render a resource of a capacity run: its answer, and below that the evidence or a command."""
    answer = f"{'FAIL, ' if line.verdict is Verdict.FAIL else ''}{line.amount}"
    if line.detail:
        # The detail of an answer begins with its scope. Without an answer, it is the reason.
        answer += f" {line.detail}" if line.verdict is Verdict.PASS else f": {line.detail}"
    indent = _RESOURCE_WIDTH + 1
    lines = wrap_hanging(f"{line.resource:<{_RESOURCE_WIDTH}} {answer}", indent)
    for text in filter(None, (line.evidence, line.note)):
        lines += wrap_hanging(" " * indent + text, indent)
    if line.command:
        # Not wrapped, so that it can be copied.
        label = "go higher: " if line.verdict is Verdict.PASS else ""
        lines.append(" " * indent + label + escape_unprintable(line.command))
    return lines


def render_unmeasured_resource(line: CapacityLine) -> list[str]:
    """Render as much of the reason as fits into two lines, with the command that has the rest."""
    words = f"{line.amount}: {line.detail.partition('; ')[0]}".split()
    ending = "; see `stressor report -v`"
    while True:
        lines = wrap_hanging(f"{line.resource:<{_RESOURCE_WIDTH}} {' '.join(words)}{ending}", _RESOURCE_WIDTH + 1)
        if len(lines) <= 2 or not words:
            return lines
        words.pop()
        ending = " ...; see `stressor report -v`"


def render_stages(stages: Sequence[SoakStage]) -> list[str]:
    if not stages:
        return []
    head, *rows = build_stage_table(stages)
    return [*format_row("STAGES", STAGE_TABLE_CAPTION), *(f"  {line}" for line in render_table(head, rows, WIDTH - 2))]


def render_limits(texts: Sequence[str]) -> list[str]:
    """Render each limit whole: a message from Kubernetes has its cause at the end."""
    lines: list[str] = []
    for text in filter(None, texts):
        lines += format_row("" if lines else "LIMIT", text)
    return lines


def render_rows(label: str, texts: Iterable[str], max_lines: int = MAX_FINDING_LINES) -> list[str]:
    """Render the texts that are not empty under one label, each in at most `max_lines` lines."""
    lines: list[str] = []
    for text in filter(None, texts):
        lines += truncate_lines(format_row("" if lines else label, text), max_lines)
    return lines


def render_fix(number: int, fix: Fix) -> Iterator[str]:
    yield from truncate_lines(format_row(f"FIX {number}", f"{fix.phase}: {fix.problem or fix.action}"))
    if fix.problem and fix.action:
        yield from truncate_lines(format_item(f"-> {fix.action}", 10))
    if fix.command:
        yield format_command(fix.command, indent=13)


def format_capacity(line: CapacityLine) -> str:
    detail = f" ({line.detail})" if line.detail else ""
    return f"{line.resource}: {'FAIL, ' if line.verdict is Verdict.FAIL else ''}{line.amount}{detail}"


def list_run_notes(runs: Sequence[LoadedRun]) -> list[str]:
    """Return a sentence or a few for each run. A stop, an exclusion and an override are never left out (I12)."""
    notes = []
    for run in runs:
        report, headline = run.report, build_headline(run.report, is_running=run.is_running)
        safety = "" if run.is_running else describe_safety(report)
        clauses = [safety, describe_exclusions(report), *summarize_overrides(report)]
        if report.plan is not None and report.plan.workers_only:
            clauses.append(describe_unwatched_etcd(report.plan.omitted_gates))
        ending = [] if headline.outcome is Outcome.COMPLETED else [f"{headline.title}.", *headline.sentences]
        notes.append(" ".join((f"Run {report.run} ({report.suite}):", *ending, "; ".join(filter(None, clauses)))))
    return notes
