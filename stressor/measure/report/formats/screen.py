"""The summary of `run`, `watch` and `report`, on one screen: verdict, answers, what went wrong, safety, next step.

Lists are shortened until the report fits, and say how much they leave out. Overrides and unproven hosts are the last
to be shortened (I12). If that is not enough, the longest rows lose their last lines. No row is dropped.
Only the first limit and the causes of a capacity run's limits are never shortened, and may add lines.
"""

import shlex
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from stressor.base.common.results import PhaseResult
from stressor.base.common.text import (
    NextStep,
    format_name_list,
    format_next_step,
    format_row,
    format_timestamp,
    wrap_hanging,
)
from stressor.base.common.verdict import format_verdict, merge_verdicts
from stressor.base.common.workers_only import describe_unwatched_etcd
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_time
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.report.formats.assessment_text import render_assessment_lines
from stressor.measure.report.formats.headline_text import (
    format_capacity,
    render_fix,
    render_limits,
    render_resource,
    render_rows,
    render_stages,
    render_unmeasured_resource,
)
from stressor.measure.report.formats.scorecard import (
    SEVERITY_LABELS,
    describe_exclusions,
    get_resume_hint,
    summarize_overrides,
    truncate_lines,
)
from stressor.measure.report.model import BreachFact, CapacityLine, Headline, NextAction, Outcome, RunReport
from stressor.measure.report.results.capacity import rank_fixes
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.headline_requests import MAX_MISS_SENTENCES, describe_phase_misses, has_light_load
from stressor.measure.report.results.reported_runs import ReportedRuns
from stressor.measure.report.results.run_end import UNFINISHED_NOTE, render_recovery_outcome
from stressor.measure.report.results.search.headline import NOT_MEASURED, list_advisable_phases
from stressor.measure.report.results.signal_text import describe_breach

MAX_LINES = 40
PASSED_CAPACITY_LINES = 25
_STOP_CODES = (ExitCode.BREACH, ExitCode.NOT_PROVEN_DEAD, ExitCode.INTERRUPTED, ExitCode.TERMINATED)
_SEE_DETAILS = "see `stressor report -v`"
_FEW_HOSTS = 10
_FEW_PHASES = 4


@dataclass(slots=True)
class _Section:
    """A list that can be shortened. `render` returns the lines of that many entries, and counts the others."""

    render: Callable[[int], Iterable[str]]
    shown: int


def render_screen_report(report: RunReport, run_argument: str = "", *, is_running: bool = False) -> str:
    """Render the summary of a journal. `run_argument` selects that journal in a command; by default, the run's ID."""
    headline = build_headline(report, is_short=True, is_running=is_running)
    if is_running:
        commands = _render_commands("", report.next_command)
    else:
        commands = _render_next_steps(report, f"stressor report {run_argument or shlex.quote(report.run)}")
    return _render_summary(report, headline, _choose_note(report), commands, is_running=is_running)


def render_screen_assessment(runs: ReportedRuns, *, verbose: bool = False) -> str:
    """Render an assessment, then its runs and the next step."""
    assert runs.assessment is not None
    urgent = runs.urgent
    is_running = urgent.run in runs.live_runs
    verdict_line, *answer = render_assessment_lines(runs.assessment, verbose=verbose)
    # A warning that load may be alive precedes the answer.
    lines = [verdict_line, *_render_title(build_headline(urgent, is_short=True, is_running=is_running)), *answer, ""]
    for run in runs.runs:
        lines += _render_assessed_run(run.report, with_title=run.report is not urgent, is_running=run.is_running)
    if is_running:
        commands = _render_commands("", urgent.next_command)
    else:
        commands = _render_next_steps(urgent, urgent.next_command, runs.requirements_file)
    return "\n".join((*lines, *_render_layout(commands))) + "\n"


def _render_assessed_run(report: RunReport, *, with_title: bool, is_running: bool) -> Iterator[str]:
    headline, overrides = build_headline(report, is_short=True, is_running=is_running), summarize_overrides(report)
    yield from _render_run(report)
    yield from _render_title(headline) if with_title else ()
    yield from _render_first("WARNING", _describe_warnings(report), 3)
    yield from _render_reboots(report)
    # The assessment explains the exit code of a completed run.
    note = report.leader_note if report.exit_code in COMPLETED_CODES else _choose_note(report)
    yield from render_rows("NOTE", [note, headline.etcd_growth])
    yield from () if is_running else _render_journal_notes(report)
    yield from _render_layout(list(_list_scope_rows(report, ())))
    yield from _render_overrides(overrides, len(overrides))
    yield from render_rows("SAFETY", [headline.safety])
    yield from () if is_running else _render_unproven(report, len(report.proofs))
    yield from _render_recovery(report)


def _render_next_steps(report: RunReport, report_command: str, requirements_file: str = "") -> list[list[str]]:
    """`report_command` prints this report again."""
    resume_command, next_command = get_resume_hint(report, requirements_file)[1], report.next_command
    if report.next_action in (NextAction.RESUME, NextAction.PLAN_DEFERRED):
        resume_command = ""
    elif report.next_action is NextAction.REPORT:
        # The operator has just read the text, so the next step is the report with charts.
        page = shlex.quote(f"stressor-{report.run}.html")
        next_command = f"{report_command} -o html > {page}"
    return _render_commands(resume_command, next_command)


def render_brief_report(report: RunReport, headline: Headline, resume_command: str, run_argument: str) -> str:
    """Render a run whose journal was not read. `report` has no steps, stop or proofs, so its `summary` stands in."""
    is_report_next = report.next_action is NextAction.REPORT
    commands = _render_commands(
        resume_command, f"stressor report {run_argument}" if is_report_next else report.next_command
    )
    if report.exit_code in _STOP_CODES:
        headline = replace(headline, safety="checked only this run's load, on the hosts that it guarded")
    return _render_summary(report, headline, report.summary, commands)


def _render_summary(
    report: RunReport, headline: Headline, note: str, commands: list[list[str]], *, is_running: bool = False
) -> str:
    phases, warning_texts = report.all_phases, _describe_warnings(report)
    misses = _Section(partial(_render_misses, headline, phases), MAX_MISS_SENTENCES)
    answers = _Section(partial(_render_answers, headline, phases), len(headline.capacities))
    first_limit, limits = render_limits([headline.first_limit]), _render_limits(headline)
    soak = _Section(partial(_render_first, "SOAK", headline.soak), len(headline.soak))
    warnings = _Section(partial(_render_first, "WARNING", warning_texts), min(3, len(warning_texts)))
    fixes = _Section(partial(_render_fixes, headline, phases, report.next_command), len(headline.fixes))
    override_texts = summarize_overrides(report)
    overrides = _Section(partial(_render_overrides, override_texts), len(override_texts))
    unproven = _Section(partial(_render_unproven, report), sum(not proof.proven for proof in report.proofs))
    code = "none" if report.exit_code is None else report.exit_code
    opening: list[_Section | list[str]] = [_render_title(headline), first_limit, answers]
    if headline.stages and headline.outcome in (Outcome.STOPPED_SAFELY, Outcome.ABORTED):
        # A stop is how a stage may end, so the answer leads. It never precedes a warning that load may be alive.
        opening = [answers, _render_title(headline), first_limit]
    layout: list[_Section | list[str]] = [
        format_row("VERDICT", f"{format_verdict(report.verdict, headline.operator_stop)}  exit code {code}"),
        _render_run(report),
        *opening,
        render_stages(headline.stages),
        soak,
        limits,
        misses,
        render_rows("HEALTH", [headline.health], max_lines=3),
        render_rows("IDLE", [headline.idle]),
        warnings,
        _render_reboots(report),
        fixes,
        render_rows("NOTE", [note, headline.etcd_growth]),
        [] if is_running else list(_render_journal_notes(report)),
        *_list_scope_rows(report, phases),
        overrides,
        render_rows("SAFETY", [headline.safety]),
        [] if is_running else unproven,
        _render_recovery(report),
        *commands,
    ]
    cuts = [(warnings, 1), (fixes, 1), (misses, 2)]
    if headline.is_capacity:
        cuts += [(warnings, 0)]
    if headline.is_capacity and report.verdict is Verdict.PASS:
        _shorten_sections(layout, cuts, PASSED_CAPACITY_LINES)
    cuts += [(soak, 2), (answers, 4), (warnings, 0), (soak, 1), (answers, 1)]
    cuts += [(fixes, 0), (answers, 0), (soak, 0), (misses, 0)]
    cuts += [(unproven, _FEW_HOSTS), (overrides, 1), (unproven, 1), (overrides, 0)]
    causes = [first_limit, limits if headline.is_capacity else []]
    _shorten_sections(layout, cuts, MAX_LINES + sum(map(len, causes)))
    rows = [_render_layout([block]) for block in layout]
    _fit_rows([row for row in rows if row not in causes])
    return "\n".join(_render_layout(rows)) + "\n"


def _shorten_sections(
    layout: Sequence[_Section | list[str]], cuts: Sequence[tuple[_Section, int]], max_lines: int
) -> None:
    """Each of `cuts` says how far a list may be shortened before the next one is."""
    for section, minimum in cuts:
        free_lines = max_lines - len(_render_layout([block for block in layout if block is not section]))
        while section.shown > minimum and len(_render_layout([section])) > free_lines:
            section.shown -= 1


def _fit_rows(rows: list[list[str]]) -> None:
    """Shorten the longest row until all fit. A command takes one line, so it stays whole."""
    while sum(map(len, rows)) > MAX_LINES:
        longest = max(rows, key=len)
        longest[:] = truncate_lines(longest, len(longest) - 1)


def _render_layout(layout: Sequence[_Section | list[str]]) -> list[str]:
    lines: list[str] = []
    for block in layout:
        lines.extend(block.render(block.shown) if isinstance(block, _Section) else block)
    return lines


def _render_title(headline: Headline) -> list[str]:
    """The title of a completed run would only repeat its verdict."""
    sentences = [] if headline.outcome is Outcome.COMPLETED else [f"{headline.title}."]
    for sentence in headline.sentences:
        sentences.extend(truncate_lines(wrap_hanging(sentence, 0)))
    return wrap_hanging(" ".join(sentences), 0)


def _render_run(report: RunReport) -> list[str]:
    names = f"{report.run or '?'}  cluster {report.cluster or '?'}  suite {report.suite or '?'}"
    details = [names]
    if report.started_unix_s is not None:
        details.append(f"started {format_timestamp(report.started_unix_s)}")
    if report.stop is not None:
        details.append(f"stopped {_format_run_time(report, report.stop.ordered_s)}")
    if report.continued is not None:
        details.append(f"resumes run {report.continued.run}")
    return render_rows("RUN", ["  ".join(details)], max_lines=2)


def _format_run_time(report: RunReport, at_s: float | None) -> str:
    if report.started_unix_s is None or at_s is None:
        return "at an unknown time"
    return f"at {format_time(report.started_unix_s + at_s)}"


def _render_misses(headline: Headline, phases: Sequence[PhaseResult], count: int) -> list[str]:
    # Misses that were only counted during the run belong to no phase result, and must not be lost (I12).
    is_complete = count == MAX_MISS_SENTENCES or headline.misses != describe_phase_misses(phases)
    return render_rows("MISSED", headline.misses if is_complete else describe_phase_misses(phases, count))


def _render_first(label: str, texts: Sequence[str], count: int) -> list[str]:
    rest = [f"{len(texts) - count} more not shown; {_SEE_DETAILS}"] if count < len(texts) else []
    return render_rows(label, [*texts[:count], *rest], max_lines=3)


def _render_resources(headline: Headline, count: int) -> list[str]:
    """Every resource keeps a line. Those after the first `count` lose the rest, unless it has etcd's fsyncs."""
    lines: list[str] = []
    for index, resource in enumerate(headline.capacities):
        if resource.amount == NOT_MEASURED:
            lines += render_unmeasured_resource(resource)
            continue
        rendered = render_resource(resource)
        lines += rendered if index < count or resource.note else truncate_lines(rendered, 1)
    return lines


def _render_answers(headline: Headline, phases: Sequence[PhaseResult], count: int) -> list[str]:
    """Keep the order of the run. Passed phases are the first to be left out, and failed ones the last."""
    objective = f"objective: {headline.objective}" if headline.objective else ""
    if headline.is_capacity:
        measured = headline.title if headline.outcome is Outcome.COMPLETED else ""
        return format_row("ANSWER", "; ".join(filter(None, (measured, objective)))) + _render_resources(headline, count)
    worst_first = list(SEVERITY_LABELS)
    ranked = sorted(headline.capacities, key=lambda line: worst_first.index(line.verdict))
    shown_names = {line.phase for line in ranked[:count]}
    texts = [_format_answer(line, phases) for line in headline.capacities if line.phase in shown_names]
    hidden = Counter(phase.verdict for phase in phases if phase.phase not in shown_names)
    if hidden:
        totals = [f"{hidden[verdict]} {verdict.upper()}" for verdict in worst_first if hidden[verdict]]
        texts.append(f"phases not shown: {', '.join(totals)}")
    if not headline.capacities and len(phases) <= _FEW_PHASES:
        texts = [", ".join(f"{phase.phase}: {phase.verdict.upper()}" for phase in phases)]
    # A soak's limits end with what it did not check (I12).
    lines = render_rows("ANSWER", texts, max_lines=7 if headline.is_soak else 3)
    if headline.objective in " ".join(map(str.strip, lines)):
        return lines  # A soak that passed lists it among its limits.
    return lines + render_rows("", [objective], max_lines=MAX_LINES)


def _render_limits(headline: Headline) -> list[str]:
    if headline.is_capacity:
        return render_limits(headline.limits)
    return (
        render_rows("LIMIT", [f"first bottleneck: {headline.bottleneck}"], max_lines=2) if headline.bottleneck else []
    )


def _format_answer(line: CapacityLine, phases: Sequence[PhaseResult]) -> str:
    """In a long suite, a passed phase goes without its limit. A capacity keeps its detail, which is its scope."""
    has_capacity = any(phase.phase == line.phase and phase.capacity for phase in phases)
    if len(phases) > _FEW_PHASES and line.verdict is Verdict.PASS and not has_capacity:
        line = replace(line, detail="")
    is_soak = any(phase.phase == line.phase and phase.kind in SOAK_KINDS for phase in phases)
    if is_soak and line.verdict is Verdict.FAIL:
        line = replace(line, detail="")  # It lists every limit, and FIX names those that were missed.
    return format_capacity(line)


def _describe_warnings(report: RunReport) -> list[str]:
    """Describe the first warning of each signal, and count its others."""
    by_signal: dict[tuple[str, bool], list[BreachFact]] = {}
    for breach in report.warnings:
        by_signal.setdefault((breach.signal, breach.stale), []).append(breach)
    texts = []
    for first, *others in by_signal.values():
        text = f"{_format_run_time(report, first.at_s)}: {describe_breach(first, None)}"
        if others:
            sources = dict.fromkeys(breach.source for breach in others)
            text += f"; {len(others)} more on {format_name_list(sources, 3)}"
        texts.append(text)
    return texts


def _render_reboots(report: RunReport) -> list[str]:
    hosts = format_name_list(guard.host for guard in report.guards if guard.has_rebooted)
    advice = "look for a crash with `journalctl -k -b -1`"
    return format_row("REBOOT", f"{hosts} rebooted after the run began: {advice}") if hosts else []


def _choose_note(report: RunReport) -> str:
    """Return what no other row says: the reason for an exit code, or where the run left etcd's leader."""
    if report.exit_code in COMPLETED_CODES:
        # For example, a step had no result, or this version evaluates a stored run differently.
        is_explained = report.verdict is merge_verdicts(phase.verdict for phase in report.all_phases)
    else:
        # An error may follow a stop.
        is_explained = report.stop is None or report.exit_code in (None, *_STOP_CODES)
    if not is_explained:
        return report.summary
    # The title quotes a stop without a breach, and that text names the leader.
    is_in_title = report.stop is not None and report.breach is None
    return "" if is_in_title else report.leader_note


def _render_journal_notes(report: RunReport) -> Iterator[str]:
    """Say what the journal lacks, or has that could not be read."""
    if report.unknown_kinds:
        yield from format_row("NOTE", f"records of unknown kinds: {format_name_list(report.unknown_kinds)}")
    if report.is_truncated:
        yield from format_row("NOTE", "the journal's last line is incomplete and was ignored")
    if report.exit_code is None:
        yield from format_row("CUT OFF", f"{UNFINISHED_NOTE} (stage {report.stage})")


def _render_fixes(headline: Headline, phases: Sequence[PhaseResult], next_command: str, count: int) -> list[str]:
    lines: list[str] = []
    for number, fix in enumerate(headline.fixes[:count], 1):
        lines.extend(render_fix(number, replace(fix, command="") if fix.command == next_command else fix))
    advisable = list_advisable_phases(phases)
    if headline.outcome is not Outcome.COMPLETED:
        # As in the headline, a phase that was cut short without a verdict gives no advice.
        advisable = [phase for phase in advisable if phase.verdict is not Verdict.UNKNOWN]
    if hidden := len(rank_fixes(advisable, headline.fixes)) - count:
        lines += format_row("" if count else "FIX", f"{hidden} more to fix not shown; {_SEE_DETAILS}")
    return lines


def _list_scope_rows(report: RunReport, phases: Sequence[PhaseResult]) -> Iterator[list[str]]:
    # The answer or the SOAK row of a single phase already says it.
    light_names = [phase.phase for phase in phases if has_light_load(phase)]
    if light_names and len(phases) > 1:
        yield format_row("SCOPE", f"light load in {format_name_list(light_names)}")
    if report.plan is not None and report.plan.workers_only:
        yield format_row("ETCD", describe_unwatched_etcd(report.plan.omitted_gates))
    if exclusions := describe_exclusions(report):
        yield format_row("EXCLUDED", exclusions)
    if report.plan is not None and report.plan.probe_note:
        yield format_row("PROBE", report.plan.probe_note)


def _render_overrides(texts: Sequence[str], count: int) -> Iterator[str]:
    for text in texts[:count]:
        yield from format_row("ACCEPTED", text)
    if count < len(texts):
        yield from format_row("ACCEPTED", f"{len(texts) - count} more not shown")


def _render_unproven(report: RunReport, name_count: int) -> Iterator[str]:
    proven = [proof.host for proof in report.proofs if proof.proven]
    unproven = [proof.host for proof in report.proofs if not proof.proven]
    if unproven:
        states = Counter(proof.state for proof in report.proofs if not proof.proven)
        totals = ", ".join(f"{count} {state}" for state, count in states.items())
        names = format_name_list(unproven, name_count) if name_count < len(unproven) else _name_hosts(unproven, proven)
        problem = "no proof" if report.verified_unix_s is None else "when the run ended, no proof"
        yield from format_row("UNPROVEN", f"{problem} ({totals}) on {names}")
        answered = [proof for proof in report.proofs if not proof.proven and proof.at_s is not None]
        reasons = [f"{proof.host}: {proof.detail}" for proof in answered if proof.detail]
        yield from render_rows("", reasons[:1])


def _render_recovery(report: RunReport) -> list[str]:
    if report.recovery is None:
        return []
    levels = (format_name_list(report.recovery.levels, 2),)
    return truncate_lines(list(render_recovery_outcome(replace(report.recovery, levels=levels))))


def _name_hosts(hosts: Sequence[str], others: Sequence[str]) -> str:
    """Identify every one of `hosts`, by naming the other guarded hosts if that is much shorter."""
    if len(hosts) <= len(others) + _FEW_HOSTS:
        return ", ".join(hosts)
    return f"every guarded host except {', '.join(others)}" if others else "every guarded host"


def _render_commands(resume_command: str, next_command: str) -> list[list[str]]:
    resume_row = format_next_step(NextStep(resume_command), "RESUME") if resume_command else []
    return [format_next_step(NextStep(next_command)), resume_row]
