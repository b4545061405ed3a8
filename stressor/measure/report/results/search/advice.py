"""What to do after a capacity search without an answer or at its ceiling, and the command that does it."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.run_options import RunOptions
from stressor.base.common.search_results import ApiLimit, SearchLimit, SearchSummary, TrialPurpose
from stressor.base.common.units import format_amount, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Plan, Ramp, RampStopReason
from stressor.engine.journal.reader import Journal
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.report.model import RunReport
from stressor.measure.report.replay.probe_windows import read_probe_windows
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.next_step import (
    build_repeat_command,
    is_refused_before_trials,
)
from stressor.measure.report.results.search.api_advice import (
    MIN_GAIN_FACTOR,
    advise_higher_rate,
    describe_etcd_space,
    find_planned_step,
    read_etcd_space,
)
from stressor.measure.report.results.search.text import describe_search_end
from stressor.measure.workloads.base.scaling import LoadScale
from stressor.measure.workloads.base.workload import Workload

GO_HIGHER_CODES = (Code.CAPACITY_AT_CEILING, Code.CAPACITY_AT_GENERATOR_LIMIT)
_CEILING_FACTOR = 2.0
_MAX_FILL_PERCENT = 90
"""Of spare memory or free pod slots. Unlike CPU, the load does not give these up when another pod needs them."""
_RETRY = "measure again while nothing else loads the cluster"
_ADVICE_BY_STOP_REASON = {
    RampStopReason.STEP_LIMIT: _RETRY,
    RampStopReason.UNCONFIRMED: _RETRY,
    RampStopReason.SATURATED: _RETRY,
    RampStopReason.ETCD_SPACE: "run `stressor etcd compact` and `stressor etcd defrag` before you measure again",
    RampStopReason.NOT_RECOVERED: "wait until `stressor diagnose` finds the cluster healthy, then measure again",
}
_OTHER_ADVICE = "find the cause in the trials of `stressor report --verbose`, remove it, and measure again"


def advise_on_search(
    phase: PhaseResult,
    findings: Sequence[Finding],
    report: RunReport,
    journal: Journal,
    plan: Plan,
    options: RunOptions | None,
) -> list[Finding]:
    """Advise on a search that a gate stopped, was inconclusive or reached its ceiling. It has `findings` already."""
    search = phase.search
    if search is None:
        return []
    ramp, workload = plan.ramps.get(phase.phase), WORKLOADS_BY_KIND.get(phase.kind)
    advice: list[Finding] = []
    if report.stop is not None:
        breach = report.breach
        is_caused_by_load = breach is not None and not breach.stale and bool(report.steps)
        if is_caused_by_load and phase.was_stopped and ramp and workload:
            advice += _advise_lower_ceiling(phase.phase, search, ramp, workload, options)
        return advice
    # More load is not suggested for a cluster that has just failed.
    if report.verdict is not Verdict.FAIL and ramp and workload:
        if workload.has_generator_pods:
            advice += _advise_on_api_rate(phase, ramp, journal, plan, options)
        elif phase.verdict is Verdict.PASS and search.ended_by is SearchLimit.CEILING:
            advice += _advise_higher_ceiling(phase.phase, ramp, workload, plan, options)
    # After other advice, the same search would end in the same way.
    is_advised = any(finding.settings or finding.code == Code.CAPACITY_NO_ANSWER for finding in (*findings, *advice))
    if phase.verdict is Verdict.UNKNOWN and not is_advised and not is_refused_before_trials(report):
        advice.append(_advise_retry(search, journal, build_repeat_command(report, options)))
    return advice


def _advise_on_failed_probe(journal: Journal) -> str:
    """Return the problem of a latency probe that never measured, which no trial shows. Otherwise it is empty."""
    if read_probe_windows(journal):
        return ""
    for _, note in reversed(replay_journal(journal).texts):
        if note.topic == "probe":
            return f"first solve the latency probe's problem: {note.text}"
    return ""


def _advise_on_api_rate(
    phase: PhaseResult, ramp: Ramp, journal: Journal, plan: Plan, options: RunOptions | None
) -> Iterator[Finding]:
    search = phase.search
    if phase.capacity is None or search is None:
        return
    limit, held_per_s = search.api_limit, phase.capacity.carried
    step = find_planned_step(plan, phase.phase)
    if step is None or limit is None or limit is ApiLimit.SERVER:
        return
    if phase.verdict is not Verdict.PASS or not held_per_s:
        if search.ended_by is None and (space := read_etcd_space(ramp, step, journal)):
            remedy = describe_etcd_space(space, step, ramp.levels[-1].value)
            yield Finding(Verdict.UNKNOWN, "etcd's quota ended the search", remedy, Code.CAPACITY_NO_ANSWER)
        return
    advice = advise_higher_rate(limit, held_per_s, ramp, step, journal)
    text = f"the search ended: {describe_search_end(phase.capacity, search)}"
    if advice.settings:
        code = Code.CAPACITY_AT_GENERATOR_LIMIT if limit is ApiLimit.GENERATOR else Code.CAPACITY_AT_CEILING
        yield _build_higher_finding(phase.phase, text, code, advice.settings, options)
    if advice.obstacle:
        yield Finding(Verdict.PASS, text, advice.obstacle, Code.CAPACITY_HIGHER_RATE_BLOCKED)


def _build_higher_finding(
    phase: str, text: str, code: str, settings: tuple[str, ...], options: RunOptions | None
) -> Finding:
    change = PhaseChange(phase, settings) if options else None
    command = replace(options, phases=phase).format_rerun_command(change) if options and change else ""
    clauses = []
    for setting in settings:
        key, _, value = setting.partition("=")
        clauses.append(f"`{key}` to {value}")
    return Finding(Verdict.PASS, text, f"to search higher, set {', '.join(clauses)}", code, settings, command, change)


def _advise_higher_ceiling(
    phase: str, ramp: Ramp, workload: Workload, plan: Plan, options: RunOptions | None
) -> Iterator[Finding]:
    if workload.search is None or workload.scale is None:
        return
    is_storage_separate = plan.storage_apart and not plan.storage_overrides
    if workload.touches_storage and not is_storage_separate:
        return  # etcd may be on that disk, so only the operator chooses its ceiling.
    if ceiling := _choose_higher_ceiling(ramp, workload.search.scale or workload.scale):
        text = f"the objective held at the ceiling of {format_amount(ramp.levels[-1].value, ramp.unit)}"
        yield _build_higher_finding(phase, text, Code.CAPACITY_AT_CEILING, (f"ramp.to={ceiling}",), options)


def _choose_higher_ceiling(ramp: Ramp, scale: LoadScale) -> str:
    """Return a value for `ramp.to`, or "" if the node or the generator allows no higher one."""
    current = ramp.levels[-1].value
    higher = min(_CEILING_FACTOR * current, scale.maximum)
    if scale.get_usable is not None:
        if not ramp.available:
            return ""
        max_percent = 100 if ramp.unit == "cores" else _MAX_FILL_PERCENT
        percent = math.floor(min(max_percent, 100 * higher / ramp.available))
        return f"{percent}%" if percent / 100 * ramp.available >= MIN_GAIN_FACTOR * current else ""
    return _format_setting(higher, ramp.unit) if higher >= MIN_GAIN_FACTOR * current else ""


def _advise_retry(search: SearchSummary, journal: Journal, command: str) -> Finding:
    reason = RampStopReason.NOT_RECOVERED if _has_bad_idle_check_after(search) else search.stop_reason
    if reason in _ADVICE_BY_STOP_REASON:
        advice = _ADVICE_BY_STOP_REASON[reason]
    else:
        advice = _advise_on_failed_probe(journal) or _OTHER_ADVICE
    return Finding(Verdict.UNKNOWN, "the search gave no answer", advice, Code.CAPACITY_NO_ANSWER, command=command)


def _has_bad_idle_check_after(search: SearchSummary) -> bool:
    checks = [trial for trial in search.trials if trial.purpose is TrialPurpose.IDLE_AFTER]
    return bool(checks) and not checks[-1].is_good


def _advise_lower_ceiling(
    phase: str, search: SearchSummary, ramp: Ramp, workload: Workload, options: RunOptions | None
) -> Iterator[Finding]:
    """Advise the highest good level below the one that was stopped, or else half of that one."""
    if search.last_load is None or ramp.rules is None or not workload.scale:
        return
    if search.ended_by is not None:
        return  # The gate fired after the search, while the cluster was idle.
    scale, stopped_at = workload.scale, search.last_load

    def halve_load(amount: float) -> float:
        return scale.measure_params(scale.build_params(max(scale.minimum, amount / 2)))

    served = [trial for trial in search.trials if trial.is_good and not trial.is_saturated]
    good = [trial.value for trial in served if 0 < trial.value <= (search.unconfirmed or 0.0)]
    ceiling = max((amount for amount in good if amount < stopped_at), default=halve_load(stopped_at))
    if ceiling >= stopped_at:
        return
    settings = [f"ramp.to={_format_setting(ceiling, ramp.unit)}"]
    first_level = min(ramp.rules.first_level, len(ramp.levels) - 1)
    has_start = workload.search is not None and workload.search.start is not None
    if has_start and first_level > 0 and ceiling < ramp.levels[first_level].value:
        # The phase may set its own start, which must not be above the ceiling.
        settings.append(f"ramp.from={_format_setting(halve_load(ceiling), ramp.unit)}")
    change = PhaseChange(phase, tuple(settings)) if options else None
    command = options.format_rerun_command(change) if options and change else ""
    advice = f"when the cluster is healthy again, search up to {format_amount(ceiling, ramp.unit)} in a new run"
    text = f"a gate stopped the search at {format_amount(stopped_at, ramp.unit)}"
    yield Finding(Verdict.FAIL, text, advice, Code.CAPACITY_LOWER_CEILING, tuple(settings), command, change)


def _format_setting(amount: float, unit: str) -> str:
    return f"{max(1, int(amount) >> 20)}MiB" if unit == "bytes" else format_number(amount)
