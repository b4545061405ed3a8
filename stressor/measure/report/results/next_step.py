"""Choose the one thing to do after a run, and format its command."""

import shlex
from collections.abc import Collection, Sequence
from dataclasses import replace

from stressor.base.common.results import PhaseResult
from stressor.base.common.run_options import RunOptions, build_resume_command, parse_arguments, parse_command_line
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.engine.journal.reader import JournalHeader
from stressor.measure.report.model import NextAction, RunReport


def add_next_step(report: RunReport, header: JournalHeader | None, *, needs_cleanup: bool) -> RunReport:
    """Set `next_action` and `next_command`. `needs_cleanup`: the run may have left Kubernetes objects."""
    action = choose_next_action(report, header, needs_cleanup=needs_cleanup)
    return replace(report, next_action=action, next_command=format_next_command(action, report, header))


def add_running_next_step(report: RunReport, run_argument: str) -> RunReport:
    """A live run guards its own load, and an abort would discard what it has measured."""
    command = f"stressor watch {run_argument}"
    return replace(report, next_action=NextAction.REPORT, next_command=command, manual_abort_commands=())


def add_assessed_next_step(report: RunReport, arguments: str, requirements_file: str) -> RunReport:
    """Give the next command what an assessment rests on: the named runs in `arguments`, and the requirements."""
    if report.next_action is NextAction.RESUME:
        return replace(report, next_command=format_resume_command(report, requirements_file))
    # The assessment's rows and fixes have the advice on a search without an answer.
    if report.next_action in (NextAction.REPORT, NextAction.DIAGNOSE, NextAction.REPEAT_SEARCH):
        option = f" --requirements {shlex.quote(requirements_file)}" if requirements_file else ""
        return replace(report, next_action=NextAction.REPORT, next_command=f"stressor report {arguments}{option}")
    return report


def format_resume_command(report: RunReport, requirements_file: str = "") -> str:
    """`requirements_file` replaces the one that the run was started with."""
    return build_resume_command(report.run, report.suite, report.argv, requirements_file)


def choose_next_action(report: RunReport, header: JournalHeader | None, *, needs_cleanup: bool) -> NextAction:
    if header is not None and header.is_simulated:
        return NextAction.REPORT  # Any other command would act on a real cluster.
    # Load that may be alive comes first: a recovery under load can fail, and a new run would add to it.
    if not report.run or (report.has_unproven_load and report.verified_unix_s is None):
        return NextAction.ABORT
    if report.recovery is not None and report.recovery.next_command:
        return NextAction.RECOVER
    # Resuming is optional, so the cleanup must not depend on it.
    if needs_cleanup:
        return NextAction.CLEAN_UP
    if any(phase.soak is not None and phase.soak.is_resumable for phase in report.phases):
        return NextAction.RESUME
    has_completed = report.stop is None and report.exit_code is not None and not report.has_unproven_load
    return _choose_after_completion(report, header) if has_completed and header is not None else NextAction.REPORT


def _choose_after_completion(report: RunReport, header: JournalHeader) -> NextAction:
    if report.has_started_load and any(phase.is_pending for phase in report.phases):
        # A saved plan has no steps for the phases that it deferred, so it cannot resume into them.
        return NextAction.PLAN_DEFERRED if header.saved_plan_args else NextAction.RESUME
    if is_refused_before_trials(report):
        return NextAction.REPORT
    if list_searches(report, Verdict.FAIL):
        return NextAction.DIAGNOSE
    if list_searches(report, Verdict.UNKNOWN) and read_run_options(header):
        return NextAction.REPEAT_SEARCH
    return NextAction.REPORT


def find_most_urgent_run(reports: Sequence[RunReport], live_runs: Collection[str] = ()) -> RunReport:
    """Return the run whose next step counts: one whose load is not proven dead (I5), a live one, or else the last."""
    for report in reversed(reports):
        if report.next_action is NextAction.ABORT:
            return report
    return next((report for report in reports if report.run in live_runs), reports[-1])


def format_next_command(action: NextAction, report: RunReport, header: JournalHeader | None) -> str:
    run = shlex.quote(report.run)
    match action:
        case NextAction.ABORT:
            # Without --run, the abort would also stop a colleague's run.
            command = f"stressor abort --run {run}" if report.run else "stressor abort"
        case NextAction.RECOVER:
            assert report.recovery is not None
            command = report.recovery.next_command
            if not report.recovery.verdict:
                # The run's own recovery may still be at work, and a second one must not start beside it.
                command = shlex.join(("stressor", "diagnose", "--cluster", report.cluster))
        case NextAction.RESUME:
            command = format_resume_command(report)
        case NextAction.CLEAN_UP:
            command = f"stressor cleanup --run {run}"
        case NextAction.PLAN_DEFERRED:
            assert header is not None
            deferred = [phase.phase for phase in report.phases if phase.is_pending]
            saved = parse_arguments("plan", header.saved_plan_args, is_lenient=True)
            command = replace(saved, phases=",".join(deferred), levels_from=(report.run,)).format_command("plan")
        case NextAction.DIAGNOSE:
            command = "stressor diagnose"
        case NextAction.REPEAT_SEARCH:
            assert header is not None
            command = build_repeat_command(report, read_run_options(header))
        case NextAction.REPORT:
            command = f"stressor report {run}"
    return command


def build_repeat_command(report: RunReport, options: RunOptions | None) -> str:
    """Return the command that repeats the searches without an answer, or ""."""
    names = [phase.phase for phase in list_searches(report, Verdict.UNKNOWN)]
    if not names or options is None:
        return ""
    return replace(options, phases=",".join(names)).format_rerun_command()


def list_searches(report: RunReport, verdict: Verdict) -> list[PhaseResult]:
    return [phase for phase in report.phases if phase.verdict is verdict and phase.search]


def is_refused_before_trials(report: RunReport) -> bool:
    """Such a run needs no advice on its searches: the refusal says what to do."""
    for phase in report.phases:
        if phase.search and phase.search.trials:
            return False
    return report.exit_code == ExitCode.REFUSED


def read_run_options(header: JournalHeader) -> RunOptions | None:
    """Return the options that run the same phase file on the same cluster; None if they are unknown.

    They are never guessed from the suite's name: without its options, the command could load another cluster.
    """
    options = parse_command_line(header.argv)
    if options is not None and header.saved_plan_args:
        return parse_command_line(("stressor", *options.list_global_arguments(), "run", *header.saved_plan_args))
    # A saved plan refuses changes, and older journals do not say which phase file it came from.
    if options is None or options.phasefile is None or options.phasefile.endswith(".json"):
        return None
    return options
