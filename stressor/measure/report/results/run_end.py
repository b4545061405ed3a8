"""Describe how a run ended, in the same words for every format: proofs, earlier problems and recovery (I5, I12)."""

from collections.abc import Iterator

from stressor.base.common.text import format_item, format_name_list, format_row, format_timestamp
from stressor.base.common.units import format_duration
from stressor.base.common.verdict import format_verdict
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.engine.controller.quorum import QuorumStatus
from stressor.measure.report.model import RecoveryFact, RunReport, StopFact

_RECOVERY_UNFINISHED_NOTE = (
    "recovery is running or was interrupted; if interrupted, hosts restart stopped units automatically"
)
UNFINISHED_NOTE = "the run has not finished: its process was killed or is still running"


def describe_safety(report: RunReport) -> str:
    """Return the text of the SAFETY row; "" if the run started no load and left nothing."""
    if report.verified_unix_s is not None:
        return describe_later_proof(report)
    clauses = []
    is_all_proven = all(proof.proven for proof in report.proofs)
    if is_all_proven and report.exit_code == ExitCode.NOT_PROVEN_DEAD:
        # The controller did not accept these proofs, and only its summary names the hosts (I5).
        clauses.append(report.summary)
    elif report.proofs:
        if _has_no_breach(report):
            clauses.append("no gate fired")
        proven_count = sum(proof.proven for proof in report.proofs)
        delay = "" if report.has_unproven_load else describe_proof_delay(report.stop)
        clauses.append(
            f"this run's load was proven dead on {proven_count} of {len(report.proofs)} guarded hosts{delay}"
        )
        if is_all_proven and not report.has_finished:
            # The next step, or a pod that was still pending, may start after the journal's last line (I12).
            clauses.append("load may have started since")
    if report.cleanup is not None and not report.cleanup.ok:
        clauses.append("cleanup NOT DONE")
    return "; ".join(clauses)


def _has_no_breach(report: RunReport) -> bool:
    # A report lists the phases of the runs that it resumes, but does not know their gates (I12).
    if report.continued is not None:
        return False
    return report.exit_code in COMPLETED_CODES and report.stop is None and not report.warnings


def describe_later_proof(report: RunReport) -> str:
    return (
        f"`stressor cleanup` proved this run's load dead on all its hosts at {format_timestamp(report.verified_unix_s)}"
    )


def describe_proof_delay(stop: StopFact | None) -> str:
    """Return how soon the last proof followed the stop, as the end of a sentence; "" if that is unknown."""
    if stop is None or stop.last_proven_s is None:
        return ""
    from_s, event = (stop.ordered_s, "the stop") if stop.sample_s is None else (stop.sample_s, "the breach was seen")
    return f" {format_duration(stop.last_proven_s - from_s)} after {event}"


def format_run_verdict(report: RunReport) -> str:
    return format_verdict(report.verdict, report.operator_stop)


def describe_earlier_problems(report: RunReport) -> Iterator[str]:
    """Yield a sentence for the failed phases, and one for the gates that fired without stopping the run."""
    yield from describe_failed_phases(report)
    gates = dict.fromkeys(f"{breach.signal} at {breach.source}" for breach in report.warnings)
    if gates:
        yield f"Warning gates that fired before the stop: {format_name_list(gates)}."


def describe_failed_phases(report: RunReport) -> Iterator[str]:
    if report.failed_phases:
        yield f"Phases that failed before the stop: {format_name_list(report.failed_phases)}."


def render_recovery_outcome(fact: RecoveryFact) -> Iterator[str]:
    yield from format_row("ETCD", f"{_describe_quorum(fact)}; {fact.verdict or _RECOVERY_UNFINISHED_NOTE}")
    for level in fact.levels:
        yield from format_item(level, 10)


def render_recovery_details(fact: RecoveryFact) -> Iterator[str]:
    """Render the quorum state, recovery messages and member diagnosis."""
    yield from format_row("ETCD", _describe_quorum(fact))
    if fact.budget_s is not None:
        yield from format_item(f"automatic recovery was allowed for {fact.budget_s:g} s")
    for line in fact.messages:
        yield from format_item(line, 4)
    for line in fact.members:
        yield from format_item(line)


def _describe_quorum(fact: RecoveryFact) -> str:
    label = "no quorum" if fact.quorum == QuorumStatus.LOST else "quorum unknown"
    return f"{label} at the end of the run ({fact.reason})" if fact.reason else f"{label} at the end of the run"
