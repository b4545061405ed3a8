"""Decide whether a run is shown as "stopped by the operator", and list what had gone wrong before the stop (I12)."""

from collections.abc import Iterator

from stressor.base.common.text import format_name_list
from stressor.base.common.verdict import format_verdict, is_operator_request
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import OperatorStop, Verdict
from stressor.measure.report.model import RunReport
from stressor.measure.report.replay.phase_progress import list_inherited_phases


def classify_operator_stop(report: RunReport) -> OperatorStop | None:
    """Return None unless an operator stopped the run and the run ended with proof from every guarded host."""
    stop = report.stop
    if stop is None or not is_operator_request(stop.reason, is_automatic=stop.is_automatic):
        return None
    # Load that may be alive, or an internal error after the stop, matters more than who stopped the run.
    if report.exit_code not in (ExitCode.BREACH, ExitCode.INTERRUPTED):
        return None
    if not all(proof.proven for proof in report.proofs):
        return None
    return OperatorStop.AFTER_FAILURE if _list_failed_phases(report) else OperatorStop.STOPPED


def format_run_verdict(report: RunReport) -> str:
    return format_verdict(report.verdict, classify_operator_stop(report))


def describe_earlier_problems(report: RunReport) -> Iterator[str]:
    """Yield a sentence for the failed phases, and one for the gates that fired without stopping the run."""
    yield from describe_failed_phases(report)
    gates = dict.fromkeys(f"{breach.signal} at {breach.source}" for breach in report.warnings)
    if gates:
        yield f"Warning gates that fired before the stop: {format_name_list(gates)}."


def describe_failed_phases(report: RunReport) -> Iterator[str]:
    failed_phases = _list_failed_phases(report)
    if failed_phases:
        yield f"Phases that failed before the stop: {format_name_list(failed_phases)}."


def _list_failed_phases(report: RunReport) -> list[str]:
    phases = (*list_inherited_phases(report.continued, report.phases), *report.phases)
    return [phase.phase for phase in phases if phase.verdict is Verdict.FAIL]
