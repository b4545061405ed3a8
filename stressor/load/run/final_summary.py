"""The summary that `run` and `watch` end with, which is that of `stressor report`.

A child process reads the journal, so that a hung disk cannot hold back the verdict. If the child is late, the same
renderer shows what the run has in memory.
"""

import contextlib
import json
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from stressor.access.state.lookup import format_run_argument
from stressor.base.common.text import RULE
from stressor.base.common.verdict import exit_code_to_verdict, get_verdict_tone
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.base.model.outcomes import OperatorStop, Verdict
from stressor.base.model.plans import Plan
from stressor.engine.controller.effects import Finish
from stressor.load.run.evaluation import REPORT_ERRORS, RunEvaluation, compute_report_limit_s
from stressor.load.run.subcommand import SubcommandRunner, run_subcommand
from stressor.measure.report.formats.render import render_runs
from stressor.measure.report.formats.screen import render_brief_report
from stressor.measure.report.model import RecoveryFact
from stressor.measure.report.results.headline import build_brief_headline
from stressor.measure.report.results.reported_runs import ReportedRuns
from stressor.measure.report.results.summary import summarize_unread_run
from stressor.measure.report.runs import load_reported_runs

STOPPED_LIMIT_S = 10.0
UNPROVEN_LIMIT_S = 2.9
"""Load may be alive, so the abort command must appear within 3 s. Killing the child takes the rest."""
_PROVEN_STOP_CODES = (ExitCode.BREACH, ExitCode.INTERRUPTED, ExitCode.TERMINATED)
_ANSI_COLOURS = {Verdict.PASS: 32, Verdict.FAIL: 31, Verdict.UNKNOWN: 33}


@dataclass(frozen=True, slots=True)
class EndedRun:
    """What a process knows about a run without reading its journal. `is_recorded`: the journal took its verdict."""

    journal: Path
    plan: Plan
    evaluation: RunEvaluation
    recovery: RecoveryFact | None = None
    live_misses: Sequence[str] = ()
    resume_command: str = ""
    is_recorded: bool = True


def render_final_summary(run: EndedRun, run_child: SubcommandRunner | None = None, *, colour: bool = False) -> str:
    """Return a rule, and the summary below it."""
    run_child = run_child or partial(run_subcommand, grace_s=0.0)
    text, operator_stop = _fetch_summary(run, run_child) or _render_from_memory(run)
    if colour:
        text = _paint_verdict(text, run.evaluation.finish.exit_code, operator_stop)
    return f"{RULE}\n{text}"


def _fetch_summary(run: EndedRun, run_child: SubcommandRunner) -> tuple[str, OperatorStop | None] | None:
    """The child that gave the verdict cannot give this too: it ran before the cleanup and any recovery of etcd."""
    finish = run.evaluation.finish
    if finish.exit_code == ExitCode.TERMINATED:
        return None  # SIGKILL may follow at any moment.
    if finish.exit_code in COMPLETED_CODES and run.evaluation.headline is None:
        return None  # The report has just failed, or used up its time.
    if not run.is_recorded:
        return None  # The disk may hang, and the limit for a long run's report is many minutes.
    argv = (sys.executable, "-m", __name__, str(run.journal))
    with contextlib.suppress(*REPORT_ERRORS):
        document = json.loads(run_child(argv, _choose_limit_s(finish, run.plan), lambda _: None).stdout)
        # A journal that lacks its last records would give another verdict than the process exits with.
        # It could also hide that etcd has lost its quorum (I12).
        has_recovery = run.recovery is None or document["recovery_verdict"] == run.recovery.verdict
        if document["exit_code"] == finish.exit_code and has_recovery:
            return document["text"], OperatorStop(document["operator_stop"]) if document["operator_stop"] else None
    return None


def _choose_limit_s(finish: Finish, plan: Plan) -> float:
    if finish.exit_code in COMPLETED_CODES:
        return compute_report_limit_s(plan.deadline_s)
    return UNPROVEN_LIMIT_S if finish.exit_code == ExitCode.NOT_PROVEN_DEAD else STOPPED_LIMIT_S


def _render_from_memory(run: EndedRun) -> tuple[str, OperatorStop | None]:
    finish, phases, headline = run.evaluation
    is_proven_stop = finish.exit_code in _PROVEN_STOP_CODES
    report = summarize_unread_run(run.plan, finish, phases, run.recovery, needs_cleanup=is_proven_stop)
    # After a stop, `phases` has only those of the run that this one followed.
    headline = headline or build_brief_headline(finish, phases, run.live_misses)
    resume_command = run.resume_command if is_proven_stop else ""
    text = render_brief_report(report, headline, resume_command, format_run_argument(run.journal))
    return text, headline.operator_stop


def _paint_verdict(text: str, exit_code: int, operator_stop: OperatorStop | None) -> str:
    tone = get_verdict_tone(exit_code_to_verdict(exit_code), operator_stop)
    if exit_code == ExitCode.NOT_PROVEN_DEAD:
        tone = Verdict.FAIL
    verdict_line, _, rest = text.partition("\n")
    return f"\x1b[1;{_ANSI_COLOURS[tone]}m{verdict_line}\x1b[0m\n{rest}"


def encode_summary(runs: ReportedRuns, run_argument: str) -> str:
    """Return the output of the child process."""
    report = runs.named.report
    document = {
        "exit_code": runs.exit_code,
        "operator_stop": report.operator_stop,
        "recovery_verdict": None if report.recovery is None else report.recovery.verdict,
        "text": render_runs(runs, "text", run_argument),
    }
    return json.dumps(document)


if __name__ == "__main__":
    path = Path(sys.argv[1])
    sys.stdout.write(encode_summary(load_reported_runs([path]), format_run_argument(path)))
