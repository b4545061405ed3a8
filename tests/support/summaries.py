"""The last lines of `stressor run`, without a child process."""

import os

from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.engine.controller.effects import Finish
from stressor.load.run.evaluation import RunEvaluation
from stressor.load.run.final_summary import EndedRun, encode_summary, render_final_summary
from stressor.load.run.subcommand import SubcommandResult
from stressor.measure.report.results.headline import build_headline
from stressor.measure.report.results.reported_runs import LoadedRun, ReportedRuns
from tests.support.journals import PLAN


def build_ended_run(finish, plan=PLAN, phases=(), headline=None, **fields):
    journal = get_journal_path(get_state_dir(os.environ), plan.run)
    return EndedRun(journal, plan, RunEvaluation(finish, phases, headline), **fields)


def encode_report(report, run_argument):
    """The output of the summary's child process for an ordinary run."""
    run = LoadedRun(None, None, report)
    return encode_summary(ReportedRuns(run, (run,), None), run_argument).encode()


def render_run_end(report):
    ended = build_ended_run(Finish(report.exit_code, report.summary), headline=build_headline(report))
    return render_final_summary(ended, lambda *_: SubcommandResult(0, encode_report(report, report.run)))


def render_without_journal(finish, *, colour=False, **fields):
    return render_final_summary(build_ended_run(finish, **fields), lambda *_: SubcommandResult(1, b""), colour=colour)
