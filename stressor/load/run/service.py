"""Run a suite: prepare, execute and evaluate each of its runs, then print the verdict."""

import contextlib
import os
import sys
from dataclasses import dataclass, replace
from pathlib import Path

import click

from stressor.access.config.cli import get_global_flags, start_logging
from stressor.access.config.settings import resolve_settings
from stressor.access.ssh.standby import keep_standby_connections
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.common.log import Logger, TextStream
from stressor.base.common.process import print_stderr
from stressor.base.common.results import PhaseResult
from stressor.base.common.text import escape_unprintable
from stressor.base.errors import NOT_STARTED_CODES, LockHeld, StressorError
from stressor.engine.controller.effects import Finish
from stressor.load.plan.advised_options import FixableRefusal
from stressor.load.plan.service import (
    PlanSource,
)
from stressor.load.plan.silence import compute_keepalive_count
from stressor.load.run import follow_up
from stressor.load.run.context import RunContext
from stressor.load.run.evaluation import RunEvaluation, evaluate_run, fetch_json_report, record_results, record_verdict
from stressor.load.run.execution import execute_run
from stressor.load.run.factory import RunRequest
from stressor.load.run.final_summary import EndedRun, render_final_summary
from stressor.load.run.fitted_suite import NothingToMeasure, print_nothing_to_measure
from stressor.load.run.notifier import open_notifier
from stressor.load.run.preparation import prepare_request
from stressor.load.run.progress import NonBlockingStream
from stressor.load.run.refusal import add_next_commands
from stressor.load.run.soak_resume import (
    build_soak_resume_command,
)
from stressor.load.run.tui import open_live_screen
from stressor.load.run.watch.terminal import is_colour_terminal, is_interactive_terminal
from stressor.measure.report.formats.render import render_runs
from stressor.measure.report.model import Headline, RecoveryFact
from stressor.measure.report.requirements_file import load_requirements
from stressor.measure.report.runs import load_reported_runs


@dataclass(frozen=True, slots=True)
class RunOutcome:
    """A finished and evaluated run. `phases` includes those of the runs that it followed."""

    request: RunRequest
    source: PlanSource
    finish: Finish
    recovery: RecoveryFact | None
    phases: tuple[PhaseResult, ...]
    headline: Headline | None
    is_recorded: bool = True


def run_suite(context: RunContext) -> int:
    """Run the suite, with its follow-up runs, and return one exit code.

    Raises ConfigError, Refused or LockHeld before anything is started.
    """
    screen = NonBlockingStream(sys.stderr)
    with open_notifier(context.options.notify, screen) as notifier:
        notifier.read_subject(context.phasefile, context.options.inventory)
        if context.options.requirements_file is not None:
            context = replace(context, requirements=load_requirements(Path(context.options.requirements_file)))
        return _run_and_print_verdict(replace(context, notifier=notifier), screen)


def _run_and_print_verdict(context: RunContext, screen: NonBlockingStream) -> int:
    try:
        outcome = _run_once(replace(context, follows=os.environ.get(follow_up.FOLLOWS_VARIABLE)), screen)
    except follow_up.ChainComplete as complete:
        return _print_completed_chain(complete.journal, context)
    except NothingToMeasure as nothing:
        return print_nothing_to_measure(nothing, as_json=context.output == "json")
    except FixableRefusal as refusal:
        raise add_next_commands(refusal, context.invocation) from refusal
    outcome = _run_follow_ups(outcome, context, screen)
    request, finish = outcome.request, outcome.finish
    context.notifier.send_result(request.plan.run, finish, outcome.phases, outcome.recovery)
    _print_verdict(outcome, context, screen)
    # This logs in to every host, so it follows the verdict.
    if not follow_up.is_reservation_kept(finish.exit_code, was_stop_requested=request.was_stop_requested()):
        follow_up.release_reservation(request.reservation)
    return finish.exit_code


def _run_once(context: RunContext, screen: NonBlockingStream) -> RunOutcome:
    with contextlib.ExitStack() as preparation_log:
        request, source = prepare_request(context, screen, preparation_log.enter_context(_start_logging(sys.stderr)))
        if context.follows:
            # From here on the guards check: they refuse to arm, or trip, on the tombstone that an abort writes.
            follow_up.load_reservation(context.follows, request.plan.guarded).verify()
        if request.reservation is not None:
            request.reservation.create()
        try:
            finish, recovery = _execute_with_display(request, screen, preparation_log, plain=context.options.plain)
        except LockHeld:
            follow_up.release_reservation(request.reservation)
            raise
    finish, phases, headline = evaluate_run(
        request.plan.run, finish, request.run_child, length_s=request.plan.deadline_s
    )
    journal = get_journal_path(get_state_dir(os.environ), request.plan.run)
    is_recorded = record_verdict(journal, finish)
    if not is_recorded:
        screen.write(f"WARNING  could not write the verdict to {journal}; check its disk\n")
    elif phases:
        # A stopped run has none, so nothing more is written to a disk that stopped the run.
        record_results(journal, phases)
    return RunOutcome(request, source, finish, recovery, phases, headline, is_recorded)


def _start_logging(screen: TextStream) -> contextlib.AbstractContextManager[Logger]:
    return start_logging(resolve_settings(os.environ, flags=get_global_flags()), screen)


def _execute_with_display(
    request: RunRequest, screen: NonBlockingStream, preparation_log: contextlib.ExitStack, *, plain: bool
) -> tuple[Finish, RecoveryFact | None]:
    with contextlib.ExitStack() as stack:
        stack.callback(screen.drain)
        if not plain and is_interactive_terminal(sys.stderr, os.environ):
            journal = get_journal_path(get_state_dir(os.environ), request.plan.run)
            screen = stack.enter_context(open_live_screen(journal, screen))
        log = stack.enter_context(_start_logging(screen))
        # Not earlier: if the log file is a named pipe, its reader exits when the last writer closes.
        preparation_log.close()
        guarded = (host for host in request.inventory.hosts if host.name in request.plan.guarded)
        stack.enter_context(keep_standby_connections(guarded, log.warning, compute_keepalive_count(request.plan)))
        return execute_run(replace(request, screen=screen, log=log.bind(run=request.plan.run)))


def _run_follow_ups(outcome: RunOutcome, context: RunContext, screen: NonBlockingStream) -> RunOutcome:
    """Start each follow-up that is due. Return the outcome of the last run that started."""
    while follow_up.is_follow_up_due(outcome.request.plan, outcome.source, outcome.finish.exit_code, outcome.phases):
        later = _try_follow_up(outcome, context, screen)
        if isinstance(later, str):
            # Also under `nightly`: after an abort or a refusal, no rerun may start either.
            follow_up.release_reservation(outcome.request.reservation)
            outcome = replace(outcome, request=replace(outcome.request, reservation=None))
            problem = f"the follow-up run was not started: {later}"
            screen.write(f"NOTE  {escape_unprintable(problem)}\n")
            summary = f"{outcome.finish.summary}; {problem}"
            return replace(outcome, finish=replace(outcome.finish, summary=summary))
        outcome = replace(later, phases=follow_up.merge_phase_results(outcome.phases, later.phases))
    return outcome


def _try_follow_up(previous: RunOutcome, context: RunContext, screen: NonBlockingStream) -> RunOutcome | str:
    """Run the deferred phases. Return the reason instead if no load was started."""
    name = previous.request.plan.run
    follow_up.restore_default_signals()
    if previous.request.was_stop_requested():
        return "a stop was requested while the first run was ending"
    deferred = ", ".join(phase.name for phase in previous.source.plan.deferred)
    screen.write(f"FOLLOW-UP run {name} has ended; starting {deferred} as a new run\n")
    screen.drain()
    options, excluded = replace(context.options, resume=name), previous.request.plan.excluded_nodes
    try:
        later = _run_once(replace(context, options=options, follows=name, previously_excluded=excluded), screen)
    except StressorError as error:
        if error.exit_code not in NOT_STARTED_CODES and not isinstance(error, NothingToMeasure):
            raise
        print_stderr("\n".join(map(escape_unprintable, str(error).splitlines())))
        return str(error).partition("\n")[0].removeprefix("REFUSED: ")
    if later.finish.exit_code not in NOT_STARTED_CODES:
        return later
    follow_up.release_reservation(later.request.reservation)
    return later.finish.summary


def _print_verdict(outcome: RunOutcome, context: RunContext, screen: NonBlockingStream) -> None:
    plan, finish = outcome.request.plan, outcome.finish
    if context.output == "json":
        with contextlib.suppress(OSError):
            click.echo(fetch_json_report(plan.run, finish, length_s=plan.deadline_s), nl=False)
    ended = EndedRun(
        get_journal_path(get_state_dir(os.environ), plan.run),
        plan,
        RunEvaluation(finish, outcome.phases, outcome.headline),
        outcome.recovery,
        context.notifier.describe_missed_requests(),
        build_soak_resume_command(plan, sys.argv),
        outcome.is_recorded,
    )
    screen.write(
        render_final_summary(ended, colour=not context.options.plain and is_colour_terminal(sys.stderr, os.environ))
    )
    screen.drain()


def _print_completed_chain(journal: Path, context: RunContext) -> int:
    """Print the result again, for a script that resumes a suite whose follow-up has already run."""
    runs = load_reported_runs([journal], context.requirements, context.options.requirements_file or "")
    assert runs.exit_code is not None
    print_stderr(f"NOTE  nothing to resume: run {runs.named.report.run} completed the suite. Nothing was started.")
    if context.output == "json":
        click.echo(render_runs(runs, "json"), nl=False)
    print_stderr(render_runs(runs, "text").rstrip())
    return runs.exit_code
