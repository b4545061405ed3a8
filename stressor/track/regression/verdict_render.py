"""Word judgements and regressions, for `compare`, `changepoints` and `nightly` alike."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from stressor.base.common.text import (
    RULE,
    escape_unprintable,
    format_compact,
    format_count,
    format_item,
    format_name_list,
    format_row,
    format_timestamp,
)
from stressor.base.common.units import format_amount
from stressor.base.stats.changepoint import ChangeStatus
from stressor.base.stats.prediction import MIN_DEGREES_OF_FREEDOM
from stressor.measure.profiling.pprof import shorten_function_name
from stressor.measure.profiling.shares import format_growth
from stressor.measure.workloads.base.metric import Evidence
from stressor.track.history.model import StoredRun
from stressor.track.history.search_answers import is_lower_bound, is_search_answer
from stressor.track.regression import render
from stressor.track.regression.judge import Judgement, Outcome, PhaseJudgement
from stressor.track.regression.series import MetricKey, PhaseRun
from stressor.track.regression.tracking import Regression
from stressor.track.regression.verdict import HistoryVerdict

Row = tuple[str, str]
"""A label and its text."""

_LABELS = {
    ChangeStatus.CONFIRMED: "WORSE",
    ChangeStatus.UNDECIDED: "UNDECIDED",
    ChangeStatus.SUSPECT: "SUSPECT",
    ChangeStatus.RESOLVED: "RESOLVED",
}
SAME_WORK = (
    "times are worse, but the counted work is the same: the cause is the machine, or something that the load waits for"
)


def format_value(run: PhaseRun, key: MetricKey, value: float | None) -> str:
    if value is not None and is_search_answer(key.source) and run.setup.search:
        return format_amount(value, run.setup.search.unit)
    return format_compact(value)


def format_change(run: PhaseRun, judgement: Judgement) -> str:
    """Return the baseline's level, the value, and the change."""
    if judgement.bounds is None or judgement.value is None:
        return ""
    key, level, value = judgement.key, judgement.bounds.reference, judgement.value
    is_at_least = is_search_answer(key.source) and key in run.measurements and is_lower_bound(run.measurements[key])
    text = f"{format_value(run, key, level)} -> {'at least ' if is_at_least else ''}{format_value(run, key, value)}"
    return (
        f"{text} ({round(100 * (value / level - 1)):+}%)"
        if level > 0 and abs(value / level) < render.MAX_SHOWN_RATIO
        else text
    )


def format_bound(judgement: Judgement) -> str:
    if judgement.within is None:
        return f"{format_compact(judgement.metric.type.precision)} of zero"
    return f"{100 * judgement.within:.0f} %"


def describe_worse(run: PhaseRun, name: str, judgement: Judgement) -> Iterator[str]:
    """Yield a line for the value, and one for each function that grew."""
    if judgement.bounds is not None:
        bound = f"{format_bound(judgement)} {judgement.reason if judgement.outcome is Outcome.WORSE else ''}".strip()
        yield f"{name} {format_change(run, judgement)}; its bound is {bound}"
    total = f"the CPU time of {judgement.key.name}" if judgement.is_profile else f"the {judgement.metric.title}"
    for grown in judgement.functions:
        caller = f", called by {shorten_function_name(grown.caller)}" if grown.caller else ""
        yield f"function in {run.phase.phase}: {format_growth(grown)} of {total}{caller}"


def describe_metrics(regression: Regression) -> Iterator[str]:
    """Counts come first: they are the surest evidence, and a chat message is cut at its end."""
    for name, judgement in sorted(
        regression.metrics.items(), key=lambda item: item[1].metric.type.evidence is not Evidence.COUNT
    ):
        yield from describe_worse(regression.first, name, judgement)


def has_same_work(phases: Sequence[PhaseJudgement], kind: str, worse: Iterable[Judgement]) -> bool:
    """Return whether only times of a phase of this kind are worse, while its counts are shown not to be."""
    judgements = [item for phase in phases if phase.run.phase.kind == kind for item in phase.judgements]
    work = [item for item in judgements if item.metric.type.evidence in (Evidence.COUNT, Evidence.SHARE)]
    is_counted = any(item.metric.type.evidence is Evidence.COUNT and item.outcome is Outcome.NOT_WORSE for item in work)
    has_more_work = any(item.outcome in (Outcome.WORSE, Outcome.UNKNOWN) for item in work)
    return is_counted and not has_more_work and {item.metric.type.evidence for item in worse} == {Evidence.TIME}


def describe_gaps(phases: Sequence[PhaseJudgement]) -> Iterator[str]:
    """Yield what cannot be told."""
    for phase in phases:
        name, lacking = phase.run.phase.phase, {}
        if phase.run.phase.invalid_reason:
            yield f"{name}: {phase.run.phase.invalid_reason}"
        if phase.series_break:
            yield f"{name}: starts a new series, and was compared across the break: {phase.series_break}"
        for judgement in phase.select(Outcome.UNKNOWN):
            if judgement.bounds is None:
                lacking[phase.format_name(judgement)] = judgement.reason
            else:
                change = f"{format_change(phase.run, judgement)}, and its bound is {format_bound(judgement)}"
                yield f"{phase.format_name(judgement)} {change}, but {judgement.reason}"
        for reason, subjects in render.group_metrics_by_reason(lacking).items():
            yield f"{', '.join(subjects)}: {reason}"


def describe_same_work(phases: Sequence[PhaseJudgement]) -> Iterator[str]:
    for phase in phases:
        beyond = [item for item in phase.judgements if item.outcome in (Outcome.WORSE, Outcome.UNKNOWN) and item.bounds]
        if beyond and has_same_work(phases, phase.run.phase.kind, beyond):
            yield f"{phase.run.phase.phase}: {SAME_WORK}"


def list_scope_rows(phases: Sequence[PhaseJudgement]) -> Iterator[Row]:
    """Yield what cannot be told, what was shown not to be worse, and what was not judged (I12)."""
    yield from (("CAUSE", text) for text in describe_same_work(phases))
    yield from (("UNKNOWN", text) for text in describe_gaps(phases))
    assumed_runs = []
    for phase in phases:
        passed = phase.select(Outcome.NOT_WORSE)
        if bounds := list(dict.fromkeys(_describe_pass(phase.run, judgement) for judgement in passed)):
            yield "NOT WORSE", f"{phase.run.phase.phase}: {'; '.join(bounds)}"
        assumed_runs += [
            item.baseline_runs for item in phase.judgements if item.bounds and item.bounds.prediction.is_assumed
        ]
    if assumed_runs:
        progress = f"{min(assumed_runs)} of the {MIN_DEGREES_OF_FREEDOM + 1} runs that show this cluster's own"
        yield "ASSUMED", f"the variation of {len(assumed_runs)} of the values: their baseline has {progress}"
    for phase in phases:
        first_values = [item for item in phase.select(Outcome.SKIPPED) if item.value is not None and not item.bounds]
        if values := [f"{item.key.name} {format_value(phase.run, item.key, item.value)}" for item in first_values]:
            yield "BASELINE", f"{phase.run.phase.phase}: {'; '.join(values)}"
        titles_by_reason: dict[str, list[str]] = {}
        for judgement in phase.select(Outcome.SKIPPED):
            titles_by_reason.setdefault(judgement.reason, []).append(judgement.metric.title)
        for reason, titles in titles_by_reason.items():
            yield "SKIPPED", f"{phase.run.phase.phase}: {format_name_list(dict.fromkeys(titles))}: {reason}"
    evidence = {judgement.metric.type.evidence for phase in phases for judgement in phase.judgements}
    if Evidence.SHARE in evidence and Evidence.COUNT not in evidence:
        yield "SKIPPED", "counts of work: the runs have none, as with an earlier release or without `count_work`"


def _describe_pass(run: PhaseRun, judgement: Judgement) -> str:
    title = judgement.metric.title
    if is_search_answer(judgement.key.source) or (judgement.is_better and judgement.bounds):
        title += f" {format_change(run, judgement)}"
    return f"{title}, within {format_bound(judgement)}"


def format_run(run: StoredRun) -> str:
    return f"{run.run}, {format_timestamp(run.started_unix_s)}"


def describe_status(verdict: HistoryVerdict, regression: Regression) -> Iterator[str]:
    """Yield what became of a regression, apart from its confirmation."""
    if regression.resolved_by is not None:
        yield f"resolved by run {format_run(verdict.runs[regression.resolved_by])}"
    if regression.status is ChangeStatus.UNDECIDED:
        yield f"undecided, because {regression.reason}: measure it as before, or acknowledge the change"
    if regression.ack is not None:
        state = "acknowledged" if verdict.is_acknowledged(regression) else "was acknowledged"
        yield f"{state} until {render.format_ack_terms(regression.ack)}"


def describe_lasting_changes(verdict: HistoryVerdict) -> Iterator[str]:
    for name, changes in verdict.changes.items():
        for change in changes:
            size = f"{render.format_change_levels(change)} ({render.format_change_delta(change)})"
            diff = verdict.causes.get(change.first_after)
            causes = list(render.describe_causes(diff)) if diff and diff.version_changes else []
            yield "; ".join((f"{name} {size} since run {format_run(verdict.runs[change.first_after])}", *causes[:1]))


def list_rows(verdict: HistoryVerdict) -> Iterator[Row]:
    """Yield all that stands between the regressions and the verdict."""
    yield from (("CHANGED", text) for text in describe_lasting_changes(verdict))
    yield from list_scope_rows(verdict.phases)
    for phase in verdict.phases:
        since = [phase.missing_since[item.key] for item in phase.judgements if item.is_missing]
        # One night may lose a value by accident. What stays missing may have been given up.
        if since and min(since) < phase.run.position:
            text = f"{phase.run.phase.phase}, in part or whole, since run {verdict.runs[max(since)].run}"
            yield "MISSING", f"{text}: measure it again, or acknowledge the phase with that run"
    phases = [phase.run.phase.phase for phase in verdict.phases]
    for entry in verdict.unmatched_acks:
        yield "UNMATCHED", render.describe_unmatched_ack(entry, (*phases, *verdict.series))


def render_body(verdict: HistoryVerdict) -> Iterator[str]:
    """Render everything above the verdict."""
    last = verdict.runs[-1]
    scope = f"suite {last.suite} on {last.cluster}, {format_count(len(verdict.runs), 'run')}"
    yield from format_row("HISTORY", f"{scope} up to {format_timestamp(last.started_unix_s)}")
    yield ""
    for regression in verdict.regressions:
        label = "ACKED" if verdict.is_acknowledged(regression) else _LABELS[regression.status]
        yield from format_row(label, f"{regression.phase} since run {format_run(regression.first.run)}")
        for text in (*describe_metrics(regression), *describe_status(verdict, regression)):
            yield from format_item(text, 4)
        for name, position in (("last before", regression.last_before), ("first after", regression.first_after)):
            yield from format_item(f"{name}: {verdict.runs[position].run}", 4)
            if url := verdict.runs[position].job.build_url:
                # Do not wrap a link: it could not be opened.
                yield f"      {escape_unprintable(url)}"
        for text in render.describe_causes(verdict.causes.get(regression.first_after)):
            yield from format_item(text, 4)
        yield ""
    for label, text in list_rows(verdict):
        yield from format_row(label, text)


def render_reasons(verdict: HistoryVerdict, rerun_notes: Mapping[str, str] = frozendict()) -> Iterator[str]:
    """Yield the lines below the verdict. `rerun_notes` has each suspected metric's rerun result."""
    for regression in verdict.list_regressions(ChangeStatus.CONFIRMED, ChangeStatus.UNDECIDED, ChangeStatus.SUSPECT):
        when = format_timestamp(regression.first.run.started_unix_s)
        for name, judgement in regression.metrics.items():
            subject = f"{name} {format_change(regression.first, judgement)}".strip()
            if regression.status is ChangeStatus.SUSPECT:
                yield from format_item(f"{subject} in {when} only: {rerun_notes.get(name, 'run it again to confirm')}")
            else:
                yield from format_item(f"{subject} since {when}")
    if verdict.is_learning:
        yield from format_item("no earlier run to compare with: this one is the baseline")


def render_text(verdict: HistoryVerdict) -> str:
    headline = f"{verdict.verdict.upper()}  exit code {int(render.EXIT_CODES[verdict.verdict])}"
    return "\n".join((*render_body(verdict), RULE, *format_row("VERDICT", headline), *render_reasons(verdict))) + "\n"
