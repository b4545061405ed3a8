"""The nightly run: run a suite, store and evaluate its results, write the reports, and only then exit."""

import os
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import NoReturn

import click

from stressor.access.config import cli as config_cli
from stressor.access.state.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.base.common.ci import detect_ci_job
from stressor.base.common.fs import write_report_file
from stressor.base.common.process import print_stderr
from stressor.base.common.run_options import RunOptions
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import COMPLETED_CODES, NOT_STARTED_CODES, ExitCode, StressorError
from stressor.engine.journal.reader import JournalHeader, read_journal
from stressor.load.preflight.checks.cold_abort import NIGHTLY_VARIABLE
from stressor.load.run.child_process import ChildRunResult, build_run_command, preserve_exit_code, supervise_run
from stressor.load.run.follow_up import RESERVE_VARIABLE
from stressor.measure.report.results.reported_runs import ReportedRuns
from stressor.measure.report.runs import load_reported_runs, read_requirements
from stressor.track.exporter.collector import is_run_open, read_journal_header
from stressor.track.exporter.families import MetricFamilies
from stressor.track.exporter.metrics import add_suite_metrics, build_finished_run_metrics, merge_stored_runs
from stressor.track.exporter.textfile import write_textfile
from stressor.track.history.ingest import build_stored_run
from stressor.track.history.model import StoredRun
from stressor.track.history.service import load_run_from_journal
from stressor.track.history.store import open_store
from stressor.track.nightly import render, run_details
from stressor.track.nightly.metrics import NightlyMetricsOptions, query_run_metrics
from stressor.track.nightly.notifier import Notifier
from stressor.track.nightly.rerun import (
    build_run_result,
    release_unused_reservation,
    rerun_suspects,
)
from stressor.track.nightly.result import NightlyResult, render_nightly_json, render_nightly_text
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.metric_view import build_metric_view
from stressor.track.regression.overrides import RuleOverrides
from stressor.track.regression.stored import judge_history
from stressor.track.regression.trends_page import render_trends_page


@dataclass(frozen=True, slots=True)
class NightlyRequest:
    """The validated `options` of `stressor nightly`, and what was loaded for them.

    `run_options` are those that the run gets. `location` is the history database.
    """

    options: RunOptions
    run_options: RunOptions
    notifier: Notifier
    overrides: RuleOverrides
    acks: Sequence[Ack]
    has_rerun: bool
    queries: NightlyMetricsOptions | None
    location: str
    textfile: Path | None
    as_json: bool


def run_nightly(request: NightlyRequest) -> NoReturn:
    """Raise SystemExit with the nightly exit code, while the run's own code is still protected from interrupts."""
    location, notifier = request.location, request.notifier
    # Fail on an unusable database now, not hours later.
    with open_store(location) as store:
        store_name = store.name if request.options.store is not None else ""
    silence = ExitStack()
    silence.enter_context(notifier.silence_alerts())
    env = {**os.environ, **_build_logging_env(), NIGHTLY_VARIABLE: "1"}
    query_metrics = partial(query_run_metrics, request.queries, env)
    reserve_env = {RESERVE_VARIABLE: "1"} if request.has_rerun else {}
    # Ending the silence can block. An interrupt during that wait still exits with the run's code.
    with (
        supervise_run(build_run_command(request.run_options), {**env, **reserve_env}) as outcome,
        preserve_exit_code(outcome.exit_code),
        silence,
    ):
        notifier.latest_result = build_run_result(outcome)
        ended_unix_s = time.time()
        unmeasured = query_metrics(outcome)
        first = evaluate_nightly_run(outcome, location, request.overrides, request.acks, os.environ)
        first = replace(first, unmeasured=unmeasured, pass_while_learning=request.options.pass_while_learning)
        first = replace(first, store_name=store_name)
        if outcome.exit_code in NOT_STARTED_CODES:
            command = run_details.build_other_phases_command(outcome.report, request.options)
            first = replace(first, options=request.run_options, other_phases_command=command)
        if outcome.exit_code == ExitCode.INCONCLUSIVE:
            command = run_details.build_advised_command(outcome.report, request.options)
            first = replace(first, advised_command=command)
        notifier.latest_result = first
        rerun = request.run_options if request.has_rerun and not outcome.was_signalled else None
        with rerun_suspects(
            first, rerun, location, env, notifier.silence_alerts, query_metrics, request.overrides
        ) as nightly:
            notifier.latest_result = nightly
            _write_report_files(request, nightly)
            if request.textfile is not None:
                export_nightly_metrics(request.textfile, outcome, nightly, ended_unix_s)
            report_text = render_nightly_json(nightly) if request.as_json else render_nightly_text(nightly)
            # A closed terminal must not change the exit code.
            with suppress(OSError):
                click.echo(report_text, nl=False)
            notifier.send(nightly, request.run_options.list_arguments("run"))
            if request.has_rerun:
                release_unused_reservation(nightly)
            raise SystemExit(nightly.exit_code)


def _write_report_files(request: NightlyRequest, nightly: NightlyResult) -> None:
    if request.options.junit:
        write_report(request.options.junit, "w", render.render_nightly_junit(nightly))
    if request.options.markdown:
        write_report(request.options.markdown, "a", render.render_nightly_markdown(nightly))
    if request.options.html and nightly.history.runs:
        write_report(request.options.html, "w", render_trends_page(*build_metric_view(nightly.history)))


def write_report(path: str, mode: str, text: str) -> None:
    """Write a report file. A failure is only a warning, and never changes the result."""
    try:
        Path(path).parent.mkdir(0o700, parents=True, exist_ok=True)
        write_report_file(Path(path), text, mode)
    except OSError as error:
        print_stderr(f"WARNING  {path}: not written: {error.strerror}")


def _build_logging_env() -> dict[str, str]:
    """Pass the global logging options to the child as environment variables."""
    given = {key: value for key, value in config_cli.get_global_flags().items() if value is not None}
    return {f"STRESSOR_{key.upper()}": str(value) for key, value in given.items()}


def evaluate_nightly_run(
    outcome: ChildRunResult, location: str, overrides: RuleOverrides, acks: Sequence[Ack], env: Mapping[str, str]
) -> NightlyResult:
    """Store the run and evaluate it against the history. Skipped if load may be alive, so that the exit is prompt."""
    nightly = build_run_result(outcome)
    if outcome.exit_code == ExitCode.NOT_PROVEN_DEAD:
        return replace(nightly, problem="not stored yet: run `stressor history import`")
    if not outcome.run:
        message = "the run did not report its ID: run `stressor history import`"
        return replace(nightly, problem=message if outcome.exit_code in COMPLETED_CODES else "")
    try:
        run = load_run_from_journal(get_journal_path(get_state_dir(env), outcome.run))
        with open_store(location) as store:
            store.save_run(run, detect_ci_job(env))
            history = judge_history(store, run, overrides, acks, is_reported=True)
    except (StressorError, OSError) as error:
        return replace(nightly, problem=f"not evaluated: {error}")
    return replace(nightly, run=run, history=history, updates=history.updates)


def export_nightly_metrics(path: Path, outcome: ChildRunResult, nightly: NightlyResult, ended_unix_s: float) -> None:
    """Write the textfile collector file. A failure is only a warning."""
    try:
        families = _build_nightly_metrics(outcome, nightly, ended_unix_s)
        if families is not None:
            write_textfile(path, families)
    except (OSError, StressorError) as error:
        print_stderr(f"WARNING  {path}: not written: {error}")


def _build_nightly_metrics(
    outcome: ChildRunResult, nightly: NightlyResult, ended_unix_s: float
) -> MetricFamilies | None:
    """Return the metrics of a nightly run, or None if no load started.

    In that case the previous file goes stale, which triggers an alert. If the run was not stored, only its end is
    reported.
    """
    header = None if outcome.exit_code in NOT_STARTED_CODES else _find_run_header(outcome, ended_unix_s)
    if header is None:
        return None
    run = nightly.run or StoredRun(
        run=header.run,
        cluster=header.cluster,
        suite=header.suite,
        started_unix_s=header.anchor_unix_s,
        verdict=exit_code_to_verdict(outcome.exit_code),
        exit_code=outcome.exit_code,
        version=header.version,
    )
    is_open = is_run_open(run.run, run.cluster)
    # A run that was not stored may have load alive, so the exit must not wait for its journal.
    reported = None if nightly.run is None else _load_assessed_runs(run.run)
    if reported is not None:
        run = merge_stored_runs([build_stored_run(part.journal, part.report) for part in reported.runs])
    families = build_finished_run_metrics(run, ended_unix_s, is_open, nightly.history, nightly.report.all_phases)
    if reported is not None:
        add_suite_metrics(families, run, reported)
    return families


def _load_assessed_runs(run: str) -> ReportedRuns | None:
    """Return None for an ordinary run, without evaluating it again."""
    path = get_journal_path(get_state_dir(os.environ), run)
    return None if read_requirements(read_journal(path)) is None else load_reported_runs([path])


def _find_run_header(outcome: ChildRunResult, ended_unix_s: float) -> JournalHeader | None:
    """Return the run's journal header. A killed run never printed its ID, so it is matched by PID."""
    state = get_state_dir(os.environ)
    if outcome.run:
        return read_journal_header(get_journal_path(state, outcome.run))
    for path in get_runs_dir(state).glob("*/journal.jsonl"):
        header = read_journal_header(path) if path.stat().st_mtime > ended_unix_s - outcome.took_s else None
        if header is not None and header.pid == outcome.pid:
            return header
    return None
