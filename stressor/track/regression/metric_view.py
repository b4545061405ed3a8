"""Arrange the verdict on a stored history by metric, as JSON and the trends page show result files too."""

from typing import Any

from stressor.base.common.text import render_json_document
from stressor.base.stats.changepoint import ChangePoint, ChangeStatus, MetricEvaluation, compute_ratio
from stressor.track.regression.detect import AcknowledgedRegression
from stressor.track.regression.judge import Judgement, Outcome, PhaseJudgement
from stressor.track.regression.model import HistoryRun, RunHistory
from stressor.track.regression.render import EXIT_CODES, EvaluatedHistory, RegressionContext, changepoints_to_dict
from stressor.track.regression.tracking import Regression
from stressor.track.regression.verdict import HistoryVerdict


def build_change_point(regression: Regression, judgement: Judgement) -> ChangePoint:
    """The levels of a function are its shares. A percentage of a share near zero says nothing."""
    ratio = p = None
    if judgement.bounds is None or judgement.value is None:
        before, after = judgement.functions[0].before, judgement.functions[0].after
    else:
        before, after = judgement.bounds.reference, judgement.value
        ratio, p = compute_ratio(before, after), judgement.bounds.compute_p_value(after)
    runs = regression.last_before, regression.first_after
    return ChangePoint(*runs, before, after, ratio, p, regression.status, True, regression.resolved_by)


def build_metric_view(verdict: HistoryVerdict) -> EvaluatedHistory:
    all_changes = {name: list(verdict.changes.get(name, ())) for name in verdict.series}
    unknown, too_new = {}, {}
    for phase in verdict.phases:
        for judgement in phase.judgements:
            name = phase.format_name(judgement)
            unknown[name] = phase.series_break or (judgement.reason if judgement.outcome is Outcome.UNKNOWN else "")
            if judgement.outcome is Outcome.SKIPPED and judgement.bounds is None:
                too_new[name] = sum(value is not None for value in verdict.series[name].values)
    acknowledged: list[AcknowledgedRegression] = []
    expired: list[AcknowledgedRegression] = []
    functions = {}
    unconfirmed = verdict.list_regressions(ChangeStatus.SUSPECT, ChangeStatus.UNDECIDED)
    for regression in verdict.regressions:
        for name, judgement in regression.metrics.items():
            change = build_change_point(regression, judgement)
            all_changes[name].append(change)
            functions[name, regression.first_after] = judgement.functions
            too_new.pop(name, None)
            if regression.ack is not None:
                entries = acknowledged if verdict.is_acknowledged(regression) else expired
                entries.append(AcknowledgedRegression(name, change, regression.ack))
            if regression in unconfirmed:
                unknown[name] = regression.reason or "worse in the latest run only"
    hidden, evaluations = {(entry.metric, entry.change) for entry in acknowledged}, {}
    for name in verdict.series:
        all_changes[name].sort(key=lambda change: change.first_after)
        reported = tuple(change for change in all_changes[name] if (name, change) not in hidden)
        outliers = tuple(outlier.first_after for outlier in verdict.outliers if name in outlier.metrics)
        if name not in too_new:
            evaluations[name] = MetricEvaluation(reported, outliers, unknown.get(name, ""))
    runs = tuple(HistoryRun(run.started_unix_s, run.run, run.job.build_url) for run in verdict.runs)
    context = RegressionContext(
        too_new=too_new,
        learning={name: verdict.series[name] for name, count in too_new.items() if count},
        acknowledged=acknowledged,
        expired=expired,
        unmatched_acks=verdict.unmatched_acks,
        all_changes=all_changes,
        cluster=verdict.runs[-1].cluster if runs else "",
        suite=verdict.runs[-1].suite if runs else "",
        causes=verdict.causes,
        functions=functions,
    )
    return EvaluatedHistory(RunHistory(runs, verdict.series), evaluations, 0, context)


def judgement_to_dict(phase: PhaseJudgement, judgement: Judgement) -> dict[str, Any]:
    bounds = judgement.bounds
    return {
        "metric": phase.format_name(judgement),
        "outcome": judgement.outcome,
        "reason": judgement.reason or None,
        "value": judgement.value,
        "level": bounds.reference if bounds else None,
        "within": judgement.within,
        "is_variation_assumed": bounds.prediction.is_assumed if bounds else None,
    }


def verdict_to_dict(verdict: HistoryVerdict) -> dict[str, Any]:
    """Return the JSON fields other than the verdict."""
    document = changepoints_to_dict(*build_metric_view(verdict))
    document["outcomes"] = [judgement_to_dict(phase, item) for phase in verdict.phases for item in phase.judgements]
    for phase in verdict.phases:
        if phase.series_break:
            document.setdefault("new_series", {})[phase.run.phase.phase] = phase.series_break
        for judgement in phase.judgements:
            if judgement.is_profile and judgement.reason:
                document.setdefault("unchecked_functions", {})[phase.run.phase.phase] = judgement.reason
    return document


def render_verdict_json(verdict: HistoryVerdict) -> str:
    return render_json_document(verdict.verdict, EXIT_CODES[verdict.verdict], None, verdict_to_dict(verdict))
