"""The nightly run: run a suite, store and evaluate its results, write the reports, and only then exit."""

import os
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import NoReturn

import click

from stressor.cluster.reservation import derive_follow_up_name
from stressor.common.ci import detect_ci_job
from stressor.common.process import print_stderr
from stressor.config import cli as config_cli
from stressor.errors import COMPLETED_CODES, NOT_STARTED_CODES, ExitCode, StressorError
from stressor.history.model import StoredRun
from stressor.history.service import load_run_from_journal
from stressor.history.store import open_store
from stressor.nightly import render, run_details
from stressor.nightly.metrics import NightlyMetricsOptions, query_run_metrics
from stressor.nightly.notifier import Notifier
from stressor.nightly.profiles import NightlyProfileOptions, add_profile_diffs, record_profiles
from stressor.nightly.rerun import (
    RerunOptions,
    build_run_result,
    list_plan_args,
    release_unused_reservation,
    rerun_suspects,
)
from stressor.nightly.result import NightlyResult, render_nightly_json, render_nightly_text
from stressor.nightly.textfile import export_nightly_metrics
from stressor.preflight.checks.cold_abort import NIGHTLY_VARIABLE
from stressor.regression import sources
from stressor.regression.ack_matching import Ack
from stressor.regression.detect import evaluate_regressions
from stressor.regression.overrides import RuleOverrides
from stressor.regression.service import build_context
from stressor.regression.trends_page import render_trends_page
from stressor.report import records
from stressor.run.child_process import ChildRunResult, build_run_command, preserve_exit_code, supervise_run
from stressor.run.follow_up import RESERVE_VARIABLE
from stressor.state.lifeline import get_journal_path, get_state_dir


@dataclass(frozen=True, slots=True)
class NightlyRequest:
    """The validated options of `stressor nightly`. `location` is the history database."""

    run_args: Sequence[str]
    notifier: Notifier
    overrides: RuleOverrides
    acks: Sequence[Ack]
    rerun: RerunOptions | None
    queries: NightlyMetricsOptions | None
    profiles: NightlyProfileOptions | None
    location: str
    textfile: Path | None
    html: str | None
    junit: str | None
    markdown: str | None
    as_json: bool
    pass_while_learning: bool = False
    has_store_option: bool = False


def run_nightly(request: NightlyRequest) -> NoReturn:
    """Raise SystemExit with the nightly exit code, while the run's own code is still protected from interrupts."""
    location, notifier = request.location, request.notifier
    # Fail on an unusable database now, not hours later.
    with open_store(location) as store:
        store_name = store.name if request.has_store_option else ""
    silence = ExitStack()
    silence.enter_context(notifier.silence_alerts())
    env = {**os.environ, **_build_logging_env(), NIGHTLY_VARIABLE: "1"}
    query_metrics = partial(query_run_metrics, request.queries, env)
    reserve_env = {} if request.rerun is None else {RESERVE_VARIABLE: "1"}
    # Ending the silence can block. An interrupt during that wait still exits with the run's code.
    with (
        record_profiles(request.profiles, env) as stop_recording,
        supervise_run(build_run_command(request.run_args), {**env, **reserve_env}) as outcome,
        preserve_exit_code(outcome.exit_code),
        silence,
    ):
        notifier.latest_result = build_run_result(outcome)
        ended_unix_s = time.time()
        stop_recording(outcome)
        unmeasured = query_metrics(outcome)
        first = evaluate_nightly_run(outcome, location, request.overrides, request.acks, os.environ)
        first = replace(first, unmeasured=unmeasured, pass_while_learning=request.pass_while_learning)
        first = replace(first, store_name=store_name)
        if outcome.exit_code in NOT_STARTED_CODES:
            command = run_details.build_other_phases_command(outcome.report, sys.argv, request.run_args)
            first = replace(first, plan_args=list_plan_args(request.run_args), other_phases_command=command)
        if outcome.exit_code == ExitCode.INCONCLUSIVE:
            command = run_details.build_advised_command(outcome.report, sys.argv, request.run_args)
            first = replace(first, advised_command=command)
        notifier.latest_result = first
        first = add_profile_diffs(first, request.profiles, outcome, env)
        rerun = None if outcome.was_signalled else request.rerun
        with rerun_suspects(first, rerun, location, env, notifier.silence_alerts, query_metrics) as nightly:
            notifier.latest_result = nightly
            _write_report_files(request, nightly)
            if request.textfile is not None:
                export_nightly_metrics(request.textfile, outcome, nightly, ended_unix_s)
            report_text = render_nightly_json(nightly) if request.as_json else render_nightly_text(nightly)
            # A closed terminal must not change the exit code.
            with suppress(OSError):
                click.echo(report_text, nl=False)
            notifier.send(nightly, request.run_args)
            if request.rerun is not None:
                release_unused_reservation(nightly)
            raise SystemExit(nightly.exit_code)


def _write_report_files(request: NightlyRequest, nightly: NightlyResult) -> None:
    if request.junit:
        write_report(request.junit, "w", render.render_nightly_junit(nightly))
    if request.markdown:
        write_report(request.markdown, "a", render.render_nightly_markdown(nightly))
    if request.html and nightly.history.runs:
        page = render_trends_page(nightly.history, nightly.evaluations, 0, nightly.context)
        write_report(request.html, "w", page)


def write_report(path: str, mode: str, text: str) -> None:
    """Write a report file. A failure is only a warning, and never changes the result."""
    try:
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        with open(path, mode, encoding="utf-8") as file:
            file.write(text)
    except OSError as error:
        print_stderr(f"WARNING  {path}: not written: {error.strerror}")


def _build_logging_env() -> dict[str, str]:
    """Pass the global logging options to the child as environment variables."""
    given = {key: value for key, value in config_cli.get_global_flags().items() if value is not None}
    return {f"STRESSOR_{key.upper()}": str(value) for key, value in given.items()}


def _load_chain(outcome: ChildRunResult, state_dir: Path) -> StoredRun:
    """Load the run. A follow-up also gets the phases of the run before it, so that a night is one data point."""
    run = load_run_from_journal(get_journal_path(state_dir, outcome.run))
    previous = records.get_text(records.get_mapping(outcome.report, "continued"), "run")
    if not previous or derive_follow_up_name(previous) != outcome.run:
        return run
    earlier = load_run_from_journal(get_journal_path(state_dir, previous))
    phases = tuple({phase.phase: phase for phase in (*earlier.phases, *run.phases)}.values())
    conditions = run.conditions
    if conditions is not None and earlier.conditions is not None:
        conditions = replace(
            conditions,
            loads={**earlier.conditions.loads, **conditions.loads},
            searches={**earlier.conditions.searches, **conditions.searches},
            nodes={**earlier.conditions.nodes, **conditions.nodes},
            fills={**earlier.conditions.fills, **conditions.fills},
        )
    return replace(run, phases=phases, conditions=conditions)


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
        run = _load_chain(outcome, get_state_dir(env))
        with open_store(location) as store:
            store.save_run(run, detect_ci_job(env))
            cache = sources.load_nightly_cache(store, run)
            requested = (*overrides.worse, *overrides.precision)
            suite_history = sources.read_suite_history(
                store, run, overrides.defaults, cache.column_cache, requested=requested
            )
            history = overrides.apply_to(suite_history.history)
            status = evaluate_regressions(history, acks, cache.evaluations)
            sources.save_nightly_cache(store, run, sources.NightlyCache(suite_history.column_cache, status.cache))
            causes = sources.find_causes(store, suite_history.stored_runs, status.evaluations)
    except (StressorError, OSError) as error:
        return replace(nightly, problem=f"not evaluated: {error}")
    context = replace(build_context(suite_history), causes=causes).with_acks(status)
    return replace(
        nightly, run=run, history=history, evaluations=status.evaluations, context=context, updates=status.updates
    )
