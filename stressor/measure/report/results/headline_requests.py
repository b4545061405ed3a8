"""The headline's sentences on what clients experienced: the objective, missed requests, and the course of a soak."""

from collections import Counter
from collections.abc import Sequence

from stressor.base.common.codes import Code, Trait
from stressor.base.common.request_results import RequestSummary, RequestType
from stressor.base.common.results import PhaseResult
from stressor.base.common.soak_results import EventKind, TimelineEvent
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import describe_misses, describe_objective, describe_windows, format_time
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.report.results.soak.loads import describe_soak_load, describe_soak_parts

MAX_MISS_SENTENCES = 4
_MIN_SENTENCES_PER_PHASE = 2
"""The worst period, and the total of the others."""
_MAX_PART_SENTENCES = 4
_MAX_OBJECTIVES = 2


def has_light_load(phase: PhaseResult) -> bool:
    return phase.has_finding(Code.SOAK_LIGHT_LOAD)


def _is_judged_by_objective(phase: PhaseResult) -> bool:
    """In other phases, the objective only says which requests count as slow."""
    return phase.is_objective_judged or phase.search is not None or phase.kind in SOAK_KINDS


def describe_objectives(phases: Sequence[PhaseResult]) -> str:
    """Say what the requests were judged by, in the phases whose verdict depends on it (I12)."""
    return describe_request_limits([phase for phase in phases if _is_judged_by_objective(phase)])


def describe_request_limits(phases: Sequence[PhaseResult]) -> str:
    """Say which requests count as good. Phases are named only if they differ in that."""
    names_by_objective: dict[str, list[str]] = {}
    read_only_names = []
    for phase in phases:
        if phase.requests is None:
            continue
        names_by_objective.setdefault(describe_objective(phase.requests), []).append(phase.phase)
        if phase.requests.judged is RequestType.READS:
            read_only_names.append(phase.phase)
    if len(names_by_objective) <= 1:
        return next(iter(names_by_objective), "")
    if len(names_by_objective) > _MAX_OBJECTIVES:
        text = f"the phases have {len(names_by_objective)} different objectives"
        return f"{text}; only reads were judged in {format_name_list(read_only_names)}" if read_only_names else text
    usual, other = sorted(names_by_objective, key=lambda objective: -len(names_by_objective[objective]))
    return f"{usual}; but {other} in {format_name_list(names_by_objective[other])}"


def describe_phase_misses(phases: Sequence[PhaseResult], limit: int = MAX_MISS_SENTENCES) -> tuple[str, ...]:
    """Describe the phases with the most misses in up to `limit` sentences. One more counts those of the others.

    Failed phases come first, because a ramp that passed may have caused many misses on purpose.
    """
    affected = {phase.phase: phase.requests for phase in phases if phase.requests and phase.requests.periods}
    failed_names = {phase.phase for phase in phases if phase.verdict is Verdict.FAIL}
    names = sorted(affected, key=lambda name: (name not in failed_names, -_count_missed(affected[name])))
    described = names[: limit // _MIN_SENTENCES_PER_PHASE]
    sentences = []
    for name in described:
        prefix = f"{name}: " if len(phases) > 1 else ""
        for sentence in describe_misses(affected[name].periods, affected[name].objective, limit // len(described)):
            sentences.append(prefix + sentence)
    counts = [f"{name} ({_count_missed(affected[name]):,})" for name in names[len(described) :]]
    if counts:
        subject = "requests also" if described else "requests"
        sentences.append(f"{subject} failed or were slow in {format_name_list(counts)}")
    return tuple(sentences)


def _count_missed(summary: RequestSummary) -> int:
    return sum(period.missed for period in summary.periods)


def describe_soaks(phases: Sequence[PhaseResult], *, with_load: bool = True) -> tuple[str, ...]:
    """Describe each soak, also one that was stopped: its measured time still counts."""
    soaks = [phase for phase in phases if phase.kind in SOAK_KINDS]
    sentences: list[str] = []
    for phase in soaks:
        prefix = f"{phase.phase}: " if len(soaks) > 1 else ""
        sentences.extend(prefix + sentence for sentence in _describe_soak(phase, with_load))
    return tuple(sentences)


def _describe_soak(phase: PhaseResult, with_load: bool) -> list[str]:
    clauses = []
    if phase.requests is not None and phase.requests.windows:
        clauses.append(describe_windows(phase.requests))
        has_bad_window = any(window.verdict is Verdict.FAIL for window in phase.requests.windows)
        if has_bad_window and phase.verdict is not Verdict.FAIL:
            clauses.append("the run keeps its recorded verdict, which did not count failed requests")
    if with_load and has_light_load(phase):
        clauses.append("light load")
    sentences = ["; ".join(clauses)] if clauses else []
    if phase.soak is not None:
        sentences = [*describe_soak_load(phase.soak), *sentences, *describe_soak_parts(phase.soak, _MAX_PART_SENTENCES)]
    for finding in phase.findings:
        if finding.has_trait(Trait.HEADLINE):
            sentences.append(finding.text)
    # There is nothing to fix in these, but a pass must say what it could not compare (I12).
    undecided = [finding.text for finding in phase.findings if finding.code == Code.LATENCY_DRIFT_UNDECIDED]
    if undecided and phase.verdict is Verdict.PASS:
        more = f" (and {len(undecided) - 1} more)" if len(undecided) > 1 else ""
        sentences.append(f"latency drift not checked: {undecided[0]}{more}")
    if events := [event for event in phase.events if event.kind is not EventKind.SILENCE]:
        sentences.append(_summarize_events(events))
    return sentences


def _summarize_events(events: Sequence[TimelineEvent]) -> str:
    """Describe the first event that counts in the verdict, or else the first one. Count the others."""
    first, *others = sorted(events, key=lambda event: (event.is_context, event.at_unix_s))
    if not others:
        return describe_event(first)
    counts = Counter(event.kind.replace("_", " ") for event in others)
    totals = ", ".join(f"{kind} ({count})" for kind, count in counts.items())
    return f"{describe_event(first)}; other events: {totals}"


def describe_event(event: TimelineEvent) -> str:
    host = f" on {event.host}" if event.host else ""
    context = " (not in the verdict)" if event.is_context else ""
    return f"{format_time(event.at_unix_s)}{host}: {event.text}{context}"
