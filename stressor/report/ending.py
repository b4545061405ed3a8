"""The final summary does not read the journal, so that a hung disk cannot delay the verdict."""

from collections.abc import Iterator, Sequence

from stressor.common.results import PhaseResult
from stressor.common.text import RULE, escape_to_ascii, format_row
from stressor.common.verdict import exit_code_to_verdict
from stressor.controller.effects import Finish
from stressor.errors import ExitCode
from stressor.report.facts import RecoveryFact
from stressor.report.phases import NOT_RUN
from stressor.report.quorum import render_recovery_outcome
from stressor.report.scorecard import render_short_scorecard as scored


def render_run_summary(
    run: str,
    finish: Finish,
    recovery: RecoveryFact | None = None,
    phases: Sequence[PhaseResult] = (),
    resume_command: str = "",
) -> Iterator[str]:
    """Render the phases, any etcd recovery, the verdict and the next command.

    `resume_command` runs the phases that the plan deferred.
    """
    unproven = finish.exit_code == ExitCode.NOT_PROVEN_DEAD
    yield RULE
    if phases:
        yield from scored(phases)
        yield RULE
    yield from format_row("summary", finish.summary)
    if recovery is not None:
        yield from render_recovery_outcome(recovery)
    verdict = exit_code_to_verdict(finish.exit_code).upper()
    yield from format_row("VERDICT", f"{verdict}  exit code {finish.exit_code}")
    next_command = f"stressor {'abort --run' if unproven else 'report'} {run}"
    if resume_command and any(phase.measured == NOT_RUN for phase in phases):
        next_command = resume_command
    if recovery is not None and recovery.next_command and not unproven:
        next_command = recovery.next_command
    # Not wrapped, so that it can be copied.
    yield escape_to_ascii(f"{'NEXT':<9} {next_command}")
