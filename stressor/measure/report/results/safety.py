"""Say what is proven about a run's load, in the same words for every report format (I5, I12)."""

from stressor.base.common.text import format_timestamp
from stressor.base.common.units import format_duration
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.measure.report.model import RunReport, StopFact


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
