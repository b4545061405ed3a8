"""The default text report, which fits one screen: verdict, answers, what went wrong and when, safety, next step.

Lists are shortened until the report fits, and say how much they leave out. Overrides and unproven hosts are the last
to be shortened (I12). If that is not enough, the longest rows lose their last lines. No row is dropped.
Only the causes of a capacity run's limits are never shortened, and may add lines.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from stressor.common.results import PhaseResult
from stressor.common.text import (
    escape_to_ascii,
    format_name_list,
    format_row,
    format_timestamp,
    wrap_command,
    wrap_hanging,
)
from stressor.common.workers_only import describe_unwatched_etcd
from stressor.model import Verdict
from stressor.objective.render import format_time
from stressor.report.capacity import rank_fixes
from stressor.report.excluded_nodes import describe_exclusions
from stressor.report.headline import build_headline
from stressor.report.headline_requests import MAX_MISS_SENTENCES, describe_phase_misses, has_light_load
from stressor.report.headline_text import (
    format_capacity,
    render_cluster_limit,
    render_fix,
    render_limits,
    render_resource,
    render_rows,
    render_search_checks,
)
from stressor.report.model import CapacityLine, Headline, RunReport
from stressor.report.recovery import render_recovery_outcome
from stressor.report.scorecard import (
    SEVERITY_LABELS,
    get_resume_hint,
    list_all_phases,
    summarize_overrides,
    truncate_lines,
)
from stressor.report.search.headline import list_advisable_phases
from stressor.report.signal_text import describe_breach
from stressor.report.text import is_summary_needed, render_journal_notes, render_next_step, render_verdict

MAX_LINES = 40
_FEW_HOSTS = 10
_FEW_PHASES = 4


@dataclass(slots=True)
class _Section:
    """A list that can be shortened. `render` returns the lines of that many entries, and counts the others."""

    render: Callable[[int], Iterable[str]]
    shown: int


def render_screen_report(report: RunReport) -> str:
    headline, phases = build_headline(report), list_all_phases(report)
    warning_texts = _describe_warnings(report)
    misses = _Section(partial(_render_misses, phases), MAX_MISS_SENTENCES)
    answers = _Section(partial(_render_answers, headline, phases), len(headline.capacities))
    cluster_limit, limits = render_cluster_limit(headline), render_limits(headline.limits)
    cause_rows = (cluster_limit, limits)
    soak = _Section(partial(_render_first, "SOAK", headline.soak), len(headline.soak))
    warnings = _Section(partial(_render_first, "WARNING", warning_texts), min(3, len(warning_texts)))
    fixes = _Section(partial(_render_fixes, headline, phases), len(headline.fixes))
    override_texts = summarize_overrides(report)
    overrides = _Section(partial(_render_overrides, override_texts), len(override_texts))
    unproven = _Section(partial(_render_unproven, report), sum(not proof.proven for proof in report.proofs))
    resume = _Section(partial(_render_resume, report), 1)
    layout: list[_Section | list[str]] = [
        render_verdict(report),
        cluster_limit,
        _render_title(headline),
        _render_run(report),
        misses,
        render_rows("OBJECTIVE", [headline.objective], max_lines=MAX_LINES),
        answers,
        limits,
        render_search_checks(headline),
        soak,
        warnings,
        fixes,
        *_list_scope_rows(report, phases),
        overrides,
        render_rows("SAFETY", [headline.safety]) or _render_safety(report),
        unproven,
        _render_recovery(report),
        list(render_journal_notes(report)),
        # Only the summary says that a step had no result, or where an interrupted run left etcd's leader.
        render_rows("summary", [report.summary], max_lines=3) if is_summary_needed(headline, report.verdict) else [],
        resume,
        format_row("DETAILS", f"stressor report {report.run} --verbose") if report.run else [],
        render_next_step(report),
    ]
    # Each entry says how far a list may be shortened before the next one is.
    cuts = [(resume, 0)]
    if headline.is_capacity:
        cuts += [(warnings, 1), (fixes, 1), (misses, 2), (warnings, 0)]
    cuts += [(warnings, 1), (fixes, 1), (misses, 2), (soak, 2), (answers, 4), (warnings, 0), (soak, 1), (answers, 1)]
    cuts += [(fixes, 0), (answers, 0), (soak, 0), (misses, 0)]
    cuts += [(unproven, _FEW_HOSTS), (overrides, 1), (unproven, 1), (overrides, 0)]
    for section, minimum in cuts:
        other_lines = _render_layout([block for block in layout if block is not section and block not in cause_rows])
        room = MAX_LINES - len(other_lines)
        while section.shown > minimum and len(_render_layout([section])) > room:
            section.shown -= 1
    rows = [_render_layout([block]) for block in layout]
    _fit_rows([row for row in rows if row not in cause_rows])
    return "\n".join(_render_layout(rows)) + "\n"


def _fit_rows(rows: list[list[str]]) -> None:
    """Shorten the longest row until all fit. A command takes one line by then, so it stays whole."""
    while sum(map(len, rows)) > MAX_LINES:
        longest = max(rows, key=len)
        longest[:] = truncate_lines(longest, len(longest) - 1)


def _render_layout(layout: Sequence[_Section | list[str]]) -> list[str]:
    lines: list[str] = []
    for block in layout:
        lines.extend(block.render(block.shown) if isinstance(block, _Section) else block)
    return lines


def _render_title(headline: Headline) -> list[str]:
    sentences = [f"{headline.heading}."]
    for sentence in headline.sentences:
        sentences.extend(truncate_lines(wrap_hanging(sentence, 0), 2))
    return wrap_hanging(" ".join(sentences), 0)


def _render_run(report: RunReport) -> list[str]:
    names = f"{report.run or '?'}  cluster {report.cluster or '?'}  suite {report.suite or '?'}"
    details = [names, f"started {format_timestamp(report.started_unix_s)}"]
    if report.stop is not None:
        details.append(f"stopped {_format_run_time(report, report.stop.ordered_s)}")
    if report.continued is not None:
        details.append(f"resumes run {report.continued.run}")
    return render_rows("RUN", ["  ".join(details)], max_lines=2)


def _format_run_time(report: RunReport, at_s: float | None) -> str:
    if report.started_unix_s is None or at_s is None:
        return "at an unknown time"
    return f"at {format_time(report.started_unix_s + at_s)}"


def _render_misses(phases: Sequence[PhaseResult], count: int) -> list[str]:
    return render_rows("MISSED", describe_phase_misses(phases, count))


def _render_first(label: str, texts: Sequence[str], count: int) -> list[str]:
    rest = [f"{len(texts) - count} more not shown"] if count < len(texts) else []
    return render_rows(label, [*texts[:count], *rest], max_lines=3)


def _render_resources(headline: Headline, count: int) -> list[str]:
    """Every resource keeps a line. Those after the first `count` lose the rest, unless it has etcd's fsyncs."""
    lines: list[str] = []
    for index, resource in enumerate(headline.capacities):
        rendered = render_resource(resource)
        lines += rendered if index < count or resource.note else truncate_lines(rendered, 1)
    return lines


def _render_answers(headline: Headline, phases: Sequence[PhaseResult], count: int) -> list[str]:
    """Keep the order of the run. Passed phases are the first to be left out, and failed ones the last."""
    if headline.is_capacity:
        return _render_resources(headline, count)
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
    lines = render_rows("ANSWER", texts, max_lines=3)
    if headline.bottleneck and count and not headline.is_soak:
        lines += render_rows("LIMIT", [f"first bottleneck: {headline.bottleneck}"], max_lines=2)
    return lines


def _format_answer(line: CapacityLine, phases: Sequence[PhaseResult]) -> str:
    """In a long suite, a passed phase goes without its limit. A capacity keeps its detail, which is its scope."""
    has_capacity = any(phase.phase == line.phase and phase.capacity for phase in phases)
    if len(phases) > _FEW_PHASES and line.verdict is Verdict.PASS and not has_capacity:
        line = replace(line, detail="")
    return format_capacity(line)


def _describe_warnings(report: RunReport) -> list[str]:
    return [f"{_format_run_time(report, gate.at_s)}: {describe_breach(gate, None)}" for gate in report.warnings]


def _render_fixes(headline: Headline, phases: Sequence[PhaseResult], count: int) -> list[str]:
    lines: list[str] = []
    for number, fix in enumerate(headline.fixes[:count], 1):
        lines.extend(render_fix(number, fix))
    if hidden := len(rank_fixes(list_advisable_phases(phases), headline.fixes)) - count:
        lines += format_row("" if count else "FIX", f"{hidden} more to fix not shown")
    return lines


def _list_scope_rows(report: RunReport, phases: Sequence[PhaseResult]) -> Iterator[list[str]]:
    # The title or the answer of a single phase already says it.
    light_names = [phase.phase for phase in phases if has_light_load(phase)]
    if light_names and (len(phases) > 1 or report.stop is not None):
        yield format_row("SCOPE", f"light load in {format_name_list(light_names)}")
    if rebooted := [guard.host for guard in report.guards if guard.has_rebooted]:
        advice = "look for a crash with `journalctl -k -b -1`"
        yield format_row("REBOOT", f"{format_name_list(rebooted)} rebooted after the run began: {advice}")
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


def _render_safety(report: RunReport) -> list[str]:
    proven = [proof.host for proof in report.proofs if proof.proven]
    clauses = []
    if report.proofs:
        clauses.append(f"this run's load is proven dead on {len(proven)} of {len(report.proofs)} guarded hosts")
    if report.cleanup is not None and not report.cleanup.ok:
        clauses.append("cleanup NOT DONE")
    return render_rows("SAFETY", ["; ".join(clauses)])


def _render_unproven(report: RunReport, name_count: int) -> Iterator[str]:
    proven = [proof.host for proof in report.proofs if proof.proven]
    unproven = [proof.host for proof in report.proofs if not proof.proven]
    if unproven:
        states = Counter(proof.state for proof in report.proofs if not proof.proven)
        totals = ", ".join(f"{count} {state}" for state, count in states.items())
        names = format_name_list(unproven, name_count) if name_count < len(unproven) else _name_hosts(unproven, proven)
        yield from format_row("UNPROVEN", f"load may still be running ({totals}) on {names}")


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


def _render_resume(report: RunReport, count: int) -> list[str]:
    """With a `count` of 0, the command is not wrapped, and so takes one line however many options it has."""
    _, command = get_resume_hint(report)
    if not command or command == report.next_command:
        return []
    if not count:
        return [escape_to_ascii(f"{'RESUME':<9} {command}")]
    return [*format_row("RESUME", "to run what is left:"), *wrap_command(command, indent=10)]
