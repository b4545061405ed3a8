"""Evaluate a completed run's measurements with `stressor report`, and record the verdict and the results.

A stopped run already has its exit code.
"""

import contextlib
import json
import sys
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from stressor.access.state.mark_ended import run_detached_write
from stressor.base.common.concurrency import DeadlineExceeded
from stressor.base.common.results import PhaseResult
from stressor.base.common.text import render_json_document
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import COMPLETED_CODES, ExitCode, StressorError
from stressor.engine.controller.effects import Finish
from stressor.engine.journal.notes import RunVerdict
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.writer import encode_value
from stressor.load.run.child_output import (
    RunOutput,
    decode_output,
)
from stressor.load.run.subcommand import SubcommandRunner, run_subcommand
from stressor.measure.report.model import Headline

RECORD_LIMIT_S = 5.0
REPORT_ERRORS = (StressorError, DeadlineExceeded, OSError, RuntimeError, ValueError, LookupError, TypeError)
"""Errors that mean that the report is missing or incomplete."""
REPORT_LIMIT_S = 60.0
REPORT_LIMIT_SHARE = 0.1
"""The report may take REPORT_LIMIT_S plus this share of the run's length. Extrapolating from ten hosts, a journal of
200 needs about half of that."""


class RunEvaluation(NamedTuple):
    """A run's final exit code and summary, and what its report says. A stopped run has no phases or headline here."""

    finish: Finish
    phases: tuple[PhaseResult, ...] = ()
    headline: Headline | None = None


def evaluate_run(
    run: str, finish: Finish, run_child: SubcommandRunner = run_subcommand, length_s: float = 0.0
) -> RunEvaluation:
    """Return `finish` with the exit code that the phase results imply, and those results.

    Without a report the run is inconclusive, or stays failed. The journal can be evaluated again later.
    """
    if finish.exit_code not in COMPLETED_CODES:
        return RunEvaluation(finish)
    try:
        document = json.loads(_fetch_report(run, run_child, length_s))
        code, report = int(document["exit_code"]), decode_output(RunOutput, document)
        if "phases" not in document:
            raise KeyError("phases")  # It is an error's document, whose exit code is not the run's.
        finish = replace(finish, exit_code=code, summary=report.summary or finish.summary)
        return RunEvaluation(finish, report.phases, report.headline)
    except REPORT_ERRORS as error:
        detail = f"{finish.summary}; not evaluated: {type(error).__name__} {error}"
        failed = finish.exit_code == ExitCode.FAILED
        code = ExitCode.FAILED if failed else ExitCode.INCONCLUSIVE
        return RunEvaluation(replace(finish, exit_code=code, summary=detail))


def record_verdict(journal: Path, finish: Finish) -> bool:
    """Append the evaluated verdict to the journal; False if that failed. A stopped run needs no
    record, because the exit code in its `effect.Finish` is final."""
    if finish.exit_code not in COMPLETED_CODES:
        return True
    return _append_note(journal, RecordKind.VERDICT, RunVerdict(int(finish.exit_code), finish.summary))


def record_results(journal: Path, phases: tuple[PhaseResult, ...]) -> None:
    """Store the phases, so that they outlive the analyses that computed them. If this fails, reports compute them."""
    _append_note(journal, RecordKind.RESULTS, {"count": len(phases), "phases": phases})


def _append_note(journal: Path, kind: str, data: object) -> bool:
    argv = (sys.executable, "-m", "stressor.engine.journal.append", str(journal), kind)
    return run_detached_write(argv, RECORD_LIMIT_S, json.dumps(encode_value(data)).encode()) is True


def fetch_json_report(
    run: str, finish: Finish, run_child: SubcommandRunner = run_subcommand, length_s: float = 0.0
) -> bytes:
    """Return the JSON report, or only the verdict if it is unavailable. A child process builds it, so that a hung disk
    or a damaged journal cannot delay the exit code."""
    with contextlib.suppress(*REPORT_ERRORS):
        report = _fetch_report(run, run_child, length_s)
        if json.loads(report)["exit_code"] == finish.exit_code:
            return report
    command = "abort --run" if finish.exit_code == ExitCode.NOT_PROVEN_DEAD else "report"
    verdict, fields = exit_code_to_verdict(finish.exit_code), {"run": run, "summary": finish.summary}
    return render_json_document(verdict, finish.exit_code, f"stressor {command} {run}", fields).encode()


def compute_report_limit_s(length_s: float) -> float:
    return REPORT_LIMIT_S + REPORT_LIMIT_SHARE * length_s


def _fetch_report(run: str, run_child: SubcommandRunner, length_s: float) -> bytes:
    argv = (sys.executable, "-m", "stressor", "report", run, "--output", "json")
    return run_child(argv, compute_report_limit_s(length_s), lambda _line: None).stdout
