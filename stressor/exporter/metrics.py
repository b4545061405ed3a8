"""Prometheus metrics for a finished run and its regression status."""

from collections import Counter
from collections.abc import Mapping, Sequence, Set

from stressor.common.results import PhaseResult
from stressor.history.model import StoredMeasurement, StoredPhase, StoredRun
from stressor.history.search_answers import is_lower_bound, is_search_answer
from stressor.regression.detect import AcknowledgedRegression
from stressor.report.prometheus import (
    MEASUREMENT_PREFIX,
    MetricFamilies,
    add_in_base_units,
    add_run_info,
    add_verdict,
    is_load_unproven,
)
from stressor.report.request_metrics import add_phase_request_metrics
from stressor.stats import changepoint
from stressor.stats.changepoint import ChangeStatus, MetricEvaluation

MAX_SOURCES = 50
"""Cardinality limit per measurement and phase. Per-host values above it appear only in the report."""
REGRESSION_STATES = ("suspect", "confirmed", "accepted")


def build_finished_run_metrics(
    run: StoredRun,
    ended_unix_s: float | None,
    is_open: bool | None,
    evaluations: Mapping[str, MetricEvaluation],
    acknowledged: Sequence[AcknowledgedRegression] = (),
    phases: Sequence[PhaseResult] = (),
) -> MetricFamilies:
    """`is_open` is as in `is_load_unproven`. `evaluations` and `acknowledged` describe the history that ends with this
    run, and are empty without a history. `phases` come from its report, because the history stores no requests."""
    families, run_labels = MetricFamilies(), {"cluster": run.cluster, "suite": run.suite}
    add_run_info(families, run_labels, run.run, run.version, run.started_unix_s)
    families.add("stressor_run_end_timestamp_seconds", ended_unix_s, **run_labels)
    families.add("stressor_run_exit_code", run.exit_code, **run_labels)
    unproven = is_load_unproven(run.exit_code, is_open)
    families.add("stressor_run_load_unproven", unproven, **run_labels)
    add_verdict(families, "stressor_run_verdict", run.verdict, run_labels)
    states = Counter[str]()
    for phase in run.phases:
        states += _add_phase(families, run_labels, phase)
    for state in ("valid", "void", "left_out") if run.phases else ():
        families.add("stressor_run_figures", states[state], state=state, **run_labels)
    _add_regression_states(families, run_labels, evaluations, {regression.metric for regression in acknowledged})
    add_phase_request_metrics(families, run_labels, phases)
    return families


def _add_regression_states(
    families: MetricFamilies,
    run_labels: Mapping[str, str],
    evaluations: Mapping[str, MetricEvaluation],
    acknowledged: Set[str],
) -> None:
    """For a measurement with more than MAX_SOURCES sources, export only the regressed ones."""
    source_counts = Counter(map(_strip_source, evaluations))
    for name, evaluation in evaluations.items():
        state = _get_regression_state(evaluation, name in acknowledged)
        if state or source_counts[_strip_source(name)] <= MAX_SOURCES:
            labels = {"metric": name, **run_labels}
            families.add_state_set("stressor_regression", state, REGRESSION_STATES, "standing", **labels)


def _strip_source(metric: str) -> str:
    """Remove the trailing ` (source)` from a metric name."""
    return metric.partition(" (")[0]


def _add_phase(families: MetricFamilies, run_labels: Mapping[str, str], phase: StoredPhase) -> Counter[str]:
    """Add the phase's metrics. Return the counts of valid, invalid and omitted measurements."""
    labels = {"phase": phase.phase, **run_labels}
    add_verdict(families, "stressor_phase_verdict", phase.verdict, labels)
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
    condition, colon, name = stored.measurement.name.rpartition(": ")
    source = f"{condition}{colon}{source}"
    add_in_base_units(families, MEASUREMENT_PREFIX, name, stored.measurement.value, source=source, **labels)


def _get_regression_state(evaluation: MetricEvaluation, is_acknowledged: bool) -> str | None:
    """Return "" for no regression, or None if the latest run did not measure the metric."""
    if any(changepoint.is_open_regression(change) for change in evaluation.changes):
        return "confirmed"
    if any(change.regression and change.status is ChangeStatus.SUSPECT for change in evaluation.changes):
        return "suspect"
    if is_acknowledged:
        return "accepted"
    return None if evaluation.unknown else ""
