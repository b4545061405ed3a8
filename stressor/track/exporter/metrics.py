"""Prometheus metrics for a finished run and its regression status."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from stressor.base.common.results import PhaseResult
from stressor.base.common.series_names import split_condition
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.changepoint import ChangeStatus
from stressor.measure.report.formats.assessment_text import name_requirements
from stressor.measure.report.results.assessment.model import Readiness, Status
from stressor.measure.report.results.reported_runs import ReportedRuns
from stressor.track.exporter.families import (
    MEASUREMENT_PREFIX,
    MetricFamilies,
    add_in_base_units,
    add_run_info,
    is_load_unproven,
)
from stressor.track.exporter.request_metrics import add_phase_request_metrics
from stressor.track.history.model import StoredMeasurement, StoredPhase, StoredRun
from stressor.track.history.search_answers import is_lower_bound, is_search_answer
from stressor.track.regression.judge import Outcome
from stressor.track.regression.verdict import HistoryVerdict

MAX_SOURCES = 50
"""Cardinality limit per measurement and phase. Per-host values above it appear only in the report."""
REGRESSION_STATES = ("suspect", "confirmed", "accepted")
"""At most one of these is 1. The state `undecided` is exported beside them."""
_MOST_URGENT_FIRST = ("confirmed", "suspect", "accepted", "")


def build_finished_run_metrics(
    run: StoredRun,
    ended_unix_s: float | None,
    is_open: bool | None,
    history: HistoryVerdict,
    phases: Sequence[PhaseResult] = (),
) -> MetricFamilies:
    """`is_open` is as in `is_load_unproven`. `history` ends with this run, or is empty. `phases` come from its report,
    because the history stores no requests."""
    families, run_labels = MetricFamilies(), {"cluster": run.cluster, "suite": run.suite}
    add_run_info(families, run_labels, run.run, run.version, run.started_unix_s)
    families.add("stressor_run_end_timestamp_seconds", ended_unix_s, **run_labels)
    families.add("stressor_run_exit_code", run.exit_code, **run_labels)
    unproven = is_load_unproven(run.exit_code, is_open)
    families.add("stressor_run_load_unproven", unproven, **run_labels)
    families.add_state_set("stressor_run_verdict", run.verdict, Verdict, "verdict", **run_labels)
    states = Counter[str]()
    for phase in run.phases:
        states += _add_phase(families, run_labels, phase)
    for state in ("valid", "void", "left_out") if run.phases else ():
        families.add("stressor_run_figures", states[state], state=state, **run_labels)
    _add_regression_states(families, run_labels, history)
    add_phase_request_metrics(families, run_labels, phases)
    return families


def merge_stored_runs(runs: Sequence[StoredRun]) -> StoredRun:
    """Return the last run of a suite, with the latest result of each phase of all its runs."""
    phases = {phase.phase: phase for run in runs for phase in run.phases}
    return replace(runs[-1], phases=tuple(phases.values()))


def add_suite_metrics(
    families: MetricFamilies, last: StoredRun, runs: ReportedRuns, earlier_histories: Sequence[HistoryVerdict] = ()
) -> None:
    """Add the assessment, if there is one, and the regressions of the suite's runs before `last`."""
    run_labels = {"cluster": last.cluster, "suite": last.suite}
    for history in reversed(earlier_histories):
        _add_regression_states(families, run_labels, history)
    if runs.assessment is None:
        return
    verdict, verdicts = runs.assessment.verdict.name.lower(), [member.name.lower() for member in Readiness]
    families.add_state_set("stressor_assessment_verdict", verdict, verdicts, "verdict", **run_labels)
    statuses = [member.name.lower() for member in Status]
    for name, row in name_requirements(runs.assessment).items():
        labels = {"code": row.code, "requirement": name, **run_labels}
        families.add_state_set("stressor_requirement_status", row.status.name.lower(), statuses, "status", **labels)


def _add_regression_states(families: MetricFamilies, run_labels: Mapping[str, str], history: HistoryVerdict) -> None:
    """For a measurement with more than MAX_SOURCES sources, export only the regressed ones."""
    states = {phase.format_name(item): "" for phase in history.phases for item in phase.select(Outcome.NOT_WORSE)}
    undecided_metrics = set[str]()
    for regression in history.regressions:
        state = ""
        if history.is_acknowledged(regression):
            state = "accepted"
        elif regression.status is ChangeStatus.SUSPECT:
            state = "suspect"
        elif regression.was_confirmed and regression.status is not ChangeStatus.RESOLVED:
            # Also if it is undecided: no run has shown a recovery, so the alert must keep firing (I12).
            state = "confirmed"
        for metric in regression.metrics:
            states[metric] = min(state, states.get(metric, ""), key=_MOST_URGENT_FIRST.index)
    for regression in history.list_regressions(ChangeStatus.UNDECIDED):
        undecided_metrics.update(regression.metrics)
    source_counts = Counter(map(_strip_source, states))
    for metric, state in states.items():
        is_undecided = metric in undecided_metrics
        if state or is_undecided or source_counts[_strip_source(metric)] <= MAX_SOURCES:
            labels = {"metric": metric, **run_labels}
            families.add_state_set("stressor_regression", state, REGRESSION_STATES, "standing", **labels)
            families.add("stressor_regression", is_undecided, standing="undecided", **labels)


def _strip_source(metric: str) -> str:
    """Remove the trailing ` (source)` from a metric name."""
    return metric.partition(" (")[0]


def _add_phase(families: MetricFamilies, run_labels: Mapping[str, str], phase: StoredPhase) -> Counter[str]:
    """Add the phase's metrics. Return the counts of valid, invalid and omitted measurements."""
    labels = {"phase": phase.phase, **run_labels}
    families.add_state_set("stressor_phase_verdict", phase.verdict, Verdict, "verdict", **labels)
    valid = [
        stored for stored in phase.measurements if stored.measurement.value is not None and not phase.invalid_reason
    ]
    sources = Counter(stored.measurement.name for stored in valid)
    shared = Counter((stored.measurement.name, stored.source_pattern) for stored in phase.measurements)
    exported = [stored for stored in valid if sources[stored.measurement.name] <= MAX_SOURCES]
    for stored in exported:
        is_unique = shared[stored.measurement.name, stored.source_pattern] == 1
        _add_measurement(families, stored, stored.source_pattern if is_unique else stored.measurement.source, labels)
        if is_search_answer(stored.measurement.source):
            families.add("stressor_capacity_lower_bound", is_lower_bound(stored.measurement), **labels)
    invalid = len(phase.measurements) - len(valid)
    return Counter(valid=len(exported), void=invalid, left_out=len(valid) - len(exported))


def _add_measurement(
    families: MetricFamilies, stored: StoredMeasurement, source: str, labels: Mapping[str, str]
) -> None:
    """Move a condition prefix (`at 0.41 cores: `) into the source label, so metric names survive plan changes."""
    condition, name = split_condition(stored.measurement.name)
    source = f"{condition}{source}"
    add_in_base_units(families, MEASUREMENT_PREFIX, name, stored.measurement.value, source=source, **labels)
