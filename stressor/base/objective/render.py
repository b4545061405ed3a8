"""Describe the objective and its misses, in the same words for every output."""

from collections.abc import Iterable, Sequence
from operator import attrgetter

from stressor.base.common.request_results import MissPeriod, RequestSummary, RequestType
from stressor.base.common.results import PhaseResult
from stressor.base.common.text import format_name_list, format_timestamp
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.objective.misses import OUTAGE_S

SAME_TIME_S = 3.0
"""Periods on different servers that start and end this close to each other are described together."""
MAX_SENTENCES_PER_PHASE = 2


def format_time(unix_s: float) -> str:
    """Return the time of day, such as `14:31:10 UTC`."""
    _, separator, time_of_day = format_timestamp(unix_s).partition("T")
    return f"{time_of_day.removesuffix('Z')} UTC" if separator else "an unknown time"


def format_length(time_s: float) -> str:
    if time_s < 600:
        return f"{time_s:.0f} s"
    return f"{time_s / 60:.0f} min" if time_s < 7200 else f"{time_s / 3600:.1f} h"


def format_objective(objective: Objective, judged: RequestType) -> str:
    return f"{objective.share * 100:g}% of {judged} succeed within {format_duration(objective.within_s)}"


def describe_objective(summary: RequestSummary) -> str:
    text = format_objective(summary.objective, summary.judged)
    return text if summary.judged is RequestType.WRITES else f"{text} (writes were not tested)"


def describe_windows(summary: RequestSummary) -> str:
    """Say how many windows met the objective; "" if the phase has none."""
    verdicts = [window.verdict for window in summary.windows]
    if not verdicts:
        return ""
    noun = "window" if len(verdicts) == 1 else "windows"
    text = f"{verdicts.count(Verdict.PASS)} of {len(verdicts)} {noun} met the objective"
    if unknown := verdicts.count(Verdict.UNKNOWN):
        return f"{text}, {unknown} could not be judged"
    return text


def describe_misses(periods: Iterable[MissPeriod], objective: Objective, limit: int = 3) -> list[str]:
    """Return at most `limit` sentences, in time order. If more are needed, the last totals the lesser periods."""
    groups = _group_simultaneous(periods)
    if len(groups) <= limit:
        return [_describe_group(group, objective) for group in groups]
    groups.sort(key=lambda group: sum(period.missed for period in group), reverse=True)
    shown_count = max(1, limit - 1)
    shown = sorted(groups[:shown_count], key=lambda group: group[0].from_unix_s)
    sentences = [_describe_group(group, objective) for group in shown]
    sentences.append(_describe_remainder(groups[shown_count:], objective))
    return sentences if limit > 1 else ["; ".join(sentences)]


def _group_simultaneous(periods: Iterable[MissPeriod]) -> list[list[MissPeriod]]:
    groups: list[list[MissPeriod]] = []
    recent: list[list[MissPeriod]] = []
    for period in sorted(periods, key=attrgetter("from_unix_s")):
        recent = [group for group in recent if period.from_unix_s - group[0].from_unix_s <= SAME_TIME_S]
        for group in recent:
            ends_together = abs(period.to_unix_s - group[0].to_unix_s) <= SAME_TIME_S
            if ends_together and period.request_type is group[0].request_type:
                group.append(period)
                break
        else:
            groups.append([period])
            recent.append(groups[-1])
    return groups


def _describe_group(periods: Sequence[MissPeriod], objective: Objective) -> str:
    first = periods[0]
    length_s = max(period.to_unix_s for period in periods) - first.from_unix_s
    missed, sent = sum(period.missed for period in periods), sum(period.sent for period in periods)
    text = (
        f"{format_time(first.from_unix_s)} for {format_length(length_s)} on {list_servers(periods)}: "
        f"{missed:,} of {sent:,} {first.request_type} {_describe_outcome(periods, objective)}"
    )
    worst = max(periods, key=attrgetter("outage_s"))
    if worst.outage_s >= OUTAGE_S and worst.length_s - worst.outage_s > SAME_TIME_S:
        text += f", with an outage of {format_length(worst.outage_s)} from {format_time(worst.outage_from_unix_s)}"
    first_error = next((period.first_error for period in periods if period.first_error), "")
    return f"{text}; first error: {first_error}" if first_error else text


def _describe_remainder(groups: Sequence[Sequence[MissPeriod]], objective: Objective) -> str:
    periods = [period for group in groups for period in group]
    missed = sum(period.missed for period in periods)
    noun = "request" if missed == 1 else "requests"
    when = "1 other time" if len(groups) == 1 else f"{len(groups):,} other times"
    return f"at {when} on {list_servers(periods)}: {missed:,} {noun} {_describe_outcome(periods, objective)}"


def _describe_outcome(periods: Sequence[MissPeriod], objective: Objective) -> str:
    too_slow = f"missed the limit of {format_duration(objective.within_s)}"
    if not any(period.failed for period in periods):
        return too_slow
    return f"failed or {too_slow}" if any(period.slow for period in periods) else "failed"


def list_servers(periods: Iterable[MissPeriod]) -> str:
    return format_name_list(sorted({period.server for period in periods}))


def describe_phase_misses(phases: Iterable[PhaseResult]) -> list[str]:
    """Failed phases come first, because a chat message is cut at its end."""
    lines = []
    for phase in sorted(phases, key=lambda phase: phase.verdict is not Verdict.FAIL):
        summary = phase.requests
        if summary is None or not summary.periods:
            continue
        for sentence in describe_misses(summary.periods, summary.objective, MAX_SENTENCES_PER_PHASE):
            lines.append(f"{phase.phase}: {sentence}")
        if summary.windows:
            lines.append(f"{phase.phase}: {describe_windows(summary)}")
    return lines
