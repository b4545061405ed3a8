"""Describe a run from the JSON document that it printed. No disk is read: it may hang."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import format_name_list
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.quorum import QuorumStatus
from stressor.load.run.child_output import (
    RunOutput,
)
from stressor.measure.report.model import ProofFact, RecoveryFact, StopFact

MAX_REFUSAL_LINES = 6


def describe_refusal(report: RunOutput) -> Iterator[str]:
    """Yield the first lines of the refusal, without its next command."""
    problem = report.problem or report.message or report.summary
    for line in problem.splitlines()[:MAX_REFUSAL_LINES]:
        yield line.strip()


def suggest_after_refusal(report: RunOutput, options: RunOptions) -> str:
    """Return the command that makes progress after a refusal."""
    if report.code in ("plan-out-of-date", "preflight-failed"):
        _, has_command, command = report.next_command.partition("stressor ")
        # `stressor run` would load the cluster now, and store nothing in the history.
        if has_command and not command.startswith("run "):
            return f"stressor {command}"
    return options.format_command("plan") if report.code == "max-duration-exceeded" else options.format_check_command()


def build_other_phases_command(report: RunOutput, options: RunOptions) -> str:
    """Return the `nightly` command for the phases that a refusal does not concern, or "".

    The run's own command would store nothing in the history.
    """
    if not report.other_phases:
        return ""
    return replace(options, phases=",".join(report.other_phases)).format_command("nightly")


def build_advised_command(report: RunOutput, options: RunOptions) -> str:
    """Return the `nightly` command with the settings that the run advises for its inconclusive phases, or ""."""
    changes = list(_list_advised_changes(report))
    return options.add_changes(changes).format_command("nightly") if changes else ""


def _list_advised_changes(report: RunOutput) -> Iterator[PhaseChange]:
    # A saved plan takes no settings. Its fixes are for the phase file that it came from.
    if report.is_saved_plan or report.headline is None:
        return
    inconclusive = {phase.phase for phase in report.all_phases if phase.verdict is Verdict.UNKNOWN}
    for fix in report.headline.fixes:
        if fix.change is not None and fix.change.settings and fix.change.phase in inconclusive:
            yield fix.change


def describe_stop(report: RunOutput) -> Iterator[str]:
    """Yield why the load was stopped, the proof of each host, and what became of etcd's quorum."""
    if report.stop is None:
        return
    yield f"stopped: {report.stop.detail}"
    yield _describe_proofs(report.proofs, report.stop)
    if report.cleanup is not None and not report.cleanup.ok:
        yield "Kubernetes API: the Jobs were not cleaned up; run `stressor cleanup` when it answers"
    if report.recovery is not None:
        yield from _describe_recovery(report.recovery)


def _describe_proofs(proofs: Sequence[ProofFact], stop: StopFact) -> str:
    unproven = [proof.host for proof in proofs if not proof.proven]
    if unproven or not proofs:
        return f"load NOT proven dead on {format_name_list(unproven) or 'any host'}"
    text = f"load proven dead over SSH on all {len(proofs)} hosts"
    if stop.last_proven_s is None or math.isnan(stop.ordered_s):
        return text
    return f"{text}, {stop.last_proven_s - stop.ordered_s:.1f} s after the stop"


def _describe_recovery(recovery: RecoveryFact) -> Iterator[str]:
    state = "lost its quorum" if recovery.quorum == QuorumStatus.LOST else "quorum was unknown"
    yield f"etcd {state}: {recovery.reason}"
    verdict = recovery.verdict or "did not finish"
    if recovery.budget_s is None:
        yield f"automatic recovery did not run; diagnosis: {verdict}"
        return
    is_restored = bool(recovery.levels) and recovery.exit_code == ExitCode.PASS
    steps = f" ({'; '.join(recovery.levels)})" if recovery.levels else ""
    yield f"automatic recovery{' restored the quorum' if is_restored else ''}: {verdict}{steps}"
